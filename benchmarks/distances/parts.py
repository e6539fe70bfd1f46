"""The three measurements. Each gets a new cluster that has a leader."""

import asyncio
import itertools
import os
import random
import statistics
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from benchmarks.distances.members import POLL_INTERVAL_S, DistantMember, wait_for_leader
from benchmarks.distances.network import DistantNetwork
from benchmarks.distances.table import Result

__all__ = ["PATIENCE_S", "Kills", "Part", "SteadyLoad", "Testbed", "Transfer"]

PATIENCE_S = 60
"""Seconds after which a write, an election or the start of a cluster has failed."""
PROBE_INTERVAL_S = 0.02
"""Seconds between two writes after a kill."""
SETTLE_S = 1.0
"""Minimum seconds between the return of a member and the next kill."""
VALUE_BYTES = 100_000
FILL_WRITERS = 8
FILL_TIMEOUT_S = 300


@dataclass(frozen=True)
class Testbed:
    network: DistantNetwork
    founders: Sequence[DistantMember]
    newcomer: DistantMember
    """Not yet added or started."""


class Part:
    @property
    def columns(self) -> list[str]:
        raise NotImplementedError

    async def prepare(self, testbed: Testbed) -> None:
        """Starts the cluster. All clusters that run side by side are prepared before any is measured."""
        for member in testbed.founders:
            member.start()
        await asyncio.wait_for(wait_for_leader(testbed.founders), PATIENCE_S)

    async def measure(self, testbed: Testbed) -> list[Result]:
        """Returns a result for each column."""
        raise NotImplementedError


@dataclass(frozen=True)
class SteadyLoad(Part):
    """Writes at a fixed rate through all members in turn. The time of a write includes its retries."""

    writes_per_s: float
    seconds: float

    @property
    def columns(self) -> list[str]:
        return [f"elections in {self.seconds:g} s", f"slowest of {self.writes_per_s:g} writes/s"]

    async def measure(self, testbed: Testbed) -> list[Result]:
        terms = {await asyncio.wait_for(testbed.founders[0].put(), PATIENCE_S)}

        async def write(member: DistantMember) -> float:
            begun_s = time.monotonic()
            with suppress(TimeoutError):
                terms.add(await asyncio.wait_for(member.put(), PATIENCE_S))
            return time.monotonic() - begun_s

        writes = []
        start_s = time.monotonic()
        for member in itertools.cycle(testbed.founders):
            writes.append(asyncio.create_task(write(member)))
            next_s = len(writes) / self.writes_per_s
            if next_s >= self.seconds:
                break
            await asyncio.sleep(start_s + next_s - time.monotonic())
        slowest_s = max(await asyncio.gather(*writes))
        slowest = Result.of_seconds(slowest_s) if slowest_s < PATIENCE_S else Result(f"over {PATIENCE_S} s")
        elections = len(terms) - 1
        return [Result(str(elections), elections), slowest]


@dataclass(frozen=True)
class Kills(Part):
    """Kills the leader with SIGKILL, and measures until a survivor acknowledges a write that was sent after that."""

    count: int

    @property
    def columns(self) -> list[str]:
        return [f"no leader, median of {self.count} kills"]

    async def measure(self, testbed: Testbed) -> list[Result]:
        gaps_s = []
        for _ in range(self.count):
            await asyncio.wait_for(wait_for_leader(testbed.founders), PATIENCE_S)
            # The random part keeps the kills out of step with the heartbeats.
            await asyncio.sleep(SETTLE_S + random.random())
            leader = await asyncio.wait_for(wait_for_leader(testbed.founders), PATIENCE_S)
            killed_s = time.monotonic()
            leader.kill()
            survivors = [member.put for member in testbed.founders if member is not leader]
            gaps_s.append(await asyncio.wait_for(_first_success_s(survivors), PATIENCE_S) - killed_s)
            leader.start()
        return [Result.of_seconds(statistics.median(gaps_s))]


async def _first_success_s(calls: Sequence[Callable[[], Awaitable[object]]]) -> float:
    """Keeps starting the calls in turn, because earlier ones may be lost. Returns the time of the first success."""
    started: list[asyncio.Future[object]] = []
    try:
        while True:
            started.append(asyncio.ensure_future(calls[len(started) % len(calls)]()))
            done, _ = await asyncio.wait(
                started, timeout=PROBE_INTERVAL_S, return_when=asyncio.FIRST_COMPLETED
            )
            if done:
                done.pop().result()
                return time.monotonic()
    finally:
        for call in started:
            call.cancel()


@dataclass(frozen=True)
class Transfer(Part):
    """Measures from the start of a fourth member until it has applied all writes.

    After the time limit, the result is the rate of all packets that arrived, with headers and duplicates.
    """

    megabytes: int
    limit_s: float

    @property
    def columns(self) -> list[str]:
        return [f"{self.megabytes} MB to a new member"]

    async def prepare(self, testbed: Testbed) -> None:
        numbers = iter(range(self.megabytes * 1_000_000 // VALUE_BYTES))

        async def fill(leader: DistantMember) -> None:
            for number in numbers:
                await leader.put(b"%d" % number, os.urandom(VALUE_BYTES))

        async with asyncio.timeout(FILL_TIMEOUT_S):
            with testbed.network.shortcut():
                await super().prepare(testbed)
                leader = await wait_for_leader(testbed.founders)
                await asyncio.gather(*(fill(leader) for _ in range(FILL_WRITERS)))
                await wait_for_leader(testbed.founders)

    async def measure(self, testbed: Testbed) -> list[Result]:
        async with asyncio.timeout(PATIENCE_S):
            leader = await wait_for_leader(testbed.founders)
            written = (await leader.status()).raftAppliedIndex
            await leader.add(testbed.newcomer)
            # The new member may ask any founder, so all of them must know it.
            await wait_for_leader(testbed.founders)
        line = testbed.network.line
        begun_s, begun_bytes = time.monotonic(), line.delivered_bytes
        testbed.newcomer.start()
        with suppress(TimeoutError):
            async with asyncio.timeout(self.limit_s):
                while (await testbed.newcomer.status()).raftAppliedIndex < written:  # noqa: ASYNC110
                    await asyncio.sleep(POLL_INTERVAL_S)
                return [Result.of_seconds(time.monotonic() - begun_s)]
        megabytes_per_s = max(1, line.delivered_bytes - begun_bytes) / 1e6 / self.limit_s
        # An unfinished transfer is worse than every finished one.
        cost = self.limit_s + self.megabytes / megabytes_per_s
        return [Result(f"over {self.limit_s:g} s, {megabytes_per_s:.3g} MB/s on the wire", cost)]
