"""Expensive requests are refused before they are converted. Large ones that are allowed arrive whole."""

import asyncio
import json

import pytest

from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.server.etcd import kv_service
from paxos_rsm.server.etcd.gateway import gateway_calls
from paxos_rsm.server.etcd.gateway.gateway_calls import from_json, message_of
from paxos_rsm.server.etcd.screening import STEP_PARTS, Screen
from paxos_rsm.store.machine.access_commands import Permission, Right
from paxos_rsm.v1 import kv_pb2 as pb
from tests.stage import simulated, until
from tests.unit.server import http_stage
from tests.unit.server.etcd.gateway.http_client import b64, gateway
from tests.unit.server.fakes import enable_auth, screen_of

pytestmark = simulated

GET = {"request_range": {"key": b64(b"k")}}


def nested(operation, width=30):
    """Returns a transaction of ``width`` nested transactions, each with ``width`` copies of the operation."""
    return {"success": [{"request_txn": {"success": [operation] * width}}] * width}


def text(value):
    """Returns a value as JSON bytes."""
    return json.dumps(value).encode()


@pytest.fixture(autouse=True)
def _large_requests(monkeypatch):
    """Raises the request size limit to 100 kB."""
    monkeypatch.setattr(http_stage, "REQUEST_BYTES_MAX", 100_000)


@pytest.fixture
def converted(monkeypatch):
    """The messages that protobuf has converted from JSON."""
    found, merge = [], gateway_calls._merge
    monkeypatch.setattr(gateway_calls, "_merge", lambda *given: found.append(given[1]) or merge(*given))
    return found


@pytest.mark.parametrize(
    ("kind", "value", "words"),
    [
        (pb.TxnRequest, {"compare": [{}] * 5_000}, "too many operations"),
        (pb.TxnRequest, {"success": [GET] * 1_000}, "too many operations"),
        (pb.TxnRequest, nested(GET, 65), "too many operations"),
        (pb.TxnRequest, nested({"request_range": {}}), "key is not provided"),
        (pb.TxnRequest, {"compare": [{"key": [b64(b"key")] * 2_000}]}, "a list or an object"),
        (pb.PutRequest, {"key": [1] * 2_000}, "at most 1000 are allowed"),
        (pb.PutRequest, {"value": b64(bytes(100_100))}, "request is too large"),
    ],
)
async def test_json_is_refused_by_its_counts_and_its_size(http, converted, kind, value, words):
    with pytest.raises(StatusError, match=words):
        await from_json(kind, text(value), screen_of(http.stage))
    assert len(converted) <= 5  # it was refused before most of it was converted


async def test_large_json_converts_to_the_same_message_as_with_the_plain_converter(http):
    compare = {"key": b64(b"k"), "target": "VALUE", "value": "dg\n==", "unknown": [1], "rangeEnd": None}
    put = {"requestPut": {"key": b64(b"k"), "value": b64(bytes(70_000)), "lease": "7"}}
    value = {"compare": [compare], "success": [put, {"request_txn": {}}], "failure": None}
    assert await from_json(pb.TxnRequest, text(value), screen_of(http.stage)) == message_of(
        pb.TxnRequest, value
    )
    with pytest.raises(StatusError, match="oneof"):
        await from_json(pb.TxnRequest, text({"success": [put | GET]}), screen_of(http.stage))


async def test_json_without_permission_is_refused_before_it_is_converted(converted):
    async with gateway() as http:
        enable_auth(http.stage.machine, "ann", permission=Permission(Right.READ, b"other", b""))
        for token, words in ((None, "user name is empty"), ("eve", "invalid auth token"), ("ann", "denied")):
            headers = {"authorization": token} if token else {}
            _, body = await http.post("/v3/kv/txn", nested(GET), headers=headers)
            assert words in body["error"]
        assert len(converted) <= 5


async def test_the_conversion_ends_when_its_client_has_left(converted, monkeypatch):
    step = Screen.step

    async def stay_in_the_middle(self):
        await (asyncio.Event().wait() if converted else step(self))

    monkeypatch.setattr(Screen, "step", stay_in_the_middle)
    async with gateway() as http:
        body = text(nested(GET, 45))
        _, writer = await http.at.connect()
        writer.write(
            b"POST /v3/kv/txn HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: %d\r\n\r\n" % len(body) + body
        )
        await until(lambda: converted)
        writer.close()
        await until(lambda: not http.at.server.connections)
    assert len(converted) < 3 * STEP_PARTS


@pytest.mark.slow
async def test_a_nested_transaction_over_grpc_is_refused_before_it_is_decoded(monkeypatch):
    txn = pb.TxnRequest.FromString(message_of(pb.TxnRequest, nested(GET, 42)))
    async with gateway() as http:
        stage = http.stage
        assert len((await stage.call("KV/Txn", txn)).responses) == 42
        enable_auth(stage.machine)
        monkeypatch.delattr(kv_service, "request_from_pb")  # decoding would now fail with another error
        assert (await stage.refused("KV/Txn", txn))[1] == "etcdserver: user name is empty"
