"""The KV service of a server: results, headers, and etcd's error messages.

``stage`` is a server in simulated time, with an empty store at revision 1. ``stage.call("KV/Put key: 'a'")`` sends a
request in protobuf's text format, and ``stage.refused`` returns the code and message of a call that must fail.
"""

import asyncio
from unittest.mock import Mock

import pytest

from paxos_rsm.calls.callers.identity import SERVER
from paxos_rsm.errors import LogIOError, ResourceExhausted, SessionExpired, Unavailable, UnknownOutcome
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.builtin.codes import StatusCode as Code
from paxos_rsm.slot_log.replica.frames.local_sessions import Attachment
from paxos_rsm.store.machine.store import MultiVersionStore
from paxos_rsm.store.machine.types import SetRules
from paxos_rsm.util.varint import length_delimited
from paxos_rsm.v1 import kv_pb2 as pb
from tests.stage import REQUEST_BYTES_MAX, settle, simulated, staged

pytestmark = simulated


# ---- results -----------------------------------------------------------------------------------------------


async def test_headers_name_the_cluster_the_member_the_revision_and_the_term(stage):
    ids = {"cluster_id": stage.config.cluster_id, "member_id": stage.config.member_id}
    await stage.set_leader(True)  # a second election, so that the term is 2

    put = await stage.call("KV/Put key: 'a' value: '1'")
    read = await stage.call("KV/Range key: 'a'")

    assert put.header == read.header == pb.ResponseHeader(revision=2, raft_term=2, **ids)


async def test_a_put_replaces_the_value_and_returns_the_previous_one_on_request(stage):
    first = await stage.call("KV/Put key: 'a' value: '1'")
    second = await stage.call("KV/Put key: 'a' value: '2' prev_kv: true")
    read = await stage.call("KV/Range key: 'a'")

    assert not first.HasField("prev_kv")
    assert second.prev_kv.value == b"1"
    assert [(kv.key, kv.value, kv.version) for kv in read.kvs] == [(b"a", b"2", 2)]
    assert read.header.revision == 3


async def test_a_transaction_whose_condition_holds_writes_at_the_next_revision(stage):
    await stage.call("KV/Put key: 'a' value: '1'")  # revision 2

    txn = await stage.call(
        "KV/Txn compare { key: 'a' target: VALUE value: '1' } success { request_put { key: 'b' value: '2' } }"
    )

    assert txn.succeeded
    assert txn.header.revision == txn.responses[0].response_put.header.revision == 3
    assert txn.header.member_id == stage.config.member_id


async def test_a_range_is_deleted_in_one_revision(stage):
    await stage.call("KV/Put key: 'a'")  # revision 2
    await stage.call("KV/Put key: 'b'")  # revision 3

    response = await stage.call("KV/DeleteRange key: 'a' range_end: 'c' prev_kv: true")

    assert (response.deleted, len(response.prev_kvs), response.header.revision) == (2, 2, 4)


async def test_a_compaction_reports_the_newest_revision(stage):
    await stage.call("KV/Put key: 'a'")  # revision 2
    await stage.call("KV/Put key: 'a'")  # revision 3

    response = await stage.call("KV/Compact revision: 2 physical: true")

    assert (response.header.revision, response.header.cluster_id) == (3, stage.config.cluster_id)


async def test_reads_use_a_read_index_and_not_the_log(stage):
    await stage.call("KV/Put key: 'a' value: '1'")
    slot_before = stage.replica.state.applied_slot

    await stage.call("KV/Range key: 'a'")
    txn = await stage.call("KV/Txn success { request_range { key: 'a' } }")

    assert txn.responses[0].response_range.kvs[0].value == b"1"
    assert stage.replica.state.applied_slot == slot_before
    assert stage.reads == 2, "each read has asked for a read index"


async def test_serializable_reads_need_no_leader(stage):
    await stage.call("KV/Put key: 'a' value: '1'")
    await stage.set_leader(False)

    read = await stage.call("KV/Range key: 'a' serializable: true")
    await stage.call("KV/Txn success { request_range { key: 'a' serializable: true } }")

    assert read.kvs[0].value == b"1"
    assert stage.reads == 0, "neither has asked for a read index"


async def test_a_put_of_exactly_the_maximum_size_is_accepted(stage):
    overhead = pb.PutRequest(key=b"k", value=bytes(REQUEST_BYTES_MAX)).ByteSize() - REQUEST_BYTES_MAX
    request = pb.PutRequest(key=b"k", value=bytes(REQUEST_BYTES_MAX - overhead))
    assert request.ByteSize() == REQUEST_BYTES_MAX

    response = await stage.call("KV/Put", request)

    assert response.header.revision == 2


async def test_a_transaction_may_have_128_operations_by_default(stage):
    puts = "".join(f" success {{ request_put {{ key: '{number}' }} }}" for number in range(128))

    txn = await stage.call("KV/Txn" + puts)

    assert len(txn.responses) == 128


