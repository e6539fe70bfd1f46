"""Waiting for a leader, with a time-out."""

import asyncio

from paxos_rsm.calls.leadership import Leadership
from paxos_rsm.config import Tuning
from tests.stage import simulated

pytestmark = simulated


async def test_wait_returns_true_with_a_leader_and_false_after_its_timeout(stage):
    await stage.set_leader(False)
    leadership = Leadership(stage.replica, Tuning())
    assert not await leadership.wait(0.01)

    # An election wakes all waiters.
    waiting = [asyncio.create_task(leadership.wait(60)) for _ in range(3)]
    await stage.set_leader(True)
    assert await asyncio.gather(*waiting) == [True, True, True]
    await stage.set_leader(False)

    # A leader that is gone again before the waiter runs does not count.
    waiting = asyncio.create_task(leadership.wait(60))
    await asyncio.sleep(1)
    assert not waiting.done()
    for has_leader in (True, False):  # both before the task runs
        leadership._changed(has_leader)
    assert not await waiting
