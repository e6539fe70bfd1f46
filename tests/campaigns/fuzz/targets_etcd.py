"""Inputs with etcd's formats: responses to the client's watches and lists, HTTP requests, and the gateway's JSON."""

import asyncio
import json
from functools import partial
from random import Random
from types import SimpleNamespace

from google.protobuf import json_format

from paxos_rsm.client.cluster.members import list_members
from paxos_rsm.client.leases import list_leases, time_to_live
from paxos_rsm.client.transport.calls import Calls, opened
from paxos_rsm.client.transport.keep_alive_stream import KeepAliveStream
from paxos_rsm.client.transport.stream import LostError
from paxos_rsm.client.watches.subscription import Subscription
from paxos_rsm.client.watches.watch_stream import WatchStream
from paxos_rsm.net.builtin.codes import RpcError, StatusCode, StatusError
from paxos_rsm.net.builtin.http1.http_connection import BodyTooLarge, HttpConnection
from paxos_rsm.net.builtin.http1.http_responses import Response
from paxos_rsm.net.builtin.memory_budget import MemoryBudget
from paxos_rsm.server.etcd.gateway.gateway_calls import _parsed, json_objects, message_of, to_json
from paxos_rsm.v1 import cluster_pb2, kv_pb2, lease_pb2, watch_pb2
from tests.campaigns.fuzz import values
from tests.campaigns.fuzz.target import Answered, Target, require, run, take_with
from tests.support.http_requests import by_h11, by_reader, cut, drawn_requests

# ---- answers to the client -----------------------------------------------------------------------------------


def _make_watch_answer(rng):
    return None, values.protobuf(rng, watch_pb2.WatchResponse).SerializeToString()


class _OpenStream(WatchStream):
    """A client's stream with one active watch and one that waits for its response."""

    async def take(self, data):
        live, fresh = (Subscription(watch_pb2.WatchCreateRequest(key=key)) for key in (b"a", b"k"))
        for number, watch in enumerate((live, fresh), 1):
            watch.create_request(number)
            self._watches[watch] = None
            self._by_id[number] = watch
        live.created(1)
        self._unconfirmed.append(2)
        try:
            self._take(self._decoded(data))
            if self._revision_check is not None:
                await self._revision_check
            await asyncio.gather(*self._skip_tasks)
        finally:
            for timer in filter(None, (self._linger, self._progress_timer)):
                timer.cancel()


def _take_watch_answer(data):
    async def read_key(key):
        found = [kv_pb2.KeyValue(key=key, create_revision=1, mod_revision=1, version=1)] * (len(data) % 2)
        return kv_pb2.RangeResponse(header={"revision": 7}, kvs=found)

    async def take():
        await _OpenStream(["127.0.0.1:1"], read_key).take(data)

    run(take())


def _make_renewal(rng):
    answer = kv_pb2.LeaseKeepAliveResponse(ID=rng.choice((7, values.number(rng))), TTL=rng.randint(0, 90))
    return None, answer.SerializeToString()


def _take_renewal(data):
    """Answers the only keep-alive of a client."""

    async def take():
        stream = KeepAliveStream(["127.0.0.1:1"], {7})
        future = asyncio.get_running_loop().create_future()
        stream._sent.append((7, future))
        stream._take(stream._decoded(data))
        require(future.done(), "a keep-alive whose answer was accepted has no result")

    run(take())


class _OneAnswer(Calls):
    """Answers every call with the same bytes."""

    def __init__(self, answer):
        self._answer = answer

    async def ask(self, _method, _request, answer_type, *_arguments, **_more):
        return opened(self._answer, answer_type)


def _make_list(rng):
    kinds = (lease_pb2.LeaseLeasesResponse, lease_pb2.LeaseTimeToLiveResponse, cluster_pb2.MemberListResponse)
    return None, values.protobuf(rng, rng.choice(kinds)).SerializeToString()


def _take_list(data):
    """Reads the response with three functions. Only one of them must accept it."""
    calls = _OneAnswer(data)
    take_with(
        (
            lambda: run(list_leases(calls, 1.0)),
            lambda: run(time_to_live(calls, 7, True, 1.0)),
            lambda: run(list_members(calls, 1.0)),
        )
    )


# ---- HTTP ----------------------------------------------------------------------------------------------------


def _make_requests(rng):
    said = b""
    for _ in range(rng.randint(1, 3)):
        body = bytes(rng.randint(0, 9))
        method = rng.choice((b"GET", b"POST", b"HEAD"))
        lines = [method + b" /health?x HTTP/1.1", b"host: h:2379", b"x: a, b"]
        if rng.random() < 0.5:
            lines += (b"transfer-encoding: chunked", b"", b"%x" % len(body), body, *[b"0", b""] * bool(body))
        else:
            lines += (b"content-length: %d" % len(body), b"", body)
        said += b"\r\n".join(lines) + b"\r\n" * (b"transfer-encoding: chunked" in lines)
    return None, said


