"""The store as the Lock and Election services use it: without a leader, at a stop, and with watches that end."""

import pytest

from paxos_rsm.net.builtin.codes import StatusCode as Code
from paxos_rsm.server.etcd.locks.local_kv import UNREAD_MAX
from paxos_rsm.store.locking.lock_queue import LockQueue
from paxos_rsm.store.machine.types import Put
from tests.stage import settle, simulated
from tests.unit.store.locking.contenders import (
    begin,
    campaign,
    heard,
    observe,
    proclaim,
    resign,
    watched,
)

pytestmark = simulated

STOPPED = (Code.UNAVAILABLE, "etcdserver: server stopped")


async def test_calls_are_unavailable_without_a_leader_and_during_a_stop(stage):
    await stage.set_leader(False)
    for error in ((Code.UNAVAILABLE, "etcdserver: no leader"), STOPPED):
        for line in ("Lock/Unlock key: 'a'", "Election/Leader name: 'e'"):
            assert await stage.refused(line) == error
        stage.etcd.calls.stopping = True  # for the second round


@pytest.mark.slow
async def test_an_observer_stream_ends_when_the_server_stops(stage):
    stream = await observe(stage)
    await stage.etcd.drain(5.0)
    assert await stream.ended() == STOPPED


async def test_waiters_and_observers_go_on_after_their_watches_have_ended(stage):
    first = await campaign(stage, 1, "one")
    second, stream = await begin(campaign(stage, 2, "two")), await observe(stage)
    stage.etcd._hub._end_all_after_bug(RuntimeError("a bug"))  # ends every watch of the server
    await proclaim(stage, first, "more")
    assert [await heard(stream) for _ in range(2)] == [(b"e/1", b"one"), (b"e/1", b"more")]
    await settle()
    assert (watched(stage), second.done()) == ([b"e/1", b"e/1", b"e/2"], False)
    await resign(stage, first)
    assert (await second).key == b"e/2"


async def test_a_slow_observer_misses_older_values_but_not_the_last(stage):
    await campaign(stage, 1, "one")
    leaders = LockQueue(stage.etcd._queue_callers._kv, b"e").leaders()
    await anext(leaders)
    stage.execute(Put(b"e/1", b"two", 1))
    assert (await anext(leaders))[0].value == b"two"
    for number in range(UNREAD_MAX + 3):
        stage.execute(Put(b"e/1", b"%d" % number, 1))
    assert not watched(stage), "nothing more is kept for it"
    assert (await anext(leaders))[0].value == b"%d" % number
    await leaders.aclose()
