"""Measures how a server's costs grow. Runs each case at two sizes, and also on etcd if it is installed.

    python -m benchmarks.growth [--only page watches] [--scale 0.1]

Each size gets a new server. Costs are the server's CPU time or memory, and the longest pause of its event loop is CPU
time too, but a busy machine still inflates them. Needs Linux.
"""

import argparse
import asyncio
import math
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Callable, Coroutine, Iterator, MutableSequence
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from google.protobuf.message import Message

from benchmarks.timed_server import shared_seconds
from paxos_rsm import AsyncClient
from paxos_rsm.net.builtin.channel import Channel, ChannelOptions
from paxos_rsm.testing.local.cluster import LocalCluster
from paxos_rsm.util.os.resources import raise_descriptor_limit
from paxos_rsm.v1 import kv_pb2 as pb
from paxos_rsm.v1.watch_pb2 import WatchCreateRequest, WatchRequest, WatchResponse
from tests.etcd.real_etcd import RealEtcd, etcd_path

TXN_PUTS = 125
PAGES, PUTS, IN_FLIGHT = 200, 10_000, 32
FLEET_CLIENTS, CLIENT_WATCHES = 100, 150
IDLE_S = 30
QUIET_S, QUIET_SHARE = 0.5, 0.05
"""A server has finished its background work when it uses less than this share of a core for this many seconds."""


@dataclass
class Subject:
    """A running server, and the means to load and measure it."""

    endpoint: str
    pid: int
    tls: ssl.SSLContext | None = None
    pause_s: "MutableSequence[float] | memoryview[float]" = field(default_factory=lambda: [0.0])
    channels: list[Channel] = field(default_factory=list)

    def cpu_s(self) -> float:
        threads = Path(f"/proc/{self.pid}/task").glob("*/schedstat")
        return sum(int(each.read_text().split()[0]) for each in threads) / 1e9

    def _status(self, name: str) -> str:
        return Path(f"/proc/{self.pid}/status").read_text().partition(f"{name}:")[2].split()[0]

    def peak_mb(self) -> float:
        return int(self._status("VmHWM")) * 1024 / 1e6

    async def settle(self) -> None:
        before = -math.inf
        while (now := self.cpu_s()) - before > QUIET_SHARE * QUIET_S or self._status("State") == "R":
            before = now
            await asyncio.sleep(QUIET_S)

    def begin(self) -> float:
        """Forgets the pauses so far. Returns the CPU seconds so far."""
        self.pause_s[0] = 0.0
        return self.cpu_s()

    def connect(self) -> Channel:
        self.channels.append(Channel(self.endpoint, ChannelOptions(tls=self.tls)))
        return self.channels[-1]

    async def call(self, method: str, request: Message) -> bytes:
        channel = self.channels[0] if self.channels else self.connect()
        return await channel.unary(f"/etcdserverpb.KV/{method}", request.SerializeToString())

    async def fill(self, prefix: bytes, count: int) -> int:
        """Writes new keys, and waits until the server is quiet. Returns the last revision."""
        for first in range(0, count, TXN_PUTS):
            request = pb.TxnRequest()
            for number in range(first, min(count, first + TXN_PUTS)):
                request.success.add(
                    request_put=pb.PutRequest(key=b"%b%07d" % (prefix, number), value=bytes(30))
                )
            response = await self.call("Txn", request)
        await self.settle()
        return pb.TxnResponse.FromString(response).header.revision

    async def watch(self, ranges: list[tuple[bytes, bytes]]) -> Channel:
        channel = self.connect()
        call = await channel.stream("/etcdserverpb.Watch/Watch")
        for key, end in ranges:
            request = WatchRequest(create_request=WatchCreateRequest(key=key, range_end=end))
            call.write_nowait(request.SerializeToString())
        for _ in ranges:
            response = WatchResponse.FromString(await call.read() or b"")
            if response.canceled or not response.created:
                raise RuntimeError(f"a watch was refused: {response.cancel_reason}")
        return channel


async def past_page(server: Subject, changes: int) -> float:
    """Each page reads another revision, so that no page profits from an earlier one."""
    revision = await server.fill(b"app/", 1_000)
    for _ in range(PAGES):
        await server.call("Put", pb.PutRequest(key=b"other"))
    await server.fill(b"other/", changes)
    before = server.begin()
    for at in range(revision, revision + PAGES):
        await server.call("Range", pb.RangeRequest(key=b"app/", range_end=b"app0", limit=100, revision=at))
    return (server.cpu_s() - before) / PAGES * 1e3


async def deletion(server: Subject, keys: int) -> float:
    await server.fill(b"app/", keys)
    before = server.begin()
    await server.call("DeleteRange", pb.DeleteRangeRequest(key=b"app/", range_end=b"app0"))
    await server.settle()
    return server.cpu_s() - before


async def watched_deletion(server: Subject, keys: int) -> float:
    async def discard() -> None:
        while await call.read():
            pass

    call = await server.connect().stream("/etcdserverpb.Watch/Watch")
    watch = WatchCreateRequest(key=b"app/", range_end=b"app0", filters=[WatchCreateRequest.NOPUT])
    await call.write(WatchRequest(create_request=watch).SerializeToString())
    reading = asyncio.create_task(discard())
    try:
        return await deletion(server, keys)
    finally:
        reading.cancel()


