"""Holders of a semaphore that are killed, frozen or cut off. Two of them never have the place at the same time."""

import asyncio
import itertools
from contextlib import suppress
from dataclasses import dataclass

from paxos_rsm import AsyncClient
from paxos_rsm.errors import LeaseLost
from paxos_rsm.recipes import Semaphore
from paxos_rsm.testing import World
from paxos_rsm.testing.engine.loop import here
from tests.campaigns.programs.store import until

HOLDERS = 4
LOOK_S = 0.1
LOOKS = 5


class Place(Semaphore):
    """A semaphore with one place. The place of a dead holder is free after two seconds."""

    SECONDS = 2


@dataclass
class Use:
    """A time in which a process knew that it had the place."""

    begin: float
    end: float


async def take_turns(endpoints: list[str], name: str, uses: list[Use]) -> None:
    async with AsyncClient(endpoints) as client:
        place = client.object(Place)
        while True:
            with suppress(LeaseLost):
                async with place.lease(Place.queue, name) as lease:
                    await lease.guard(place.wait_for(Place.has_place, name))
                    use = Use(here().loop.now, 0)
                    for _ in range(LOOKS):
                        if not lease.alive:
                            break
                        if not use.end:
                            uses.append(use)
                        use.end = here().loop.now
                        await asyncio.sleep(LOOK_S)


async def object_leases(world: World, work_s: float) -> None:
    """Lets the holders fail, and then waits until each has had another turn."""
    cluster = await world.cluster(3, Place)
    uses: list[list[Use]] = [[] for _ in range(HOLDERS)]
    for number, own in enumerate(uses):
        world.process(take_turns, cluster.endpoints, f"holder {number}", own)
    await world.sleep(work_s)
    await world.heal()
    before = [len(own) for own in uses]
    await until(world, lambda: all(len(own) > count for own, count in zip(uses, before, strict=True)))
    in_order = sorted(itertools.chain(*uses), key=lambda use: use.begin)
    assert all(one.end <= other.begin for one, other in itertools.pairwise(in_order)), in_order
