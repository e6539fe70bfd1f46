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
from paxos_rsm.testing import LocalCluster
from paxos_rsm.testing.chaos.gaps import percentile

KEYS_AT_ONCE = 1_000
VALUE = bytes(10_000)
SNAPSHOTS = 3


async def write_steadily(client: AsyncClient, until: asyncio.Future[None], puts_per_s: float) -> list[float]:
    """Returns the latencies in ms, in ascending order."""

    async def put(due_s: float) -> float:
        await client.put("steady", VALUE)
        return (time.monotonic() - due_s) * 1000

    due_s, puts = time.monotonic(), []
    while not until.done():
        due_s += 1 / puts_per_s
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


async def load(cluster: LocalCluster, keys: int, puts_per_s: float) -> list[float]:
    async with AsyncClient(cluster[cluster.wait_for_leader()].endpoint, timeout_s=60) as client:
        for first in range(0, keys, KEYS_AT_ONCE):
            batch = range(first, min(first + KEYS_AT_ONCE, keys))
            await asyncio.gather(*(client.put(f"key/{n}", bytes(100)) for n in batch))
        return await write_steadily(
            client, asyncio.create_task(asyncio.to_thread(wait_for_snapshots, cluster)), puts_per_s
        )


def measure(checkout: Path, given: argparse.Namespace) -> dict[str, float]:
    with cluster_of(checkout, options={"snapshot-log-bytes": given.log_bytes}) as cluster:
        latencies = asyncio.run(load(cluster, given.keys, given.rate))
    return {"p50": percentile(latencies, 50), "p99": percentile(latencies, 99), "maximum": latencies[-1]}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--keys", type=int, default=200_000)
    parser.add_argument("--rate", type=float, default=200, help="puts per second")
    parser.add_argument("--log-bytes", default="16MiB", help="snapshot threshold")
    add_beside(parser)
    given = parser.parse_args()
    checkouts = {each.name: each for each in given.beside} | {OURS: ROOT}
    measures = {name: partial(measure, each, given) for name, each in checkouts.items()}
    for figure, samples in take_turns(given.rounds, measures).items():
        print(f"{figure}, ms:", "; ".join(f"{name} {cell(samples[name])}" for name in measures))


if __name__ == "__main__":
    main()
