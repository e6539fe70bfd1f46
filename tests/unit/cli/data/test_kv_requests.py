"""How commands send requests to the key-value store, and convert its responses."""

import pytest

from paxos_rsm.cli.data.kv_requests import ask_store, range_to_pb
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.client import KeyValue, RangeResult
from paxos_rsm.errors import InvalidArgument
from paxos_rsm.v1 import kv_pb2 as pb
from tests.unit.cli.helpers import queried, submitted

READ = pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))
WRITE = pb.RequestOp(request_put=pb.PutRequest(key=b"k"))


def within(op):
    """Wraps an operation in a nested transaction."""
    return pb.RequestOp(request_txn=pb.TxnRequest(failure=[op]))


def test_a_read_is_a_query_and_a_write_a_command(server):
    for kind, request, how in (
        ("range", pb.RangeRequest(key=b"k"), "query"),
        ("put", pb.PutRequest(key=b"k"), "submit"),
        ("txn", pb.TxnRequest(success=[READ]), "query"),
        ("txn", pb.TxnRequest(success=[READ], failure=[WRITE]), "submit"),
        ("txn", pb.TxnRequest(success=[within(READ)]), "query"),
        ("txn", pb.TxnRequest(success=[within(WRITE)]), "submit"),
        ("txn", pb.TxnRequest(success=[within(within(WRITE))]), "submit"),
    ):
        server.tap.received.clear()
        assert ask_store(GlobalOptions(), kind, request).header.revision >= 1
        sent = {"query": queried(server), "submit": submitted(server)}
        assert sent == {"query": [], "submit": [], how: [pb.KvCommand(**{kind: request})]}


def test_an_error_of_the_store_is_raised_with_its_message(server):
    with pytest.raises(InvalidArgument, match="etcdserver: key is not provided"):
        ask_store(GlobalOptions(), "put", {"key": b""})


def test_the_member_id_is_filled_in_only_for_formats_that_print_the_header(server):
    for write_out, is_shown in (("json", True), ("fields", True), (None, False), ("table", False)):
        answer = ask_store(GlobalOptions(write_out=write_out), "put", {"key": b"k"})
        assert answer.header.member_id == (server.config.member_id if is_shown else 0), write_out


def test_a_range_result_converts_back_to_its_protobuf_response():
    found = RangeResult((KeyValue(b"k", b"v", 1, 2, 3, 4),), 9, True, 5)
    kv = pb.KeyValue(key=b"k", value=b"v", version=1, create_revision=2, mod_revision=3, lease=4)
    assert range_to_pb(found) == pb.RangeResponse(
        header=pb.ResponseHeader(revision=5), kvs=[kv], more=True, count=9
    )
