"""Replicated objects beside raw commands and PySyncObj, taking turns: three servers on this machine, one caller.

    pip install pysyncobj
    python -m benchmarks.objects [--seconds 3] [--rounds 5]
    python -m benchmarks.objects --beside CHECKOUT    # only typed commands, beside the servers of another checkout
    python -m benchmarks.objects --failover           # how long a call waits after a killed leader

The caller of PySyncObj is the leader itself, which is its fastest way. It ticks as fast as it can. The embedded
rows have our leader as the caller, too. Our servers sync every command to disk, and PySyncObj does not.
"""

import argparse
import asyncio
import multiprocessing
import os
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from itertools import pairwise
from multiprocessing.connection import Connection
from typing import Any

import uvloop

from benchmarks.run import cpu_s
from examples.counter import Counter
from examples.inventory import Inventory
from paxos_rsm import AsyncClient, Replicated, Server, ServerConfig, command
from paxos_rsm.testing.local.cluster import LocalCluster, server_command
from paxos_rsm.testing.local.ports import PortHolder

IN_FLIGHT = 512
BEST_IN_FLIGHT = 20_000
ENTRIES = 1_000_000


async def load(command: Callable[[], Awaitable[object]], seconds: float, in_flight: int = IN_FLIGHT) -> int:
    """Keeps commands in flight. Returns how many were executed."""
    until, done = time.monotonic() + seconds, 0

    async def work() -> None:
        nonlocal done
        while time.monotonic() < until:
            await command()
            done += 1

    await asyncio.gather(*(work() for _ in range(in_flight)))
    return done


async def rate_and_cost(
    command: Callable[[], Awaitable[object]], leader: int, seconds: float, in_flight: int = IN_FLIGHT
) -> tuple[float, float]:
    """Returns the commands a second, and the leader's microseconds for each."""
    await load(command, 0.5, in_flight)
    began, used = time.monotonic(), cpu_s(leader)
    done = await load(command, seconds, in_flight)
    return done / (time.monotonic() - began), (cpu_s(leader) - used) / done * 1e6


def ours(is_typed: bool, seconds: float, in_flight: int = IN_FLIGHT) -> tuple[float, float]:
    """Returns the commands a second, and the leader's microseconds for each."""
    cls = Inventory if is_typed else Counter

    async def measure(leader: Any) -> tuple[float, float]:
        async with AsyncClient(leader.endpoint) as client:
            typed = partial(client.object(Inventory).call, Inventory.add, "bolt", 1)
            return await rate_and_cost(
                typed if is_typed else partial(client.submit, b"1"), leader.pid, seconds, in_flight
            )

    with LocalCluster(3, machine=f"{cls.__module__}:{cls.__name__}") as cluster:
        return asyncio.run(measure(cluster[cluster.wait_for_leader()]))


def typed_beside(checkout: str, seconds: float, rounds: int) -> None:
    """Prints the latency and throughput of our servers and of those in another checkout, taking turns."""

    async def measure(endpoint: str) -> tuple[float, float, float]:
        async with AsyncClient(endpoint, timeout_s=60) as client:
            add = partial(client.object(Inventory).call, Inventory.add, "bolt", 1)
            await load(add, 0.5)
            began = time.monotonic()
            rate = await load(add, seconds) / (time.monotonic() - began)
            ends = [time.monotonic()]
            while ends[-1] < ends[0] + seconds:
                await add()
                ends.append(time.monotonic())
        percentiles = statistics.quantiles([(end - start) * 1000 for start, end in pairwise(ends)], n=100)
        return percentiles[49], percentiles[98], rate

    found: dict[str, list[tuple[float, float, float]]] = {os.getcwd(): [], checkout: []}
    for folder in [*found] * rounds:
        environment = {"PYTHONPATH": folder, "PYTHONSAFEPATH": "1"}
        with LocalCluster(
            3, machine="examples.inventory:Inventory", command=server_command(), environment=environment
        ) as cluster:
            found[folder].append(asyncio.run(measure(cluster[cluster.wait_for_leader()].endpoint)))
    for folder, measured in found.items():
        p50, p99, rate = map(statistics.median, zip(*measured, strict=True))
        print(
            f"{folder}: sequential p50 {p50:.2f} ms, p99 {p99:.2f} ms; {rate:,.0f}/s with {IN_FLIGHT} in flight"
        )


