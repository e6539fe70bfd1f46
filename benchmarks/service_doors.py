"""Compares the ways into benchmarks/bank on three members: the client port, the service port, and both kinds of front.

    python -m benchmarks.service_doors --rounds 7 --seconds 1

A Python client keeps 64 calls in flight at the leader. Both ports have TLS, and the service port names the caller.
A front names it too, and has TLS only towards the members. The CPU time is that of the members and the front.
"""

import argparse
import asyncio
import multiprocessing
import sys
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from importlib import import_module
from multiprocessing.connection import Connection
from pathlib import Path

import grpc

from benchmarks.run import cpu_s
from benchmarks.service import ACCOUNT, DEPOSIT, EXAMPLE, IN_FLIGHT, ROOT, generate
from benchmarks.service_streams import print_table
from paxos_rsm import AsyncClient, Client, Tls
from paxos_rsm.grpcio import add_service_to_server
from paxos_rsm.net.builtin.channel import Channel, ChannelOptions
from paxos_rsm.net.tls.certificates import issue, make_authority
from paxos_rsm.testing import LocalCluster, PortHolder

CALLS = {"commands": ("/bank.Bank/Deposit", DEPOSIT), "queries": ("/bank.Bank/GetAccount", ACCOUNT)}


def serve_front(is_async: bool, endpoint: str, tls: Tls, parent: Connection) -> None:
    """Reports the front's port, and serves until the process is ended."""
    add = partial(add_service_to_server, import_module("bank").Bank, caller=lambda _: "ann")

    async def serve() -> None:
        server = grpc.aio.server()
        add(AsyncClient(endpoint, tls=tls), server)
        parent.send(server.add_insecure_port("127.0.0.1:0"))
        await server.start()
        await server.wait_for_termination()

    if is_async:
        asyncio.run(serve())
    blocking = grpc.server(ThreadPoolExecutor(IN_FLIGHT))
    add(Client(endpoint, tls=tls), blocking)
    parent.send(blocking.add_insecure_port("127.0.0.1:0"))
    blocking.start()
    blocking.wait_for_termination()


def measure(
    address: str, tls: Tls | None, pids: Sequence[int | None], kind: str, seconds: float
) -> dict[str, float]:
    async def repeat(channel: Channel, until: float) -> int:
        count = 0
        while time.monotonic() < until:
            await channel.unary(*CALLS[kind])
            count += 1
        return count

    async def run() -> dict[str, float]:
        channel = Channel(address, ChannelOptions(tls=None if tls is None else tls.for_client()))
        await channel.unary(*CALLS[kind])
        began, before_s = time.monotonic(), cpu_s(*pids)
        count = sum(await asyncio.gather(*(repeat(channel, began + seconds) for _ in range(IN_FLIGHT))))
        figures = {
            "calls/s": count / (time.monotonic() - began),
            "CPU µs/call": (cpu_s(*pids) - before_s) / count * 1e6,
        }
        await channel.close()
        return figures

    return asyncio.run(run())


def compare(cluster: LocalCluster, ports: Sequence[int], callers: Path, rounds: int, seconds: float) -> None:
    make_authority(callers, 1)
    issue(callers, "ann", (), 1)
    tls = Tls(cluster.certificates / "ca.crt", callers / "ann.crt", callers / "ann.key")
    addresses = {server.name: f"127.0.0.1:{port}" for server, port in zip(cluster, ports, strict=True)}
    for server in cluster:
        server.flags += ["--listen-service-urls", f"https://{addresses[server.name]}"]
        server.flags += ["--service-trusted-ca-file", str(callers / "ca.crt")]
    cluster.start()
    leader, pids = cluster[cluster.wait_for_leader(everyone=True)], [each.pid for each in cluster]
    doors = {
        "client port": partial(measure, f"127.0.0.1:{leader.client_port}", tls, pids),
        "service port": partial(measure, addresses[leader.name], tls, pids),
    }
    with ExitStack() as stack:
        for name, is_async in {"aio front": True, "blocking front": False}.items():
            ours, theirs = multiprocessing.Pipe()
            arguments = is_async, str(leader.endpoint), tls, theirs
            front = multiprocessing.get_context("spawn").Process(target=serve_front, args=arguments)
            front.start()
            stack.callback(front.kill)
            theirs.close()
            doors[name] = partial(measure, f"127.0.0.1:{ours.recv()}", None, [*pids, front.pid])
        for kind in CALLS:
            print_table(
                rounds, {f"{kind}, {name}": partial(door, kind, seconds) for name, door in doors.items()}
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=1, help="duration of each load")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, PortHolder() as holder:
        generate(ROOT / EXAMPLE, Path(folder, "bank"))
        sys.path.insert(0, str(Path(folder, "bank")))  # the servers and the fronts inherit it
        with closing(LocalCluster(3, machine="bank:Bank", tls=True)) as cluster:
            compare(cluster, holder.take_row(3), Path(folder, "callers"), options.rounds, options.seconds)


if __name__ == "__main__":
    main()
