"""Encoding and decoding of key-value commands and results, compared with protobuf."""

from random import Random

import pytest

from paxos_rsm.store.codec import (
    command_from_request,
    decode_command,
    encode_command,
    encode_large_result,
    encode_response,
    encode_result,
    plain_request,
    request_from_pb,
    response_from_bytes,
    result_to_pb,
)
from paxos_rsm.store.machine.access_commands import ChangePassword
from paxos_rsm.store.machine.types import (
    BAD_COMMAND,
    INVALID_COMPARE,
    INVALID_SORT,
    KEY_NOT_FOUND,
    TOO_DEEP,
    TOO_MANY_OPS,
    CompactResult,
    CompareTarget,
    DeleteRangeResult,
    KeyVersion,
    KvCompare,
    KvError,
    KvPutResult,
    KvRangeResult,
    KvTxnResult,
    LeaseGrantResult,
    LeaseKeepAliveResult,
    LeaseRevokeResult,
    Put,
    Range,
    SetQuotaResult,
    Txn,
)
from paxos_rsm.store.machine.validation import TXN_OPS_MAX, check
from paxos_rsm.util.varint import length_delimited
from paxos_rsm.v1 import kv_pb2 as pb
from tests.campaigns.fuzz import values


def by_protobuf(data):
    """Decodes with protobuf only, to check the fast paths of `decode_command`."""
    try:
        message = pb.KvCommand.FromString(data)
    except Exception:
        return BAD_COMMAND
    kind = message.WhichOneof("request")
    return request_from_pb(getattr(message, kind)) if kind else BAD_COMMAND


# ---- commands --------------------------------------------------------------------------------------------------


def test_what_is_encoded_decodes_to_the_same():
    rng = Random(1)
    compares = [
        KvCompare(b"k", target, 2, b"v" if target == CompareTarget.VALUE else 9, b"z")
        for target in CompareTarget
    ]
    drawn = [values.logged_command(rng) for _ in range(500)]
    for command in (ChangePassword("ann", b"#"), Txn(tuple(compares), (), ()), *drawn):
        decoded = decode_command(encode_command(command))
        assert decoded == command
        assert type(decoded) is type(command)


def test_no_field_is_lost():
    """Transactions are left out: a decoded comparison drops the operands that its target does not use."""
    rng = Random(1)
    for _ in range(500):
        request = values.request(rng, ("put", "range", "delete_range", "compact", *values.OF_SERVERS))
        command = decode_command(request.SerializeToString())
        assert pb.KvCommand.FromString(encode_command(command)) == request


# Commands around the sizes where a length needs another byte.
NEAR = [
    *(Put(b"k" * key, b"v" * value) for key in (1, 2, 127, 128) for value in (0, 1, 2, 118, 127, 128, 200)),
    *(Put(b"key", b"v" * value) for value in (119, 120, 121, 122, 16_370, 16_383, 16_384)),
    *(Range(b"k" * key) for key in (0, 1, 2, 60, *range(118, 132))),
]


@pytest.mark.slow
def test_the_fast_paths_agree_with_protobuf():
    """Every byte outside the key and the value is also replaced by others."""
    for command in NEAR:
        data = encode_command(command)
        near = {data.find(b"k"), data.find(b"v"), len(data) - 1}
        inside = {at for at, byte in enumerate(data) if byte in b"kv" and at not in near}
        assert decode_command(data) == by_protobuf(data) == command
        for at in set(range(len(data) + 1)) - inside:
            for byte in (*range(0x16), 0x7E, 0x7F, 0x80, 0x81, 0x82, 0xFE, 0xFF):
                for rest in (data[at + 1 :], data[at:]):
                    changed = data[:at] + bytes((byte,)) + rest
                    assert decode_command(changed) == by_protobuf(changed), changed
            assert decode_command(data[:at]) == by_protobuf(data[:at])


def test_lengths_that_protobuf_reads_otherwise():
    """A length byte of 0x80 or more continues in the next byte, even if it looks like the right length."""
    for size in range(0x70, 0x110):
        for tags in (b"\x0a\x0a", b"\x12\x0a"):
            data = bytes((tags[0], size + 2 & 0xFF, tags[1], size & 0xFF)) + b"\x01" * size
            assert decode_command(data) == by_protobuf(data)
            assert decode_command(data + b"\x12\x80") == by_protobuf(data + b"\x12\x80")
    for key_bytes in range(0x70, 0x110):
        body = bytes((0x0A, key_bytes & 0xFF)) + b"k" * key_bytes + b"\x12\x01v"
        data = bytes((0x12, len(body) & 0x7F | 0x80, len(body) >> 7)) + body
        assert decode_command(data) == by_protobuf(data)


