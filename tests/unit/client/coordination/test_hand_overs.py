"""A release wakes only the client that it admits, and that client never waits for a timer."""

import asyncio
from contextlib import AsyncExitStack
from itertools import compress
from random import Random
from unittest.mock import Mock

import pytest

from paxos_rsm.client.coordination import hold_key, waiters
from paxos_rsm.client.coordination.remote_kv import RemoteKv
from paxos_rsm.client.transport.failure_detector import ServerTimeouts
from paxos_rsm.client.watches import watch_stream
from paxos_rsm.client.watches.watch_stream import WatchStream
from paxos_rsm.machines.base import Timeout
from paxos_rsm.store.locking.admission import admitted
from paxos_rsm.store.locking.queue_entries import in_order
from paxos_rsm.store.machine.types import DeleteRange
from tests.stage import TEST_S_MAX, settle, simulated
from tests.unit.client.coordination.contenders import ann, holders, queued
from tests.unit.store.locking.contenders import stored

pytestmark = simulated

RECONNECT_S = 1.0
"""Simulated seconds that suffice for a client to connect again."""


@pytest.fixture
def without_timers(monkeypatch):
    """Disables the timers that would hide a lost wake-up, because they read the queue or cause a response."""
    monkeypatch.setattr(waiters, "FOLLOW_S", TEST_S_MAX)
    monkeypatch.setattr(hold_key, "WATCH_DELAY_S", TEST_S_MAX)
    monkeypatch.setattr(watch_stream, "PROGRESS_S", TEST_S_MAX)
    never = dict.fromkeys(("probe_s", "silent_s", "stuck_s"), TEST_S_MAX)
    monkeypatch.setattr(watch_stream, "TIMEOUTS", ServerTimeouts(**never))


@pytest.fixture
async def clients(stage):
    """Six clients in the namespace ``app/``."""
    async with AsyncExitStack() as stack:
        yield [(await stack.enter_async_context(stage.client())).namespace("app/") for _ in range(6)]


@pytest.fixture
def woken(monkeypatch):
    """Lists the stream of each watch response that a client receives."""
    streams, take = [], WatchStream._take
    monkeypatch.setattr(
        WatchStream, "_take", lambda stream, answer: (streams.append(stream), take(stream, answer))
    )
    return streams


def contender(kv, kind):
    """Returns a reader for ``r``, a writer for ``w``, or a semaphore with this limit."""
    if kind == "r":
        return kv.read_write_lock("l", ttl_s=TEST_S_MAX).read()
    return kv.lock("l", ttl_s=TEST_S_MAX) if kind == "w" else kv.semaphore("l", int(kind), ttl_s=TEST_S_MAX)


@pytest.mark.slow
@pytest.mark.usefixtures("without_timers")
@pytest.mark.parametrize("reconnects", [False, True])
@pytest.mark.parametrize(
    ("kinds", "successors"),
    [
        ("wwwwww", {0: [1], 1: [2], 4: [], 2: [3], 3: [5]}),
        ("222222", {1: [2], 2: [3], 0: [4], 4: [5]}),
        ("wwrrww", {0: [1], 1: [2, 3], 3: [], 2: [4], 4: [5]}),
    ],
)
async def test_a_release_wakes_only_the_waiters_that_it_admits(
    stage, clients, woken, kinds, successors, reconnects
):
    """``successors`` has the contenders in the order in which they leave, each with those that it admits."""
    locks = await queued(list(map(contender, clients, kinds)))
    if reconnects:
        stage.reset_connections()
        await asyncio.sleep(RECONNECT_S)
    for leaving, expected in successors.items():
        is_release = locks[leaving].held
        waiting = [number for number, lock in enumerate(locks) if lock.key and not lock.held]
        woken.clear()
        await locks[leaving].abandon()
        assert [number for number in await holders(locks) if number in waiting] == expected
        if is_release:
            assert [number for number in waiting if clients[number]._core.watches in woken] == expected


