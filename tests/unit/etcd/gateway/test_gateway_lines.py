"""Large responses become JSON in parts."""

from paxos_rsm._proto import kv_pb2 as pb
from paxos_rsm.etcd.gateway.gateway_calls import message_of, to_json
from paxos_rsm.machines.kv.types import Put
from tests.stage import simulated
from tests.unit.etcd.gateway.test_gateway_http import b64, gateway

pytestmark = simulated

GET = {"request_range": {"key": b64(b"k")}}


async def test_a_large_response_is_the_same_json_in_parts():
    async with gateway() as http:
        for number in range(600):
            http.stage.machine.execute(Put(b"k%03d" % number, b"v" * (300_001 if number % 250 == 1 else 100)))
        everything = {"request_range": {"key": b64(b"k"), "range_end": b64(b"l")}}
        request = {"success": [GET, everything, {"request_txn": {"success": [everything]}}]}
        txn = pb.TxnRequest.FromString(message_of(pb.TxnRequest, request))
        expected = to_json(pb.TxnResponse, (await http.stage.call("KV/Txn", txn)).SerializeToString())
        assert await http.post("/v3/kv/txn", request) == (200, expected)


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
