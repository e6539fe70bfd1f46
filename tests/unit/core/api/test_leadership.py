"""Waiting for a leader, with a time-out."""

import asyncio

from paxos_rsm.config import Tuning
from paxos_rsm.core.api.leadership import Leadership
from tests.stage import simulated

pytestmark = simulated


async def test_waiting_ends_with_a_leader_that_is_still_there_or_in_time(stage):
    await stage.set_leader(False)
    leadership = Leadership(stage.replica, Tuning())
    assert not await leadership.wait(0.01)
    waiting = [asyncio.create_task(leadership.wait(60)) for _ in range(3)]
    await stage.set_leader(True)
    assert await asyncio.gather(*waiting) == [True, True, True]
    await stage.set_leader(False)
    waiting = asyncio.create_task(leadership.wait(60))
    await asyncio.sleep(1)
    assert not waiting.done()
    for has_leader in (True, False):  # both before the task runs
        leadership._changed(has_leader)
    assert not await waiting
