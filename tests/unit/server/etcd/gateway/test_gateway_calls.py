"""Conversion between JSON and messages, and the list of methods."""

import pytest

from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.server.etcd.gateway.gateway_calls import (
    from_json,
    json_objects,
    routes,
    to_json,
)
from paxos_rsm.v1 import kv_pb2, lease_pb2, lock_pb2, watch_pb2
from tests.stage import simulated
from tests.unit.server.fakes import screen_of

pytestmark = simulated


@pytest.fixture
async def screen(stage):
    """The checks that an expensive request must pass."""
    return screen_of(stage)


async def parsed(screen, text, message_type=kv_pb2.RangeRequest):
    """Converts JSON text to a request message."""
    return message_type.FromString(
        await from_json(message_type, text.encode() if isinstance(text, str) else text, screen)
    )


async def test_requests_are_read_as_etcds_gateway_reads_them(screen):
    request = await parsed(
        screen, '{"key": "Zm9v", "range_end": "AA==", "limit": "5", "sort_order": "DESCEND"}'
    )
    assert request == kv_pb2.RangeRequest(
        key=b"foo", range_end=b"\0", limit=5, sort_order=kv_pb2.RangeRequest.DESCEND
    )
    numbers = await parsed(screen, '{"limit": 5, "sort_order": 2, "sort_target": "MOD", "keys_only": true}')
    assert numbers == kv_pb2.RangeRequest(
        limit=5, sort_order=kv_pb2.RangeRequest.DESCEND, sort_target=kv_pb2.RangeRequest.MOD, keys_only=True
    )
    # Protobuf's own field names work, too. Unknown fields and nulls are ignored.
    assert (await parsed(screen, '{"rangeEnd": "AA==", "nokey": [{}], "key": null}')).range_end == b"\0"
    for empty in ("", " \n", "{}"):
        assert await parsed(screen, empty) == kv_pb2.RangeRequest()
    lease = await parsed(screen, '{"TTL": "9223372036854775807", "ID": -1}', kv_pb2.LeaseGrantRequest)
    assert (lease.TTL, lease.ID) == (2**63 - 1, -1)


async def test_invalid_json_requests_are_refused_with_a_short_message(screen):
    for text in (
        "{",
        "nonsense",
        "[]",
        '"Zm9v"',
        "5",
        "null",
        '{"key": "foo!"}',
        '{"key": "Zm9"}',
        '{"key": "Zm-_"}',
        '{"key": 5}',
        '{"key": {}}',
        '{"limit": "many"}',
        '{"limit": 1.5}',
        '{"limit": 9223372036854775808}',
        '{"limit": 1' + "0" * 5_000 + "}",
        '{"sort_order": "SIDEWAYS"}',
        '{"sort_order": ["ASCEND"]}',
        '{"sort_order": "\\ud915"}',
        '{"\\ud915": {}}',
        '{"keys_only": "yes"}',
        '{"key": ["Zm9v"]}',
        "{} {}",
        b'{"key": "\xff"}',
        '{"a":' * 100_000,
        "[" * 100_000,
    ):
        with pytest.raises(StatusError) as raised:
            pytest.fail(f"{text[:30]!r} was accepted: {await parsed(screen, text)}")
        assert raised.value.code == StatusCode.INVALID_ARGUMENT
        assert raised.value.details.startswith("the request is not "), text[:30]
        assert len(raised.value.details) < 300
    with pytest.raises(StatusError, match="key is not base64"):
        await parsed(screen, '{"success": [{"request_put": {"key": "plain text"}}]}', kv_pb2.TxnRequest)


def test_responses_are_written_as_etcds_gateway_writes_them():
    response = kv_pb2.RangeResponse(
        header=kv_pb2.ResponseHeader(cluster_id=2**63 + 1, revision=3),
        kvs=[kv_pb2.KeyValue(key=b"\xff\xfe", create_revision=2, value=b"", lease=7)],
        count=1,
    )
    assert to_json(kv_pb2.RangeResponse, response.SerializeToString()) == {
        "header": {"cluster_id": "9223372036854775809", "revision": "3"},
        "kvs": [{"key": "//4=", "create_revision": "2", "lease": "7"}],
        "count": "1",
    }
    event = watch_pb2.WatchResponse(events=[watch_pb2.Event(type=watch_pb2.Event.DELETE)], created=True)
    assert to_json(watch_pb2.WatchResponse, event.SerializeToString()) == {
        "created": True,
        "events": [{"type": "DELETE"}],
    }
    ttl = lease_pb2.LeaseTimeToLiveResponse(ID=1, TTL=-1, grantedTTL=5, keys=[b"k"])
    assert to_json(lease_pb2.LeaseTimeToLiveResponse, ttl.SerializeToString()) == {
        "ID": "1",
        "TTL": "-1",
        "grantedTTL": "5",
        "keys": ["aw=="],
    }


