"""Calls of replicated objects, their effects, and their snapshots."""

import json
from collections import deque
from dataclasses import dataclass
from enum import Enum
from random import Random

from pydantic import BaseModel

from examples.inventory import Inventory
from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import Position, Timeout
from paxos_rsm.objects import Replicated, command
from paxos_rsm.objects.codec.json_places import json_in
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.json_state import state_from_json, state_to_json, stored
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.with_objects import StoreWithObjects
from paxos_rsm.objects.methods import Outcome
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.store_snapshot import split_objects
from paxos_rsm.testing.simulating.drawn_calls import DrawnCalls
from tests.campaigns.fuzz.target import Answered, Target, require
from tests.campaigns.fuzz.targets_snapshots import _chunks
from tests.unit.objects.rounds import OldDrawnCalls, effects_of, with_effects

AT = Position(1, 0)
CALLS = OldDrawnCalls(Inventory)


def _shop(rng, calls=0):
    machine = ObjectMachine(Inventory()) if rng.random() < 0.5 else with_effects(Inventory)
    for _ in range(calls):
        machine.apply(CALLS.command(rng, 1, 1), AT)
    return machine


class Colour(Enum):
    RED = 1
    BLUE = "blue"


@dataclass(frozen=True)
class Square:
    side: bytes | str


@dataclass(frozen=True)
class Circle:
    colours: frozenset[int | Colour]


class Label(BaseModel, frozen=True):
    text: str
    size: int = 0


class Board(Replicated):
    """Has types that msgspec does not know."""

    drawn: dict[bytes | str, Square | Circle]

    @command
    def draw(
        self, shapes: dict[bytes | str, Square | Circle], order: deque[bytes | str]
    ) -> Square | Circle | None:
        self.drawn.update(shapes)
        return self.drawn.get(order[0]) if order else None

    @command
    def label(self, label: Label | None) -> Label | None:
        return label


def _object_calls(name, cls, drawn=DrawnCalls):
    """Returns the target with the calls of a class."""
    calls = drawn(cls)

    def make(rng):
        call = calls.command(rng, 1, 1)
        return ObjectMachine(cls()).apply(call, AT), call

    def take(data):
        answer = ObjectMachine(cls()).apply(data, AT)
        if answer[0] == Outcome.REFUSED:
            raise Answered("refused")
        return answer

    return Target(name, make, take, is_proto=False)


def _effects(name, cls):
    """Returns the target with the effects of a class. A server stops if it cannot apply one."""
    calls, machine, restored = DrawnCalls(cls), with_effects(cls), ObjectMachine(cls())
    empty = list(machine.snapshot())

    def make(rng):
        machine.restore(empty)
        [effect] = effects_of(machine, [calls.command(rng, 1, 1)])
        return take(effect), effect

    def take(data):
        machine.restore(empty)
        if not (answers := machine.apply_effects(None, [b""], [data], AT)):
            raise Answered("stale")
        restored.restore(machine.snapshot())
        require(restored.digest() == machine.digest(), "a snapshot does not have the state after the effect")
        return answers, machine.digest()

    return Target(name, make, take, (ValueError, TypeError, LookupError), is_proto=False)


def _make_shop(rng):
    machine = _shop(rng, rng.choice((0, 3, 20)))
    return machine.digest(), b"".join(machine.snapshot())


def _restore_shop(data):
    machine = ObjectMachine(Inventory())
    machine.restore(_chunks(data))
    return machine.digest()


def _both(shop):
    return StoreWithObjects(KvCodec(), {"shop": shop, "shops/": ObjectFolder(Inventory())})


def _make_both(rng):
    machine = _both(_shop(rng, rng.choice((0, 3, 20))))
    if rng.random() < 0.8:
        machine.time_out([Timeout(timer, 1) for timer in machine.versions], AT)
    for _ in range(rng.choice((0, 3, 20))):
        machine.apply(b"\0shops/%d\0%s" % (rng.randrange(5), CALLS.command(rng, 1, 1)), AT)
    return machine.digest(), b"".join(machine.snapshot())


def _restore_both(data):
    machine = _both(_shop(Random(0)))
    objects, store = split_objects(_chunks(data))
    again = b"".join([*objects, *store])
    assert again == data
    machine.restore(_chunks(data))
    return machine.digest()


def _make_dump(rng):
    document = state_to_json(definition_of(Inventory), _shop(rng, rng.choice((0, 3, 20))).object)
    return document, json.dumps(document).encode()


def _load_dump(data):
    definition, shop = definition_of(Inventory), Inventory()
    values = state_from_json(definition, json_in(data.decode()))
    vars(shop).update(stored(definition, values, vars(shop)["_journal"]))
    return state_to_json(definition, shop)


TARGETS = (
    # The machine also turns a RecursionError into a refusal (tests/unit/objects/test_documented_limits.py).
    Target("object-dump", _make_dump, _load_dump, (ValueError, RecursionError), is_proto=False),
    _object_calls("object-call", Inventory),
    _object_calls("object-encodings", Board),
    _object_calls("object-old-encodings", Board, OldDrawnCalls),
    _effects("object-effect", Inventory),
    _effects("object-effect-encodings", Board),
    Target("object-snapshot", _make_shop, _restore_shop, (MachineFailed,), is_proto=False),
    Target("store-with-objects", _make_both, _restore_both, (MachineFailed,), is_proto=False),
)
