"""Tasks take turns."""

import asyncio

from paxos_rsm.calls.pace import Pace
from tests.unit.server.fakes import other_work


async def test_no_two_steps_are_in_the_same_turn_of_the_event_loop():
    pace, steps = Pace(), []

    async def work(name):
        for _ in range(3):
            await pace.step()
            steps.append((name, other.turns))

    async with other_work() as other:
        await asyncio.gather(work("a"), work("b"))
    assert [name for name, _ in steps] == list("ababab")
    assert len({turn for _, turn in steps}) == 6
