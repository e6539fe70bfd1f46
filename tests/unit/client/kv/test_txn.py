"""Encoding of conditions, operations and transactions, and decoding of their results."""

import pytest

from paxos_rsm.client.kv.txn import Compare, Op, TxnBuilder, TxnResult, txn_command, txn_result
from paxos_rsm.client.types import GetResult, KeyValue, PutResult, RangeResult
from paxos_rsm.errors import ClientError, InvalidArgument
from paxos_rsm.v1 import kv_pb2 as pb

HEADER = pb.ResponseHeader(revision=42)
STORED = pb.KeyValue(key=b"k", value=b"v", version=3, create_revision=5, mod_revision=9)


def test_conditions_are_encoded_as_compare_messages():
    for condition, target, result, value in (
        (Compare.value("k", "==", "v"), pb.Compare.VALUE, pb.Compare.EQUAL, {"value": b"v"}),
        (Compare.version("k", ">", 3), pb.Compare.VERSION, pb.Compare.GREATER, {"version": 3}),
        (Compare.create_revision("k", "<", 3), pb.Compare.CREATE, pb.Compare.LESS, {"create_revision": 3}),
        (Compare.mod_revision("k", "!=", 3), pb.Compare.MOD, pb.Compare.NOT_EQUAL, {"mod_revision": 3}),
        (Compare.lease("k", "==", 7), pb.Compare.LEASE, pb.Compare.EQUAL, {"lease": 7}),
        (Compare.exists("k"), pb.Compare.CREATE, pb.Compare.GREATER, {"create_revision": 0}),
        (Compare.missing("k"), pb.Compare.CREATE, pb.Compare.EQUAL, {"create_revision": 0}),
    ):
        assert condition.message == pb.Compare(key=b"k", target=target, result=result, **value)

    # A condition can cover a range of keys.
    one = Compare.mod_revision("k", "<", 9)
    assert one.up_to("m").message.range_end == b"m"
    assert one.for_prefix().message.range_end == b"l"
    assert one.message.range_end == b"", "the original condition stays as it was"


def test_invalid_relations_numbers_and_leases_are_refused(subtests):
    for relation in ("=", "<=", "", None, []):
        with subtests.test(relation=relation), pytest.raises(InvalidArgument, match="==, !=, >, <"):
            Compare.value("k", relation, "v")
    for number in (2**63, -(2**63) - 1, 1.0, "1", None, True):
        with subtests.test(number=number), pytest.raises(InvalidArgument, match="64 bits"):
            Compare.version("k", "==", number)
    with pytest.raises(InvalidArgument, match="a lease is"):
        Compare.lease("k", "==", -1)


def test_operations_are_encoded_as_request_messages():
    for put in ({"lease": 7, "ignore_value": True}, {"value": b"v", "prev_kv": True, "ignore_lease": True}):
        assert Op.put("k", **put).message.request_put == pb.PutRequest(key=b"k", **put)
    assert Op.get("k").message.request_range == pb.RangeRequest(key=b"k")

    found = {"limit": 2, "keys_only": True, "min_mod_revision": 1, "max_mod_revision": 2}
    found |= {"min_create_revision": 3, "max_create_revision": 4}
    asked = pb.RangeRequest(key=b"k", range_end=b"l", **found)
    assert Op.range(prefix="k", **found).message.request_range == asked

    gone = pb.DeleteRangeRequest(key=b"a", range_end=b"c", prev_kv=True)
    assert Op.delete("a", end="c", prev_kv=True).message.request_delete_range == gone

    # Without a key, the error explains how to select all keys.
    for incomplete, remedy in ((Op.delete, "all=True"), (Op.range, "prefix=''")):
        with pytest.raises(InvalidArgument, match=remedy):
            incomplete()


