"""Measures the latency of steady writes while each of three servers takes three snapshots.

    python -m benchmarks.snapshots [--rounds 3] [--beside CHECKOUT]

Each round starts a new cluster. A put is sent on time even if earlier ones have not been answered.
"""

import argparse
import asyncio
import time
from functools import partial
from pathlib import Path

from benchmarks.peers.checkouts import add_beside
from benchmarks.peers.stores import ROOT, cluster_of, take_turns
from benchmarks.peers.table import OURS, cell
from paxos_rsm import AsyncClient
from paxos_rsm.lab.chaos.gaps import percentile
from paxos_rsm.testing import LocalCluster

KEYS, KEYS_AT_ONCE = 200_000, 1_000
PUTS_PER_S, VALUE = 200, bytes(10_000)
SNAPSHOT_LOG_BYTES = "16MiB"
SNAPSHOTS = 3


async def write_steadily(client: AsyncClient, until: asyncio.Future[None]) -> list[float]:
    """Returns the latencies in ms, in ascending order."""

    async def put(due_s: float) -> float:
        await client.put("steady", VALUE)
        return (time.monotonic() - due_s) * 1000

    due_s, puts = time.monotonic(), []
    while not until.done():
        due_s += 1 / PUTS_PER_S
        await asyncio.sleep(due_s - time.monotonic())
        puts.append(asyncio.create_task(put(due_s)))
    until.result()
    return sorted(await asyncio.gather(*puts))


def wait_for_snapshots(cluster: LocalCluster) -> None:
    slots: dict[str, set[int]] = {name: set() for name in cluster.names}
    while min(map(len, slots.values())) <= SNAPSHOTS:
        for name, status in cluster.statuses().items():
            slots[name].add(status.snapshot_slot)
        time.sleep(2)  # more frequent calls would show in the p99


async def load(cluster: LocalCluster) -> list[float]:
    async with AsyncClient(cluster[cluster.wait_for_leader()].endpoint, timeout_s=60) as client:
        for first in range(0, KEYS, KEYS_AT_ONCE):
            await asyncio.gather(*(client.put(f"key/{first + n}", bytes(100)) for n in range(KEYS_AT_ONCE)))
        return await write_steadily(
            client, asyncio.create_task(asyncio.to_thread(wait_for_snapshots, cluster))
        )


def measure(checkout: Path) -> dict[str, float]:
    with cluster_of(checkout, options={"snapshot-log-bytes": SNAPSHOT_LOG_BYTES}) as cluster:
        latencies = asyncio.run(load(cluster))
    return {"p50": percentile(latencies, 50), "p99": percentile(latencies, 99), "maximum": latencies[-1]}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    add_beside(parser)
    given = parser.parse_args()
    measures = {each.name: partial(measure, each) for each in given.beside} | {OURS: partial(measure, ROOT)}
    for figure, samples in take_turns(given.rounds, measures).items():
        print(f"{figure}, ms:", "; ".join(f"{name} {cell(samples[name])}" for name in measures))


if __name__ == "__main__":
    main()
