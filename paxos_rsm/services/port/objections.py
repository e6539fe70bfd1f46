"""Finds the values that a service's commands use although each process has its own. A server refuses such new code."""

import random
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from weakref import WeakKeyDictionary

from paxos_rsm.machines.user_code.named_values import NamedValue, named_values
from paxos_rsm.services.machine.service_machine import ServiceMachine, declared_codec_of
from paxos_rsm.services.machine.sources import GLOBAL_GENERATOR, escapes_steps
from paxos_rsm.services.messages.schema import schema_of
from paxos_rsm.util.running import STARTED_AT

COUNTER = "which counts from its start again in each process. Make it an annotated attribute of the service"
GENERATOR = "a Random of which each process has its own. Use the functions of `random`"
MOMENT = "which is the time of this start. Read the clock in the command, or in a default_factory"
CAPTURED = (
    "which its module stored too early to give logged values. Import paxos_rsm.grpcio before that module"
)
OTHERWISE = (
    "If neither the state nor a response depends on it, move it to a module in local_modules "
    "(docs/reference/services.md#determinism)"
)
TICKS_PER_S = (1, 10**3, 10**6, 10**9)
"""The units in which programs keep a time as a number."""

_objections: WeakKeyDictionary[type, list[str]] = WeakKeyDictionary()
"""A program may start a server again, after commands have changed its modules."""


def objections_to(machine: ServiceMachine) -> list[str]:
    """Returns a message for each value. Call it before the machine loads a state."""
    cls = type(machine)
    if cls not in _objections:
        reasons = [(each.use, _reason_against(each)) for each in _values_named_by(machine)]
        _objections[cls] = [f"{use}, {reason}. {OTHERWISE}" for use, reason in reasons if reason]
    return _objections[cls]


def _values_named_by(machine: ServiceMachine) -> list[NamedValue]:
    cls = type(machine)
    commands = [each.code_in(cls) for each in schema_of(cls).served.values() if not each.is_query]
    commands += [cls.on_deadline, cls.next_deadline_ms]
    declared = declared_codec_of(machine)
    if declared is None:  # any attribute of the instance may be in its dump
        return named_values(machine, commands, records=(), state=set(vars(machine)))
    declaration = declared.declaration
    commands += [each.function for each in declaration.marked.values() if not each.is_task]
    records = [each.cls for each in declaration.classes.by_name.values()]
    return named_values(machine, commands, records, state=declaration.attributes)


def _reason_against(named: NamedValue) -> str | None:
    value, cls = named.value, type(named.value)
    if named.is_counter:
        return COUNTER
    if escapes_steps(value):
        return CAPTURED
    if issubclass(cls, random.Random):
        is_harmless = named.is_reseeded or issubclass(cls, random.SystemRandom) or value is GLOBAL_GENERATOR
        return None if is_harmless else GENERATOR
    if any(int(STARTED_AT) <= each <= time.time() for each in _as_seconds(value)):
        return MOMENT
    return None


def _as_seconds(value: object) -> Iterator[float]:
    """Yields the times since 1970 that a value could stand for."""
    if type(value) is float or (type(value) is int and value.bit_length() < 64):
        yield from (value / ticks for ticks in TICKS_PER_S)
    elif type(value) is datetime and 2000 < value.year < 3000:
        yield value.timestamp()
        if value.tzinfo is None:
            yield value.replace(tzinfo=UTC).timestamp()
