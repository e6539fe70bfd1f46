"""Objects of all supported types have the same state on all servers, after crashes, snapshots and a rolling upgrade."""

import datetime
import decimal
import enum
import typing
import uuid
import zlib
from collections import deque
from dataclasses import dataclass
from functools import partial
from random import Random

import pytest

from paxos_rsm.machines.base import VERSION, Timeout
from paxos_rsm.objects import Events, Packing, Replicated, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from tests.support.forms import short_or_long
from tests.unit.machines.helpers import Member
from tests.unit.objects.rounds import OldDrawnCalls


class Colour(enum.Enum):
    RED, BLUE = "red", "blue"


@dataclass(frozen=True)
class Part:
    colour: Colour
    sizes: tuple[float, ...] = ()
    inner: "Part | None" = None


VALUES = [
    *(int, float, str, bytes, bool, datetime.datetime, datetime.timedelta, decimal.Decimal, uuid.UUID),
    *(Colour, Part, tuple[int, str], tuple[Part, ...], frozenset[str], int | None, Part | None),
]
KEYS = [int, str, bytes, Colour, tuple[int, str], frozenset[str]]


def drawn_type(rnd, depth=2):
    """Draws the type of an attribute: a value, or a collection that may contain others."""
    match rnd.randrange(8 if depth else 4):
        case 0:
            return set[rnd.choice(KEYS)]
        case 4 | 5:
            return dict[rnd.choice(KEYS), drawn_type(rnd, depth - 1)]
        case 6:
            return list[drawn_type(rnd, depth - 1)]
    return rnd.choice(VALUES)


def commands_of(name, annotation, is_value):
    """Returns a command that sets an attribute and sends its value, and one that fails after that."""

    def put(self, value):
        setattr(self, name, value)
        getattr(self, f"changes_of_{name}").send(getattr(self, name) if is_value else self.now)
        return getattr(self, name)

    def fail(self, value):
        put(self, value)
        raise LookupError

    put.__annotations__ = fail.__annotations__ = {"value": annotation, "return": annotation}
    return {f"put_{name}": command(put), f"fail_{name}": command(raises=LookupError)(fail)}


def class_with(types):
    """Returns a class with an attribute of each type, and its commands."""
    body, attributes = {"packing": Packing(zlib.compress, zlib.decompress)}, {}
    for number, annotation in enumerate(types):
        name = f"x{number}"
        is_value = typing.get_origin(annotation) not in (dict, list, set, deque)
        events = f"changes_of_{name}"
        attributes[events] = Events[annotation if is_value else datetime.datetime]
        body[events] = Events(keep=1 + number)
        if not is_value:
            attributes[name] = annotation
        else:
            attributes[name], body[name] = annotation | None, None
        body |= commands_of(name, list[Part] if annotation == deque[Part] else annotation, is_value)
    return type("Any", (Replicated,), body | {"__annotations__": attributes})


def counted(function):
    """Returns the next version of a command, which also counts its calls."""

    def count(self, value):
        self.calls += 1
        self.calls_by_ten.setdefault(self.calls // 10, []).append(self.calls)
        return function(self, value)

    count.__annotations__ = function.__annotations__
    return count


def by_ten(self):
    found = {}
    for call in range(1, self.calls + 1):
        found.setdefault(call // 10, []).append(call)
    return found


def next_version(cls):
    """Returns the class with more attributes and changed commands. It keeps their earlier forms.

    Its snapshots leave out an attribute as soon as all servers have the class.
    """
    body = {"__annotations__": {"calls": int, "calls_by_ten": dict[int, list[int]]}, "calls": 0}
    body["packing"] = Packing(zlib.compress, zlib.decompress, computed={"calls_by_ten": by_ten}, since=2)
    for name, method in definition_of(cls).methods.items():
        body[name] = command(raises=LookupError, since=2)(counted(method.function))
        body[f"{name}_1"] = command(raises=LookupError, name=name)(method.function)
    return type(cls.__name__, (cls,), body)


def tolerant_machine(cls):
    """Returns a machine that skips the new attributes in a peer's snapshot, as releases without forms did."""
    machine = ObjectMachine(cls())
    machine.local.check_lacking = lambda _: None
    return machine


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(short_or_long(8, 25)))
def test_every_object_survives_crashes_snapshots_and_an_upgrade(seed):
    """Three servers apply 40 random entries. One restarts after each, and all get the new class on the way."""
    rnd = Random(seed)
    old = class_with([*(drawn_type(rnd) for _ in range(rnd.randint(1, 4))), deque[Part]])
    new = next_version(old)
    servers, log = [Member(partial(tolerant_machine, old)) for _ in range(3)], []
    calls = OldDrawnCalls(new)

    # Apply the next entry on all servers, and compare their answers.
    for slot in range(40):
        if slot in (0, 25):  # all servers have the old or the new class
            log.append(([Timeout(VERSION, 1 if slot == 0 else 2)], []))
        else:
            log.append(([], [calls.command(rnd, 1, slot)]))
        [(answers, digest), *others] = [server.execute(log[-1]) for server in servers]
        assert others == [(answers, digest)] * 2
        for command_, answer in zip(log[-1][1], answers, strict=True):
            calls.answered(command_, answer)

        # One server takes a snapshot, and one restarts.
        rnd.choice(servers).keep()
        crashed = rnd.choice(servers)
        if slot in (7, 14, 21):  # the rolling upgrade
            crashed = servers[slot // 7 - 1]
            crashed.make = lambda: ObjectMachine(new())
        crashed.snapshot = rnd.choice(servers).snapshot  # fetched from a peer
        crashed.restart(log)
    assert len({server.machine.digest() for server in servers}) == 1
    assert not any(server.machine.packing_error for server in servers)
