"""Measures a replicated gRPC service with a large state or many readers. Only for Linux.

    python -m benchmarks.service_load --scale 1 0.1
    python -m benchmarks.service_load --only large-state saturation --beside ../earlier

Each measurement starts a new cluster with the default timeouts. Readers use grpcio, and writers a ServiceChannel of
this checkout. A watch's delay includes the latency of its command. Memory is that of a member, without its children.
"""

import argparse
import asyncio
import math
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import grpc

from benchmarks.growth import Subject
from benchmarks.peers.checkouts import add_beside
from benchmarks.peers.stores import ROOT
from benchmarks.peers.table import OURS
from benchmarks.service import IN_FLIGHT
from benchmarks.service_streams import WRITES_PER_S, print_table
from paxos_rsm import AsyncClient
from paxos_rsm.grpcio import ServiceChannel
from paxos_rsm.testing.chaos.gaps import percentile
from paxos_rsm.testing.local.cluster import SERVER_ARGUMENTS, LocalCluster, LocalServer

ORDERS, STATE_BYTES, LISTS, WATCHES, SLOW_READERS = 50_000, 100_000_000, 200, 3_000, 250
"""The sizes at scale 1."""
ROW_BYTES, ORDER_BYTES, ITEM_BYTES = 100, 540, 20_000
"""Bytes of a row in a dump, of the text of an order, and of a large request or response."""
LARGE_REPLACEMENTS = 3
"""Rounds in which a large state gets new orders. Each round makes a member collect at least once."""
SEARCHED_ROWS = 50_000
"""Rows that a long list examines. It returns one in a hundred, so that the client needs little CPU time."""
REPLACEMENTS, SNAPSHOTS, SLOW_READS = 12, 2, 12
PAUSE_S = 0.05
"""Seconds between two sequential samples."""
TIMEOUT_S = 120
CHANNEL_OPTIONS = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
FIXED_WINDOW = ("grpc.http2.bdp_probe", 0)
"""Keeps HTTP/2's default window of 64 KiB, as Node.js does."""

PROTO = """
syntax = "proto3";
package shop;
service Shop {
  rpc Place(Item) returns (Item);
  rpc Fill(Item) returns (Item);
  rpc Add(Item) returns (Item);
  rpc List(Item) returns (stream Item) { option idempotency_level = NO_SIDE_EFFECTS; }
  rpc Search(Item) returns (stream Item) { option idempotency_level = NO_SIDE_EFFECTS; }
  rpc Watch(Item) returns (stream Item) { option idempotency_level = NO_SIDE_EFFECTS; }
}
message Item { string name = 1; uint64 count = 2; uint32 reply_bytes = 3; bytes padding = 4; }
"""
CODE = """
import json
from collections import Counter, deque
from paxos_rsm.grpcio import ServiceMachine
from shop_pb2 import Item
from shop_pb2_grpc import ShopServicer

DOCUMENT = json.dumps({f"column {number}": number for number in range(40)})

class Line:
    def __init__(self, order, text):
        self.order, self.text = order, text

class Order:
    def __init__(self, number):
        self.number = number
        self.lines = [Line(self, f"{number:06} {line} " * 20) for line in range(3)]

class Shop(ServiceMachine, ShopServicer):
    def __init__(self):
        self.orders, self.rows, self.counts = deque([Order(0)]), [], Counter()

    def Place(self, request, context):
        for _ in range(request.count):
            self.orders.append(Order(self.orders[-1].number + 1))
        while len(self.orders) > int(request.name):
            self.orders.popleft()
        return Item(count=len(self.orders))

    def Fill(self, request, context):
        for number in range(len(self.rows), request.count):
            self.rows.append({"id": 1_000_000 + number, "cents": 1000 + number % 9000, "note": f"{number:056}"})
        return Item(count=len(self.rows))

    def Add(self, request, context):
        self.counts[request.name] += 1
        return Item(count=self.counts[request.name], padding=bytes(request.reply_bytes))

    def List(self, request, context):
        for number in range(context.cursor or 0, request.count):
            yield Item(count=number, padding=bytes(request.reply_bytes))
            context.checkpoint(number + 1)

    def Search(self, request, context):
        for number in range(context.cursor or 0, request.count):
            if json.loads(DOCUMENT) and number % 100 == 0:
                yield Item(count=number)
            context.checkpoint(number + 1)

    def Watch(self, request, context):
        yield Item(count=self.counts[request.name])
        context.retry_on_change()

    def dump(self):
        return json.dumps([[each.number for each in self.orders], self.rows, self.counts]).encode()

    def load(self, state):
        numbers, self.rows, counts = json.loads(state)
        self.orders, self.counts = deque(map(Order, numbers)), Counter(counts)

class LargeShop(Shop):
    dump_in_child = True
"""
HEARD_SERVER = """
import runpy, sys, time
from paxos_rsm.paxos.election import LeaderElection

def heartbeat(self, sender, message, handle=LeaderElection.heartbeat):
    arrivals.write(f"{sender} {time.monotonic()}\\n")
    handle(self, sender, message)

arrivals = open(sys.argv[sys.argv.index("--data-dir") + 1] + ".heartbeats", "w", buffering=1)
LeaderElection.heartbeat = heartbeat
runpy.run_module("paxos_rsm", run_name="__main__")
"""
"""A server that records when it handles each heartbeat. It patches a method, because no metric has these times."""

