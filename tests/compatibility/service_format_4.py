"""The service in each release's ``service-format-4.tar.xz``. This file must never change.

It stores what format 4 of the terms added: undone and kept aborts, the order of sets and maps, the first state,
timeouts and edits.
"""

# ruff: noqa: RUF012 (a service copies its defaults)

import secrets
from dataclasses import dataclass
from enum import Enum
from importlib import import_module

import grpc

from paxos_rsm.grpcio import ServiceMachine, scheduled
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package harbour;
service Harbour {
  rpc Moor(Ship) returns (Lines);
  rpc Smuggle(Ship) returns (Lines);
  rpc Drift(Ship) returns (Lines);
  rpc Knock(Ship) returns (Lines);
}
message Ship { string name = 1; map<string, int32> cargo = 2; }
message Lines { repeated string lines = 1; }
"""
MACHINE = f"{__name__}:Harbour"
TIMEOUT_S = 300

stubs = compiled("harbour", PROTO)
messages = import_module("harbour_pb2")


class Flag(Enum):
    RED = 3
    GREEN = 2
    BLUE = 1


@dataclass(frozen=True)
class Buoy:
    row: int
    name: str


@dataclass
class Berth:
    name: str
    fee: int


class Harbour(ServiceMachine, stubs.HarbourServicer):
    local_modules = ("tests.support",)
    keep_changes_on_abort = ["Knock"]

    key: str
    free: set[str] = {"north", "east", "south", "west", "inner", "outer"}
    berths: dict[str, Berth] = {}
    orders: dict[str, list[str]] = {}
    attempts: list[str] = []
    lost: list[str] = []

    def __init__(self):
        self.key = secrets.token_hex()

    def Moor(self, request, context):
        self.berths[request.name] = Berth(self.free.pop(), fee=10)
        self.orders[request.name] = [
            " ".join(self.free),
            " ".join(str(each) for each in {1024, -1, 2.5, 8}),
            " ".join(each.name for each in frozenset(Flag)),
            " ".join(each.name for each in {Buoy(2, "a"), Buoy(1, "c"), Buoy(1, "b")}),
            " ".join(name for name, _ in {("b", 1), ("a", 2), ("c", 0)}),
            " ".join(request.cargo),
            request.SerializeToString().hex(),
        ]
        self.lose.schedule(request.name, after=TIMEOUT_S, key=request.name)
        return messages.Lines(lines=[self.key, *self.orders[request.name]])

    def Smuggle(self, request, context):
        self.attempts.append(f"{request.name} smuggles")
        self.lose.cancel(request.name)
        context.abort(grpc.StatusCode.PERMISSION_DENIED, "undone")

    def Drift(self, request, context):
        del self.berths[request.name]
        context.set_code(grpc.StatusCode.ABORTED)
        return messages.Lines()

    def Knock(self, request, context):
        self.attempts.append(f"{request.name} knocks")
        context.abort(grpc.StatusCode.UNAUTHENTICATED, "kept")

    @scheduled
    def lose(self, name: str):
        self.lost.append(name)
