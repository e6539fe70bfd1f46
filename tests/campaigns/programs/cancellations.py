"""Programs that are cancelled while servers and connections fail. Nothing that they held stays behind."""

import asyncio

from paxos_rsm.errors import ClientError
from paxos_rsm.testing import World
from tests.campaigns.programs.store import client_from, draw_tuning
from tests.unit.client.interrupted import (
    PROGRAMS,
    Desks,
    by_anyio,
    by_asyncio,
    chosen_lease,
    queue,
    what_is_left,
)

TASKS = 3
STEPS_MAX = 12
"""Most programs take fewer steps, so some of them end by themselves."""
PAUSE_S_MAX = 0.2
WAIT_S = 1.0


async def cancellations(world: World, work_s: float) -> None:
    """All clients live in the main process, which no fault kills."""
    cluster = await world.cluster(3, tuning=draw_tuning(world), objects={"desks": Desks})
    programs = [
        each for each in PROGRAMS if each is not chosen_lease
    ]  # the tasks would choose the same number
    ends_at = world.now + work_s

    async def work(number: int) -> None:
        async with client_from(cluster, number) as kv:
            while world.now < ends_at:
                program = world.random.choice(programs)
                # anyio cancels a task group again and again while its tasks end, and simulated time stands still then.
                interrupted = by_asyncio if program is queue else world.random.choice((by_asyncio, by_anyio))
                try:
                    await interrupted(program(kv), world.random.randrange(STEPS_MAX))
                except* ClientError:
                    pass  # a lease was lost, for example
                await world.sleep(world.random.uniform(0, PAUSE_S_MAX))

    async with asyncio.TaskGroup() as group:
        for number in range(TASKS):
            group.create_task(work(number))
        await world.sleep(work_s)
        await world.heal()
    async with client_from(cluster, 0) as kv:
        await world.sleep(WAIT_S)
        assert not await what_is_left(kv)
