"""Streams of keep-alives to a server.

``stage`` renews leases in the memory of a leader, ``logged`` by commands in the log.
"""

import asyncio
from unittest.mock import Mock

import pytest

from paxos_rsm.calls.callers.identity import SERVER
from paxos_rsm.errors import UnknownOutcome
from paxos_rsm.machines.base import Timeout
from paxos_rsm.net.builtin.codes import StatusCode as Code
from paxos_rsm.server.etcd import keep_alives as streams
from paxos_rsm.server.etcd import lease_service
from paxos_rsm.slot_log.replica.frames.local_sessions import Attachment
from paxos_rsm.store.machine.access import Right
from paxos_rsm.store.machine.access_commands import Permission, RevokePermission
from paxos_rsm.store.machine.types import LeaseRevoke
from paxos_rsm.v1 import kv_pb2 as kv
from tests.calls import RawStream, refused
from tests.stage import settle, simulated, until
from tests.unit.server.fakes import FakeCall, enable_auth

pytestmark = simulated

IN_FLIGHT_MAX = 16
"""Replaces the limit of the service."""
TICKS_S = 0.2
"""Seconds in which a leader notices that it leads, or that a timer was armed. Only then can it restart the timer."""


@pytest.fixture(autouse=True)
async def leading(stage, monkeypatch):
    """Lowers the limit of keep-alives in flight, and waits until the leader can restart timers."""
    monkeypatch.setattr(streams, "IN_FLIGHT_MAX", IN_FLIGHT_MAX)
    await asyncio.sleep(TICKS_S)


@pytest.fixture
def logged(stage, monkeypatch):
    """A server that renews leases by commands in the log, as it does if no leader restarts their timers."""
    monkeypatch.setattr(
        type(stage.loop.replica.timer_requests), "ask", lambda _, timers, done, **__: done(None)
    )
    return stage


@pytest.fixture(params=["stage", "logged"])
def either(request, stage):
    """A server of each kind: one renews leases in memory, and one through the log."""
    return request.getfixturevalue(request.param)


class KeepAlives(RawStream):
    """A keep-alive stream. ``ask`` sends requests without waiting for the responses."""

    def __init__(self, stage, token=""):
        super().__init__(stage.channel, "Lease/LeaseKeepAlive", token=token)

    async def ask(self, *leases):
        for lease in leases:
            await self.send(kv.LeaseKeepAliveRequest(ID=lease))

    async def renew(self, lease):
        """Returns the new TTL."""
        await self.ask(lease)
        return (await self.receive()).TTL


async def grant(stage, ttl_s, lease):
    """Grants a lease, and waits until its timer runs. Returns its id."""
    await stage.call(f"Lease/LeaseGrant TTL: {ttl_s} ID: {lease}")
    await asyncio.sleep(TICKS_S)
    return lease


async def test_keep_alives_bypass_the_log_if_the_leader_can_restart_the_timers(stage):
    for lease in (7, 8, 9):
        await grant(stage, 60, lease)
    timers = stage.loop.replica.timers
    # The timer of lease 8 cannot be restarted.
    timers.restart = lambda timer, ballot: -1 if timer == 8 else type(timers).restart(timers, timer, ballot)
    armings = stage.machine._store.leases.armings
    stream = KeepAlives(stage)
    await stream.ask(7, 8, 9, 10)  # lease 10 does not exist
    stream.call.done_writing()
    assert [(each.ID, each.TTL) for each in await stream.rest()] == [(7, 60), (8, 60), (9, 60), (10, 0)]
    assert stage.machine._store.leases.armings == armings + 1  # only lease 8 went through the log