@pytest.mark.slow
@pytest.mark.parametrize("limit", [1, 199])
@pytest.mark.parametrize("kind", ["range", "put"])
async def test_the_limit_of_transactions_is_the_one_that_the_log_has_set(stage, kind, limit):
    stage.etcd._housekeeping.stop()  # it would propose the limit of the settings
    stage.machine.execute(SetRules(quota_bytes=0, reserve_bytes=0, txn_ops_max=limit), SERVER)
    operations = [f" success {{ request_{kind} {{ key: '{number}' }} }}" for number in range(limit + 1)]

    at_the_limit = await stage.call("KV/Txn" + "".join(operations[:limit]))

    assert len(at_the_limit.responses) == limit
    with pytest.raises(RpcError, match="too many operations"):
        await stage.call("KV/Txn" + "".join(operations))


# ---- errors, with etcd's messages --------------------------------------------------------------------------


@pytest.mark.parametrize("depth", [40, 90, 500])
async def test_a_deeply_nested_transaction_is_refused_and_the_server_keeps_serving(stage, depth):
    txn = b""
    for _ in range(depth):  # encoded by hand, because protobuf limits the depth itself
        operation = length_delimited(pb.RequestOp.REQUEST_TXN_FIELD_NUMBER, txn)
        txn = length_delimited(pb.TxnRequest.SUCCESS_FIELD_NUMBER, operation)

    code, _ = await stage.refused("KV/Txn", txn)

    assert code == Code.INVALID_ARGUMENT
    await stage.call("KV/Put key: 'a' value: '1'")


async def test_without_a_leader_calls_are_refused_and_never_executed(stage):
    await stage.set_leader(False)
    no_leader = (Code.UNAVAILABLE, "etcdserver: no leader")
    assert await stage.refused("KV/Put key: 'a'") == no_leader
    assert await stage.refused("KV/Range key: 'a'") == no_leader
    await stage.set_leader(True)
    assert (await stage.call("KV/Put key: 'b'")).header.revision == 2, "this is the first write"


async def test_calls_wait_for_an_election_in_progress():
    async with staged(election_timeout_ms=3_000) as stage:
        await stage.set_leader(False)
        put = asyncio.create_task(stage.call("KV/Put key: 'a' value: '1'"))
        read = asyncio.create_task(stage.call("KV/Range key: 'a'"))
        await asyncio.sleep(5)
        assert not put.done()
        assert not read.done()
        await stage.set_leader(True)
        assert (await put).header.revision == 2
        await read


async def test_a_call_that_times_out_gets_etcds_message_and_a_write_may_still_happen():
    async with staged(request_timeout_ms=100) as stage:
        await stage.call("KV/Put key: 'a' value: '1'")
        stage.hold()  # nothing is decided until release()
        timed_out = (Code.UNAVAILABLE, "etcdserver: request timed out")
        assert await stage.refused("KV/Put key: 'a' value: '2'") == timed_out
        assert await stage.refused("KV/Range key: 'a'") == timed_out
        # The command cannot be cancelled any more, because its sequence number is used.
        stage.release()
        await settle()
        found = await stage.call("KV/Range key: 'a'")
        assert found.kvs[0].value == b"2"
        assert stage.etcd._own.in_flight == 0


async def test_a_write_does_not_time_out_while_a_slow_disk_delays_all_writes():
    async with staged(request_timeout_ms=1_000) as stage:
        await stage.call("KV/Put key: 'a'")
        stage.host.disk.draw_delay_s = lambda: 5  # five times the timeout
        assert (await stage.call("KV/Put key: 'a'")).header.revision == 3


LEADER_FAILED = "etcdserver: request timed out, possibly due to previous leader failure"


@pytest.mark.parametrize(
    ("error", "code", "message"),
    [
        (ResourceExhausted("full"), Code.RESOURCE_EXHAUSTED, "etcdserver: too many requests"),
        (Unavailable("lost"), Code.UNAVAILABLE, "etcdserver: request timed out"),
        (UnknownOutcome("lost"), Code.UNAVAILABLE, LEADER_FAILED),
        (SessionExpired("gone"), Code.UNAVAILABLE, LEADER_FAILED),
        (LogIOError("the disk"), Code.INTERNAL, "paxos_rsm: the disk"),
    ],
)
async def test_an_error_of_the_replica_becomes_etcds_status(stage, monkeypatch, error, code, message):
    await stage.call("KV/Put key: 'a'")  # opens the server's own session
    monkeypatch.setattr(Attachment, "submit", Mock(side_effect=error))

    assert await stage.refused("KV/Put key: 'a'") == (code, message)


async def test_a_read_whose_read_index_fails_times_out(stage, monkeypatch):
    await stage.call("KV/Put key: 'a'")
    monkeypatch.setattr(stage.replica, "when_readable", lambda done: done(None))

    assert await stage.refused("KV/Range key: 'a'") == (Code.UNAVAILABLE, "etcdserver: request timed out")


async def test_the_text_of_a_bug_is_logged_but_not_sent_to_the_client(stage, caplog, monkeypatch):
    def broken(_store, _request):
        raise RuntimeError("a secret")

    monkeypatch.setattr(MultiVersionStore, "range", broken)
    code, details = await stage.refused("KV/Range key: 'a'")
    assert code == Code.INTERNAL
    assert "secret" not in details
    assert "secret" in caplog.text
