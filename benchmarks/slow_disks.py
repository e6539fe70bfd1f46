"""Measures writes while the disks of some servers are slow, beside etcd if it is installed.

    python -m benchmarks.slow_disks                # syncs of 0.1 to 10 s at one, two and three servers; 9 minutes
    python -m benchmarks.slow_disks --delays 0.6 --slow 2 --quick-leader

Cloud disks that have used up their burst credit behave so, often all at once. ``strace`` delays every sync of the slow
servers. Twelve clients, four at each server, put one value after the other, and try again after an error.
"""

import argparse
import asyncio
import itertools
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from shutil import which

from rich.console import Console
from rich.table import Table

from benchmarks.peers.stores import Store, both_stores
from paxos_rsm._proto import kv_pb2, maintenance_pb2
from paxos_rsm.lab.chaos.gaps import longest_gap
from paxos_rsm.wire.channel import Channel
from paxos_rsm.wire.codes import RpcError

CLIENTS_EACH = 4
"""Number of clients that are connected to each server."""
TIMEOUT_S = 60.0
PAUSE_S = 0.05
"""Seconds between the looks at the leader, and before a client tries again."""


@dataclass
class Found:
    begun: float = field(default_factory=time.monotonic)
    writes_ms: list[float] = field(default_factory=list)
    """When each write was acknowledged, from the beginning."""
    errors: int = 0
    terms: set[int] = field(default_factory=set)
    """The terms of all leaders, of which each change of the leader begins a new one."""

    @property
    def passed_ms(self) -> float:
        return (time.monotonic() - self.begun) * 1e3


@contextmanager
def slow_disk(pid: int, delay_s: float) -> Iterator[None]:
    """Delays the syncs of a process. Raises RuntimeError if it cannot be traced."""
    delay = f"inject=fdatasync,fsync:delay_exit={delay_s * 1e6:.0f}"
    command = ["strace", "-f", "-e", "trace=fdatasync,fsync", "-e", delay, "-o", "/dev/null", "-p", str(pid)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        try:
            said = "" if tracer.stderr is None else tracer.stderr.readline()
            if "attached" not in said:
                raise RuntimeError(f"strace cannot trace a server: {said.strip()}")
            yield
        finally:
            tracer.terminate()


async def write(endpoint: str, key: bytes, found: Found) -> None:
    channel = Channel(endpoint)
    request = kv_pb2.PutRequest(key=key, value=b"v" * 200).SerializeToString()
    while True:
        try:
            await channel.unary("/etcdserverpb.KV/Put", request, timeout_s=TIMEOUT_S)
            found.writes_ms.append(found.passed_ms)
        except RpcError:
            found.errors += 1
            await asyncio.sleep(PAUSE_S)


async def watch_leader(endpoint: str, found: Found) -> None:
    channel = Channel(endpoint)
    request = maintenance_pb2.EndpointStatusRequest().SerializeToString()
    while True:
        answer = await channel.unary("/etcdserverpb.Maintenance/Status", request, timeout_s=TIMEOUT_S)
        status = maintenance_pb2.EndpointStatusResponse.FromString(answer)
        if status.leader:
            found.terms.add(status.raftTerm)
        await asyncio.sleep(PAUSE_S)


async def load(store: Store, seconds: float) -> Found:
    """Writes for some seconds."""
    found = Found()
    endpoints = [*store.pids]
    tasks = [
        *(write(each, f"{n}{each}".encode(), found) for each in endpoints for n in range(CLIENTS_EACH)),
        *(watch_leader(each, found) for each in endpoints),
    ]
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await asyncio.gather(*tasks)
    return found


def measure(store: Store, delay_s: float, slow: int, quick_leader: bool, seconds: float) -> Sequence[str]:
    """Returns the cells of a store: writes a second, the longest gap, errors, changes of the leader."""
    leader = store.leader()
    order = sorted(store.pids, key=lambda endpoint: (endpoint == leader) is quick_leader)
    with ExitStack() as stack:
        for endpoint in order[:slow]:
            stack.enter_context(slow_disk(store.pids[endpoint], delay_s))
        found = asyncio.run(load(store, seconds))
    rate = len(found.writes_ms) / seconds
    gap_s = longest_gap(found.writes_ms, 0, seconds * 1e3) / 1e3
    return f"{rate:,.1f}", f"{gap_s:.1f}", str(found.errors), str(len(found.terms) - 1)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--delays", type=float, nargs="+", default=[0.1, 0.6, 2, 10], help="seconds of a sync"
    )
    parser.add_argument(
        "--slow", type=int, nargs="+", default=[1, 2, 3], help="number of servers with slow disks"
    )
    parser.add_argument("--quick-leader", action="store_true", help="slow the followers' disks first")
    parser.add_argument(
        "--seconds", type=float, help="duration of each load (default: four syncs, at least 12 s)"
    )
    given = parser.parse_args()
    if which("strace") is None:
        parser.error("strace is not installed; on Debian and Ubuntu: apt-get install -y strace")
    table = Table("syncs", "slow disks", "store", "writes/s", "longest gap, s", "errors", "new leaders")
    for delay_s, slow in itertools.product(given.delays, given.slow):
        seconds = given.seconds or max(12.0, 4 * delay_s)
        with both_stores() as stores:
            for store in stores:
                cells = measure(store, delay_s, slow, given.quick_leader, seconds)
                table.add_row(f"{delay_s:g} s", str(slow), store.name, *cells)
    Console().print(table)


if __name__ == "__main__":
    main()