async def test_many_keep_alives_of_many_streams_share_a_request_to_the_leader(stage, monkeypatch):
    monkeypatch.setattr(streams, "MANY", 3)
    asked = stage.replica.timers.ask = Mock(wraps=stage.replica.timers.ask)
    opened = {await grant(stage, 60, lease): KeepAlives(stage) for lease in range(1, 7)}
    for _ in range(2):  # A server that has just had many keep-alives waits for others.
        window = asyncio.create_task(asyncio.sleep(1.2 * streams.WINDOW_S))
        for lease, stream in opened.items():
            await stream.ask(lease)
            await asyncio.sleep(streams.WINDOW_S / 10)
        assert [(await stream.receive()).TTL for stream in opened.values()] == [60] * len(opened)
        await window
    # one for each in the first round, and one for all in the second
    assert asked.call_count == len(opened) + 1
    assert sorted(asked.call_args.args[0]) == list(opened)


async def quiet_streams(stage, count):
    """Returns streams that have renewed lease 7, and have been quiet since."""
    await grant(stage, 60, 7)
    opened = [KeepAlives(stage) for _ in range(count)]
    for stream in opened:
        await stream.renew(7)
    await asyncio.sleep(streams.QUIET_S)
    return opened


async def renewal_s(stream, after_s=0):
    """Returns the simulated seconds that a renewal of lease 7 takes."""
    await asyncio.sleep(after_s)
    began = asyncio.get_running_loop().time()
    assert await stream.renew(7) == 60
    return asyncio.get_running_loop().time() - began


async def test_quiet_streams_share_a_request_and_wait_at_most_100_ms(stage):
    opened = await quiet_streams(stage, 40)
    asked = stage.replica.timers.ask = Mock(wraps=stage.replica.timers.ask)
    first_s, *others_s = await asyncio.gather(*(renewal_s(each, 0.007 * n) for n, each in enumerate(opened)))
    assert first_s < 0.01
    assert max(others_s) <= first_s + 0.1
    assert asked.call_count == 4


async def test_new_and_busy_streams_do_not_wait(stage):
    busy, quiet = await quiet_streams(stage, 2)
    for stream in (busy, busy, KeepAlives(stage)):
        assert await renewal_s(stream) < 0.01
    await quiet.ask(7)  # deferred, but it must not hold up the next one
    assert await renewal_s(quiet, 0.01) < 0.01


async def test_renewing_a_lease_needs_write_permission_for_its_keys(stage):
    await grant(stage, 60, 7)
    await stage.call("KV/Put key: 'k' lease: 7")
    enable_auth(stage.machine, "ann", "bob", permission=Permission(Right.READ_WRITE, b"k"))
    stage.machine.execute(RevokePermission("bob", b"k", b""), SERVER._replace(user="root"))

    asked = stage.replica.timers.ask = Mock(wraps=stage.replica.timers.ask)
    assert (await refused(KeepAlives(stage, "bob").renew(7)))[0] == Code.PERMISSION_DENIED
    assert (await refused(KeepAlives(stage).renew(7)))[0] == Code.INVALID_ARGUMENT
    assert not asked.called, "a refused keep-alive must not prolong the lease"
    assert await KeepAlives(stage, "ann").renew(7) == 60


async def test_a_lease_expires_unless_it_is_kept_alive(either):
    stage = either
    await grant(stage, 2, 7)
    await stage.call("KV/Put key: 'k' lease: 7")
    stream = KeepAlives(stage)
    for _ in range(2):
        await asyncio.sleep(1.5)
        assert await stream.renew(7) == 2
    await asyncio.sleep(2.5)
    assert (len(stage.machine), await stream.renew(7)) == (0, 0)  # the key is deleted, and the TTL is 0


async def test_a_time_out_from_before_a_keep_alive_in_the_log_has_no_effect(logged):
    await grant(logged, 60, 7)
    stream, late = KeepAlives(logged), Timeout(7, logged.machine.lease(7).armed)
    assert await stream.renew(7) == 60
    logged.run_out(late)
    assert await stream.renew(7) == 60


async def test_a_renewal_that_the_leader_confirms_late_is_repeated_in_the_log(stage, monkeypatch):
    """A server that was cut off may hear of the renewal long after it, but before the end of the lease."""
    await grant(stage, 60, 7)
    monkeypatch.setattr(streams, "LATE_SHARE", 0.0)  # every confirmation counts as late
    armings = stage.machine._store.leases.armings
    stream = KeepAlives(stage)
    assert await stream.renew(7) == 60
    assert stage.machine._store.leases.armings == armings + 1


