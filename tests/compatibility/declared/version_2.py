"""The museum after its migration, which renames a class, converts a field, and uses the logged time and IDs."""

# ruff: noqa: RUF012 (a service copies its defaults)

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any
from uuid import UUID

from paxos_rsm import logged
from paxos_rsm.grpcio import ServiceMachine, no_side_effects
from tests.compatibility.declared import exhibits
from tests.compatibility.declared.description import describe
from tests.compatibility.declared.museum import messages, stubs


@dataclass
class Patron:
    name: str
    cents: int
    ticket: UUID = field(default_factory=logged.uuid4)


def charge_cents(state):
    for guest in state["guests"]:
        guest["$"] = "Patron"
        guest["cents"] = 100 * guest.pop("euros")
    state["reopening"] = logged.uuid4(), logged.now()
    return state


class Museum(ServiceMachine, stubs.MuseumServicer):
    code_version = oldest_compatible_version = 2
    local_modules = ("tests.integration", "tests.support")
    migrations = {2: charge_cents}

    scalars: dict[str, list[Any]] = {}
    containers: list[Any] = []
    records: list[exhibits.Record] = []
    vases: list[messages.Vase] = []
    shared: list[Any] = []
    guests: list[Patron] = []
    last_guest: Patron | None = None
    reopening: tuple[UUID, datetime] | None = None
    entry_cents: int = 750

    def Visit(self, request, context):
        self.last_guest = Patron(request.name, self.entry_cents)
        self.guests.append(self.last_guest)
        return messages.Lines(lines=[f"{each.name} {each.cents} cents" for each in self.guests])

    def Open(self, request, context):
        return messages.Lines()

    @no_side_effects
    def Describe(self, request, context):
        return messages.Lines(lines=describe(self))
