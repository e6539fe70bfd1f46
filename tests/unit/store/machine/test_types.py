"""The errors, enums and fields of the store match etcd and the protos."""

from paxos_rsm.store.machine import types
from paxos_rsm.v1 import kv_pb2 as pb

# Copied from etcd's api/v3rpc/rpctypes: clients compare codes and messages.
ETCD_ERRORS = {
    "EMPTY_KEY": (3, "etcdserver: key is not provided"),
    "KEY_NOT_FOUND": (3, "etcdserver: key not found"),
    "VALUE_PROVIDED": (3, "etcdserver: value is provided"),
    "LEASE_PROVIDED": (3, "etcdserver: lease is provided"),
    "TOO_MANY_OPS": (3, "etcdserver: too many operations in txn request"),
    "DUPLICATE_KEY": (3, "etcdserver: duplicate key given in txn request"),
    "INVALID_SORT": (3, "etcdserver: invalid sort option"),
    "REQUEST_TOO_LARGE": (3, "etcdserver: request is too large"),
    "COMPACTED": (11, "etcdserver: mvcc: required revision has been compacted"),
    "FUTURE_REVISION": (11, "etcdserver: mvcc: required revision is a future revision"),
    "LEASE_EXISTS": (9, "etcdserver: lease already exists"),
    "LEASE_TTL_TOO_LARGE": (11, "etcdserver: too large lease TTL"),
    "NO_SPACE": (8, "etcdserver: mvcc: database space exceeded"),
    "CORRUPT": (15, "etcdserver: corrupt cluster"),
    "LEASE_NOT_FOUND": (5, "etcdserver: requested lease not found"),
}


def test_errors_match_etcds_exactly_and_our_own_have_another_prefix():
    errors = {name: tuple(value) for name, value in vars(types).items() if isinstance(value, types.KvError)}
    ours = {name: errors.pop(name) for name in errors.keys() - ETCD_ERRORS.keys()}
    assert errors == ETCD_ERRORS
    assert len(ours) == 5
    assert all(message.startswith("paxos_rsm: ") for _, message in ours.values())


def test_numbers_and_fields_are_those_of_the_proto():
    for ours, theirs in (
        (types.SortOrder, pb.RangeRequest.SortOrder),
        (types.SortTarget, pb.RangeRequest.SortTarget),
        (types.CompareResult, pb.Compare.CompareResult),
        (types.CompareTarget, pb.Compare.CompareTarget),
    ):
        assert {each.name: int(each) for each in ours} == dict(theirs.items())
    for ours, theirs in (
        (types.Range, pb.RangeRequest),
        (types.Put, pb.PutRequest),
        (types.DeleteRange, pb.DeleteRangeRequest),
        (types.Txn, pb.TxnRequest),
        (types.KeyVersion, pb.KeyValue),
    ):
        assert list(ours._fields) == [field.name for field in theirs.DESCRIPTOR.fields]
