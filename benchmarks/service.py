"""Compares benchmarks/bank on three members with the same servicer on one unreplicated grpcio server.

    python -m benchmarks.service --rounds 7 --seconds 1
    python -m benchmarks.service --beside ../earlier      # adds columns for another checkout

``h2load`` sends the calls over one connection, to the leader. It cannot vary a header, so the rows that compare calls
with and without an idempotency key use a Python client. Each load is checked against the balance of its account.
The grpcio server has one worker thread, because the servicer has no locks. It ignores keys.
"""

import argparse
import asyncio
import multiprocessing
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from importlib import import_module
from multiprocessing.connection import Connection
from pathlib import Path
from uuid import uuid4

import grpc

from benchmarks.peers.checkouts import add_beside
from benchmarks.peers.stores import take_turns
from benchmarks.peers.table import cell
from benchmarks.peers.unary import Load, h2load, lasting, settled
from benchmarks.run import cpu_s
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.testing.local.cluster import LocalCluster

ROOT = Path(__file__).resolve().parents[1]
EXAMPLE = Path("benchmarks", "bank")
IN_FLIGHT = 64
ACCOUNT = b"\x0a\x03ann"  # name: "ann"
DEPOSIT = ACCOUNT + b"\x10\x01"  # cents: 1


def serve_with_grpcio(parent: Connection) -> None:
    server = grpc.server(ThreadPoolExecutor(1))
    import_module("bank_pb2_grpc").add_BankServicer_to_server(import_module("bank").Bank(), server)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    parent.send(port)
    parent.poll(None)  # until the parent closes its end
    server.stop(None)


@contextmanager
def grpcio_server() -> Iterator[tuple[str, int | None]]:
    """Yields the endpoint and the process ID."""
    ours, theirs = multiprocessing.Pipe()
    process = multiprocessing.get_context("spawn").Process(target=serve_with_grpcio, args=(theirs,))
    process.start()
    theirs.close()
    with ours:
        yield f"127.0.0.1:{ours.recv()}", process.pid
    process.join()


def balance(endpoint: str) -> int:
    with grpc.insecure_channel(endpoint) as channel:
        request = import_module("bank_pb2").GetAccountRequest.FromString(ACCOUNT)
        return int(import_module("bank_pb2_grpc").BankStub(channel).GetAccount(request, timeout=60).cents)


def with_h2load(method: str, request: bytes, in_flight: int, endpoint: str, seconds: float) -> Load:
    load = h2load(endpoint, method, request, f"-m{in_flight}", lasting(seconds), package="bank")
    if load.body_bytes < load.succeeded * len(b"\0size" + DEPOSIT):  # h2load ignores grpc-status
        raise RuntimeError(f"some of {load.succeeded:,} calls of {method} had no response")
    return load


def with_python(endpoint: str, seconds: float, *, has_keys: bool) -> Load:
    async def deposit(channel: Channel) -> int:
        count = 0
        while time.monotonic() < began + seconds:
            metadata = (("idempotency-key", str(uuid4())),) if has_keys else ()
            await channel.unary("/bank.Bank/Deposit", DEPOSIT, metadata=metadata)
            count += 1
        return count

    async def run() -> int:
        channel = Channel(endpoint)
        try:
            return sum(await asyncio.gather(*(deposit(channel) for _ in range(IN_FLIGHT))))
        finally:
            await channel.close()

    began = time.monotonic()
    count = asyncio.run(run())
    return Load(count / (time.monotonic() - began), count, count, 0)


LOADS = {
    "commands, 64 in flight": partial(with_h2load, "Bank/Deposit", DEPOSIT, IN_FLIGHT),
    "queries, 64 in flight": partial(with_h2load, "Bank/GetAccount", ACCOUNT, IN_FLIGHT),
    "commands, sequential": partial(with_h2load, "Bank/Deposit", DEPOSIT, 1),
    "queries, sequential": partial(with_h2load, "Bank/GetAccount", ACCOUNT, 1),
    "commands from Python, 64 in flight": partial(with_python, has_keys=False),
    "commands from Python, 64 in flight, with keys": partial(with_python, has_keys=True),
}


def measure(title: str, endpoint: str, pids: Sequence[int | None], seconds: float) -> dict[str, float]:
    cents, before_s = settled(balance, endpoint), cpu_s(*pids)
    load = LOADS[title](endpoint, seconds)
    used_s, deposited = cpu_s(*pids) - before_s, balance(endpoint) - cents
    if title.startswith("commands") and not load.succeeded <= deposited <= load.started:
        raise RuntimeError(f"{load.succeeded:,} deposits succeeded, but the bank has executed {deposited:,}")
    return {"calls/s": load.calls_per_s, "CPU µs": used_s / max(load.succeeded, 1) * 1e6}


def generate(example: Path, folder: Path) -> None:
    folder.mkdir()
    shutil.copy(example / "bank.py", folder)
    flags = [f"-I{example}", f"--python_out={folder}", f"--grpc_python_out={folder}"]
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *flags, "bank.proto"], check=True)


def cluster_of(checkout: Path, folder: Path) -> LocalCluster:
    """Returns three members that run the bank on the package of a checkout."""
    generate(ROOT / EXAMPLE, folder)
    command = [sys.executable, "-P", "-m", "paxos_rsm", "server", "--until-stdin-closes"]
    environment = {"PYTHONPATH": os.pathsep.join(map(str, [folder, checkout]))}
    return LocalCluster(3, machine="bank:Bank", command=command, environment=environment)


def at_leader(cluster: LocalCluster, title: str, seconds: float) -> dict[str, float]:
    leader = cluster[cluster.wait_for_leader()]
    return measure(title, str(leader.endpoint), [each.pid for each in cluster], seconds)


def compare(rounds: int, seconds: float, clusters: Mapping[str, LocalCluster]) -> None:
    with grpcio_server() as (alone, pid):
        columns = [f"{name}, {unit}" for unit in ("calls/s", "CPU µs/call") for name in (*clusters, "grpcio")]
        print(f"| | {' | '.join(columns)} |\n|{'---|' * (len(columns) + 1)}")
        for title in LOADS:
            measures = {name: partial(at_leader, each, title, seconds) for name, each in clusters.items()}
            measures["grpcio"] = partial(measure, title, alone, [pid], seconds)
            cells = [
                cell(figure[name]) for figure in take_turns(rounds, measures).values() for name in measures
            ]
            print(f"| {title} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=1, help="duration of each load")
    add_beside(parser)
    options = parser.parse_args()
    checkouts = {"three members": ROOT} | {each.name: each for each in options.beside}
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        clusters = {
            name: stack.enter_context(cluster_of(each, Path(folder, name)))
            for name, each in checkouts.items()
        }
        sys.path.insert(0, str(Path(folder, "three members")))  # the grpcio server inherits it
        compare(options.rounds, options.seconds, clusters)


if __name__ == "__main__":
    main()