def test_a_transaction_without_writes_is_marked_read_only():
    """``txn_command`` returns the command and whether it only reads."""
    assert txn_command([Compare.exists("a")], [Op.get("a")], [Op.range(prefix="")])[1]
    assert txn_command([], [], [])[1]
    assert not txn_command([], [Op.get("a")], [Op.put("a", "b")])[1]
    assert not txn_command([], [Op.delete("a")], [])[1]


def test_conditions_and_operations_of_the_wrong_type_are_refused(subtests):
    for compares, success in (([Op.get("a")], []), ([], [Compare.exists("a")]), (["a"], []), ([True], [])):
        with subtests.test(compares=compares), pytest.raises(InvalidArgument, match="Compare"):
            txn_command(compares, success, [])


def answer(succeeded, *responses):
    """Returns the encoded result of a transaction at revision 42."""
    txn = pb.TxnResponse(header=HEADER, succeeded=succeeded, responses=responses)
    return pb.KvResult(txn=txn).SerializeToString()


def test_the_result_follows_the_branch_that_was_taken():
    success = [Op.put("a", "1"), Op.get("k"), Op.get("x"), Op.range(prefix=""), Op.delete("a")]
    found = pb.ResponseOp(response_range=pb.RangeResponse(header=HEADER, kvs=[STORED], count=1))
    raw = answer(
        True,
        pb.ResponseOp(response_put=pb.PutResponse(header=HEADER, prev_kv=STORED)),
        found,
        pb.ResponseOp(response_range=pb.RangeResponse(header=HEADER)),
        found,
        pb.ResponseOp(response_delete_range=pb.DeleteRangeResponse(deleted=2)),
    )

    result = txn_result(raw, success, [])
    kv = KeyValue(b"k", b"v", 3, 5, 9)
    assert result
    assert result.succeeded
    assert result.revision == 42
    assert result.responses == (
        PutResult(42, kv),
        GetResult(b"k", b"v", 3, 5, 9, 42),
        GetResult(b"x", None, 0, 0, 0, 42),
        RangeResult((kv,), 1, False, 42),
        2,
    )

    # If the conditions fail, the responses belong to the other branch.
    other = txn_result(answer(False, found), success, [Op.get("k")])
    assert not other
    assert isinstance(other.responses[0], GetResult)


def test_an_answer_that_does_not_fit_is_refused():
    with pytest.raises(ClientError, match="0 operations of a transaction with 1"):
        txn_result(answer(True), [Op.get("k")], [])
    with pytest.raises(ClientError, match="does not know"):
        txn_result(answer(True, pb.ResponseOp()), [Op.get("k")], [])


def test_a_nested_transaction_is_encoded_and_decoded():
    inner = Op.txn([Compare.exists("a")], [Op.get("a")], [Op.range(prefix="")])
    assert txn_command([], [inner], [])[1], "it only reads"
    writing = Op.txn([], [], [Op.put("a", "1")])
    assert not txn_command([], [inner, writing], [])[1]

    sent = pb.KvCommand.FromString(txn_command([], [inner], [])[0]).txn.success[0].request_txn
    assert list(sent.compare) == [Compare.exists("a").message]

    answered = pb.TxnResponse(
        header=HEADER,
        succeeded=True,
        responses=[pb.ResponseOp(response_range=pb.RangeResponse(header=HEADER, kvs=[STORED], count=1))],
    )
    (result,) = txn_result(answer(True, pb.ResponseOp(response_txn=answered)), [inner], []).responses
    assert isinstance(result, TxnResult)
    assert result
    assert isinstance(result.responses[0], GetResult)


def test_the_builder_passes_all_its_steps_and_the_timeout_to_commit():
    seen = []

    def run(*arguments):
        seen.append(arguments)
        return "done"

    builder = TxnBuilder(run)
    one, two = Compare.exists("a"), Compare.exists("b")
    put, get, delete = Op.put("a", "1"), Op.get("a"), Op.delete("b")
    builder.when(one).when(two).then(put, delete).otherwise(get)
    assert builder.commit(timeout_s=3) == "done"
    assert seen == [([one, two], [put, delete], [get], 3)]
