"""The common parts of etcd's services. test_kv_service.py tests them over the wire."""

import asyncio
import gc

import pytest

from paxos_rsm._proto import kv_pb2
from paxos_rsm.ground.key_ranges import ALL_FROM
from paxos_rsm.machines.kv.large_range import LARGE_KEYS
from paxos_rsm.machines.kv.types import EMPTY_KEY, Put, Range, RangeResult
from paxos_rsm.server.rpc import StatusError
from paxos_rsm.wire.codes import StatusCode as Code
from tests.unit.server.fakes import FakeCall, FakeReplica, etcd_calls, put, until


def told(raised):
    return raised.value.code, raised.value.details


async def test_a_large_range_that_is_cancelled_lets_go_of_the_store():
    replica = FakeReplica()
    calls = etcd_calls(replica)
    for number in range(LARGE_KEYS + 1):
        replica.kv.execute(Put(b"%d" % number, b""))
    call, store = FakeCall(), replica.kv._store
    gc.disable()  # the garbage collector would close the view, too, but later
    try:
        calls.query([(replica.kv.begin_read, Range(b"\0", ALL_FROM), call)])
        assert any(not view.is_closed for view in store._views)
        call.is_over = True
        await until(lambda: all(view.is_closed for view in store._views))
    finally:
        gc.enable()
    assert not call.response.done()


async def test_who_requires_a_leader_or_has_little_time_is_told_in_time_that_there_is_none():
    calls = etcd_calls(FakeReplica(leader=False), election_timeout_ms=1_200_000)
    caller = FakeCall(metadata=[("hasleader", "true")])
    calls.query([(lambda revision: RangeResult(revision, (), False, 0), 1, caller)])
    with pytest.raises(StatusError, match="no leader"):
        await caller.response
    with pytest.raises(StatusError, match="no leader"):
        await calls.submit(put(b"k", b"v"), caller)
    async with asyncio.timeout(30):
        with pytest.raises(StatusError) as raised:
            await calls.submit(put(b"k", b"v"), FakeCall(0.05))
    assert told(raised) == (Code.UNAVAILABLE, "etcdserver: no leader")


async def test_what_was_never_handed_on_in_time_is_not_executed():
    replica = FakeReplica()
    replica.hold()  # no session can be opened
    calls = etcd_calls(replica, request_timeout_ms=50)
    with pytest.raises(StatusError):
        await calls.submit(put(b"k", b"v"), FakeCall())
    replica.release()
    await calls.read_index(FakeCall())
    assert calls._own.in_flight == 0
    assert replica.submitted == []


async def test_a_reader_who_leaves_does_not_cancel_what_others_share():
    replica = FakeReplica()
    calls = etcd_calls(replica)
    replica.hold()
    one = asyncio.create_task(calls.read_index(FakeCall()))
    await asyncio.sleep(0)
    one.cancel()
    with pytest.raises(asyncio.CancelledError):
        await one
    assert not any(read.cancelled() for read in replica._reads)


async def test_serializable_reads_see_what_arrived_before_them():
    replica = FakeReplica()
    calls = etcd_calls(replica)
    await calls.submit(put(b"k", b"old"), FakeCall())
    replica.hold()
    writing = asyncio.create_task(calls.submit(put(b"k", b"new"), FakeCall()))
    await until(lambda: bool(replica.local.outgoing))
    replica.release()  # the next turn executes the write
    read = FakeCall()
    calls.read_stale((replica.kv.read, Range(b"k"), read))
    found = kv_pb2.RangeResponse.FromString(await read.response)
    assert found.kvs[0].value == b"new"
    await writing


async def test_refusals_come_in_order():
    calls = etcd_calls(FakeReplica(), request_bytes_max=10)
    calls.refuse(None, 10)
    for error, size_bytes, expected in (
        (EMPTY_KEY, 11, EMPTY_KEY.message),
        (None, 11, "etcdserver: request is too large"),
    ):
        with pytest.raises(StatusError, match=expected):
            calls.refuse(error, size_bytes)
    calls.stopping = True
    with pytest.raises(StatusError, match="etcdserver: server stopped"):
        calls.refuse(None)
