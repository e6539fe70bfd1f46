"""A service whose methods outside the log run a function of the test."""

import json
from importlib import import_module

import grpc

from paxos_rsm.grpcio import ServiceMachine, no_side_effects, not_replicated, private
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package desk;
service Desk {
  rpc One(Slip) returns (Slip);
  rpc Other(Slip) returns (Slip);
  rpc Down(Slip) returns (stream Slip);
  rpc Up(stream Slip) returns (Slip);
  rpc Both(stream Slip) returns (stream Slip);
  rpc Put(Slip) returns (Slip);
  rpc Await(Slip) returns (Slip);
  rpc Drop(Slip) returns (Slip);
  rpc Count(Slip) returns (Slip);
  rpc Unwritten(Slip) returns (Slip);
}
message Slip { string text = 1; uint32 number = 2; }
"""
stubs = compiled("desk", PROTO)
DeskStub, Slip = stubs.DeskStub, import_module("desk_pb2").Slip


def script(_request, _context):
    """Tests replace this."""


class Desk(ServiceMachine, stubs.DeskServicer):
    metadata_keys = ("tenant",)

    def __init__(self):
        self.texts, self.metadata = [], []

    @not_replicated
    def One(self, request, context):
        return script(request, context)

    Other = Down = Up = Both = One

    @private
    def Put(self, request, context):
        if request.text == "wrong":
            context.abort(grpc.StatusCode.NOT_FOUND, "no such slip")
        self.texts.append(request.text)
        self.metadata.append(dict(context.invocation_metadata()))
        return Slip(number=len(self.texts))

    @private
    @no_side_effects
    def Await(self, request, context):
        return request if request.text in self.texts else context.retry_on_change()

    def Drop(self, request, context):
        return Slip(number=len(request.text))

    @no_side_effects
    def Count(self, request, context):
        return Slip(number=len(self.texts))

    def dump(self):
        return json.dumps([self.texts, self.metadata]).encode()

    def load(self, state):
        self.texts, self.metadata = json.loads(state)


class BusyDesk(Desk):
    """For members in other processes, which a test cannot give a script."""

    def One(self, request, context):
        return DeskStub(context.channel).Drop(request)

    def Down(self, request, context):
        yield Slip()
        while request.number:
            yield Slip(text="x" * request.number)

    def Both(self, requests, context):
        yield Slip()
        DeskStub(context.channel).Await(Slip(text="never"))

    def Up(self, requests, context):
        desk = DeskStub(context.channel)
        return Slip(number=sum(desk.Drop(each, timeout=120).number for each in requests))
