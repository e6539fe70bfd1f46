"""A declared service whose calls name the function that they run, and a log that drives it without a server."""

import logging
import random
import time
import uuid
from collections import defaultdict
from dataclasses import dataclass
from importlib import import_module

import grpc

from paxos_rsm import logged
from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.machines.base import CLOCK, Position, Timeout
from paxos_rsm.machines.seeds import seed_timeouts
from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.services.machine.service_machine import parts_of
from paxos_rsm.services.messages.calls import IDEMPOTENCY_KEY, encode_call, response_of
from tests.support.protos import compiled

stubs = compiled(
    "vault",
    """
    syntax = "proto3";
    package vault;
    service Vault {
      rpc Do(Order) returns (Order);
      rpc DoOther(Order) returns (Order);
      rpc Ask(Order) returns (Order) { option idempotency_level = NO_SIDE_EFFECTS; }
      rpc Follow(Order) returns (stream Order) { option idempotency_level = NO_SIDE_EFFECTS; }
    }
    message Order { string text = 1; }
    """,
)
Order = import_module("vault_pb2").Order
START_MS = 1_700_000_000_000
RAISED = "UNKNOWN"


@dataclass
class Box:
    cents: int


class Vault(ServiceMachine, stubs.VaultServicer):
    """The text of a request is the name of a function, followed by its arguments."""

    boxes: dict[str, Box] = {"ann": Box(100), "bob": Box(0)}  # noqa: RUF012
    visits: defaultdict[str, int] = defaultdict(int)  # noqa: RUF012
    notes: list[object] = []  # noqa: RUF012
    stamps: list[str] = []  # noqa: RUF012
    count: int = 0
    delayed: list[tuple[int, str]] = []  # noqa: RUF012

    def Do(self, request, context):
        name, *arguments = request.text.split() or ["balances"]
        return Order(text=str(getattr(self, name)(context, *arguments)))

    DoOther = Ask = Do

    def Follow(self, request, context):
        yield self.Do(request, context)

    def open(self, context, name):
        self.boxes.setdefault(name, Box(0))

    def move(self, context, source, target, cents="30"):
        self.boxes[source].cents -= int(cents)
        self.boxes[target].cents += int(cents)
        return self.boxes[source].cents

    def balances(self, context):
        return " ".join(str(each.cents) for each in self.boxes.values())

    def note(self, context, text="x"):
        self.notes.append(text)
        self.count += 1
        return len(self.notes)

    def stamp(self, context):
        values = time.time_ns(), self.time_ms, uuid.uuid4(), logged.uuid4(), random.random()
        self.stamps.append(f"{values} {self.cluster_version} {context.invocation_metadata()}")

    def refuse(self, context):
        self.count += 1
        context.abort(grpc.StatusCode.PERMISSION_DENIED, "no")

    def ruin(self, context):
        self.note(context)
        self.stamp(context)
        self.boxes.popitem()
        self.delayed = []
        raise KeyError

    def say(self, context):
        logging.getLogger("vault").warning("said")

    def delay(self, context, target, ms="100"):
        self.delayed.append((self.time_ms + int(ms), target))

    def next_deadline_ms(self):
        return self.delayed[0][0] if self.delayed else None

    def on_deadline(self, at):
        _, target = self.delayed.pop(0)
        self.stamps.append(f"{time.time_ns()} {logged.uuid4()} {at}")
        self.move(None, "ann", target, "1")


def call_of(method, text, key=""):
    metadata = [(IDEMPOTENCY_KEY, key)] if key else []
    return encode_call(f"/vault.Vault/{method}", Order(text=text).SerializeToString(), metadata)


def text_of(result):
    """Returns the text of a response, or the name of the status."""
    try:
        return Order.FromString(response_of(result)).text
    except StatusError as error:
        return error.code.name


class VaultLog:
    """Gives each entry to all its machines, in a slot of its own, and requires equal results."""

    def __init__(self, *machines):
        self.machines = list(machines) or [Vault()]
        self.slot = 0
        self.time_ms = START_MS
        first = self.machines[0]
        self.time_out([Timeout(CLOCK, START_MS), *first.announcements(first.versions, None)])

    @property
    def machine(self):
        return self.machines[0]

    @property
    def undo_log(self):
        return parts_of(self.machine).steps.undo_log

    def time_out(self, timeouts):
        self.slot += 1
        for each in self.machines:
            each.time_out(timeouts, Position(self.slot, 0))

    def advance(self, ms):
        """Logs a later time, with a new seed."""
        self.time_ms += ms
        self.time_out([Timeout(CLOCK, self.time_ms), *seed_timeouts(self.time_ms.to_bytes(16))])

    def do(self, text, key=""):
        (result,) = self.share_slot(call_of("Do", text, key))
        return result

    def share_slot(self, *commands):
        self.slot += 1
        results = []
        for index, command in enumerate(commands):
            (result,) = {each.apply(command, Position(self.slot, index)) for each in self.machines}
            results.append(text_of(result))
        return results

    def ask(self, text):
        return text_of(self.machine.query(call_of("Ask", text)))
