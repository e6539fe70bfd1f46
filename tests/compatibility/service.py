"""The replicated gRPC service in each release's ``service.tar.xz``. This file must never change."""

import json
from importlib import import_module

import grpc

from paxos_rsm.grpcio import ServiceMachine
from tests.integration.clients import DEADLINE_S
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package guest_book;
service GuestBook {
  rpc Sign(Guest) returns (Guests);
  rpc Read(Guest) returns (Guests) { option idempotency_level = NO_SIDE_EFFECTS; }
}
message Guest { string name = 1; }
message Guests { repeated string names = 1; }
"""
MACHINE = f"{__name__}:GuestBook"

stubs = compiled("guest_book", PROTO)
messages = import_module("guest_book_pb2")


class GuestBook(ServiceMachine, stubs.GuestBookServicer):
    code_version = 2
    local_modules = ("tests.integration", "tests.support")

    def __init__(self):
        self.names = []

    def Sign(self, request, context):
        if request.name in self.names:
            context.abort(grpc.StatusCode.ALREADY_EXISTS, f"among {len(self.names)} guests")
        self.names.append(request.name)
        return messages.Guests(names=self.names)

    def Read(self, request, context):
        return messages.Guests(names=self.names)

    def dump(self):
        return json.dumps(self.names).encode()

    def load(self, state):
        self.names = json.loads(state)


def sign(endpoint, name, key=None):
    """Calls ``Sign`` as a plain gRPC client. Returns the names, or the details of the error."""
    with grpc.insecure_channel(endpoint, [("grpc.enable_http_proxy", 0)]) as channel:
        metadata = [("idempotency-key", key)] if key else []
        try:
            guests = stubs.GuestBookStub(channel).Sign(messages.Guest(name=name), DEADLINE_S, metadata)
        except grpc.RpcError as error:
            return error.details()
        return list(guests.names)
