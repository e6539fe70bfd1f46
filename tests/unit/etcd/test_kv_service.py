"""The KV service of a server: results, headers, and etcd's error messages."""

import asyncio
from unittest.mock import Mock

import pytest

from paxos_rsm._proto import kv_pb2 as pb
from paxos_rsm.core.api.identity import SERVER
from paxos_rsm.core.replica.local_sessions import Attachment
from paxos_rsm.errors import LogIOError, ResourceExhausted, SessionExpired, Unavailable, UnknownOutcome
from paxos_rsm.machines.kv.store import MultiVersionStore
from paxos_rsm.machines.kv.types import SetRules
from paxos_rsm.util.varint import length_delimited
from paxos_rsm.wire.codes import RpcError
from paxos_rsm.wire.codes import StatusCode as Code
from tests.stage import REQUEST_BYTES_MAX, settle, simulated, staged

pytestmark = simulated


# ---- results -----------------------------------------------------------------------------------------------


async def test_every_method(stage):
    ids = {"cluster_id": stage.config.cluster_id, "member_id": stage.config.member_id}
    await stage.set_leader(True)  # a second election, so that the term is 2
    put = await stage.call("KV/Put", pb.PutRequest(key=b"a", value=b"1"))
    assert put.header == pb.ResponseHeader(revision=2, raft_term=2, **ids)
    assert not put.HasField("prev_kv")
    again = await stage.call("KV/Put key: 'a' value: '2' prev_kv: true")
    assert again.prev_kv.value == b"1"

    found = await stage.call("KV/Range key: 'a'")
    assert found.header == pb.ResponseHeader(revision=3, raft_term=2, **ids)
    assert [(kv.key, kv.value, kv.version) for kv in found.kvs] == [(b"a", b"2", 2)]

    compare = "compare { key: 'a' target: VALUE value: '2' }"
    txn = await stage.call(f"KV/Txn {compare} success {{ request_put {{ key: 'b' value: '3' }} }}")
    assert txn.succeeded
    assert txn.header.revision == txn.responses[0].response_put.header.revision == 4
    assert txn.header.member_id == ids["member_id"]

    deleted = await stage.call("KV/DeleteRange key: 'a' range_end: 'c' prev_kv: true")
    assert (deleted.deleted, len(deleted.prev_kvs), deleted.header.revision) == (2, 2, 5)

    compacted = await stage.call("KV/Compact revision: 4 physical: true")
    assert (compacted.header.revision, compacted.header.cluster_id) == (5, ids["cluster_id"])


async def test_reads_do_not_go_through_the_log_and_serializable_ones_need_no_leader(stage):
    await stage.call("KV/Put key: 'a' value: '1'")
    slot = stage.replica.state.applied_slot
    await stage.call("KV/Range key: 'a'")
    txn = await stage.call("KV/Txn success { request_range { key: 'a' } }")
    assert txn.responses[0].response_range.kvs[0].value == b"1"
    assert stage.replica.state.applied_slot == slot
    assert stage.reads == 2
    await stage.set_leader(False)
    found = await stage.call("KV/Range key: 'a' serializable: true")
    assert found.kvs[0].value == b"1"
    await stage.call("KV/Txn success { request_range { key: 'a' serializable: true } }")
    assert stage.reads == 2


async def test_requests_at_the_limits_are_taken(stage):
    request = pb.PutRequest(key=b"k", value=b"x" * REQUEST_BYTES_MAX)
    request.value = b"x" * (2 * REQUEST_BYTES_MAX - request.ByteSize())
    assert request.ByteSize() == REQUEST_BYTES_MAX
    await stage.call("KV/Put", request)
    puts = "".join(f" success {{ request_put {{ key: '{number}' }} }}" for number in range(128))
    assert len((await stage.call("KV/Txn" + puts)).responses) == 128


