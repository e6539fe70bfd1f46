"""Leases whose holders are killed, frozen or cut off. A lease that is kept alive stays, and others end in time."""

import asyncio
import itertools
import random
import time
from contextlib import asynccontextmanager
from dataclasses import dataclass

from paxos_rsm.client.leases import AsyncLease
from paxos_rsm.testing.engine.loop import here
from paxos_rsm.testing.engine.machine import Machine
from paxos_rsm.testing.world.random_faults import DRIFT
from tests.campaigns.programs.store import client_from, draw_tuning

PREFIX = "leased/"
HOLDERS = 6
TTL_S = 3
SLACK_S = 2.0
LOOK_S = 0.2
REVOKED_SHARE = 0.05
"""Probability that a holder revokes its lease after a check."""


@asynccontextmanager
async def deletions(kv, prefix):
    """Returns the keys below ``prefix`` that are deleted during the block, with the times by time.monotonic()."""
    seen = {}

    async def look():
        async for event in watch:
            seen[event.key] = time.monotonic()

    async with kv.watch(prefix=prefix, leave_out="put") as watch:
        task = asyncio.create_task(look())
        try:
            yield seen
            assert not task.done(), f"the watch has ended: {task}"
        finally:
            task.cancel()
            await asyncio.wait([task])


@dataclass
class Held:
    """A lease as its holder knows it. This record survives the holder's process."""

    lease: AsyncLease
    machine: Machine
    revoked: bool = False

    @property
    def ends_at(self):
        """The true time before which no server may end the lease, if the clocks differ as much as allowed."""
        return self.machine.true_time(self.lease._deadline) - 2 * DRIFT * self.lease.ttl_s


async def hold(cluster, number, numbers, held):
    """A process that holds one lease after the other, and checks that its key exists."""
    process = here()
    async with client_from(cluster, number) as kv:
        while True:
            lease = await kv.lease(TTL_S).grant()
            key = f"{PREFIX}{next(numbers)}"
            mine = held[key] = Held(lease, process.machine)
            await lease.guard(kv.put(key, "held", lease=lease))
            while lease.alive:
                found = await kv.get(key)
                assert found or process.loop.now >= mine.ends_at, f"{key} was deleted, but its lease is alive"
                await asyncio.sleep(LOOK_S)
                if random.random() < REVOKED_SHARE:
                    mine.revoked = True
                    await lease.revoke()


async def leases(world, work_s):
    """Each holder is a separate process."""
    cluster = await world.cluster(3, tuning=draw_tuning(world))
    held = {}
    numbers = itertools.count()
    async with client_from(cluster, 0) as kv, deletions(kv, PREFIX) as deleted:
        holders = [world.process(hold, cluster, number, numbers, held) for number in range(HOLDERS)]
        await world.sleep(work_s)
        await world.heal()
        await cluster.wait_for_leader()
        for holder in holders[::2]:
            holder.kill()
        await world.sleep(TTL_S + SLACK_S)
        now = world.loop.now
        kept = {key for key, each in held.items() if each.ends_at > now and not each.revoked}
        there = {each.key.decode() for each in await kv.range(prefix=PREFIX)}
    for key, at in deleted.items():
        each = held[key.decode()]
        assert each.revoked or at >= each.ends_at, f"{key} ended {each.ends_at - at:.3f} s too early"
    assert kept <= there, f"deleted, although kept alive: {kept - there}"
    assert len(there) <= len(holders[1::2]), f"still there, although not kept alive: {there - kept}"
    assert deleted
    assert kept