def test_arbitrary_bytes_decode_as_protobuf_says_and_never_raise():
    """Most of the inputs are built from the bytes that the fast paths check."""
    rng = Random(1)
    for _ in range(3_000):
        size = rng.randint(0, 14)
        checked = b"\x0a\x12\x00\x01\x02\x03\x04\x05\x06\x07\x80\x81ab"
        data = rng.randbytes(size) if size < 3 else bytes(rng.choices(checked, k=size))
        assert decode_command(data) == by_protobuf(data), data
        for field in (1, 2, 3):
            plain = plain_request(field, data)
            assert plain is None or plain == by_protobuf(length_delimited(field, data)), data


def test_the_common_commands_take_the_fast_path_without_protobuf(monkeypatch):
    puts = [encode_command(Put(b"k" * 100, bytes(size))) for size in (1, 20, 200, 16_000)]
    ranges = [encode_command(Range(b"k" * 100))]

    class Absent:
        class KvCommand:
            @staticmethod
            def FromString(data):
                raise LookupError("protobuf was asked")

    monkeypatch.setattr("paxos_rsm.store.codec.pb", Absent)
    for data in puts + ranges:
        assert not isinstance(decode_command(data), KvError)
    assert plain_request(2, puts[0][2:]) == decode_command(puts[0])
    assert plain_request(1, ranges[0][2:]) == decode_command(ranges[0])
    with pytest.raises(LookupError):
        decode_command(b"\x1a\x00")


def test_garbage_and_unknown_requests_decode_to_errors():
    assert decode_command(b"") == BAD_COMMAND
    assert decode_command(b"\xff" * 9) == BAD_COMMAND
    assert decode_command(b"\x62\x02\x0a\x00") == BAD_COMMAND  # an unknown twelfth kind of request
    later_op = pb.KvCommand(txn=pb.TxnRequest(success=[pb.RequestOp()])).SerializeToString()
    assert decode_command(later_op) == Txn((), (None,))
    assert check(Txn((), (None,))) == KEY_NOT_FOUND


def test_numbers_that_this_version_does_not_know_reach_the_check():
    def decoded(request):
        return decode_command(command_from_request(request))

    sort = pb.RangeRequest(key=b"k", sort_target=pb.RangeRequest.SortTarget.ValueType(77))
    assert check(decoded(sort)) == INVALID_SORT
    for compare in (
        pb.Compare(key=b"k", target=pb.Compare.CompareTarget.ValueType(9)),
        pb.Compare(key=b"k", target=pb.Compare.CompareTarget.ValueType(-1)),
        pb.Compare(key=b"k", result=pb.Compare.CompareResult.ValueType(4)),
    ):
        assert check(decoded(pb.TxnRequest(compare=[compare]))) == INVALID_COMPARE
    # Without an operand for its target, a comparison uses zero.
    compare = pb.Compare(key=b"k", target=pb.Compare.VALUE, version=5)
    assert request_from_pb(pb.TxnRequest(compare=[compare])) == Txn((KvCompare(b"k", 3, 0, b""),))
    compare = pb.Compare(key=b"k", target=pb.Compare.MOD, value=b"x")
    assert request_from_pb(pb.TxnRequest(compare=[compare])) == Txn((KvCompare(b"k", 2, 0, 0),))


def test_deeply_nested_transactions_are_refused_and_accepted_ones_can_be_encoded():
    request = pb.TxnRequest(success=[pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))])
    result = KvTxnResult(2, True, (KvRangeResult(2, (KeyVersion(b"k", 2, 2, 1, b"v"),), False, 1),))
    seen = set()
    for _ in range(45):
        command = decode_command(command_from_request(request))
        error = command if isinstance(command, KvError) else check(command)
        seen.add(error)
        if error is None:
            assert response_from_bytes(encode_result(result)) == result_to_pb(result)
        request = pb.TxnRequest(success=[pb.RequestOp(request_txn=request)])
        result = KvTxnResult(2, True, (result,))
    assert seen == {None, TOO_DEEP}
    # Nested too deeply for protobuf itself.
    data = command_from_request(request)[1:]
    for _ in range(50):
        data = encode_nested(data)
    assert decode_command(b"\x22" + data) == BAD_COMMAND


def encode_nested(txn):
    """Wraps an encoded TxnRequest in another one, deeper than protobuf can build a message."""
    op = pb.RequestOp.DESCRIPTOR.fields_by_name["request_txn"].number << 3 | 2
    success = pb.TxnRequest.DESCRIPTOR.fields_by_name["success"].number << 3 | 2
    for tag in (op, success):
        body = bytes((tag,)) + txn
        txn = bytes((len(body) & 0x7F | 0x80, len(body) >> 7)) + body  # always two bytes of length
    return txn


# ---- results ---------------------------------------------------------------------------------------------------

KV = KeyVersion(b"k", 2, 3, 2, b"v", 7)
HEADER = pb.ResponseHeader(revision=9)
KV_PB = pb.KeyValue(key=b"k", create_revision=2, mod_revision=3, version=2, value=b"v", lease=7)


