"""Hand-overs in a short queue need no read, and admit nobody whom a read would refuse."""

import asyncio
import itertools
from contextlib import AsyncExitStack
from unittest.mock import Mock

import pytest

from paxos_rsm import Busy, LeaseLost
from paxos_rsm.client.coordination import waiters
from paxos_rsm.client.coordination.hold_key import HoldKey
from paxos_rsm.client.coordination.remote_kv import RemoteKv
from paxos_rsm.client.coordination.waiters import SHORT_QUEUE
from paxos_rsm.client.transport.stream import ServerStream
from paxos_rsm.client.watches.subscription import Subscription
from paxos_rsm.store.locking import admission
from tests.stage import settle, simulated, until
from tests.unit.client.coordination.contenders import holders, queued
from tests.unit.store.locking.contenders import begin, watched

pytestmark = simulated


@pytest.fixture
async def kv(stage):
    """A client in the namespace ``app/``."""
    async with stage.client() as client:
        yield client.namespace("app/")


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["lock", "semaphore", "readers"])
async def test_hand_overs_share_one_watch_and_read_nothing(kv, stage, monkeypatch, kind):
    async def contend(number):
        lock = kv.semaphore("l", 2) if kind == "semaphore" else kv.lock("l")
        for _ in range(5):
            async with kv.read_write_lock("l").read() if kind == "readers" and number else lock:
                await kv.put("work", "")

    await kv.put("l/1", "no place")  # below the name, but not a queue entry
    created = Mock(side_effect=Subscription.create_request)
    monkeypatch.setattr(Subscription, "create_request", lambda *both: created(*both))
    stage.node.read = None  # any read would now fail
    await asyncio.gather(*map(contend, range(4)))
    assert created.call_count == (2 if kind == "readers" else 1)  # readers and writers wait separately
    await until(lambda: not watched(stage))


async def test_a_waiter_in_a_long_queue_watches_only_its_predecessor(kv, stage):
    await queued([kv.lock("l") for _ in range(SHORT_QUEUE)])
    async with stage.client() as late:
        await queued([late.lock("app/l")])
        assert watched(stage).count(b"app/l/") == 1  # only the first client watches the whole queue


async def test_a_waiter_that_gives_up_in_the_middle_lets_nobody_in(kv):
    locks = await queued([kv.lock("l") for _ in range(3)])
    locks[1].abandon()
    assert await holders(locks) == [0]
    locks[0].abandon()
    assert await holders(locks) == [2]


@pytest.mark.parametrize("remembered", [1, 64])
async def test_a_waiter_whose_key_is_deleted_together_with_the_holders_is_not_admitted(
    kv, monkeypatch, remembered
):
    monkeypatch.setattr(waiters, "DELETIONS_MAX", remembered)
    await kv.lock("l", lease=await kv.lease(60, id=2).grant()).acquire()
    waiting = await begin(kv.lock("l", lease=await kv.lease(60, id=1).grant()).acquire())
    await kv.delete(prefix="l/")
    with pytest.raises(LeaseLost):
        await waiting


async def test_an_earlier_deletion_of_the_same_key_does_not_count(kv):
    """Two fixed leases take turns, so each key name is deleted and created again."""
    first, second = [kv.lock("l", lease=await kv.lease(60).grant()) for _ in range(2)]
    await queued([first, second])
    for leaving, following in [(first, second), (second, first)] * 2:
        await leaving.release()
        await queued([leaving])
        assert (following.held, leaving.held) == (True, False)


async def test_a_deletion_may_arrive_before_the_response_to_the_entry(kv, stage, monkeypatch):
    """The third contender sees both earlier keys deleted before the reply to its own write. It needs no read."""
    locks, deliver, held_replies = await queued([kv.lock("l"), kv.lock("l")]), HoldKey._on_write_result, []
    monkeypatch.setattr(HoldKey, "_on_write_result", lambda *both: held_replies.append(both))
    stage.node.read = None  # any read would now fail
    waiting = await begin(kv.lock("l").acquire())
    await asyncio.gather(*(each.abandon() for each in locks))
    await settle()
    deliver(*held_replies.pop())
    await asyncio.wait_for(waiting, waiters.FOLLOW_S / 2)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["lock", "semaphore", "readers", "timeouts"])
@pytest.mark.parametrize("is_one_client", [True, False], ids=["one client", "many clients"])
async def test_three_times_the_waiters_cost_about_three_times_as_much(
    stage, monkeypatch, kind, is_one_client
):
    """The cost is the number of bytes that the clients receive."""

    async def wait(kv, number):
        lock = kv.semaphore("l", 3) if kind == "semaphore" else kv.lock("l")
        if kind == "readers":
            # In a random order, a run of readers may fill a page, and each of them then reads the whole queue.
            await asyncio.sleep(number / 400)
        if kind == "readers" and number % 4:
            lock = kv.read_write_lock("l").read()
        if kind == "timeouts":
            with pytest.raises(Busy):
                await lock.acquire(timeout_s=0.5 + number / 1000)
        else:
            async with lock:
                await asyncio.sleep(number * 7 % 10 / 1000)

    async def cost(count):
        async with AsyncExitStack() as stack:
            clients = [
                await stack.enter_async_context(stage.client()) for _ in range(1 if is_one_client else count)
            ]
            await (first := clients[0].lock("l")).acquire()
            if kind != "timeouts":
                asyncio.get_running_loop().call_later(0.3, first.abandon)
            sizes.clear()
            await asyncio.gather(*map(wait, itertools.cycle(clients), range(count)))
            return sum(sizes)

    monkeypatch.setattr(admission, "READERS_PAGE", 8)  # the cost is linear beyond one page
    sizes, receive = [], ServerStream._receive
    monkeypatch.setattr(
        ServerStream, "_receive", lambda stream, data: (sizes.append(len(data)), receive(stream, data))
    )
    assert await cost(90) < 5.5 * await cost(30), "a quadratic cost would be nine times as high"


async def test_a_read_may_overtake_the_reply_to_a_readers_entry(kv, monkeypatch):
    """The replies to two readers' writes are held back. Each reader is admitted when its reply arrives."""
    await queued([kv.read_write_lock("l").read() for _ in range(SHORT_QUEUE + 1)])
    deliver, held_replies = HoldKey._on_write_result, []
    monkeypatch.setattr(HoldKey, "_on_write_result", lambda *both: held_replies.append(both))
    readers = await queued([kv.read_write_lock("l").read() for _ in range(2)])
    for admitted in ([0], [0, 1]):
        deliver(*held_replies.pop(0))
        assert await holders(readers) == admitted


@pytest.mark.slow
async def test_a_reader_does_not_read_the_earlier_readers_again(kv, monkeypatch):
    scans = Mock(side_effect=RemoteKv.candidates)
    monkeypatch.setattr(RemoteKv, "candidates", lambda *both: scans(*both))
    for _ in range(100):
        await kv.read_write_lock("l").read().acquire()
    assert not scans.called