async def test_a_late_keep_alive_response_checks_that_the_lease_still_exists(logged, monkeypatch):
    """A server that was cut off receives the keep-alive and the end of the lease at the same time."""
    stage = logged
    await grant(stage, 60, 7)
    stream = KeepAlives(stage)
    assert await stream.renew(7) == 60
    reads = stage.reads
    monkeypatch.setattr(lease_service, "LATE_SHARE", 0.0)
    assert await stream.renew(7) == 60
    assert stage.reads == reads + 1

    # The keep-alive is executed before the lease ends, but its caller hears of it only afterwards.
    def end():
        stage.machine.execute(LeaseRevoke(7))

    stage.replica.watch_applied(end)
    assert await stream.renew(7) == 0


async def test_keep_alives_are_answered_in_order_however_many_there_are(either):
    stage = either
    leases = [await grant(stage, 60, lease) for lease in range(1, 6)]
    stream = KeepAlives(stage)
    asked = leases * (3 * IN_FLIGHT_MAX // len(leases))

    async def write():
        for lease in asked:
            await stream.ask(lease)
        stream.call.done_writing()

    writing = asyncio.create_task(write())
    answered = [each.ID for each in await stream.rest()]
    await writing
    assert answered == asked


async def test_the_server_stops_reading_a_stream_with_too_many_keep_alives_in_flight(logged):
    stage = logged
    await grant(stage, 60, 7)
    stage.hold()
    before = stage.machine._store.leases.armings
    stream = KeepAlives(stage)
    for _ in range(IN_FLIGHT_MAX + 50):
        await stream.ask(7)
    await settle()
    assert stage.etcd._own.in_flight == IN_FLIGHT_MAX
    stage.release()
    stream.call.done_writing()
    assert len(await stream.rest()) == IN_FLIGHT_MAX + 50
    assert stage.machine._store.leases.armings == before + IN_FLIGHT_MAX + 50


async def test_a_failure_ends_the_stream_with_its_reason(logged, monkeypatch):
    stage = logged
    await grant(stage, 60, 7)
    monkeypatch.setattr(Attachment, "submit", Mock(side_effect=UnknownOutcome("the leader is gone")))
    stream = KeepAlives(stage)
    await stream.ask(7)
    code, details = await refused(stream.receive())
    assert code == Code.UNAVAILABLE
    assert "possibly due to previous leader failure" in details


async def test_a_cancelled_stream_leaves_no_tasks_behind(logged):
    stage = logged
    await grant(stage, 60, 7)
    tasks = len(asyncio.all_tasks())
    stage.hold()
    stream = KeepAlives(stage)
    for _ in range(5):
        await stream.ask(7)
    await until(lambda: len(asyncio.all_tasks()) > tasks)
    stream.call.cancel()
    stage.release()
    await until(lambda: len(asyncio.all_tasks()) <= tasks)


class SlowCall(FakeCall):
    """A call whose client reads nothing until the test says so."""

    def __init__(self):
        super().__init__()
        self.held = []
        self.sent = []
        self.on_message = None

    def receive(self, lease):
        data = kv.LeaseKeepAliveRequest(ID=lease).SerializeToString()
        (self.on_message or self.held.append)(data)

    def resume(self, on_message):
        self.on_message, held, self.held = on_message, self.held, []
        for data in held:
            on_message(data)

    def send(self, *responses):
        self.sent += [kv.LeaseKeepAliveResponse.FromString(each).ID for each in responses]
        self.has_unsent = True


async def test_the_server_stops_reading_from_a_client_that_reads_no_responses(stage):
    for lease in (7, 8):
        await grant(stage, 60, lease)
    call = SlowCall()
    streams.KeepAlives(stage.replica, stage.machine, stage.etcd.calls, None).begin(call)
    call.receive(7)
    await until(lambda: call.sent == [7])
    call.receive(8)
    assert len(call.held) == 1
    call.has_unsent = False
    call.on_drained()
    await until(lambda: call.sent == [7, 8])