async def read_all(screen, *chunks, bytes_max=1_000):
    """Returns the lock requests in a streamed body that arrives in these chunks."""

    async def body():
        for chunk in chunks:
            yield chunk

    found = [each async for each in json_objects(lock_pb2.LockRequest, body(), bytes_max, screen)]
    return [lock_pb2.LockRequest.FromString(each) for each in found]


async def test_a_body_of_many_objects_may_be_cut_anywhere(screen):
    body = '{"name": "YQ==", "x": "\u00e9}"}\n\n{"lease": "1"}{"lease": 2} '.encode()
    expected = [lock_pb2.LockRequest(name=b"a"), lock_pb2.LockRequest(lease=1), lock_pb2.LockRequest(lease=2)]
    assert await read_all(screen, body) == expected
    assert await read_all(screen, *(body[at : at + 1] for at in range(len(body)))) == expected
    for at in range(len(body)):
        assert await read_all(screen, body[:at], body[at:]) == expected
    assert await read_all(screen) == await read_all(screen, b" \n ") == []


async def test_a_body_that_ends_in_something_else_is_refused(screen):
    for body in (
        b"{",
        b'{"lease": 1} x',
        b"{} [",
        b"[]",
        b'{"name": "?"}',
        b'{"a":1}\xff',
        b"{}\x1d",
        b"\x0c{}",
    ):
        with pytest.raises(StatusError):
            pytest.fail(f"{body!r} was accepted: {await read_all(screen, body)}")


async def test_an_object_before_one_that_is_nested_too_deeply_is_still_read(screen):
    async def body():
        yield b'{"lease": 1}{"x": ' + b"[" * 100_000 + b"}"

    objects = json_objects(lock_pb2.LockRequest, body(), 1 << 20, screen)
    assert await anext(objects) == lock_pb2.LockRequest(lease=1).SerializeToString()
    with pytest.raises(StatusError, match="100001 objects, lists and commas"):
        await anext(objects)


async def test_the_size_limit_applies_to_each_object_and_not_to_the_body(screen):
    with pytest.raises(StatusError, match="longer than 1000 bytes"):
        await read_all(screen, b'{"name": "', b"A" * 990, b"A" * 990)
    assert len(await read_all(screen, b'{"lease":1}' * 2_000, bytes_max=30_000)) == 2_000


def test_routes_know_their_grpc_method_and_whether_they_stream():
    found = routes()
    assert {path: (found[path].takes_stream, found[path].gives_stream) for path in KINDS} == KINDS
    method = found["kv/range"]
    assert method.path == "/etcdserverpb.KV/Range"
    assert (method.request_type, method.response_type) == (kv_pb2.RangeRequest, kv_pb2.RangeResponse)


KINDS = {"kv/range": (False, False), "watch": (True, True), "maintenance/snapshot": (False, True)}


async def test_a_number_is_exact_or_refused_alone_and_in_a_stream(screen):
    for written, meant in (("1e18", 10**18), ('"9007199254740993.0"', 2**53 + 1), ("60.0", 60)):
        text = f'{{"lease": {written}}}'
        assert [await parsed(screen, text, lock_pb2.LockRequest)] == await read_all(screen, text.encode())
        assert (await parsed(screen, text, lock_pb2.LockRequest)).lease == meant
    for written in ("9007199254740993.0", "1.00000000000000000001"):
        with pytest.raises(StatusError, match=f"{written} does not fit the field lease"):
            await parsed(screen, f'{{"lease": {written}}}', lock_pb2.LockRequest)
        with pytest.raises(StatusError, match=f"{written} does not fit the field lease"):
            await read_all(screen, f'{{"lease": {written}}}'.encode())
    with pytest.raises(StatusError, match="does not fit the field sort_order"):
        await parsed(screen, '{"sort_order": 1.5}')


@pytest.mark.parametrize("depth", [60, 200, 400, 5_000])
async def test_the_refusal_of_a_deep_transaction_names_the_nesting(screen, depth):
    with pytest.raises(StatusError, match="nested"):
        await parsed(screen, '{"success":[{"request_txn":' * depth + "{}" + "}]}" * depth, kv_pb2.TxnRequest)
