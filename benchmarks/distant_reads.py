"""Measures linearizable reads between servers that are far from each other, with and without the options for reads.

    python -m benchmarks.distant_reads                                # three servers, 1 and 40 ms apart
    python -m benchmarks.distant_reads --servers 5 --delay-ms 40

A client beside the leader and one beside a follower read every 10 ms, at first alone, then while a program writes.
"""

import argparse
import asyncio
import contextlib
import statistics
from collections.abc import AsyncIterator
from time import perf_counter

from benchmarks.peers.unary import PUT, RANGE
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.testing.local.cluster import LocalCluster

WAYS = {"default": {}, "read lease": {"read-lease-ms": 300}, "quorum reads": {"quorum-reads": 1}}
PAUSE_S = 0.01


async def median_ms(reader: Channel, seconds: float) -> float:
    """Returns the median latency of reads."""
    took_ms = []
    end_s = perf_counter() + seconds
    while perf_counter() < end_s:
        await asyncio.sleep(PAUSE_S)
        began_s = perf_counter()
        await reader.unary("/etcdserverpb.KV/Range", RANGE)
        took_ms.append((perf_counter() - began_s) * 1000)
    return statistics.median(took_ms)


@contextlib.asynccontextmanager
async def writing(writer: Channel) -> AsyncIterator[None]:
    """Puts every 10 ms, without waiting for the answers."""

    async def write() -> None:
        async with asyncio.TaskGroup() as puts:
            while True:
                puts.create_task(writer.unary("/etcdserverpb.KV/Put", PUT))
                await asyncio.sleep(PAUSE_S)

    task = asyncio.create_task(write())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def measure(leader: str, follower: str, seconds: float) -> list[float]:
    """Returns the medians at the leader and at the follower, first alone and then beside writes."""
    channels = [Channel(endpoint) for endpoint in (leader, follower)]
    await channels[0].unary("/etcdserverpb.KV/Put", PUT)
    alone = [await median_ms(each, seconds) for each in channels]
    async with writing(channels[0]):
        beside = [await median_ms(each, seconds) for each in channels]
    for each in channels:
        await each.close()
    return alone + beside


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures reads between distant servers.")
    parser.add_argument("--servers", type=int, default=3)
    parser.add_argument("--delay-ms", type=float, nargs="+", default=[1.0, 40.0], help="one way")
    parser.add_argument("--seconds", type=float, default=3.0, help="duration of each measurement")
    given = parser.parse_args()
    print(f"{'median ms':24}{'leader':>10}{'follower':>10}{'with writes: leader':>22}{'follower':>10}")
    for delay_ms in given.delay_ms:
        for name, options in WAYS.items():
            with LocalCluster(given.servers, proxied=True, options=options) as cluster:
                leader = cluster.wait_for_leader(everyone=True)
                follower = next(server for server in cluster if server.name != leader)
                cluster.links.delay_all(delay_ms)
                found = asyncio.run(measure(cluster[leader].endpoint, follower.endpoint, given.seconds))
                if cluster.leader() != leader:
                    raise SystemExit("the leader changed during the run: run the benchmark again")
            print(
                f"{delay_ms:3g} ms, {name:16}{found[0]:10.2f}{found[1]:10.2f}{found[2]:22.2f}{found[3]:10.2f}"
            )


if __name__ == "__main__":
    main()
