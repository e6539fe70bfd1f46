"""Large responses become JSON in parts."""

import json
from random import Random
from types import SimpleNamespace

import pytest

from paxos_rsm.server.etcd.gateway import gateway_lines
from paxos_rsm.server.etcd.gateway.gateway_calls import message_of, to_json
from paxos_rsm.store.machine.types import Put
from paxos_rsm.v1 import kv_pb2 as pb
from tests.campaigns.fuzz.values import blob, number
from tests.stage import simulated
from tests.unit.server.etcd.gateway.http_client import b64, gateway

pytestmark = simulated

GET = {"request_range": {"key": b64(b"k")}}


@pytest.mark.slow
async def test_a_large_response_is_the_same_json_in_parts():
    async with gateway() as http:
        for number in range(600):
            http.stage.machine.execute(Put(b"k%03d" % number, b"v" * (300_001 if number % 250 == 1 else 100)))
        everything = {"request_range": {"key": b64(b"k"), "range_end": b64(b"l")}}
        request = {"success": [GET, everything, {"request_txn": {"success": [everything]}}]}
        txn = pb.TxnRequest.FromString(message_of(pb.TxnRequest, request))
        expected = to_json(pb.TxnResponse, (await http.stage.call("KV/Txn", txn)).SerializeToString())
        assert await http.post("/v3/kv/txn", request) == (200, expected)


@pytest.mark.slow
async def test_a_large_event_is_one_message_of_a_websocket():
    async with gateway() as http:
        value = bytes(range(256)) * 2_000
        for _ in range(2):
            http.stage.machine.execute(Put(b"k", value))
        async with http.session.ws_connect(f"{http.url}/v3/watch") as socket:
            await socket.send_json(
                {"create_request": {"key": b64(b"k"), "start_revision": 3, "prev_kv": True}}
            )
            assert (await socket.receive_json())["result"]["created"]
            (event,) = (await socket.receive_json())["result"]["events"]
    assert event["kv"]["value"] == event["prev_kv"]["value"] == b64(value)
    assert (event["kv"]["version"], event["prev_kv"]["version"]) == ("2", "1")


async def test_any_response_in_any_steps_gives_the_json_of_protobuf(monkeypatch):
    rng, unread = Random(1), bytearray()

    async def read():
        piece = bytes(unread[: rng.randint(1, 500)])
        del unread[: len(piece)]
        return piece or None

    async def step():
        pass

    for _ in range(50):
        monkeypatch.setattr(gateway_lines, "STEP_BYTES", rng.randint(20, 400))
        response = pb.TxnResponse(header={"revision": number(rng)}, succeeded=rng.random() < 0.5)
        for _ in range(rng.randrange(4)):
            found = response.responses.add(response_range={"count": number(rng)}).response_range
            for _ in range(rng.randrange(5)):
                found.kvs.add(key=blob(rng), value=blob(rng), lease=number(rng, -(2**63)))
        data = response.SerializeToString()
        unread += len(data).to_bytes(5) + data
        parts = gateway_lines.JsonLines(SimpleNamespace(take=read), step).parts(
            pb.TxnResponse, is_stream=False
        )
        assert json.loads(b"".join([part async for part in parts])) == to_json(pb.TxnResponse, data)