Figures = dict[str, float]


@dataclass(frozen=True)
class ShopRun:
    """The cluster and the size of one measurement."""

    cluster: LocalCluster
    leader: LocalServer
    scale: float
    seconds: float

    def scaled(self, size: int) -> int:
        return math.ceil(size * self.scale)

    def logged(self, text: str) -> list[int]:
        return [each.log().count(text) for each in self.cluster]

    def elections(self) -> int:
        """Returns the highest round of a ballot. Each election raises it, even if the same member wins."""
        return max(each.status(timeout_s=TIMEOUT_S).ballot.round for each in self.cluster)

    def changes_since(self, rounds: int) -> Figures:
        """Splits the later rounds of ballots into planned hand-overs and elections, which are all others."""
        hand_overs = sum(self.logged("handed the leadership over"))
        return {"elections": self.elections() - rounds - hand_overs, "hand-overs": hand_overs}

    def peak_mb(self) -> float:
        return max(Subject(str(each.endpoint), each.pid or 0).peak_mb() for each in self.cluster)

    def reset_peak_mb(self) -> float:
        """Returns the present memory."""
        for each in self.cluster:
            Path(f"/proc/{each.pid}/clear_refs").write_text("5")
        return self.peak_mb()

    @asynccontextmanager
    async def reader(self, *options: tuple[str, int]) -> AsyncIterator[Any]:
        async with grpc.aio.insecure_channel(
            str(self.leader.endpoint), [*CHANNEL_OPTIONS, *options]
        ) as channel:
            yield import_module("shop_pb2_grpc").ShopStub(channel)

    @asynccontextmanager
    async def writer(self) -> AsyncIterator[Any]:
        """Yields a stub after the snapshots that follow the first command."""
        async with AsyncClient(self.cluster.endpoints, timeout_s=TIMEOUT_S) as client:
            shop = import_module("shop_pb2_grpc").ShopStub(ServiceChannel(client))
            await shop.Add(item())
            await asyncio.to_thread(self.wait_for_snapshots, [1] * len(self.cluster))
            yield shop

    def wait_for_snapshots(self, counts: Sequence[int]) -> None:
        def are_taken() -> bool:
            return all(
                has >= needs for has, needs in zip(self.logged("took a snapshot"), counts, strict=True)
            )

        self.cluster.wait_until(are_taken, "snapshots", TIMEOUT_S)


