"""KV.RangeStream of a server. tests/etcd/test_range_stream_alike.py compares its chunks with those of etcd."""

import pytest

from paxos_rsm.machines.base import Caller
from paxos_rsm.net.builtin.codes import StatusCode as Code
from paxos_rsm.store.machine import store, view
from paxos_rsm.store.machine.access_commands import Permission, RevokeRole, Right
from paxos_rsm.store.machine.types import Compact, DeleteRange, LeaseGrant, Put
from paxos_rsm.v1 import kv_pb2 as pb
from tests.stage import settle, simulated, staged
from tests.unit.server.fakes import enable_auth

pytestmark = simulated

ALL = "key: 'k' range_end: 'l'"
COMPACTED = (Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted")
NOT_SORTED = (Code.UNIMPLEMENTED, "RangeStream does not support custom sort orders")

KEYS = 100
STALLING_BYTES = 100_000
"""Size of values of which a client that does not read takes only a few."""


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    """Makes few keys a large range with many batches."""
    monkeypatch.setattr(store.MultiVersionStore.large_range, "__defaults__", (40,))
    monkeypatch.setattr(view, "BATCH_RECORDS", 7)


def fill(stage, value=b"v"):
    """Puts the keys k000 to k099."""
    for number in range(KEYS):
        stage.machine.execute(Put(b"k%03d" % number, value))


async def begin(stage, request, token=""):
    """Opens a RangeStream call with a request in protobuf's text format."""
    return await stage.stream(f"KV/RangeStream {request}", token=token)


async def chunks_of(stream):
    """Returns the remaining chunks of a stream."""
    return [each.range_response for each in await stream.rest()]


def merged(chunks):
    """Merges chunks into one RangeResponse, as a client does."""
    return pb.RangeResponse.FromString(b"".join(chunk.SerializeToString() for chunk in chunks))


async def stalled(stage, token=""):
    """Begins a stream of large values. Returns it with its first chunk."""
    fill(stage, b"v" * STALLING_BYTES)
    stream = await begin(stage, ALL, token)
    return stream, (await stream.receive()).range_response


async def test_the_chunks_together_are_the_response_of_range(stage):
    fill(stage)
    stage.machine.execute(DeleteRange(b"k020", b"k045"))
    stage.execute(LeaseGrant(60, 7), Put(b"k000", b"newer", 7))
    for request in (
        *(f"{ALL} limit: {limit}" for limit in (-1, 0, 1, 10, 11, 50, 75, 76)),
        *(f"{ALL} revision: {revision} limit: 90" for revision in (-1, 1, 30, KEYS + 1)),
        f"{ALL} keys_only: true serializable: true",
        f"{ALL} count_only: true",
        f"{ALL} sort_order: ASCEND",
        "key: 'k' range_end: 'k015' sort_target: MOD",
        r"key: 'k010' range_end: '\000'",
        "key: 'k000'",
        "key: 'none'",
    ):
        chunks = await chunks_of(await begin(stage, request))
        assert merged(chunks) == await stage.call(f"KV/Range {request}"), request
        assert all(chunk == pb.RangeResponse(kvs=chunk.kvs) for chunk in chunks[:-1]), request


async def test_chunks_grow_up_to_the_size_of_a_request_and_large_values_end_them_early():
    async with staged(request_bytes_max=64 * 1024) as stage:
        limit_bytes = stage.etcd.calls.request_bytes_max
        for value_bytes, sizes in (
            (1, [10, 20, 40, 30]),
            (limit_bytes // 30, [10, 20, 20, 20, 20, 10]),
            (limit_bytes // 2, [3] * 33 + [1]),
        ):
            fill(stage, b"v" * value_bytes)
            assert [len(chunk.kvs) for chunk in await chunks_of(await begin(stage, ALL))] == sizes


async def test_invalid_and_unsupported_requests_are_refused(stage):
    fill(stage)
    stage.machine.execute(Compact(5))
    for request, status in (
        ("range_end: 'l'", (Code.INVALID_ARGUMENT, "etcdserver: key is not provided")),
        ("key: 'k' sort_order: DESCEND", NOT_SORTED),
        ("key: 'k' sort_order: ASCEND sort_target: MOD", NOT_SORTED),
        (f"{ALL} sort_target: MOD", NOT_SORTED),
        (
            "key: 'k' max_mod_revision: 9",
            (Code.UNIMPLEMENTED, "RangeStream does not support revision filters"),
        ),
        (f"{ALL} revision: 4", COMPACTED),
        (
            f"{ALL} revision: 999",
            (Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision is a future revision"),
        ),
    ):
        assert await (await begin(stage, request)).ended() == status, request


@pytest.mark.slow
async def test_writes_during_a_stream_do_not_show_in_it(stage):
    stream, first = await stalled(stage)
    before = await stage.call(f"KV/Range {ALL}")
    stage.machine.execute(Compact(before.header.revision))
    stage.machine.execute(DeleteRange(b"k050", b"k090"))
    for key in (b"k095", b"k096+"):
        stage.machine.execute(Put(key, b"later"))
    assert merged([first, *await chunks_of(stream)]) == before


async def test_a_client_that_does_not_read_holds_no_old_versions_and_learns_of_their_compaction(stage):
    stream, _ = await stalled(stage)
    await settle()
    stage.machine.execute(DeleteRange(b"k", b"l"))
    stage.machine.execute(Compact(stage.machine.revision))
    assert not stage.machine._store.is_untidy
    assert await stream.ended() == COMPACTED


async def test_a_stream_needs_the_right_to_read_until_its_end(stage):
    enable_auth(stage.machine, "ann", permission=Permission(Right.READ, b"k", b"l"))
    denied = (Code.PERMISSION_DENIED, "etcdserver: permission denied")
    assert await (await begin(stage, ALL)).ended() == (
        Code.INVALID_ARGUMENT,
        "etcdserver: user name is empty",
    )
    assert await (await begin(stage, "key: 'k' range_end: 'm'", "ann")).ended() == denied
    stream, _ = await stalled(stage, "ann")
    stage.machine.execute(RevokeRole("ann", "ann"), Caller("root", stage.machine.access.revision, True))
    assert await stream.ended() == denied
