import pytest

from paxos_rsm._proto import kv_pb2 as pb
from paxos_rsm.cli.kv_requests import ask_store, execute, range_to_pb
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.client import KeyValue, RangeResult
from paxos_rsm.errors import InvalidArgument

READ = pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))
WRITE = pb.RequestOp(request_put=pb.PutRequest(key=b"k"))


def within(op):
    return pb.RequestOp(request_txn=pb.TxnRequest(failure=[op]))


async def test_a_read_is_a_query_and_a_write_a_command(client):
    for kind, request, how in (
        ("range", pb.RangeRequest(key=b"k"), "query"),
        ("put", pb.PutRequest(key=b"k"), "submit"),
        ("txn", pb.TxnRequest(success=[READ]), "query"),
        ("txn", pb.TxnRequest(success=[READ], failure=[WRITE]), "submit"),
        ("txn", pb.TxnRequest(success=[within(READ)]), "query"),
        ("txn", pb.TxnRequest(success=[within(WRITE)]), "submit"),
        ("txn", pb.TxnRequest(success=[within(within(WRITE))]), "submit"),
    ):
        answer = await execute(client("h:1"), kind, request)
        assert answer.header.revision >= 1
        assert client.calls[-1][0] == how, request


async def test_what_the_store_refuses_is_raised_in_its_words(client):
    with pytest.raises(InvalidArgument, match="etcdserver: key is not provided"):
        await execute(client("h:1"), "put", {"key": b""})


def test_a_header_is_completed_where_it_is_shown(client):
    for write_out, member in (("json", 22), ("fields", 22), (None, 0), ("table", 0)):
        answer = ask_store(GlobalOptions(write_out=write_out), "put", {"key": b"k"})
        assert answer.header.member_id == member, write_out


def test_what_the_client_read_is_again_what_was_on_the_wire():
    found = RangeResult((KeyValue(b"k", b"v", 1, 2, 3, 4),), 9, True, 5)
    kv = pb.KeyValue(key=b"k", value=b"v", version=1, create_revision=2, mod_revision=3, lease=4)
    assert range_to_pb(found) == pb.RangeResponse(
        header=pb.ResponseHeader(revision=5), kvs=[kv], more=True, count=9
    )
