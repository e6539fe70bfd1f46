"""Encoding of key-value requests, and decoding of their results."""

import asyncio

import pytest

from paxos_rsm.client.kv import commands
from paxos_rsm.client.kv.commands import (
    get_query,
    kv_command,
    lease_id,
    open_result,
    range_bounds,
    range_request,
    range_result,
    to_bytes,
)
from paxos_rsm.client.leases import GrantResult
from paxos_rsm.client.transport.reads import Answer
from paxos_rsm.errors import ClientError, InvalidArgument
from paxos_rsm.util.tasks import start_task
from paxos_rsm.v1 import kv_pb2 as pb

HEADER = pb.ResponseHeader(cluster_id=1, member_id=2, revision=42, raft_term=3)
STORED = pb.KeyValue(key=b"k", value=b"v", version=3, create_revision=5, mod_revision=9, lease=7)


def result(**response):
    """Returns an encoded KvResult."""
    return pb.KvResult(**response).SerializeToString()


def test_to_bytes_encodes_text_as_utf_8_and_refuses_other_types(subtests):
    assert to_bytes("grüße") == "grüße".encode()
    assert to_bytes(b"\xff") == b"\xff"

    class Name(bytes):
        pass

    assert type(to_bytes(Name(b"x"))) is bytes
    for invalid in (None, 1, bytearray(b"x"), ["x"], "\ud800"):
        with subtests.test(value=invalid), pytest.raises(InvalidArgument, match="a value"):
            to_bytes(invalid, "a value")


def test_key_end_and_prefix_become_range_bounds_unless_they_contradict(subtests):
    """As in etcd, an empty end means one key, and a zero byte means no bound."""
    for key, end, prefix, bounds in (
        (None, None, None, None),
        ("a", None, None, (b"a", b"")),
        ("a", "c", None, (b"a", b"c")),
        ("a", b"\0", None, (b"a", b"\0")),
        (None, None, "a", (b"a", b"b")),
        (None, None, b"a\xff", (b"a\xff", b"b")),
        (None, None, b"\xff\xff", (b"\xff\xff", b"\0")),
        (None, None, "", (b"\0", b"\0")),
    ):
        assert range_bounds(key, end, prefix) == bounds
    for contradiction in (("a", None, "a"), (None, "b", "a"), ("a", "b", "a"), (None, "b", None)):
        with subtests.test(bounds=contradiction), pytest.raises(InvalidArgument):
            range_bounds(*contradiction)


def test_a_range_has_an_order_if_one_was_asked_for():
    kind = pb.RangeRequest
    for sort_by, descending, order, target in (
        (None, False, kind.NONE, kind.KEY),
        (None, True, kind.DESCEND, kind.KEY),
        ("value", False, kind.ASCEND, kind.VALUE),
        ("mod_revision", True, kind.DESCEND, kind.MOD),
    ):
        request = range_request((b"a", b"b"), sort_by=sort_by, descending=descending)
        assert (request.sort_order, request.sort_target) == (order, target)


def test_numbers_that_are_not_int64_and_unknown_sort_fields_are_refused(subtests):
    for number in (2**63, -(2**63) - 1, "1", 1.5):
        with subtests.test(number=number):
            with pytest.raises(InvalidArgument, match="revision="):
                kv_command("compact", revision=number)
            with pytest.raises(InvalidArgument, match="revision="):
                get_query(b"k", number, False)
            with pytest.raises(InvalidArgument, match="limit="):
                range_request((b"a", b"b"), limit=number)
    with pytest.raises(InvalidArgument, match="sort_by='size' is not one of key, version"):
        range_request((b"a", b"b"), sort_by="size")


async def test_other_tasks_run_while_a_large_answer_is_converted(monkeypatch):
    monkeypatch.setattr(commands, "STEP_KEYS", 2)
    found = pb.RangeResponse(kvs=[pb.KeyValue(key=b"/%d" % number) for number in range(7)], count=7)
    turns = []

    async def other():
        while True:
            turns.append(1)
            await asyncio.sleep(0)

    task = start_task(other())
    # Slot 11, leader age 12 ms; strip a prefix of one byte.
    many = await range_result(Answer(result(range=found), 11, 12), 1)
    task.cancel()
    assert [kv.key for kv in many] == [b"%d" % number for number in range(7)]
    assert (many.count, many.applied_slot, many.leader_age_ms) == (7, 11, 12)
    assert len(turns) == 3  # between four steps of at most two keys


def test_a_result_that_is_not_of_the_expected_kind_blames_another_state_machine(subtests):
    for raw in (b"", b"\xff\xff", b"17", result(put=pb.PutResponse(header=HEADER))):
        with subtests.test(raw=raw), pytest.raises(ClientError, match="another state machine"):
            open_result(raw, "range")


def test_a_lease_is_given_as_an_id_or_a_grant_result():
    assert lease_id(7) == lease_id(GrantResult(7, 60)) == 7
    for wrong in (-1, 2**63, "7", None, True):
        with pytest.raises(InvalidArgument, match="a lease is"):
            lease_id(wrong)
