"""Measures the leader's processor time for the renewal of a lease, beside etcd if it is installed.

    python -m benchmarks.renewals                                  # 10,000 leases, 2,000 renewals a second
    python -m benchmarks.renewals --leases 1000 --rate 300 --rounds 5

Service discovery consists of renewals: every program keeps a lease alive on a separate stream. A proxy may do so for
many programs on one stream. The time of an idle leader with as many connections is subtracted.
"""

import argparse
import asyncio
from collections.abc import Sequence

from rich.console import Console
from rich.table import Table

from benchmarks.peers.stores import Store, both_stores, take_turns
from benchmarks.run import cpu_s, spread
from paxos_rsm._proto import kv_pb2
from paxos_rsm.wire.channel import Channel, ChannelCall
from paxos_rsm.wire.codes import RpcError

GRANT, KEEP_ALIVE = "/etcdserverpb.Lease/LeaseGrant", "/etcdserverpb.Lease/LeaseKeepAlive"
TTL_S = 300
AT_ONCE = 200
"""Number of leases that are granted, and of streams that are opened, at the same time."""
STEP_S = 0.001


class Holders:
    """Streams at one server that keep leases alive."""

    def __init__(self, endpoint: str, streams: int, leases: int) -> None:
        self._channels = [Channel(endpoint) for _ in range(streams)]
        self._leases = leases
        self._calls: list[ChannelCall] = []
        self._requests: list[bytes] = []
        self._loss = ""
        self.sent = self.answered = 0

    async def open(self) -> None:
        for first in range(0, self._leases, AT_ONCE):
            some = range(first, min(first + AT_ONCE, self._leases))
            self._requests += await asyncio.gather(*(self._grant() for _ in some))
        for first in range(0, len(self._channels), AT_ONCE):
            channels = self._channels[first : first + AT_ONCE]
            self._calls += await asyncio.gather(
                *(each.stream(KEEP_ALIVE, on_message=self._take, on_end=self._ended) for each in channels)
            )

    async def _grant(self) -> bytes:
        request = kv_pb2.LeaseGrantRequest(TTL=TTL_S).SerializeToString()
        granted = kv_pb2.LeaseGrantResponse.FromString(await self._channels[0].unary(GRANT, request))
        return kv_pb2.LeaseKeepAliveRequest(ID=granted.ID).SerializeToString()

    def _take(self, response: bytes) -> None:
        if not kv_pb2.LeaseKeepAliveResponse.FromString(response).TTL:
            raise SystemExit("a lease has expired")
        self.answered += 1

    def _ended(self, error: RpcError | None) -> None:
        self._loss = f"a stream has ended: {error}"

    async def renew(self, rate: float, seconds: float) -> None:
        """Renews one lease after the other, and waits for all responses. Raises RuntimeError if they do not come."""
        loop = asyncio.get_running_loop()
        began, before = loop.time(), self.sent
        while (passed_s := loop.time() - began) < seconds:
            while self.sent - before < passed_s * rate:
                number = self.sent % self._leases
                self._calls[number % len(self._calls)].write_nowait(self._requests[number])
                self.sent += 1
            await asyncio.sleep(STEP_S)
        for _ in range(10_000):
            if self.answered == self.sent:
                return
            if self._loss:
                raise RuntimeError(self._loss)
            await asyncio.sleep(STEP_S)
        raise RuntimeError(f"{self.sent - self.answered} renewals were not answered within 10 s")

    async def close(self) -> None:
        for each in self._channels:
            each.abandon()
        await asyncio.sleep(0)


async def cost_us(store: Store, streams: int, leases: int, rate: float, seconds: float) -> float:
    """Returns the leader's processor time for a renewal, in microseconds."""
    endpoint = store.leader()
    pid = store.pids[endpoint]
    holders = Holders(endpoint, streams, leases)
    try:
        await holders.open()
        await holders.renew(rate, leases / rate)  # the first renewal of a stream costs more
        before_s = cpu_s(pid)
        await asyncio.sleep(seconds)
        idle_s, sent = cpu_s(pid) - before_s, holders.sent
        before_s = cpu_s(pid)
        await holders.renew(rate, seconds)
        return (cpu_s(pid) - before_s - idle_s) / (holders.sent - sent) * 1e6
    finally:
        await holders.close()


def measure(leases: int, rate: float, seconds: float, rounds: int) -> dict[str, Sequence[Sequence[float]]]:
    """Returns the samples of ours and of etcd's leader by case."""
    cases = {"a stream for each lease": leases, "one stream for all": 1}
    with both_stores() as stores:
        found = take_turns(
            rounds,
            stores,
            lambda store: {
                name: asyncio.run(cost_us(store, streams, leases, rate, seconds))
                for name, streams in cases.items()
            },
        )
    return {name: (samples.ours, samples.theirs) for name, samples in found.items()}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--leases", type=int, default=10_000)
    parser.add_argument("--rate", type=float, default=2_000, help="renewals a second (default: 2000)")
    parser.add_argument("--seconds", type=float, default=5.0, help="duration of each load (default: 5)")
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    table = Table(f"{given.leases:,} leases, {given.rate:,.0f} renewals/s", "leader's µs for each", "etcd's")
    for name, samples in measure(given.leases, given.rate, given.seconds, given.rounds).items():
        table.add_row(name, *(spread(each, ",.1f") if each else "-" for each in samples))
    Console().print(table)


if __name__ == "__main__":
    main()