@dataclass
class Latencies:
    seconds: list[float] = field(default_factory=list)
    failures: int = 0

    async def time(self, call: Awaitable[object], began: float | None = None) -> None:
        """Counts a failed call with the time until its failure."""
        began = began or time.monotonic()
        try:
            await call
        except grpc.RpcError:
            self.failures += 1
        self.seconds.append(time.monotonic() - began)

    async def repeat(self, call: Callable[[], Awaitable[object]], seconds: float, pause_s: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            await self.time(call())
            await asyncio.sleep(pause_s)

    def figures(self, name: str) -> Figures:
        ranks = {"p50": 50, "p99": 99, "max": 100}
        ms = {f"{name} {rank}, ms": 1000 * percentile(sorted(self.seconds), at) for rank, at in ranks.items()}
        return ms | {"samples": len(self.seconds), "failed": self.failures}


def item(**fields: object) -> Any:
    return import_module("shop_pb2").Item(**fields)


@asynccontextmanager
async def in_background(loads: Iterable[Coroutine[Any, Any, object]]) -> AsyncIterator[None]:
    """Runs loads during a block. A load that fails ends the benchmark, because the figures would be too good."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(each) for each in loads]
        yield
        for task in tasks:
            task.cancel()


@asynccontextmanager
async def long_lists(run: ShopRun) -> AsyncIterator[list[float]]:
    """Keeps long lists running. Yields the arrival times of their responses."""

    async def search(shop: Any) -> None:
        while True:
            async for _ in shop.Search(item(count=SEARCHED_ROWS)):
                arrivals.append(time.monotonic())  # noqa: PERF401 (the caller reads it meanwhile)

    arrivals: list[float] = []
    async with run.reader() as shop, in_background(search(shop) for _ in range(run.scaled(LISTS))):
        await asyncio.sleep(run.seconds / 10)
        yield arrivals


@asynccontextmanager
async def idle_watches(run: ShopRun) -> AsyncIterator[None]:
    """Keeps watches open. Each command makes the member run them again, but changes none of their responses."""

    async def follow(watch: Any) -> None:
        await watch.read()
        raise RuntimeError("an idle watch has ended or changed")

    async with run.reader() as shop:
        watches = [shop.Watch(item(name=f"idle {number}")) for number in range(run.scaled(WATCHES))]
        for watch in watches:
            await watch.read()
        async with in_background(map(follow, watches)):
            yield


async def replace_orders(run: ShopRun) -> Figures:
    orders, commands, first_mb = run.scaled(ORDERS), Latencies(), 0.0
    batch = min(orders, 1000)
    async with run.writer() as shop:
        for _ in range(REPLACEMENTS):
            for _ in range(math.ceil(orders / batch)):
                await commands.time(shop.Place(item(name=str(orders), count=batch)))
            first_mb = first_mb or run.peak_mb()
            await asyncio.sleep(run.seconds / REPLACEMENTS)
    memory = {"memory at first, MB": first_mb, f"peak in {REPLACEMENTS} rounds, MB": run.peak_mb()}
    return memory | commands.figures("command")


async def write_during_snapshots(run: ShopRun) -> Figures:
    rows, commands = run.scaled(STATE_BYTES // ROW_BYTES), Latencies()
    async with run.writer() as shop:
        elections = run.elections()
        for count in [*range(0, rows, 10_000), rows]:
            await shop.Fill(item(count=count))
        counts = [each + SNAPSHOTS for each in run.logged("took a snapshot")]
        async with asyncio.TaskGroup() as group:
            snapshots = group.create_task(asyncio.to_thread(run.wait_for_snapshots, counts))
            due = time.monotonic()
            while not snapshots.done():  # a command begins on time, even if earlier ones are waiting
                group.create_task(commands.time(shop.Add(item(padding=bytes(ITEM_BYTES))), due))
                due += 1 / WRITES_PER_S
                await asyncio.sleep(due - time.monotonic())
    if any(run.logged("a dump in a child has failed")):
        raise RuntimeError("a child has failed to dump")
    return run.changes_since(elections) | {"peak memory, MB": run.peak_mb()} | commands.figures("command")


async def replace_large_orders(run: ShopRun) -> Figures:
    orders, commands = run.scaled(STATE_BYTES // ORDER_BYTES), Latencies()
    batch = min(orders, 1000)
    async with run.writer() as shop:
        elections = run.elections()
        for _ in range((1 + LARGE_REPLACEMENTS) * math.ceil(orders / batch)):
            await commands.time(shop.Place(item(name=str(orders), count=batch)))
            await asyncio.sleep(PAUSE_S)
    collections = {"long collections": sum(run.logged("a garbage collection has blocked"))}
    figures = run.changes_since(elections) | collections | {"peak memory, MB": run.peak_mb()}
    return figures | commands.figures("command")


async def watch_beside_lists(run: ShopRun) -> Figures:
    async def change() -> None:
        count = (await writer.Add(item(name="watched"))).count
        if (await watch.read()).count != count:
            raise RuntimeError("the watch is wrong")

    delays = Latencies()
    async with run.writer() as writer, run.reader() as reader:
        watch = reader.Watch(item(name="watched"))
        await watch.read()
        async with long_lists(run) as arrivals:
            before, began = len(arrivals), time.monotonic()
            await delays.repeat(change, run.seconds, PAUSE_S)
            rate = (len(arrivals) - before) / (time.monotonic() - began)
    return delays.figures("watch's delay") | {"lists' responses/s": rate}


async def list_beside_watches(run: ShopRun) -> Figures:
    async def read() -> None:
        if [each.count async for each in reader.List(item(count=10))] != list(range(10)):
            raise RuntimeError("the list is wrong")

    lists = Latencies()
    async with run.writer() as writer, run.reader() as reader, idle_watches(run):
        await read()  # connects
        async with in_background([Latencies().repeat(lambda: writer.Add(item()), math.inf, PAUSE_S)]):
            await asyncio.sleep(run.seconds / 4)
            await lists.repeat(read, run.seconds, 1.4 * PAUSE_S)  # out of step with the writer
    return lists.figures("list")


async def read_slowly(run: ShopRun) -> Figures:
    async def read() -> grpc.StatusCode:
        async with run.reader(FIXED_WINDOW) as shop:
            stream = shop.List(item(count=1000, reply_bytes=ITEM_BYTES))
            try:
                for _ in range(SLOW_READS):
                    await stream.read()
                    await asyncio.sleep(run.seconds / SLOW_READS)
            except grpc.aio.AioRpcError as error:
                return error.code()
        return grpc.StatusCode.OK

    codes = await asyncio.gather(*(read() for _ in range(run.scaled(SLOW_READERS))))
    stayed, reset = codes.count(grpc.StatusCode.OK), codes.count(grpc.StatusCode.INTERNAL)
    return {
        "stayed": stayed,
        "reset with INTERNAL": reset,
        "other errors": len(codes) - stayed - reset,
        "peak memory, MB": run.peak_mb(),
    }


async def snapshot_keyed_results(run: ShopRun) -> Figures:
    async def add(shop: Any) -> None:
        for key in keys:
            await shop.Add(item(reply_bytes=ITEM_BYTES), metadata=[("idempotency-key", str(key))])

    keys = iter(range(run.scaled(STATE_BYTES // ITEM_BYTES)))
    async with run.writer() as shop:
        await asyncio.gather(*(add(shop) for _ in range(IN_FLIGHT)))
    before_mb, (snapshots,) = run.reset_peak_mb(), run.logged("took a snapshot")
    command = [sys.executable, "-m", "paxos_rsm", "snapshot", "take", f"--endpoints={run.leader.endpoint}"]
    await asyncio.to_thread(subprocess.run, command, check=True, stdout=subprocess.DEVNULL)
    await asyncio.to_thread(run.wait_for_snapshots, [snapshots + 1])
    return {"memory before, MB": before_mb, "peak memory, MB": run.peak_mb()}


def longest_heartbeat_gap_s(cluster: LocalCluster, began: float, ended: float) -> float:
    """Returns the longest time in which a member handled no heartbeat of one of its peers."""
    gaps: list[float] = []
    for server in cluster:
        lines = [each.split() for each in Path(f"{server.data_dir}.heartbeats").read_text().split("\n")[:-1]]
        for peer in {sender for sender, _ in lines}:
            times = [float(at) for sender, at in lines if sender == peer and began < float(at) < ended]
            gaps += (later - earlier for earlier, later in zip([began, *times], [*times, ended], strict=True))
    return max(gaps)


async def saturate(run: ShopRun) -> Figures:
    async def write(commands: Latencies, seconds: float) -> float:
        began = time.monotonic()
        await asyncio.gather(
            *(commands.repeat(lambda: shop.Add(item()), seconds, 0) for _ in range(IN_FLIGHT))
        )
        return (len(commands.seconds) - commands.failures) / (time.monotonic() - began)

    commands = Latencies()
    async with run.writer() as shop:
        alone = await write(Latencies(), run.seconds / 4)
        elections, began = run.elections(), time.monotonic()
        async with idle_watches(run), long_lists(run):
            beside_readers = await write(commands, run.seconds)
            gap_s = longest_heartbeat_gap_s(run.cluster, began, time.monotonic())
        elections = run.elections() - elections
    rates = {"commands/s without readers": alone, "commands/s": beside_readers}
    return (
        rates
        | commands.figures("command")
        | {"longest heartbeat gap, ms": 1000 * gap_s, "elections": elections}
    )


@dataclass(frozen=True)
class ShopLoad:
    title: str
    """Has fields for the scaled sizes."""
    measure: Callable[[ShopRun], Coroutine[Any, Any, Figures]]
    members: int = 1
    machine: str = "shop:Shop"
    server_module: str = "paxos_rsm"


LOADS = {
    "cycles": ShopLoad("A constant {orders:,} orders whose lines point to their order", replace_orders),
    "large-state": ShopLoad(
        "{megabytes:g} MB of state, two snapshots per member", write_during_snapshots, 3, "shop:LargeShop"
    ),
    "large-cycles": ShopLoad(
        "{megabytes:g} MB of orders with cycles, replaced three times",
        replace_large_orders,
        3,
        "shop:LargeShop",
    ),
    "long-lists": ShopLoad("A watch beside {lists:,} long lists", watch_beside_lists),
    "short-list": ShopLoad("A list of ten items beside {watches:,} watches", list_beside_watches),
    "slow-readers": ShopLoad("{readers:,} slow readers of a list", read_slowly),
    "keyed-results": ShopLoad("A snapshot with {megabytes:g} MB of keyed results", snapshot_keyed_results),
    "saturation": ShopLoad(
        "Commands beside {lists:,} long lists and {watches:,} watches at the leader",
        saturate,
        3,
        server_module="heard_server",
    ),
}


def measure(load: ShopLoad, folder: Path, checkout: Path, scale: float, seconds: float) -> Figures:
    # A server raises its snapshot threshold to a quarter of the state, so a lower one would have no effect.
    threshold_bytes = max(1 << 20, round(scale * STATE_BYTES / 4))
    with LocalCluster(
        load.members,
        machine=load.machine,
        command=[sys.executable, "-P", "-m", load.server_module, *SERVER_ARGUMENTS],
        environment={"PYTHONPATH": os.pathsep.join(map(str, [folder, checkout]))},
        options={"snapshot-log-bytes": str(threshold_bytes)} if load is LOADS["large-state"] else {},
    ) as cluster:
        leader = cluster[cluster.wait_for_leader(everyone=True)]
        return asyncio.run(load.measure(ShopRun(cluster, leader, scale, seconds)))


def title_of(load: ShopLoad, scale: float) -> str:
    sizes = {"orders": ORDERS, "lists": LISTS, "watches": WATCHES, "readers": SLOW_READERS}
    counts = {name: math.ceil(size * scale) for name, size in sizes.items()}
    return load.title.format(megabytes=scale * STATE_BYTES / 1e6, **counts)


def generate(folder: Path) -> None:
    for name, text in {"shop.proto": PROTO, "shop.py": CODE, "heard_server.py": HEARD_SERVER}.items():
        (folder / name).write_text(text)
    flags = ["-I.", "--python_out=.", "--grpc_python_out=."]
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *flags, "shop.proto"], cwd=folder, check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument(
        "--scale", type=float, nargs="+", default=[1], help="factors for the sizes of the loads"
    )
    parser.add_argument("--only", nargs="+", choices=LOADS, default=list(LOADS))
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument(
        "--seconds", type=float, default=12, help="duration of the loads that have no natural end"
    )
    add_beside(parser)
    options = parser.parse_args()
    checkouts = {OURS: ROOT} | {each.name: each for each in options.beside}
    with tempfile.TemporaryDirectory() as folder:
        generate(Path(folder))
        sys.path.insert(0, folder)
        for scale in options.scale:
            for load in (LOADS[name] for name in options.only):
                print(f"\n{title_of(load, scale)}", flush=True)
                measures = {
                    name: partial(measure, load, Path(folder), each, scale, options.seconds)
                    for name, each in checkouts.items()
                }
                print_table(options.rounds, measures)


if __name__ == "__main__":
    main()
