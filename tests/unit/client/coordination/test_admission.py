"""Whom semaphores and read-write locks admit, and whom a release wakes."""

import asyncio
from contextlib import AsyncExitStack
from unittest.mock import Mock

import pytest

from paxos_rsm import Busy, InvalidArgument
from paxos_rsm.client.coordination import hold_key, waiters
from paxos_rsm.client.watches.subscription import Subscription
from paxos_rsm.store.locking import admission
from tests.stage import simulated
from tests.unit.client.coordination.contenders import holders, queued
from tests.unit.store.locking.contenders import keys

pytestmark = simulated


@pytest.fixture(params=[1, waiters.SHORT_QUEUE], ids=["long", "short"])
async def kv(stage, monkeypatch, request):
    """A client in the namespace ``app/``. Each test runs with the code paths for long and for short queues."""
    monkeypatch.setattr(hold_key, "SHORT_QUEUE", request.param)
    async with stage.client() as client:
        yield client.namespace("app/")


@pytest.mark.slow
async def test_a_semaphore_admits_the_next_whichever_holder_leaves(kv):
    await kv.put("s/1", "no place")  # below the name, but not a queue entry
    locks = await queued([kv.semaphore("s", 3) for _ in range(7)])
    assert await holders(locks) == [0, 1, 2]
    locks[4].abandon()  # a waiter gives up
    assert await holders(locks) == [0, 1, 2]
    for leaving, expected_holders in [(1, [0, 2, 3]), (3, [0, 2, 5]), (0, [2, 5, 6])]:
        await locks[leaving].release()
        assert await holders(locks) == expected_holders


async def test_each_caller_applies_its_own_limit(kv):
    """The second caller is beyond its limit of 1. The third is within its limit of 3, and the fourth is not."""
    locks = await queued([kv.semaphore("s", limit) for limit in (1, 1, 3, 3)])
    assert await holders(locks) == [0, 2]


@pytest.mark.slow
@pytest.mark.parametrize("page", [1, 64])
async def test_readers_and_writers_are_served_in_order(kv, monkeypatch, page):
    """Consecutive readers hold together. When the waiting writer 6 gives up, reader 7 joins the readers."""
    monkeypatch.setattr(admission, "READERS_PAGE", page)
    rw_lock = kv.read_write_lock("l")
    locks = await queued([rw_lock.read() if kind == "r" else rw_lock.write() for kind in "rrwrrrwr"])
    assert await holders(locks) == [0, 1]
    for leaving, expected_holders in [(1, [0]), (0, [2]), (2, [3, 4, 5]), (6, [3, 4, 5, 7])]:
        locks[leaving].abandon()
        assert await holders(locks) == expected_holders


async def test_a_plain_lock_is_a_writer(kv):
    async with kv.lock("l"):
        assert not await kv.read_write_lock("l").read().try_acquire()


@pytest.mark.slow
async def test_a_reader_that_asks_for_the_write_lock_is_refused_unless_it_has_a_timeout(kv, stage):
    rw_lock = kv.read_write_lock("l")
    async with rw_lock.read(), rw_lock.read():
        with pytest.raises(InvalidArgument, match="wait for itself"):
            await rw_lock.write().acquire()
        with pytest.raises(Busy):
            await rw_lock.write(timeout_s=0.1).acquire()

    # Without a read hold it gets the write lock, and each write() refers to that hold.
    token = await rw_lock.write().acquire()
    assert rw_lock.write().fencing_token == token
    await rw_lock.write().release()
    assert not keys(stage)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "woken"), [("lock", 1), ("semaphore", 3), ("readers", 1)])
async def test_a_release_wakes_only_the_next_clients(stage, monkeypatch, kind, woken):
    """Twelve clients contend. Counts the deliveries of watch events that one release causes."""

    def make(kv, number):
        if kind == "readers":
            return kv.read_write_lock("l").read() if number % 2 else kv.lock("l")
        return kv.lock("l") if kind == "lock" else kv.semaphore("l", 3)

    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(stage.client()) for _ in range(12)]
        locks = await queued([make(kv, number) for number, kv in enumerate(clients)])
        await asyncio.sleep(4 * waiters.FOLLOW_S)

        events = Mock(side_effect=Subscription.add_events)
        monkeypatch.setattr(Subscription, "add_events", lambda *all_three: events(*all_three))
        await locks[0].release()
        await asyncio.sleep(1)
        assert 1 <= events.call_count <= woken + 1, "the holder watches its own key"
