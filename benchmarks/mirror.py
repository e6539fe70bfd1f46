"""Measures how fast ``paxos-rsm mirror`` copies the changes of a real etcd to three of our servers.

    python -m benchmarks.mirror                         # 20,000 earlier changes, then 500, 1,000 and 2,000 a second
    python -m benchmarks.mirror --seconds 5 --rates 500

Each change puts a new key with 100 bytes. All processes share this machine. ``ETCD=path`` names another etcd than the
first one on the path.
"""

import argparse
import asyncio
import math
import statistics
import sys
from time import monotonic

from paxos_rsm import AsyncClient
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.testing.local.cluster import LocalCluster
from paxos_rsm.v1 import kv_pb2
from tests.etcd.real_etcd import RealEtcd

VALUE_BYTES = 100
WRITES_AT_ONCE = 100


class Source:
    """Puts keys whose values are the time."""

    def __init__(self, endpoint: str) -> None:
        self._channel = Channel(endpoint)
        self._keys = 0
        self._free = asyncio.Semaphore(WRITES_AT_ONCE)

    async def write(self, count: int, per_s: float) -> float:
        """Returns how many seconds it took."""
        begun = monotonic()
        async with asyncio.TaskGroup() as tasks:
            for number in range(count):
                await self._free.acquire()
                await asyncio.sleep(begun + number / per_s - monotonic())
                tasks.create_task(self._put())
        return monotonic() - begun

    async def _put(self) -> None:
        self._keys += 1
        request = kv_pb2.PutRequest(
            key=b"%09d" % self._keys, value=str(monotonic()).ljust(VALUE_BYTES).encode()
        )
        await self._channel.unary("/etcdserverpb.KV/Put", request.SerializeToString())
        self._free.release()

    async def close(self) -> None:
        await self._channel.close()


async def measure(
    etcd: RealEtcd, cluster: LocalCluster, changes: int, rates: list[int], seconds: float
) -> None:
    source = Source(etcd.endpoints[0])
    await source.write(changes, math.inf)
    endpoints = ["--endpoints", etcd.endpoints[0], ",".join(cluster.endpoints)]
    async with AsyncClient(cluster.endpoints) as client, client.watch(prefix="") as watch:

        async def copied(count: int) -> list[float]:
            """Waits until the destination has the changes. Returns how many seconds each one took."""
            delays: list[float] = []
            while len(delays) < count:
                if event := await watch.next():
                    delays.append(monotonic() - float(event.value))
            return delays

        mirror = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "paxos_rsm.cli", "mirror", *endpoints
        )
        try:
            await copied(1)
            begun = monotonic()
            await copied(changes - 1)
            print(f"earlier changes: {changes / (monotonic() - begun):,.0f} a second")
            for rate in rates:
                begun, count = monotonic(), round(rate * seconds)
                wrote_s, delays = await asyncio.gather(source.write(count, rate), copied(count))
                print(
                    f"{count / wrote_s:,.0f} writes a second: {count / (monotonic() - begun):,.0f} copied, "
                    f"after {statistics.median(delays):.3f} s, the slowest after {max(delays):.3f} s"
                )
        finally:
            mirror.terminate()
            await mirror.wait()
    await source.close()


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures `paxos-rsm mirror`.")
    parser.add_argument("--changes", type=int, default=20_000)
    parser.add_argument("--rates", type=int, nargs="+", default=[500, 1000, 2000])
    parser.add_argument("--seconds", type=float, default=10.0)
    args = parser.parse_args()
    with RealEtcd() as etcd, LocalCluster(3) as cluster:
        cluster.wait_for_leader()
        asyncio.run(measure(etcd, cluster, args.changes, args.rates, args.seconds))


if __name__ == "__main__":
    main()
