"""A stop continues while it makes progress, and ends when it stalls."""

import asyncio
from unittest.mock import Mock

import pytest

from paxos_rsm.server.stop_timeout import STOP_TIMEOUT_S, wait_for_stop
from tests.stage import simulated

pytestmark = simulated


@pytest.mark.parametrize(("progress_s", "stall_from_s"), [(0, 5), (2, 5), (100, 100)])
async def test_the_timeout_counts_from_the_grace_period_or_the_last_progress(progress_s, stall_from_s):
    loop, manager = asyncio.get_running_loop(), Mock()
    began = loop.time()
    with pytest.raises(TimeoutError):
        await wait_for_stop(loop.create_future(), 5, lambda: min(loop.time() - began, progress_s), manager)
    assert loop.time() - began == pytest.approx(stall_from_s + STOP_TIMEOUT_S, abs=1)
    assert manager.extend_stop.call_count > progress_s


async def test_a_stop_outlasts_a_blocked_event_loop_and_passes_on_its_error(simulated_loop):
    async def stop():
        simulated_loop.now += 100
        await asyncio.sleep(1)
        raise OSError("disk")

    with pytest.raises(OSError, match="disk"):
        await wait_for_stop(asyncio.create_task(stop()), 0, int, Mock())
