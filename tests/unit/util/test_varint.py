"""Fields that we encode by hand have the same bytes as protobuf's, and are decoded to the same content."""

import pytest

from paxos_rsm.util.varint import fields, length_delimited, length_prefix, varint
from paxos_rsm.v1 import kv_pb2 as pb


def test_varints_match_protobuf():
    for power in range(64):
        for number in {2**power - 1, 2**power, 2**power + 1, -(2**power)} - {0}:
            if number < 2**63:
                # 0x10 is the tag of field 2, ID.
                assert b"\x10" + varint(number) == pb.LeaseGrantRequest(ID=number).SerializeToString(), number


def test_length_delimited_fields_match_protobuf():
    for size in (1, 0x7F, 0x80, 0x7FF, 0x800, 0x3FFF, 0x4000, 0x1FFFFF, 0x200000):
        value = b"x" * size
        assert length_delimited(2, value) == pb.PutRequest(value=value).SerializeToString()
        assert length_delimited(2, value) == length_prefix(2, size) + value


def test_fields_yields_only_length_delimited_fields_and_refuses_fixed64():
    put = pb.PutRequest(key=b"k" * 300, value=b"", lease=2**40, prev_kv=True)
    command = pb.KvCommand(put=put).SerializeToString()
    assert list(fields(command)) == [(2, put.SerializeToString())]
    assert list(fields(put.SerializeToString())) == [(1, put.key)]
    assert list(fields(b"")) == []
    with pytest.raises(ValueError, match="wire type 1"):
        list(fields(b"\x09" + bytes(8)))