@pytest.mark.usefixtures("without_timers")
async def test_a_user_with_permissions_below_the_name_is_woken_once(stage, woken):
    async with ann(stage) as (kv, _), stage.client(user="ann", password="p") as last:
        await last.get("l/")  # logs in
        locks = await queued([client.lock("l") for client in (kv, kv, kv, last)])
        woken.clear()
        for number in range(3):
            await locks[number].release()
            assert await holders(locks) == [number + 1]
        assert woken.count(last._core.watches) == 1


@pytest.mark.slow
@pytest.mark.usefixtures("without_timers")
async def test_clients_that_take_turns_get_one_response_for_each_hand_over(clients, woken):
    responses = []

    async def cycle(kv):
        for _ in range(6):
            async with contender(kv, "w"):
                await asyncio.sleep(0.01)
                responses.append(len(woken))

    await asyncio.gather(*map(cycle, clients))
    assert responses[30] - responses[12] == 30 - 12


@pytest.mark.slow
@pytest.mark.parametrize("hold_s", [0.3, 0.7])
async def test_a_queue_that_moves_unseen_is_not_read_again(clients, monkeypatch, hold_s):
    reads = Mock(side_effect=RemoteKv.read)
    monkeypatch.setattr(RemoteKv, "read", lambda *both: reads(*both))
    locks = await queued([contender(kv, "w") for kv in clients])
    for lock in locks:
        await asyncio.sleep(hold_s)
        assert lock.held
        await lock.release()
    assert not reads.called


@pytest.mark.usefixtures("without_timers")
async def test_an_earlier_entry_with_the_same_key_does_not_hide_a_free_lock(clients):
    kv = clients[0]
    first, second = await queued([kv.lock("l"), kv.lock("l", lease=await kv.lease(60).grant())])
    await first.release()
    for number in range(waiters.SHORT_QUEUE):  # the reply to the next entry will not list the queue
        await kv.put(f"l/{number}", "no place")
    await second.release()
    assert await holders(await queued([second])) == [0]


@pytest.mark.slow
@pytest.mark.usefixtures("without_timers")
@pytest.mark.parametrize("seed", range(8))
async def test_no_hand_over_waits_for_a_timer(stage, clients, monkeypatch, seed):
    """After each burst of random steps, exactly those contenders hold the lock whom the stored queue admits."""
    random, locks = Random(seed), []
    monkeypatch.setattr("paxos_rsm.store.locking.lease_ids._RANDOM", Random(seed))
    kinds, length = ["w", "3", "rw", "rw2"][seed % 4], random.choice([5, 8, 14])

    def queue():
        return in_order(b"app/l", stored(stage))

    def give_up(entries):
        for lock in [lock for lock in locks if any(b"app/" + lock.key == each.key for each in entries)]:
            locks.remove(lock)
            lock.abandon()

    def step():
        entries, chance = queue(), random.random()
        if not entries or (len(locks) < length and random.random() < 0.6):
            locks.append(contender(random.choice(clients), random.choice(kinds)))
            asyncio.create_task(locks[-1].acquire()).add_done_callback(asyncio.Task.exception)
        elif chance < 0.5:
            give_up(entries[:1])
        elif chance < 0.65:
            give_up([random.choice(entries)])
        elif chance < 0.75:
            expired = random.choice(entries)
            stage.run_out(Timeout(expired.lease, stage.machine.lease(expired.lease).armed))
            give_up([expired])
        elif chance < 0.8:
            end = random.choice(entries).key
            stage.execute(DeleteRange(b"app/l/", end))
            give_up([each for each in entries if each.key < end])
        else:
            stage.put(b"app/l/other")
            stage.execute(DeleteRange(b"app/l/other"))

    for _ in range(40):
        for _ in range(random.randint(1, 5)):
            step()
            await asyncio.sleep(random.choice([0, 0.0002, 0.001, 0.003]))
        if random.random() < 0.05:
            stage.reset_connections()
            await asyncio.sleep(RECONNECT_S)
        await settle()
        entries = queue()
        expected = compress(entries, admitted(each.value for each in entries))
        assert {b"app/" + lock.key for lock in locks if lock.held} == {each.key for each in expected}