class _Transport(asyncio.Transport):
    """Takes the responses of a server."""

    pause_reading = resume_reading = lambda _: None

    def __init__(self):
        super().__init__({"socket": SimpleNamespace(fileno=lambda: 1)})
        self.said, self.is_closed = b"", False

    def write(self, data):
        self.said += data

    def can_write_eof(self):
        return False

    def close(self):
        self.is_closed = True

    abort = close


async def _answer_with_body(request):
    try:
        return Response(200, await request.body(100_000))
    except (BodyTooLarge, StatusError) as error:
        return Response(400, str(error).encode())


async def _converse(data):
    transport = _Transport()
    connection = HttpConnection(_answer_with_body, lambda *_: None, set(), 9, MemoryBudget(*[1 << 20] * 4))
    connection.connection_made(transport)
    connection.data_received(data)
    connection.eof_received()
    await connection.task
    require(transport.is_closed, "the connection stays open")
    connection.connection_lost(None)
    require(not transport.said or transport.said.startswith(b"HTTP/1.1 "), f"{transport.said[:50]!r}")
    if b"HTTP/1.1 4" in transport.said:
        raise Answered("refused")


def _take_requests(data):
    run(_converse(data))


def _read_as_h11(data):
    expected = by_h11(data)
    for pieces in ([data], cut(Random(data), data)):
        require(by_reader(pieces) == expected, f"h11 reads {pieces!r:.2000} differently")
    if expected[1] != "well":
        raise Answered(str(expected[1]))


# ---- the gateway ---------------------------------------------------------------------------------------------

_REQUESTS = (
    kv_pb2.RangeRequest,
    kv_pb2.PutRequest,
    kv_pb2.TxnRequest,
    watch_pb2.WatchRequest,
    kv_pb2.LeaseGrantRequest,
)


def _make_json(rng):
    request = values.protobuf(rng, rng.choice(_REQUESTS))
    return None, json_format.MessageToJson(request, preserving_proto_field_name=True, indent=None).encode()


def _take_json(data):
    """Parses JSON as each kind of request. An accepted request must survive another round trip."""
    taken = 0
    for kind in _REQUESTS:
        try:
            message = message_of(kind, _parsed(data))
        except StatusError:
            continue
        taken += 1
        again = message_of(kind, _parsed(json.dumps(to_json(kind, message)).encode()))
        require(kind.FromString(again) == kind.FromString(message), "it changes when it is encoded again")
    if not taken:
        raise Answered("INVALID_ARGUMENT")


_SCREEN = SimpleNamespace(step=partial(asyncio.sleep, 0), require_caller=partial(asyncio.sleep, 0))
"""Refuses nothing. Only a transaction or a much longer input would need more of a Screen."""


def _make_objects(rng):
    objects = [
        {"create_request": {"key": rng.choice(("Zm9v", "", "e30=")), "watch_id": rng.choice((1, "2"))}},
        {"cancel_request": {"watch_id": rng.randint(-9, 9)}, "unknown": [{"}": "{"}, None, 1.5]},
        {"progress_request": {}},
        {},
    ]
    chosen = [rng.choice(objects) for _ in range(rng.randint(1, 4))]
    space, indent = rng.choice(("", "\n", " \r\n\t")), rng.choice((None, 0))
    return None, bytes((rng.randint(1, 20),)) + space.join(
        [json.dumps(each, indent=indent) for each in chosen]
    ).encode()


async def _objects(data, size):
    async def chunks():
        for at in range(0, len(data), size):
            yield data[at : at + size]

    found = []
    try:
        async for each in json_objects(watch_pb2.WatchRequest, chunks(), 1 << 20, _SCREEN):
            found.append(each)  # noqa: PERF401 (keeps what comes before an error)
    except StatusError as error:
        return found, error
    return found, None


async def _cut_alike(data, size):
    """Checks that the result does not depend on how the body is divided."""
    whole, refusal = await _objects(data, max(1, len(data)))
    cut, refusal_too = await _objects(data, size)
    require((whole, refusal is None) == (cut, refusal_too is None), f"cut at {size} the result is different")
    if refusal is not None:
        require(refusal.code is StatusCode.INVALID_ARGUMENT, f"{refusal.code}")
        raise refusal


def _take_objects(data):
    if data:
        run(_cut_alike(data[1:], data[0] or 1))


TARGETS = (
    Target("client-watch", _make_watch_answer, _take_watch_answer, (LostError,)),
    Target("client-keep-alive", _make_renewal, _take_renewal, (LostError,)),
    Target("client-lists", _make_list, _take_list, (RpcError,)),
    Target("http-requests", _make_requests, _take_requests, is_proto=False),
    Target("http-beside-h11", lambda rng: (None, drawn_requests(rng)), _read_as_h11, is_proto=False),
    Target("gateway-json", _make_json, _take_json, is_proto=False),
    Target("gateway-stream", _make_objects, _take_objects, (StatusError,), is_proto=False, blows_up=False),
)
