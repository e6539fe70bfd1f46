"""Uses the APIs that 0.8.0 added, as documented. Later releases must run this program unchanged."""

import json
import tempfile
from importlib import import_module

import grpc
import pytest

from paxos_rsm import AsyncClient, Server, ServerConfig
from paxos_rsm.grpcio import ServiceChannel, ServiceMachine
from paxos_rsm.testing import PortHolder
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package doorbell;
service Doorbell {
  rpc Press(Delay) returns (Visitor);
  rpc Listen(Delay) returns (Visitor) { option idempotency_level = NO_SIDE_EFFECTS; }
}
message Delay { uint32 ms = 1; }
message Visitor { string name = 1; }
"""

stubs = compiled("doorbell", PROTO)
messages = import_module("doorbell_pb2")


class Doorbell(ServiceMachine, stubs.DoorbellServicer):
    metadata_keys = ("visitor",)
    idempotency_ms = 600_000
    idempotency_bytes = 1 << 20
    visitor = ""
    due_ms = None

    def Press(self, request, context):
        if self.visitor:
            context.abort(grpc.StatusCode.ALREADY_EXISTS, self.visitor)
        self.visitor = dict(context.invocation_metadata())["visitor"]
        self.due_ms = self.time_ms + request.ms
        return messages.Visitor(name=self.visitor)

    def Listen(self, request, context):
        if self.due_ms is not None:
            context.retry_on_change()
        return messages.Visitor(name=self.visitor)

    def next_deadline_ms(self):
        return self.due_ms

    def on_deadline(self, at):
        self.due_ms = None

    def dump(self):
        return json.dumps([self.visitor, self.due_ms]).encode()

    def load(self, state):
        self.visitor, self.due_ms = json.loads(state)


async def main(_endpoints: list[str]) -> None:
    delay, metadata = messages.Delay(ms=500), [("visitor", "ann"), ("idempotency-key", "first")]
    with tempfile.TemporaryDirectory() as folder, PortHolder() as ports:
        client_url, peer_url = (f"http://127.0.0.1:{port}" for port in ports.take(2))
        config = ServerConfig(data_dir=folder, listen_client_urls=(client_url,), listen_peer_urls=(peer_url,))
        async with Server(config, machine=Doorbell()) as server:
            bell = stubs.DoorbellStub(ServiceChannel(server, metadata_keys=["visitor"]))
            assert (await bell.Press(delay, timeout=30, metadata=metadata)).name == "ann"
        async with Server(config, machine=Doorbell()), AsyncClient(client_url, timeout_s=30) as client:
            bell = stubs.DoorbellStub(ServiceChannel(client, metadata_keys=["visitor"]))
            assert (await bell.Listen(delay)).name == "ann"
            assert (await bell.Press(delay, metadata=metadata)).name == "ann"
            with pytest.raises(grpc.RpcError) as refused:
                await bell.Press(delay)
            assert (refused.value.code(), refused.value.details()) == (grpc.StatusCode.ALREADY_EXISTS, "ann")
