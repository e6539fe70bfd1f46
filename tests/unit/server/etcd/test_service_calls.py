"""The common parts of etcd's services. test_kv_service.py tests them over the wire."""

import asyncio
import gc

import pytest

from paxos_rsm.calls.sessions.own_sessions import OwnSessions
from paxos_rsm.net.builtin.codes import StatusCode as Code
from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.large_range import LARGE_KEYS
from paxos_rsm.store.machine.types import EMPTY_KEY, Put, Range
from paxos_rsm.v1 import kv_pb2
from tests.stage import REQUEST_BYTES_MAX, settle, simulated, until
from tests.unit.server.fakes import FakeCall, put

pytestmark = simulated


async def test_a_cancelled_large_range_closes_its_view_of_the_store(stage):
    calls = stage.etcd.calls
    for number in range(LARGE_KEYS + 1):
        stage.machine.execute(Put(b"%d" % number, b""))
    call, store = FakeCall(), stage.machine._store
    gc.disable()  # the garbage collector would close the view, too, but later
    try:
        calls.query([(stage.machine.begin_read, Range(b"\0", ALL_FROM), call)])
        assert any(not view.is_closed for view in store._views)
        call.is_over = True
        await until(lambda: all(view.is_closed for view in store._views))
    finally:
        gc.enable()
    assert not call.response.done()


async def test_no_leader_is_reported_at_once_with_hasleader_or_a_short_deadline(stage):
    await stage.set_leader(False)
    for line in ("KV/Range key: 'k'", "KV/Put key: 'k'", "Lease/LeaseGrant TTL: 60"):
        for options in ({"metadata": [("hasleader", "true")]}, {"timeout_s": 0.05}):
            async with asyncio.timeout(0.1):
                assert await stage.refused(line, **options) == (Code.UNAVAILABLE, "etcdserver: no leader")


@pytest.mark.slow
async def test_a_command_that_times_out_before_it_is_submitted_is_never_executed(stage):
    stage.hold()
    own = OwnSessions(stage.replica, stage.config.tuning)  # its sessions cannot be opened
    stage.etcd.calls._own = own
    with pytest.raises(StatusError):
        await stage.etcd.calls.submit(put(b"k", b"v"), FakeCall(0.05))
    stage.release()
    await settle()
    assert (own.in_flight, len(stage.machine)) == (0, 0)


async def test_a_cancelled_reader_does_not_cancel_a_shared_read_index(stage):
    stage.hold()
    leaving, staying = (asyncio.create_task(stage.etcd.calls.read_index(FakeCall())) for _ in range(2))
    await settle()
    leaving.cancel()
    await settle()
    stage.release()
    await staying


async def test_serializable_reads_see_what_arrived_before_them(stage):
    calls = stage.etcd.calls
    await calls.submit(put(b"k", b"old"), FakeCall())
    stage.replica.before_turn(lambda: stage.put(b"k", b"new"))  # like a decision that the next turn applies
    read = FakeCall()
    calls.read_stale((stage.machine.read, Range(b"k"), read))
    found = kv_pb2.RangeResponse.FromString(await read.response)
    assert found.kvs[0].value == b"new"


async def test_an_invalid_request_is_reported_before_its_size_and_a_stopping_server_refuses_all(stage):
    calls = stage.etcd.calls
    calls.refuse(None, REQUEST_BYTES_MAX)
    for error, expected in (
        (EMPTY_KEY, EMPTY_KEY.message),
        (None, "etcdserver: request is too large"),
    ):
        with pytest.raises(StatusError, match=expected):
            calls.refuse(error, REQUEST_BYTES_MAX + 1)
    calls.stopping = True
    with pytest.raises(StatusError, match="etcdserver: server stopped"):
        calls.refuse(None)


async def test_an_expired_read_is_not_executed(stage, monkeypatch):
    executed = []
    monkeypatch.setattr(stage.queries, "execute", lambda *read: executed.append(read))
    stage.hold()
    await stage.refused("KV/Range key: 'k'", timeout_s=0.1)
    await settle()
    stage.release()
    await settle()
    assert not executed
