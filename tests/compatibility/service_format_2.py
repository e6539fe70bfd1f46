"""The service in each release's ``service-format-2.tar.xz``. This file must never change.

It stores what format 2 of the terms added: error details, and the keys of named callers. It also retires a field,
declares a full stop, and makes IDs.
"""

import json
from importlib import import_module
from types import SimpleNamespace

import grpc

from paxos_rsm import Client
from paxos_rsm.grpcio import ServiceChannel, ServiceMachine, caller_of, new_uuid, no_side_effects
from tests.integration.clients import DEADLINE_S
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package cloakroom;
service Cloakroom {
  rpc Leave(Coat) returns (Coat);
  rpc List(Coat) returns (stream Coat);
}
message Coat { string colour = 1; string ticket = 2; string owner = 3; uint32 hook = 4; }
"""
MACHINE = f"{__name__}:Cloakroom"

stubs = compiled("cloakroom", PROTO)
Coat = import_module("cloakroom_pb2").Coat


class Cloakroom(ServiceMachine, stubs.CloakroomServicer):
    code_version = oldest_compatible_version = 2
    local_modules = ("tests.integration", "tests.support")
    retired_names = ("cloakroom.Coat.hook",)
    idempotency_ms = 100 * 365 * 86_400_000

    def __init__(self):
        self.coats = []

    def Leave(self, request, context):
        if not request.colour:
            trailers = [("coats-bin", bytes([len(self.coats)]))]
            code = grpc.StatusCode.INVALID_ARGUMENT
            context.abort_with_status(
                SimpleNamespace(code=code, details="no colour", trailing_metadata=trailers)
            )
        coat = {"colour": request.colour, "ticket": str(new_uuid(context)), "owner": caller_of(context)}
        self.coats.append(coat | {"hook": request.hook})
        return Coat(**coat)

    @no_side_effects
    def List(self, request, context):
        yield from (Coat(**each) for each in self.coats)

    def dump(self):
        return json.dumps(self.coats).encode()

    def load(self, state):
        self.coats = json.loads(state)


def leave(endpoint, caller, colour, key):
    """Returns the coat's ticket, or the number of coats from the details of the error."""
    with Client(endpoint, timeout_s=DEADLINE_S) as client:
        stub = stubs.CloakroomStub(ServiceChannel(client, metadata_keys=[":caller"]))
        metadata = [(":caller", caller), ("idempotency-key", key)]
        try:
            return stub.Leave(Coat(colour=colour, hook=7), metadata=metadata).ticket
        except grpc.RpcError as error:
            return dict(error.trailing_metadata())["coats-bin"][0]


def leave_two_coats(endpoint, key):
    """Two callers use the same key, and a third call fails. Returns the three results."""
    calls = ("ann", "red"), ("bob", "red"), ("eve", "")
    return [leave(endpoint, caller, colour, key) for caller, colour in calls]


def coats(endpoint):
    with Client(endpoint, timeout_s=DEADLINE_S) as client:
        return list(stubs.CloakroomStub(ServiceChannel(client)).List(Coat()))