class Table(Replicated):
    rows: dict[str, int]

    @command
    def fill(self, first: int, count: int) -> None:
        self.rows.update({f"row {number}": number for number in range(first, first + count)})


def failover(rounds: int) -> None:
    """Prints how long the first call takes after the leader of an object with ENTRIES entries was killed."""
    waits_s = []
    with LocalCluster(3, machine="benchmarks.objects:Table") as cluster:
        table = cluster.client(timeout_s=120).object(Table)
        for first in range(0, ENTRIES, 20_000):
            table.call(Table.fill, first, 20_000)
        for _ in range(rounds):
            cluster[cluster.wait_for_leader(120, everyone=True)].kill()
            began = time.monotonic()
            table.call(Table.fill, 0, 1)
            waits_s.append(time.monotonic() - began)
            cluster.start(timeout_s=120)
    print(
        f"{statistics.median(waits_s):.1f} s ({min(waits_s):.1f} to {max(waits_s):.1f}) with {ENTRIES:,} entries"
    )


def configurations(folder: str, ports: list[int]) -> list[ServerConfig]:
    """Returns the settings of three servers, which need two ports each."""
    urls = [f"http://127.0.0.1:{port}" for port in ports]
    return [
        ServerConfig(
            name=f"n{number}",
            data_dir=f"{folder}/n{number}",
            listen_client_urls=(urls[number],),
            listen_peer_urls=(urls[number + 3],),
            initial_cluster=",".join(f"n{each}={urls[each + 3]}" for each in range(3)),
        )
        for number in range(3)
    ]


def run_member(
    config: ServerConfig,
    is_typed: bool,
    seconds: float,
    in_flight: int,
    make_loop: Callable[[], asyncio.AbstractEventLoop],
    told: Connection,
) -> None:
    """Runs a member in this process. The leader calls its own server, and sends the rate and the cost."""

    async def serve() -> None:
        async with Server(config, Inventory() if is_typed else Counter()) as server:
            add: Callable[[], Awaitable[object]] = partial(server.submit, b"1")
            if is_typed:
                add = partial(server.object(Inventory).call, Inventory.add, "bolt", 1)
            await add()  # there is a leader now
            if server.is_leader:
                told.send(await rate_and_cost(add, os.getpid(), seconds, in_flight))
            await server.wait()

    with asyncio.Runner(loop_factory=make_loop) as runner:
        runner.run(serve())


def ours_inside(
    is_typed: bool,
    seconds: float,
    in_flight: int = IN_FLIGHT,
    make_loop: Callable[[], asyncio.AbstractEventLoop] = asyncio.new_event_loop,
) -> tuple[float, float]:
    """Measures commands that the program of the leader calls."""
    with PortHolder() as ports, tempfile.TemporaryDirectory() as folder:
        members = [
            (config, is_typed, seconds, in_flight, make_loop)
            for config in configurations(folder, ports.take(6))
        ]
        return told_by(run_member, members)


def told_by(member: Callable[..., None], members: Iterable[tuple[Any, ...]]) -> tuple[float, float]:
    """Runs members in processes until one of them has sent its result."""
    heard, told = multiprocessing.Pipe()
    processes = [multiprocessing.Process(target=member, args=(*each, told)) for each in members]
    try:
        for each in processes:
            each.start()
        told.close()  # so that EOFError is raised if all members end without a result
        measured: tuple[float, float] = heard.recv()
        return measured
    finally:
        for each in processes:
            each.kill()
            each.join()


