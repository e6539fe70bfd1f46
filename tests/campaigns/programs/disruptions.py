"""Faults that are aimed at a recipe, on top of the world's random ones::

    holders = [world.process(hold, ...) for _ in range(4)]
    disruptions = Disruptions(world, cluster, "exports/", ttl_s=TTL_S, victims=lambda: holders)
    await disruptions.run(work_s)
    await world.heal()

A holder whose key was deleted cannot know that at once. So a check of overlapping holds must leave out the tokens in
``deleted``, and rely on fencing for them.
"""

import asyncio
import itertools
from contextlib import suppress

from paxos_rsm import Compare, DeadlineExceeded, Op, ResourceExhausted, Unavailable, UnknownOutcome

OUTAGE_S = 60
PAUSE_S = 2.5
"""Mean seconds between two disruptions."""
LOOK_S = 0.25
AWAY = (DeadlineExceeded, ResourceExhausted, Unavailable, UnknownOutcome)
"""Errors while random faults keep the servers away."""


class Disruptions:
    def __init__(self, world, cluster, prefix, *, ttl_s, victims):
        """``victims()`` returns the processes to kill or pause, at best the present holders."""
        self._world = world
        self._cluster = cluster
        self._prefix = prefix
        self._ttl_s = ttl_s
        self._victims = victims
        self.deleted = {}
        """The world's time just before the deletion of each key, by its create revision. It may not have succeeded."""

    async def run(self, work_s):
        """Repeats all kinds of disruptions for ``work_s`` seconds, and adds one total outage. Call ``heal`` next."""
        chance = self._world.random
        kinds = [self._kill, self._pause, self._delete_key, self._compact]
        chance.shuffle(kinds)
        count = max(1, round(work_s / PAUSE_S))
        outage_after = chance.randrange(count)
        async with self._cluster.client(timeout_s=self._ttl_s) as kv:
            for number, kind in zip(range(count), itertools.cycle(kinds)):
                await asyncio.sleep(chance.uniform(0, 2 * PAUSE_S))
                with suppress(*AWAY):
                    await kind(kv)
                if number == outage_after:
                    await self._outage()

    def _victim(self):
        running = [each for each in self._victims() if each.is_running]
        return self._world.random.choice(running) if running else None

    def _later(self, callback):
        """Calls ``callback`` before or after the victim's lease has expired."""
        self._world.loop.after(self._world.random.uniform(0, 2.5 * self._ttl_s), callback)

    async def _kill(self, _kv):
        if victim := self._victim():
            victim.kill()
            self._later(victim.start)

    async def _pause(self, _kv):
        if victim := self._victim():
            victim.freeze()
            self._later(victim.thaw)

    async def _delete_key(self, kv):
        """Deletes a key that has a lease. The oldest ones, which belong to holders, are the likeliest."""
        places = [
            each for each in await kv.range(prefix=self._prefix, sort_by="create_revision") if each.lease
        ]
        if places:
            place = places[min(self._world.random.randrange(len(places)) for _ in range(2))]
            self.deleted.setdefault(place.create_revision, self._world.now)
            is_same = Compare.create_revision(place.key, "==", place.create_revision)
            await kv.txn([is_same], [Op.delete(place.key)])

    async def _compact(self, kv):
        await kv.compact((await kv.put("disruptions/compacted")).revision)

    async def _outage(self):
        self._world.note("world", f"all servers are away for {OUTAGE_S} s")
        ends_at = self._world.now + OUTAGE_S
        while self._world.now < ends_at:
            for server in self._cluster:
                server.kill()  # again, if the end of a random fault has started it
            await asyncio.sleep(LOOK_S)
        for server in self._cluster:
            server.start()
