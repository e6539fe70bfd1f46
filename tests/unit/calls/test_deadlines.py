"""Deadlines that share a timer: none expires early, finished ones are removed, and an idle server has no timer."""

import asyncio

import pytest

from paxos_rsm.calls.deadlines import TICKS, Deadlines
from tests.stage import until

LIMIT_S = 0.08


class Wait:
    """Records how long it waited."""

    def __init__(self):
        self._began = asyncio.get_running_loop().time()
        self.lasted_s = None

    def expire(self):
        self.lasted_s = asyncio.get_running_loop().time() - self._began


@pytest.mark.slow
async def test_no_wait_ends_before_its_time_whenever_it_began():
    deadlines = Deadlines(LIMIT_S)
    waits = []
    for _ in range(2 * TICKS):
        waits.append(Wait())
        deadlines.add(waits[-1])
        await asyncio.sleep(LIMIT_S / TICKS / 2)
    await until(lambda: not deadlines)
    assert min(each.lasted_s or 0.0 for each in waits) >= LIMIT_S


async def test_discarded_waits_do_not_expire_and_all_waits_share_a_timer():
    deadlines = Deadlines(LIMIT_S)
    late, *done = [Wait() for _ in range(500)]
    for each in (late, *done):
        deadlines.add(each)
    timer = deadlines._timer
    for each in (*done, *done):
        deadlines.discard(each)
    assert deadlines._timer is timer

    await until(lambda: deadlines._timer is None)
    assert late.lasted_s is not None
    assert not any(each.lasted_s for each in done)


async def test_a_wait_that_is_added_during_an_expiry_gets_its_whole_time():
    deadlines = Deadlines(LIMIT_S)
    second = None

    class First(Wait):
        def expire(self):
            nonlocal second
            super().expire()
            second = Wait()
            deadlines.add(second)

    deadlines.add(First())
    await until(lambda: second is not None and second.lasted_s is not None)
    assert (second.lasted_s or 0.0) >= LIMIT_S
