"""Real clients call a real member, with requests that end around the edges of frames and flow-control windows.

Clients differ in how they divide a request into frames, and in what they send into a closed window. Only a member has
the small windows of the memory budget, so the server of test_clients.py cannot show this.

Each client is a program with the arguments ``ADDRESS BATCH...``. A batch is ``METHOD,FILE,REQUESTS,CALLS``: that many
concurrent calls on one connection, each of which sends the message in the file ``REQUESTS`` times. For each call, the
program prints the batch, the status code, and the number of responses that equal the request. It stops at a timeout.
"""

import random
import shutil
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.http2_frames import FRAME_BYTES
from paxos_rsm.net.builtin.limits import MIB, SMALL_BYTES
from paxos_rsm.net.builtin.rpc_stream import PREFIX_BYTES
from paxos_rsm.net.builtin.server_call import STREAM_WINDOW_BYTES
from paxos_rsm.testing.local.cluster import LocalCluster
from paxos_rsm.util.varint import length_delimited
from paxos_rsm.v1.kv_pb2 import PutRequest
from tests.interop import programs
from tests.interop.conftest import FOLDER
from tests.interop.processes import run
from tests.interop.proxies import grpc_nginx
from tests.support.protos import generate

EDGES = FRAME_BYTES, SMALL_BYTES, STREAM_WINDOW_BYTES
SIZES = (*(edge - PREFIX_BYTES + offset for edge in EDGES for offset in (-1, 0, 1)), SMALL_BYTES + 1, MIB)
"""Bytes of a message. With its prefix, it ends just before, at, or just after an edge."""
CALLS_AT_ONCE = {100: 30, 100_000: 8}
"""Number of concurrent calls by the size of their messages."""
TOO_LARGE_BYTES = 9 * MIB
METHODS = {"Command": (1, 1), "Download": (1, 2), "Upload": (3, 1), "Chat": (3, 3)}
"""Numbers of requests and responses in a call."""


class Batch(NamedTuple):
    method: str
    file: Path
    requests: int
    calls: int
    responses: int
    code: StatusCode = StatusCode.OK

    @property
    def argument(self):
        return f"{self.method},{self.file},{self.requests},{self.calls}"


def data_for(size, encode):
    """Returns random bytes that ``encode`` turns into a message of exactly ``size`` bytes."""
    overhead = len(encode(bytes(size))) - size
    data = random.Random(size).randbytes(size - overhead)
    assert len(encode(data)) == size
    return data


def payload(data):
    return length_delimited(1, data)


def put_request(value):
    return PutRequest(key=b"00", value=value).SerializeToString()


def sizes_and_calls():
    return [*((size, 1) for size in SIZES), *CALLS_AT_ONCE.items()]


@pytest.fixture(scope="module")
def batches(tmp_path_factory):
    """A refused call of each method comes first, so the others also show that the connection survives it."""
    folder = tmp_path_factory.mktemp("requests")
    for size in (*SIZES, *CALLS_AT_ONCE, TOO_LARGE_BYTES):
        (folder / str(size)).write_bytes(payload(data_for(size, payload)))
    found = []
    for method, (requests, responses) in METHODS.items():
        found.append(Batch(method, folder / str(TOO_LARGE_BYTES), 1, 1, 0, StatusCode.RESOURCE_EXHAUSTED))
        for size, calls in sizes_and_calls():
            found.append(Batch(method, folder / str(size), requests, calls, responses))
    return found


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    """A cluster of one member that runs echo_machine.py."""
    folder = tmp_path_factory.mktemp("echo")
    for name in ("echo.proto", "echo_machine.py"):
        shutil.copy(FOLDER / name, folder)
    generate(folder)
    environment = {"PYTHONPATH": f"{folder}:{programs.ROOT}"}
    with LocalCluster(1, machine="echo_machine:Echo", environment=environment) as cluster:
        yield cluster["n1"]


async def check(command, port, batches, environment=None):
    """Runs a client, and compares the outcome of each call."""
    arguments = [each.argument for each in batches]
    ended = await run(*command, f"127.0.0.1:{port}", *arguments, environment=environment or {})
    expected = [
        f"{each.argument} {each.code:d} {each.responses}" for each in batches for _ in range(each.calls)
    ]
    assert ended.code == 0, ended.output
    # Warnings of the client's libraries are in the same output.
    assert [line for line in ended.output.splitlines() if line.startswith(tuple(arguments))] == expected


async def test_grpcio(member, batches):
    command = sys.executable, str(FOLDER / "sizes_client_grpcio.py")
    await check(command, member.client_port, batches)


@pytest.mark.parametrize("modules", [programs.old_node_modules, programs.node_modules], ids=["old", "new"])
async def test_grpc_js(member, batches, modules):
    command = programs.command("node"), str(FOLDER / "sizes_client.js")
    await check(command, member.client_port, batches, {"NODE_PATH": str(modules())})


async def test_grpc_go(member, batches):
    await check([programs.go_client("sizes_client")], member.client_port, batches)


async def test_grpc_java(member, batches):
    await check(programs.java_client("SizesClient"), member.client_port, batches)


async def test_nginx(member, batches, tmp_path):
    """The client ends its requests with a separate frame, so nginx has to send one, too."""
    command = programs.command("node"), str(FOLDER / "sizes_client.js")
    async with grpc_nginx(member.client_port, tmp_path) as port:
        await check(command, port, batches, {"NODE_PATH": str(programs.old_node_modules())})


async def test_rusts_etcd_client(tmp_path):
    command = programs.rust_etcd_python(), str(FOLDER / "sizes_client_rust.py")
    puts = []
    for size, calls in sizes_and_calls():
        file = tmp_path / str(size)
        file.write_bytes(data_for(size, put_request))
        puts.append(Batch("Put", file, 1, calls, 1))
    with LocalCluster(1) as cluster:
        await check(command, cluster["n1"].client_port, puts)
