"""What grpcio adds to the client, and what the client refuses on it."""

import asyncio
import os
import subprocess
import sys
from contextlib import closing, suppress
from functools import partial

import grpc
import pytest

from paxos_rsm import AsyncClient, Client, InvalidArgument, Tls
from paxos_rsm.testing.local.links import CLIENTS
from tests.integration.clients import DEADLINE_S
from tests.integration.conftest import ROOT
from tests.integration.transports import direct_channel
from tests.stage import simulated


@pytest.fixture(scope="module")
def cluster(new_shared_cluster):
    cluster = new_shared_cluster(1, proxied_clients=True)
    cluster.start()
    return cluster


def client_of(endpoints, factory=direct_channel):
    return AsyncClient(endpoints, timeout_s=DEADLINE_S, channel_factory=factory)


async def test_interceptors_see_the_generated_messages(cluster):
    seen = set()

    class Streams(grpc.aio.StreamStreamClientInterceptor):
        async def intercept_stream_stream(self, continuation, details, requests):
            async def recorded():
                async for request in requests:
                    seen.add((details.method, request.WhichOneof("message")))
                    yield request

            return await continuation(details, recorded())

    class Unary(grpc.aio.UnaryUnaryClientInterceptor):
        async def intercept_unary_unary(self, continuation, details, request):
            seen.add((details.method, type(request).__name__))
            return await continuation(details, request)

    async with client_of(cluster.endpoints, partial(direct_channel, interceptors=[Streams(), Unary()])) as kv:
        await kv.put("k", "v")
        await kv.members()
    assert (b"/paxos_rsm.v1.Session/Stream", "submit") in seen
    assert (b"/paxos_rsm.v1.Cluster/MemberList", "MemberListRequest") in seen


async def test_a_compressed_put_passes_through_a_connect_proxy(cluster, monkeypatch):
    targets, sent, tunnels = [], [], []

    async def copy(reader, writer, sizes):
        with closing(writer), suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                sizes.append(len(data))
                writer.write(data)

    async def tunnel(reader, writer):
        tunnels.append(asyncio.current_task())
        targets.append((await reader.readuntil(b"\r\n\r\n")).decode().split()[:2])
        from_server, to_server = await asyncio.open_connection("127.0.0.1", cluster["n1"].client_port)
        writer.write(b"HTTP/1.0 200 OK\r\n\r\n")
        await asyncio.gather(copy(reader, to_server, sent), copy(from_server, writer, []))

    monkeypatch.setenv("no_grpc_proxy", "other.example")
    async with await asyncio.start_server(tunnel, "127.0.0.1", 0) as proxy:
        options = [("grpc.http_proxy", f"http://127.0.0.1:{proxy.sockets[0].getsockname()[1]}")]
        factory = partial(grpc.aio.insecure_channel, options=options, compression=grpc.Compression.Gzip)
        async with client_of(cluster.endpoints, factory) as kv:
            await kv.put("zeros", bytes(1_000_000))
            assert (await kv.get("zeros")).value == bytes(1_000_000)
        await asyncio.gather(*tunnels)  # the client has closed its sockets
    assert targets[0] == ["CONNECT", cluster.endpoints[0]]
    assert sum(sent) < 100_000


async def test_a_large_answer_arrives_on_a_slow_link_without_a_new_connection(cluster, request):
    opened, value = [], os.urandom(1_000_000)

    def factory(target, options):
        opened.append(target)
        return direct_channel(target, options)

    async with client_of(cluster.endpoints, factory) as kv:
        for number in range(3):
            await kv.put(f"large/{number}", value)
        opened.clear()
        cluster.links.throttle("n1", CLIENTS, 250_000)
        request.addfinalizer(partial(cluster.links.throttle, "n1", CLIENTS, 0))
        assert [each.value for each in await kv.range(prefix="large/")] == [value] * 3
    assert not opened


async def test_the_keepalive_ends_a_silent_connection(cluster, caplog, request):
    caplog.set_level("INFO", "paxos_rsm.client")
    async with client_of(cluster.endpoints) as kv:
        await kv.put("k", "v")
        cluster.links.sever("n1", CLIENTS)
        request.addfinalizer(cluster.links.heal_all)
        caplog.clear()
        put = asyncio.create_task(kv.put("once", "v"))
        while not any("left" in each for each in caplog.messages):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        assert "timeout" in caplog.text
        cluster.links.heal_all()
        await put
        assert (await kv.get("once")).version == 1


def test_wrong_arguments_are_refused(cluster, monkeypatch):
    (endpoint,) = cluster.endpoints
    monkeypatch.setenv("PAXOS_RSM_ENDPOINTS", endpoint)
    monkeypatch.setenv("PAXOS_RSM_CACERT", "ca.crt")
    for endpoints, tls in (
        (endpoint, Tls()),
        (f"http://{endpoint}", Tls()),
        (f"https://{endpoint}", None),
        (None, None),
    ):
        with pytest.raises(InvalidArgument, match="channel_factory decides TLS"):
            Client(endpoints, tls=tls, channel_factory=direct_channel)
    for factory in (grpc.insecure_channel, grpc.aio.secure_channel, "grpcio"):
        with pytest.raises(InvalidArgument, match="channel_factory"):
            cluster.client(timeout_s=DEADLINE_S, channel_factory=factory).get("k")


@simulated
async def test_a_simulation_refuses_grpcio():
    async with client_of("127.0.0.1:1") as kv:
        with pytest.raises(InvalidArgument, match="simulation"):
            await kv.get("k")


PROGRAM = """
import gc, os, sys, grpc
from functools import partial
from paxos_rsm import Client, InvalidArgument
factory = partial(grpc.aio.insecure_channel, options=[("grpc.enable_http_proxy", 0)])
kv = Client(sys.argv[1], timeout_s=60, channel_factory=factory)
child = None
try:
    kv.put("k", "v")
    gc.freeze()
    if child := os.fork():
        assert os.waitpid(child, 0)[1] == 0
    kv.put("k", "v")
except InvalidArgument as error:
    print(error, flush=True)
if child == 0:
    os._exit(0)
"""
"""The child runs none of grpcio's destructors, because a thread of the parent may have held their locks at the fork."""


@pytest.mark.parametrize(
    ("word", "first_line"),
    [
        ("fork", ""),
        ("gevent", "import gevent.monkey; gevent.monkey.patch_all()"),
        ("eventlet", "import eventlet; eventlet.monkey_patch()"),
    ],
)
def test_a_call_raises_where_grpcio_would_hang(cluster, word, first_line):
    command = [sys.executable, "-c", first_line + PROGRAM, cluster.endpoints[0]]
    env = os.environ | {"GRPC_ENABLE_FORK_SUPPORT": "0"}  # otherwise grpcio may abort the child
    (refusal,) = subprocess.check_output(
        command, cwd=ROOT, env=env, text=True, timeout=DEADLINE_S
    ).splitlines()
    assert word in refusal