async def test_the_limit_of_transactions_is_the_one_that_the_log_has_set(stage):
    reads, puts = (
        [f" success {{ request_{kind} {{ key: '{number}' }} }}" for number in range(200)]
        for kind in ("range", "put")
    )
    stage.etcd._housekeeping.stop()  # it would propose the limit of the settings
    for limit in (199, 1):
        stage.machine.execute(SetRules(0, 0, limit), SERVER)
        for operations in (reads, puts):
            assert len((await stage.call("KV/Txn" + "".join(operations[:limit]))).responses) == limit
            with pytest.raises(RpcError, match="too many operations"):
                await stage.call("KV/Txn" + "".join(operations[: limit + 1]))


# ---- errors, in etcd's words -------------------------------------------------------------------------------


async def test_deep_nesting_gets_a_clean_status(stage):
    for depth in (40, 90, 500):
        txn = pb.TxnRequest().SerializeToString()
        for _ in range(depth):
            op = length_delimited(4, txn)  # RequestOp.request_txn
            txn = length_delimited(2, op)  # TxnRequest.success
        code, _ = await stage.refused("KV/Txn", txn)
        assert code == Code.INVALID_ARGUMENT
    await stage.call("KV/Put key: 'a' value: '1'")


async def test_no_leader_is_said_in_time_and_nothing_is_executed(stage):
    await stage.set_leader(False)
    no_leader = (Code.UNAVAILABLE, "etcdserver: no leader")
    assert await stage.refused("KV/Put key: 'a'") == no_leader
    assert await stage.refused("KV/Range key: 'a'") == no_leader
    await stage.set_leader(True)
    assert (await stage.call("KV/Put key: 'b'")).header.revision == 2


async def test_an_election_is_waited_for():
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


async def test_a_time_out_of_the_server_is_etcds():
    async with staged(request_timeout_ms=100) as stage:
        await stage.call("KV/Put key: 'a' value: '1'")
        stage.hold()
        timed_out = (Code.UNAVAILABLE, "etcdserver: request timed out")
        assert await stage.refused("KV/Put key: 'a' value: '2'") == timed_out
        assert await stage.refused("KV/Range key: 'a'") == timed_out
        # The command cannot be cancelled any more, because its sequence number is used.
        stage.release()
        await settle()
        found = await stage.call("KV/Range key: 'a'")
        assert found.kvs[0].value == b"2"
        assert stage.etcd._own.in_flight == 0


async def test_a_change_is_not_given_up_while_slow_disks_hold_up_all_changes():
    async with staged(request_timeout_ms=1_000) as stage:
        await stage.call("KV/Put key: 'a'")
        stage.host.disk.draw_delay_s = lambda: 5
        assert (await stage.call("KV/Put key: 'a'")).header.revision == 3


async def test_errors_of_the_replica(stage, monkeypatch):
    await stage.call("KV/Put key: 'a'")
    unknown = "etcdserver: request timed out, possibly due to previous leader failure"
    for error, code, details in (
        (ResourceExhausted("full"), Code.RESOURCE_EXHAUSTED, "etcdserver: too many requests"),
        (Unavailable("lost"), Code.UNAVAILABLE, "etcdserver: request timed out"),
        (UnknownOutcome("lost"), Code.UNAVAILABLE, unknown),
        (SessionExpired("gone"), Code.UNAVAILABLE, unknown),
        (LogIOError("the disk"), Code.INTERNAL, "paxos_rsm: the disk"),
    ):
        monkeypatch.setattr(Attachment, "submit", Mock(side_effect=error))
        assert await stage.refused("KV/Put key: 'a'") == (code, details)
    monkeypatch.setattr(stage.replica, "when_readable", lambda done: done(None))
    refused = await stage.refused("KV/Range key: 'a'")
    assert refused == (Code.UNAVAILABLE, "etcdserver: request timed out")


async def test_a_bug_is_logged_and_hidden(stage, caplog, monkeypatch):
    def broken(_store, _request):
        raise RuntimeError("a secret")

    monkeypatch.setattr(MultiVersionStore, "range", broken)
    code, details = await stage.refused("KV/Range key: 'a'")
    assert code == Code.INTERNAL
    assert "secret" not in details
    assert "secret" in caplog.text
