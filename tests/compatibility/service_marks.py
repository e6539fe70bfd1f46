"""The service in each release's ``service-marks.tar.xz``. This file must never change.

Its state holds the IDs and times that ``paxos_rsm.logged`` gives to commands and to ``on_deadline``. It runs on three
members, so its log also has the marks at which they compare their states.
"""

import json
from importlib import import_module

from paxos_rsm import Client, logged
from paxos_rsm.grpcio import ServiceChannel, ServiceMachine, no_side_effects
from tests.integration.clients import DEADLINE_S
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package carpark;
service CarPark {
  rpc Park(Car) returns (Car);
  rpc GetTickets(Car) returns (Tickets);
}
message Car { string plate = 1; }
message Tickets { repeated string lines = 1; }
"""
MACHINE = f"{__name__}:CarPark"
PARKING_MS = 50

stubs = compiled("carpark", PROTO)
messages = import_module("carpark_pb2")


class CarPark(ServiceMachine, stubs.CarParkServicer):
    local_modules = ("tests.integration", "tests.support")

    def __init__(self):
        self.tickets, self.ends_ms = [], None

    def issue(self, reason):
        self.tickets.append(f"{reason} {logged.uuid4()} {logged.now().isoformat()}")

    def Park(self, request, context):
        self.issue(request.plate)
        self.ends_ms = self.time_ms + PARKING_MS
        return request

    def next_deadline_ms(self):
        return self.ends_ms

    def on_deadline(self, at):
        self.issue("fine")
        self.issue("towing")
        self.ends_ms = None

    @no_side_effects
    def GetTickets(self, request, context):
        if self.ends_ms is not None:
            context.retry_on_change()
        return messages.Tickets(lines=self.tickets)

    def dump(self):
        return json.dumps([self.tickets, self.ends_ms]).encode()

    def load(self, state):
        self.tickets, self.ends_ms = json.loads(state)


def tickets(endpoint, plate=None):
    """Returns all tickets. With a plate, that car first parks until its deadline."""
    with Client(endpoint, timeout_s=DEADLINE_S) as client:
        stub = stubs.CarParkStub(ServiceChannel(client))
        if plate:
            stub.Park(messages.Car(plate=plate))
        return list(stub.GetTickets(messages.Car()).lines)
