"""The museum before its migration. Its state is empty until ``Open``, so no default can hide a value that is lost."""

# ruff: noqa: RUF012 (a service copies its defaults)

from dataclasses import dataclass
from typing import Any

from paxos_rsm.grpcio import ServiceMachine, no_side_effects
from tests.compatibility.declared import exhibits
from tests.compatibility.declared.description import describe
from tests.compatibility.declared.museum import messages, stubs


@dataclass
class Guest:
    name: str
    euros: int


class Museum(ServiceMachine, stubs.MuseumServicer):
    local_modules = ("tests.integration", "tests.support")

    scalars: dict[str, list[Any]] = {}
    containers: list[Any] = []
    records: list[exhibits.Record] = []
    vases: list[messages.Vase] = []
    shared: list[Any] = []
    guests: list[Guest] = []
    last_guest: Guest | None = None

    def Open(self, request, context):
        self.scalars = exhibits.scalars()
        self.containers = exhibits.containers()
        self.records = exhibits.records()
        self.vases = exhibits.vases()
        self.shared = exhibits.shared()
        return messages.Lines()

    def Visit(self, request, context):
        self.last_guest = Guest(request.name, euros=5)
        self.guests.append(self.last_guest)
        return messages.Lines(lines=[f"{each.name} {each.euros} euros" for each in self.guests])

    @no_side_effects
    def Describe(self, request, context):
        return messages.Lines(lines=describe(self))