def test_results_as_etcds_responses():
    txn_results = (
        *(
            KvPutResult(9),
            KvRangeResult(9, (KV,), False, 1),
            DeleteRangeResult(9, 0),
            KvTxnResult(9, False, ()),
        ),
    )
    txn_responses = [
        pb.ResponseOp(response_put=pb.PutResponse(header=HEADER)),
        pb.ResponseOp(response_range=pb.RangeResponse(header=HEADER, kvs=[KV_PB], count=1)),
        pb.ResponseOp(response_delete_range=pb.DeleteRangeResponse(header=HEADER)),
        pb.ResponseOp(response_txn=pb.TxnResponse(header=pb.ResponseHeader())),  # as in etcd
    ]
    free = pb.KeyValue(key=b"k", create_revision=2, mod_revision=3, version=2, value=b"v")
    for result, field, response in (
        (KvPutResult(9), "put", pb.PutResponse()),
        (KvPutResult(9, KV), "put", pb.PutResponse(prev_kv=KV_PB)),
        (KvRangeResult(9, (), False, 0), "range", pb.RangeResponse()),
        (
            KvRangeResult(9, (KV, KV._replace(lease=0)), True, 5),
            "range",
            pb.RangeResponse(kvs=[KV_PB, free], more=True, count=5),
        ),
        (DeleteRangeResult(9, 1, (KV,)), "delete_range", pb.DeleteRangeResponse(deleted=1, prev_kvs=[KV_PB])),
        (KvTxnResult(9, True, txn_results), "txn", pb.TxnResponse(succeeded=True, responses=txn_responses)),
        (CompactResult(9), "compact", pb.CompactionResponse()),
        (LeaseGrantResult(9, 3, 60), "lease_grant", pb.LeaseGrantResponse(ID=3, TTL=60)),
        (LeaseRevokeResult(9), "lease_revoke", pb.LeaseRevokeResponse()),
        (LeaseKeepAliveResult(9, 3, 60), "lease_keep_alive", pb.LeaseKeepAliveResponse(ID=3, TTL=60)),
        (SetQuotaResult(9, 5), "set_quota", pb.SetQuotaResponse(state_bytes=5)),
    ):
        response.header.CopyFrom(HEADER)
        assert result_to_pb(result) == response
        message = pb.KvResult.FromString(encode_result(result))
        assert message.WhichOneof("response") == field
        assert getattr(message, field) == response
        # A result that was kept in a snapshot gives the same response.
        assert result_to_pb(encode_result(result)) == response


def drawn_kv(rng):
    """Returns a random version of a key."""
    revisions = [rng.getrandbits(rng.randint(1, 63)) or 1 for _ in range(3)]
    lease = rng.choice((0, rng.getrandbits(64) - 2**63))
    return KeyVersion(rng.randbytes(rng.randint(1, 9)), *revisions, rng.randbytes(rng.randrange(200)), lease)


def test_the_handwritten_encoder_matches_protobuf(monkeypatch):
    monkeypatch.setattr("paxos_rsm.store.codec.SHARED_VALUE_BYTES", 100)
    rng = Random(1)
    for _ in range(200):
        revision, kvs = (
            rng.getrandbits(rng.randint(1, 63)) or 1,
            [drawn_kv(rng) for _ in range(rng.randrange(4))],
        )
        for result in (
            KvPutResult(revision, kvs[0] if kvs else None),
            KvRangeResult(revision, tuple(kvs), rng.random() < 0.5, rng.getrandbits(rng.randint(0, 63))),
        ):
            response = result_to_pb(result)
            response.header.member_id = 7
            header = length_delimited(1, response.header.SerializeToString())
            assert encode_response(result, header) == response.SerializeToString(), result
            response.header.member_id = 0
            assert response_from_bytes(encode_result(result)) == response, result
            assert response_from_bytes(b"".join(encode_large_result(result))) == response, result


def test_errors_keep_code_and_words_and_other_bytes_are_no_result():
    error = KvError(11, "etcdserver: mvcc: required revision has been compacted")
    assert pb.KvResult.FromString(encode_result(error)).error == pb.KvError(code=11, message=error.message)
    assert result_to_pb(error) == error
    assert result_to_pb(encode_result(error)) == error
    for data in (b"\xff", b""):
        with pytest.raises(ValueError):
            response_from_bytes(data)


def test_a_transaction_of_very_many_operations_is_not_read_to_its_end():
    """A request of 1 MB with operations of two bytes each once blocked a server for seconds (fuzzing)."""
    for field in ("compare", "success", "failure"):
        request = pb.TxnRequest()
        operations = getattr(request, field)
        operations.extend([type(operations.add())()] * 50_000)
        command = request_from_pb(request)
        assert len(getattr(command, field)) == TXN_OPS_MAX + 1
        assert check(command) == TOO_MANY_OPS
        assert decode_command(command_from_request(request)) == command