async def undeletion(server: Subject, keys: int) -> float:
    await deletion(server, keys)
    before = server.begin()
    command = [
        sys.executable,
        "-m",
        "paxos_rsm",
        "undelete",
        "app/",
        "--command-timeout=5m",
        "--endpoints",
        server.endpoint,
    ]
    await asyncio.to_thread(subprocess.run, command, check=True, stdout=subprocess.DEVNULL)
    return server.cpu_s() - before


async def put(server: Subject, size: int) -> float:
    """Keeps several puts in flight, because otherwise wake-ups and syncs would hide all other costs."""
    keys = (b"shard/%07d/z" % (number * size // PUTS) for number in range(PUTS))

    async def write() -> None:
        for key in keys:
            await server.call("Put", pb.PutRequest(key=key, value=bytes(30)))

    before = server.begin()
    await asyncio.gather(*(write() for _ in range(IN_FLIGHT)))
    return (server.cpu_s() - before) / PUTS * 1e6


async def put_among_watches(server: Subject, watches: int) -> float:
    """The keys lie between the watched ranges."""
    await server.watch([(b"shard/%07d/a" % number, b"shard/%07d/m" % number) for number in range(watches)])
    await server.settle()
    return await put(server, watches)


async def replaced_clients(server: Subject, times: int) -> float:
    ranges = [(b"config/%d" % number, b"") for number in range(CLIENT_WATCHES)]
    old: list[Channel] = []
    server.begin()
    for _ in range(times):
        new = [await server.watch(ranges) for _ in range(FLEET_CLIENTS)]
        await asyncio.gather(*(channel.close() for channel in old))
        old = new
    return server.peak_mb()


async def idle_clients(server: Subject, clients: int) -> float:
    async with AsyncExitStack() as stack:
        watches = []
        for number in range(clients):
            client = await stack.enter_async_context(AsyncClient([server.endpoint]))
            watches.append(await stack.enter_async_context(client.watch(f"config/{number}")))
        before = server.begin()
        await asyncio.sleep(IDLE_S)
        return (server.cpu_s() - before) / IDLE_S * 100


@dataclass(frozen=True)
class Case:
    title: str
    unit: str
    sizes: tuple[int, int]
    run: Callable[[Subject, int], Coroutine[Any, Any, float]]
    with_etcd: bool = False
    with_tls: bool = False
    counts_members: bool = False


CASES = {
    "page": Case(
        "a page of 100 from 1,000 keys, N changes back", "ms", (30_000, 300_000), past_page, with_etcd=True
    ),
    "undelete": Case("a dry run of `undelete` for N keys", "s", (20_000, 200_000), undeletion),
    "watches": Case("a put among N range watches", "µs", (1_000, 10_000), put_among_watches, with_etcd=True),
    "clients": Case("replacing 100 TLS clients N times", "MB", (4, 16), replaced_clients, with_tls=True),
    "delete": Case("deleting N keys", "s", (30_000, 300_000), deletion),
    "delete-watched": Case("deleting N watched keys", "s", (30_000, 300_000), watched_deletion),
    "idle": Case("N idle Python clients with a watch each", "% of a core", (100, 1_000), idle_clients),
    "members": Case("a put at the leader of N members", "µs", (3, 7), put, counts_members=True),
}


@contextmanager
def our_server(case: Case, size: int) -> Iterator[Subject]:
    """Yields the leader. The pause is the longest of all members."""
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "pause")
        file.write_bytes(bytes(8))
        with LocalCluster(
            size if case.counts_members else 1,
            tls=case.with_tls,
            command=[sys.executable, "-m", "benchmarks.timed_server", str(file), "server"],
            environment={"PYTHONPATH": str(Path(__file__).resolve().parents[1])},
        ) as cluster:
            leader, ca_file = cluster[cluster.wait_for_leader()], cluster.directory / "certs" / "ca.crt"
            tls = ssl.create_default_context(cafile=ca_file) if case.with_tls else None
            yield Subject(f"127.0.0.1:{leader.client_port}", leader.pid or 0, tls, shared_seconds(file))


async def measure(case: Case, server: Subject, size: int) -> tuple[float, float]:
    """Returns the cost, and the longest pause in seconds."""
    try:
        return await case.run(server, size), server.pause_s[0]
    finally:
        for channel in server.channels:
            await channel.close()


def report(case: Case, scale: float) -> None:
    print(case.title)
    sizes = case.sizes if case.counts_members else [math.ceil(size * scale) for size in case.sizes]
    costs = []
    for size in sizes:
        with our_server(case, size) as server:
            cost, pause_s = asyncio.run(measure(case, server, size))
            line = f"{cost:.2f} {case.unit}, longest pause {pause_s * 1e3:.0f} ms, peak {server.peak_mb():.0f} MB"
        if case.with_etcd and etcd_path():
            with RealEtcd() as etcd:
                theirs, _ = asyncio.run(measure(case, Subject(etcd.endpoints[0], etcd.pids[0]), size))
            line += f"; etcd {theirs:.2f} {case.unit}, so {cost / theirs:.2f} × etcd"
        print(f"  N = {size:,}: {line}", flush=True)
        costs.append(cost)
    print(f"  {sizes[1] / sizes[0]:.1f} × the size, {costs[1] / costs[0]:.2f} × the cost")


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures how a server's costs grow.")
    parser.add_argument("--only", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument(
        "--scale", type=float, default=1.0, help="multiplies all sizes but the number of members"
    )
    given = parser.parse_args()
    raise_descriptor_limit()
    for name in given.only:
        report(CASES[name], given.scale)


if __name__ == "__main__":
    main()
