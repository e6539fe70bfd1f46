"""Uses the APIs that 0.11.0 added, as documented. Later releases must run this program unchanged."""

import asyncio
import json
import tempfile
from importlib import import_module

import grpc
import pytest

from paxos_rsm import Server, ServerConfig
from paxos_rsm.grpcio import (
    CallContext,
    FailoverChannel,
    ServiceMachine,
    no_side_effects,
    not_replicated,
    private,
)
from paxos_rsm.testing import PortHolder, ServiceTester
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package posting;
service Post {
  rpc Send(Letter) returns (Letter);
  rpc Collect(stream Letter) returns (Letter);
  rpc Deliver(Letter) returns (stream Letter);
  rpc Sort(stream Letter) returns (stream Letter);
  rpc Stamp(Letter) returns (Letter);
  rpc File(Letter) returns (Letter);
  rpc Count(Letter) returns (Letter);
}
message Letter { string text = 1; int32 number = 2; repeated string keys = 3; }
"""
DIRECT = [("grpc.enable_http_proxy", 0)]

stubs = compiled("posting", PROTO)
Letter = import_module("posting_pb2").Letter


class Post(ServiceMachine, stubs.PostServicer):
    def __init__(self):
        self.keys = []

    @not_replicated
    def Send(self, request, context: CallContext):
        post = stubs.PostStub(context.channel)
        post.Stamp(request)
        post.Stamp(request)
        return post.File(request)

    @not_replicated
    def Collect(self, letters, context):
        post = stubs.PostStub(context.channel)
        return [post.Stamp(each) for each in letters][-1]

    @not_replicated
    def Deliver(self, request, context):
        for _ in range(2):
            yield stubs.PostStub(context.channel).Stamp(request)

    @not_replicated
    def Sort(self, letters, context):
        for each in letters:
            yield stubs.PostStub(context.channel).Stamp(each)

    @private
    def Stamp(self, request, context):
        self.keys.append(dict(context.invocation_metadata()).get("idempotency-key", ""))
        return Letter(text=request.text, number=len(self.keys))

    @private
    def File(self, request, context):
        return self.Stamp(request, context)

    @no_side_effects
    def Count(self, request, context):
        return Letter(keys=self.keys)

    def dump(self):
        return json.dumps(self.keys).encode()

    def load(self, state):
        self.keys = json.loads(state)


def keyed(key: str) -> dict:
    return {"metadata": [("idempotency-key", key)], "timeout": 60}


def use_post(channel) -> None:
    post, letter = stubs.PostStub(channel), Letter(text="hello")
    for _ in "first call", "retry":
        assert post.Send(letter, **keyed("first")) == Letter(text="hello", number=3)
        assert post.Collect(iter([letter, letter]), **keyed("second")).number == 5
    assert [each.number for each in post.Deliver(letter, **keyed("third"))] == [6, 7]
    assert [each.number for each in post.Sort(iter([letter]), timeout=60)] == [8]
    # A retry that reaches a later release must derive the same keys, or its commands would run twice.
    assert post.Count(Letter(), timeout=60).keys == [
        "first /posting.Post/Send 1",
        "first /posting.Post/Send 2",
        "first /posting.Post/Send 1",
        "second /posting.Post/Collect 1",
        "second /posting.Post/Collect 2",
        "third /posting.Post/Deliver 1",
        "",
        "",
    ]
    with pytest.raises(grpc.RpcError) as refused:
        post.Stamp(letter, timeout=60)
    assert refused.value.code() == grpc.StatusCode.UNIMPLEMENTED


def use_service(port: int, closed_port: int) -> None:
    with (
        grpc.insecure_channel(f"127.0.0.1:{closed_port}", DIRECT) as down,
        grpc.insecure_channel(f"127.0.0.1:{port}", DIRECT) as up,
    ):
        use_post(up)
        post = stubs.PostStub(FailoverChannel([down, up]))
        assert post.Send(Letter(), **keyed("fourth")).number == 11


async def main(endpoints: list[str]) -> None:
    use_post(ServiceTester(Post).channel())
    with tempfile.TemporaryDirectory() as folder, PortHolder() as ports:
        client_port, peer_port, service_port, closed_port = ports.take(4)
        config = ServerConfig(
            data_dir=folder,
            listen_client_urls=(f"http://127.0.0.1:{client_port}",),
            listen_peer_urls=(f"http://127.0.0.1:{peer_port}",),
            listen_service_urls=(f"http://127.0.0.1:{service_port}",),
        )
        async with Server(config, machine=Post()):
            await asyncio.to_thread(use_service, service_port, closed_port)
