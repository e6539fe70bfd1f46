"""Uses the APIs that 0.9.0 added, as documented. Later releases must run this program unchanged."""

import json
import tempfile
from importlib import import_module
from types import SimpleNamespace
from uuid import UUID

import grpc
import pytest

from paxos_rsm import AsyncClient, Position, Server, ServerConfig, SimpleMachine
from paxos_rsm.grpcio import (
    ServiceChannel,
    ServiceContext,
    ServiceMachine,
    add_service_to_server,
    caller_of,
    new_uuid,
    no_side_effects,
)
from paxos_rsm.testing import PortHolder
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package pinboard;
service Pinboard {
  rpc Pin(Note) returns (Note);
  rpc Read(ReadRequest) returns (stream Note);
}
message Note { string text = 1; string id = 2; string author = 3; }
message ReadRequest { bool follow = 1; }
"""

stubs = compiled("pinboard", PROTO)
messages = import_module("pinboard_pb2")


class Pinboard(ServiceMachine, stubs.PinboardServicer):
    def __init__(self):
        self.notes = []

    def Pin(self, request, context: ServiceContext):
        author = caller_of(context)
        if not request.text:
            code, trailers = grpc.StatusCode.INVALID_ARGUMENT, [("field", "text")]
            context.abort_with_status(SimpleNamespace(code=code, details="empty", trailing_metadata=trailers))
        self.notes.append({"text": request.text, "id": str(new_uuid(context)), "author": author})
        return messages.Note(**self.notes[-1])

    @no_side_effects
    def Read(self, request, context: ServiceContext):
        for index in range(context.cursor or 0, len(self.notes)):
            yield messages.Note(**self.notes[index])
            context.checkpoint(index + 1)
        if request.follow:
            context.retry_on_change()

    def dump(self):
        return json.dumps(self.notes).encode()

    def load(self, state):
        self.notes = json.loads(state)


class Echo(SimpleMachine):
    def apply(self, command: bytes, at: Position) -> bytes:
        return command

    def query(self, request: bytes) -> bytes:
        return request

    def dump(self) -> bytes:
        return b""

    def load(self, state: bytes) -> None:
        pass


async def refusal(call) -> grpc.RpcError:
    with pytest.raises(grpc.RpcError) as refused:
        await call
    return refused.value


async def use_service(client: AsyncClient, service_address: str) -> None:
    board = stubs.PinboardStub(ServiceChannel(client, metadata_keys=[":caller"]))
    as_ann = [(":caller", "ann"), ("idempotency-key", "first")]
    first = await board.Pin(messages.Note(text="hello"), metadata=as_ann)
    assert (first.author, str(UUID(first.id))) == ("ann", first.id)
    watch = aiter(board.Read(messages.ReadRequest(follow=True)))
    assert await anext(watch) == first

    front = grpc.aio.server()
    add_service_to_server(Pinboard, client, front, caller=lambda context: "bob")
    port = front.add_insecure_port("127.0.0.1:0")
    await front.start()
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            pin = stubs.PinboardStub(channel).Pin
            second = await pin(messages.Note(text="hello"), metadata=[("idempotency-key", "first")])
            empty = await refusal(pin(messages.Note()))
    finally:
        await front.stop(None)
    assert second.author == "bob"
    assert second.id != first.id
    assert (empty.code(), empty.trailing_metadata()["field"]) == (grpc.StatusCode.INVALID_ARGUMENT, "text")
    assert await anext(watch) == second

    async with grpc.aio.insecure_channel(service_address) as channel:
        anonymous = stubs.PinboardStub(channel)
        assert [note async for note in anonymous.Read(messages.ReadRequest())] == [first, second]
        nameless = await refusal(anonymous.Pin(messages.Note(text="hello")))
        assert nameless.code() == grpc.StatusCode.UNAUTHENTICATED


async def main(endpoints: list[str]) -> None:
    async with AsyncClient(endpoints, timeout_s=30) as client:
        written = await client.put("colour", "blue")
        async with client.watch("colour", start_revision=written.revision) as events:
            assert (await anext(aiter(events))).text == "blue"

    with tempfile.TemporaryDirectory() as folder, PortHolder() as ports:
        client_url, peer_url, service_url = (f"http://127.0.0.1:{port}" for port in ports.take(3))
        urls = {"listen_client_urls": (client_url,), "listen_peer_urls": (peer_url,)}
        config = ServerConfig(data_dir=f"{folder}/board", listen_service_urls=(service_url,), **urls)
        async with Server(config, machine=Pinboard()), AsyncClient(client_url, timeout_s=30) as client:
            await use_service(client, service_url.removeprefix("http://"))
        config = ServerConfig(data_dir=f"{folder}/echo", **urls)
        async with Server(config, machine=Echo()), AsyncClient(client_url, timeout_s=30) as client:
            assert await client.submit(b"hello") == b"hello"
