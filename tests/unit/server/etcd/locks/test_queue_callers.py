"""Callers that wait on a server: confirmed places, repeated calls, and no key left behind."""

import asyncio

import pytest

from paxos_rsm.errors import ResourceExhausted
from paxos_rsm.net.builtin.codes import StatusCode as Code
from paxos_rsm.server.etcd.locks import queue_callers
from paxos_rsm.store.machine.types import LeaseRevoke, Put
from tests.calls import refused
from tests.stage import settle, simulated, staged, until
from tests.unit.store.locking.contenders import (
    keys,
    lock,
    queue,
    watched,
)

pytestmark = simulated


async def leave_unanswered(stage, lease):
    """A caller leaves before the log has executed its entry."""
    stage.hold()
    (call,) = await queue(stage, lease)
    call.cancel()
    await settle()
    stage.release()
    await settle()


async def test_a_call_that_is_refused_leaves_no_lease_behind(stage):
    line = f"Election/Campaign name: 'e' value: '{'v' * 40_000}'"
    assert await stage.refused(line) == (Code.UNKNOWN, "etcdserver: request is too large")
    assert not stage.machine.leases()


async def test_a_caller_without_the_permission_leaves_no_lease_behind(stage):
    for line in (
        "UserAdd name: 'root' password: 'p'",
        "UserGrantRole user: 'root' role: 'root'",
        "UserAdd name: 'ann' password: 'p'",
        "AuthEnable",
    ):
        await stage.call(f"Auth/{line}")
    token = (await stage.call("Auth/Authenticate name: 'ann' password: 'p'")).token
    assert (await stage.refused("Lock/Lock name: 'l'", token=token))[1] == "etcdserver: permission denied"
    await settle()
    assert not stage.machine.leases()


async def test_a_waiter_whose_lease_was_revoked_does_not_get_the_lock(stage):
    _, second = await queue(stage, 1, 2)
    stage.hold()
    stage.execute(LeaseRevoke(1))
    await settle()
    assert not second.done(), "it waits for a read index"
    stage.execute(LeaseRevoke(2))
    stage.release()
    assert await refused(second) == (Code.UNKNOWN, "mutex: session is expired")


async def test_a_waiter_that_times_out_loses_its_key(stage):
    await lock(stage, 1)
    assert (await refused(lock(stage, 2, timeout_s=0.3)))[0] == Code.DEADLINE_EXCEEDED
    await settle()
    assert (keys(stage), watched(stage)) == ([b"l/1"], [])


async def test_a_caller_that_leaves_before_the_log_has_answered_leaves_no_key(stage):
    await leave_unanswered(stage, 1)
    assert (keys(stage), stage.machine.revision) == ([], 3), "the key was written and deleted again"


async def test_a_key_that_is_committed_after_its_call_timed_out_is_deleted():
    async with staged(request_timeout_ms=200) as stage:
        stage.hold()
        assert await refused(lock(stage, 1)) == (Code.UNAVAILABLE, "etcdserver: request timed out")
        stage.release()
        await settle()
        assert (keys(stage), stage.machine.revision) == ([], 3)  # the put was revision 2, and the deletion 3


@pytest.mark.parametrize("others", [[], [b"l/record"]])
async def test_a_cancelled_retry_deletes_a_waiters_key_but_not_the_holders(stage, others):
    stage.execute(*map(Put, others))
    await queue(stage, 1, 2)
    for lease in (1, 2):
        await leave_unanswered(stage, lease)
    assert keys(stage) == [b"l/1", *others]


async def test_a_key_stays_until_all_calls_of_its_lease_are_cancelled(stage):
    _, earlier, repeated = await queue(stage, 1, 2, 2)  # lease 1 holds, and lease 2 waits twice
    earlier.cancel()
    await settle()
    assert keys(stage) == [b"l/1", b"l/2"]
    repeated.cancel()
    await until(lambda: keys(stage) == [b"l/1"])


async def test_a_deletion_that_is_refused_is_tried_again(stage):
    def refuse(*_):
        raise ResourceExhausted("full")

    _, second = await queue(stage, 1, 2)
    stage.etcd._own.submit = refuse
    second.cancel()
    await asyncio.sleep(1)
    assert keys(stage) == [b"l/1", b"l/2"]
    del stage.etcd._own.submit
    await until(lambda: keys(stage) == [b"l/1"])


async def test_a_stopping_server_fails_its_waiters_and_deletes_their_keys(stage):
    _, *calls = await queue(stage, 1, 2, 3)
    stage.etcd.stop()
    await stage.etcd.drain(5.0)
    assert keys(stage) == [b"l/1"]
    for call in (*calls, lock(stage, 1)):
        assert await refused(call) == (Code.UNAVAILABLE, "etcdserver: server stopped")


async def test_a_server_that_stops_does_not_wait_long_for_a_deletion(stage, caplog):
    await queue(stage, 1, 2)
    stage.hold()
    async with asyncio.timeout(2 * queue_callers.LEAVE_S):
        await stage.etcd._queue_callers.drain(60.0)
    assert keys(stage) == [b"l/1", b"l/2"]
    assert "stopping while callers leave their queues" in caplog.text


async def test_few_callers_change_a_queue_at_a_time_unless_the_log_is_slow(stage, monkeypatch):
    """Three callers may change a queue at once. Three more follow if the log stalls. Other queues do not wait."""

    async def assert_three_at_a_time(others):
        await settle()
        assert stage.etcd._own.in_flight == 3 + others
        await asyncio.sleep(queue_callers.CHANGE_S)
        assert stage.etcd._own.in_flight == 6 + others
        stage.release()
        await asyncio.sleep(1)

    monkeypatch.setattr(queue_callers, "CHANGES_MAX", 3)
    await lock(stage, 100)
    stage.hold()

    # Ten callers join the queue, and one joins another queue.
    calls = [asyncio.create_task(lock(stage, lease)) for lease in range(1, 11)]
    other = asyncio.create_task(lock(stage, 11, "other"))
    await assert_three_at_a_time(others=1)

    # All twelve keys exist now. Then the ten callers leave.
    assert (len(keys(stage)), other.done()) == (12, True)
    stage.hold()
    for call in calls:
        call.cancel()
    await assert_three_at_a_time(others=0)
    assert keys(stage) == [b"l/64", b"other/b"]  # leases 100 and 11, in hexadecimal
