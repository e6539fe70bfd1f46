"""Programs read the time of the cluster, and set timers by it."""

import asyncio
from datetime import datetime, timedelta

from paxos_rsm import Replicated, command, query

PAUSE_S = 0.13
WAIT = timedelta(seconds=1)


class Timetable(Replicated):
    """Counts the moments that come, and those that come too early."""

    set: int = 0
    came: int = 0
    early: int = 0

    @command
    def remind(self) -> datetime:
        self.set += 1
        self.at(self.now + WAIT, self._come, self.now + WAIT)
        return self.now

    @command
    def _come(self, moment: datetime) -> None:
        self.came += 1
        self.early += self.now < moment

    @query
    def time(self) -> datetime:
        return self.now

    @query
    def too_early(self) -> int:
        return self.early

    @query
    def all_came(self) -> bool:
        return self.came == self.set


async def object_time(world, work_s):
    """The time never goes back for a program, whichever servers answer. Each moment comes once, and none too early."""
    cluster = await world.cluster(3, Timetable)

    async def look_at_clock():
        async with cluster.client(timeout_s=60) as client:
            times = client.object(Timetable)
            last = await times.call(Timetable.time)
            while world.now < work_s:
                for method in (Timetable.remind, Timetable.time):
                    now = await times.call(method)
                    assert now >= last
                    last = now
                await asyncio.sleep(PAUSE_S)

    programs = [world.process(look_at_clock) for _ in range(3)]
    await world.sleep(work_s)
    await world.heal()
    await asyncio.gather(*programs)
    async with cluster.client() as client, asyncio.timeout(120):
        times = client.object(Timetable)
        await times.wait_for(Timetable.all_came)
        assert not await times.call(Timetable.too_early)