def member(
    address: str,
    others: list[str],
    folder: str,
    in_flight: int,
    seconds: float,
    batches: bool,
    told: Connection,
) -> None:
    """Runs a member of PySyncObj. The leader measures, and sends the commands a second and their cost."""
    from pysyncobj import SyncObj, SyncObjConf, replicated  # type: ignore[import-not-found]

    class Stock(SyncObj):  # type: ignore[misc]
        def __init__(self) -> None:
            journal = f"{folder}/{address.rpartition(':')[2]}" if folder else None
            super().__init__(
                address,
                others,
                SyncObjConf(journalFile=journal, autoTick=False, appendEntriesUseBatch=batches),
            )
            self.stock: dict[str, int] = {}

        @replicated  # type: ignore[untyped-decorator]
        def add(self, item: str, count: int) -> int:
            self.stock[item] = self.stock.get(item, 0) + count
            return self.stock[item]

    stock, done, waiting = Stock(), 0, 0

    def answered(_result: Any, _error: Any) -> None:
        nonlocal done, waiting
        done, waiting = done + 1, waiting - 1

    began = used = 0.0
    while True:
        stock.doTick(0.0 if stock._isLeader() else 0.05)
        if not stock._isLeader() or not stock.isReady():
            continue
        if not began and done >= in_flight:
            began, used, done = time.monotonic(), time.process_time(), 0
        if began and done and time.monotonic() - began > seconds:
            told.send((done / (time.monotonic() - began), (time.process_time() - used) / done * 1e6))
            began = float("inf")
        while waiting < in_flight:
            waiting += 1
            stock.add("bolt", 1, callback=answered)


def theirs(has_journal: bool, in_flight: int, seconds: float, *, batches: bool = True) -> tuple[float, float]:
    """Measures commands that the leader of PySyncObj calls."""
    with PortHolder() as ports, tempfile.TemporaryDirectory() as folder:
        addresses = [f"127.0.0.1:{port}" for port in ports.take(3)]
        journals = folder if has_journal else ""
        return told_by(
            member,
            [
                (each, [other for other in addresses if other != each], journals, in_flight, seconds, batches)
                for each in addresses
            ],
        )


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures replicated objects beside PySyncObj.")
    parser.add_argument("--seconds", type=float, default=3.0)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", help="measure only the rows whose name contains this")
    parser.add_argument("--beside", metavar="CHECKOUT", help="compare typed commands with another checkout")
    parser.add_argument("--failover", action="store_true", help="measure the wait after a killed leader")
    arguments = parser.parse_args()
    seconds = arguments.seconds
    if arguments.failover:
        failover(arguments.rounds)
        return
    if arguments.beside:
        typed_beside(arguments.beside, seconds, arguments.rounds)
        return
    rows: Mapping[str, Callable[[], tuple[float, float]]] = {
        "raw commands": lambda: ours(False, seconds),
        "raw commands, embedded": lambda: ours_inside(False, seconds),
        "raw commands, sequential": lambda: ours(False, seconds, 1),
        "raw commands, embedded, sequential": lambda: ours_inside(False, seconds, 1),
        "typed commands": lambda: ours(True, seconds),
        "typed commands, embedded": lambda: ours_inside(True, seconds),
        "the same with uvloop": lambda: ours_inside(True, seconds, make_loop=uvloop.new_event_loop),
        "PySyncObj, in memory": lambda: theirs(False, IN_FLIGHT, seconds),
        "PySyncObj, with its journal": lambda: theirs(True, IN_FLIGHT, seconds),
        f"PySyncObj, with its journal, {BEST_IN_FLIGHT:,} in flight": lambda: theirs(
            True, BEST_IN_FLIGHT, seconds
        ),
        "PySyncObj, in memory, sequential": lambda: theirs(False, 1, seconds),
        "PySyncObj, appendEntriesUseBatch=False": lambda: theirs(False, IN_FLIGHT, seconds, batches=False),
        "PySyncObj, appendEntriesUseBatch=False, sequential": lambda: theirs(
            False, 1, seconds, batches=False
        ),
    }
    found: dict[str, list[tuple[float, float]]] = {
        name: [] for name in rows if not arguments.only or arguments.only in name
    }
    for _ in range(arguments.rounds):
        for name, measured in found.items():
            measured.append(rows[name]())
    for name, measured in found.items():
        rates, costs = zip(*measured, strict=True)
        print(
            f"{name:50} {statistics.median(rates):9,.0f}/s ({min(rates):,.0f} to {max(rates):,.0f}), "
            f"{statistics.median(costs):6.1f} us of the leader each"
        )


if __name__ == "__main__":
    main()
