"""KV.RangeStream at a real etcd 3.7 and at our server: the chunks and the errors must be equal."""

import grpc
import pytest

from paxos_rsm.v1 import kv_pb2 as pb
from tests.etcd.real_etcd import etcd_version
from tests.etcd.stores import DIFFERENT_HEADERS, TIMEOUT_S, Store
from tests.integration.raw import path_of, request_of

ALL = "key: 'k' range_end: 'l'"
KEYS_PER_TXN = 100


def streamed(store: Store, request: str) -> list[pb.RangeResponse] | str:
    """Returns the chunks, or the status."""
    rpc = store.channel.unary_stream(path_of("KV/RangeStream"))
    try:
        responses = list(rpc(request_of(f"KV/RangeStream {request}"), timeout=TIMEOUT_S))
    except grpc.RpcError as error:
        return f"{error.code().name}: {error.details()}"
    chunks = [pb.RangeStreamResponse.FromString(each).range_response for each in responses]
    for name in DIFFERENT_HEADERS:
        chunks[-1].header.ClearField(name)
    return chunks


def test_the_chunks_are_the_same(both: tuple[Store, Store]) -> None:
    if etcd_version() < (3, 7, 0):
        pytest.skip("RangeStream needs etcd 3.7")
    for store in both:
        for first in range(0, 6_000, KEYS_PER_TXN):
            puts = [pb.PutRequest(key=b"k%04d" % (first + n), value=b"v" * 900) for n in range(KEYS_PER_TXN)]
            store.call(pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts]))
        store.call("KV/DeleteRange key: 'k1000' range_end: 'k2200'")
        store.call("KV/Compact revision: 5")
    for request in (
        *(f"{ALL} limit: {limit}" for limit in (0, 1, 10, 11, 30, 2_500, 4_800, 4_801)),
        *(f"{ALL} revision: {revision}" for revision in (4, 5, 40, 61, 62, 63)),
        f"{ALL} revision: 50 limit: 2100",
        f"{ALL} keys_only: true serializable: true",
        f"{ALL} count_only: true limit: 3",
        f"{ALL} sort_order: ASCEND",
        f"{ALL} sort_order: DESCEND",
        f"{ALL} sort_order: 7",
        f"{ALL} sort_order: ASCEND sort_target: VALUE min_mod_revision: 1",
        f"{ALL} min_create_revision: 1",
        "key: 'k0095' range_end: 'k0104' sort_target: MOD",
        r"key: 'k5' range_end: '\000'",
        "key: 'l' range_end: 'k'",
        "key: 'k0001'",
        "key: 'none'",
        "",
    ):
        theirs, ours = (streamed(store, request) for store in both)
        is_equal = theirs == ours  # pytest would print megabytes
        assert is_equal, request
