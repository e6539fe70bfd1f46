"""A service whose command answers with a Python expression's value, and keeps it."""

# ruff: noqa: F401 (the expressions use these names)

import datetime
import os
import random
import secrets
import time
import uuid
from random import choice

from paxos_rsm import logged
from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.machines.base import CLOCK, NewForm, Position, Timeout
from paxos_rsm.machines.seeds import seed_timeouts
from paxos_rsm.services.messages.calls import response_of
from paxos_rsm.v1.servicer_pb2 import ServiceTerms
from tests.support.till import ADD, GET, Entry, call_of, notice_of, stubs

SEED = bytes(range(16))
TIME_MS = 1_700_000_000_123
EVERYTHING = (
    "time.time_ns(), datetime.datetime.now(datetime.UTC), uuid.uuid4(), random.random(), logged.uuid4()"
)


class Lottery(ServiceMachine, stubs.TillServicer):
    notes: list[str] = []  # noqa: RUF012
    due_ms: int | None = None

    def Add(self, request, context):
        """``cents`` sets a deadline, in that many milliseconds."""
        if request.cents:
            self.due_ms = self.time_ms + request.cents
        self.notes.append(self.value_of(request.note))
        return Entry(note=self.notes[-1])

    def Get(self, request, context):
        return Entry(note=self.value_of(request.note))

    def value_of(self, expression):
        return str(eval(expression or EVERYTHING))

    def next_deadline_ms(self):
        return self.due_ms

    def on_deadline(self, at):
        self.due_ms = None
        self.notes.append(self.value_of(EVERYTHING))


def of_format_2(machine):
    """Gives a new machine the first notice of release 0.12.0, and a seed that it must ignore."""
    clock, new_form = notice_of(machine, time_ms=TIME_MS)
    terms = ServiceTerms.FromString(new_form.form)
    terms.format = 2
    for name in ("program", "serial", "undo_exceptions"):
        terms.ClearField(name)
    new_form = NewForm(new_form.timer, new_form.armed, terms.SerializeToString())
    machine.time_out([clock, new_form, *seed_timeouts(SEED)], Position(1, 0))
    return machine


def seeded(machine, seed=SEED, time_ms=TIME_MS):
    """Gives a new machine its first notice."""
    machine.time_out([*notice_of(machine, time_ms=time_ms), *seed_timeouts(seed)], Position(1, 0))
    return machine


def drawn(machine, expression="", key="", slot=2, **fields):
    result = machine.apply(call_of(ADD, key, note=expression, **fields), Position(slot, 0))
    return Entry.FromString(response_of(result)).note


def asked(machine, expression=""):
    return Entry.FromString(response_of(machine.query(call_of(GET, note=expression)))).note


def set_time(machine, time_ms):
    machine.time_out([Timeout(CLOCK, time_ms)], Position(3, 0))
