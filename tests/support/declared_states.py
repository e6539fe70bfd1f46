"""Declared states without a server: classes of every kind, random states, and a comparison of two states.

``python -m tests.support.declared_states COUNT`` prints two hashes of the dumps of that many random states.
"""

import enum
import hashlib
import struct
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from functools import cached_property
from importlib import import_module
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Interface, IPv6Network
from pathlib import PurePosixPath, PureWindowsPath
from random import Random
from types import SimpleNamespace
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
from google.protobuf.message import Message

from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.services.state.declared.declaration import declaration_of
from paxos_rsm.services.state.declared.dumps import dump_state, load_state
from tests.support.protos import compiled

stubs = compiled(
    "crate",
    """
    syntax = "proto3";
    package crate;
    service Depot {
      rpc Put(Label) returns (Label);
      rpc Look(Label) returns (Label) { option idempotency_level = NO_SIDE_EFFECTS; }
    }
    message Label { string text = 1; }
    message Crate {
      enum Size { SMALL = 0; LARGE = 1; }
      int64 count = 1;
      double weight = 2;
      bytes seal = 3;
      optional bool is_open = 4;
      Size size = 5;
      Label label = 6;
      repeated string tags = 7;
      repeated Crate crates = 8;
      map<string, Label> labels = 9;
      map<int32, float> prices = 10;
      oneof owner { string person = 11; uint32 company = 12; }
    }
    """,
)
Crate = import_module("crate_pb2").Crate
Label = import_module("crate_pb2").Label
UNKNOWN_FIELD = b"\xf8\x07\x05"


class Versioned:
    """What a declaration needs of a service."""

    code_version = 1
    oldest_compatible_version = 1


def declared(cls):
    return declaration_of(cls, ServiceMachine)


def create(cls):
    service = cls()
    declared(cls).initialize(service)
    return service


def dump(service, is_strict=False):
    return dump_state(declared(type(service)), service, is_strict)


def load(cls, data, version=1):
    service = create(cls)
    load_state(declared(cls), service, data, version, lambda conversion: conversion())
    return service


def results_of_run(cls, data):
    """Loads a dump of version 1, and returns the result of each conversion. Members compare the last one."""
    results = []

    def run(conversion):
        results.append(conversion())
        return results[-1]

    load_state(declared(cls), create(cls), data, 1, run)
    return results


def version(number, annotations, **body):
    """Returns a service with these attributes, which runs beside no older version."""
    body |= {"code_version": number, "oldest_compatible_version": number}
    return type("Service", (Versioned,), {"__annotations__": annotations, **body})


def dump_of(annotation, value):
    """Returns a dump of version 1 with the one attribute ``value``."""
    return dump(holding(value, version(1, {"value": annotation})))


def migrated(data, annotation, change=None):
    """Loads a dump of version 1 into version 2. ``change`` edits the attribute in place, or returns a new one."""

    def migration(state):
        result = change(state["value"])
        return state if result is None else {"value": result}

    body = {} if change is None else {"migrations": {2: migration}}
    return load(version(2, {"value": annotation}, **body), data).value


class Color(enum.Enum):
    RED = 1
    GREEN = 2


class Right(enum.Flag):
    READ = 1
    WRITE = 2


@dataclass(frozen=True, slots=True)
class Key:
    name: Any


class Pair(NamedTuple):
    left: Any
    right: Any


@dataclass
class Box:
    content: Any = None
    items: list[Any] = field(default_factory=list)

    @cached_property
    def size(self):
        return len(self.items)


class Link:
    __slots__ = ("next",)
    next: Any


class Note(pydantic.BaseModel, extra="allow"):
    text: Any = ""
    at: Any = None
    _reads: int = 0


class Stamp(pydantic.BaseModel, frozen=True):
    number: int = 0


class Holder(Versioned):
    """Can hold values of every kind."""

    state_classes = (Color, Right, Key, Pair, Box, Link, Note, Stamp, Crate)
    value: Any = None


class MigratedHolder(Holder):
    code_version = oldest_compatible_version = 2
    migrations = {2: lambda state: state}  # noqa: RUF012


TEXT_VALUES = (
    IPv4Address("127.0.0.1"),
    IPv4Network("127.0.0.0/28"),
    IPv6Address("::ffff:127.0.0.1"),
    IPv6Address("fe80::1%eth0"),
    IPv6Interface("::ffff:127.0.0.1/120"),
    IPv6Network("::ffff:127.0.0.0/120"),
    IPv6Network("2001:db8::/32"),
    PurePosixPath(),
    PurePosixPath("//reports/../$é\udc80.csv"),
    PureWindowsPath("C:/Reports/march.csv"),
    pydantic.HttpUrl("https://ann@bücher.example:8443/a b?q=$#top"),
    pydantic.AnyUrl("mailto:ann@example.com"),
    pydantic.PostgresDsn("postgres://one.example:1,two.example:2/shop"),
    ZoneInfo("Europe/Berlin"),
)


class TextHolder(Holder):
    """Can also hold the values that are saved as text."""

    state_classes = tuple(type(each) for each in TEXT_VALUES)


class MigratedTextHolder(TextHolder, MigratedHolder):
    pass


def holding(value, cls=Holder):
    holder = create(cls)
    holder.value = value
    return holder


def restored(value):
    return load(Holder, dump(holding(value))).value


def nan(bits):
    return struct.unpack(">d", bytes.fromhex(bits))[0]


TEXTS = ("", "a", "b", "$", "$id", "$ref", "$$", "value", 'q"\\\n\0', "é😀", "\udc80", "\ud83d" + "\ude00")
ZONES = (
    None,
    UTC,
    timezone(timedelta(hours=-3)),
    timezone(timedelta(hours=1), "CET"),
    ZoneInfo("Europe/Berlin"),
)


class RandomState:
    """Draws values of every supported class. Any mutable object may appear again, also inside itself."""

    holder_class = Holder

    def __init__(self, seed):
        self._rng = Random(seed)
        self._mutables = []

    def holder(self):
        return holding([self.value(4) for _ in range(self._rng.randint(1, 6))], self.holder_class)

    def value(self, levels):
        rng = self._rng
        kind = rng.random()
        if levels <= 0 or kind < 0.25:
            return self.scalar()
        if kind < 0.4 and self._mutables:
            return rng.choice(self._mutables)
        draw = rng.choice(
            (
                self._sequence,
                self._mapping,
                self._set,
                self._record,
                self._immutable,
                self._held_message,
                self._chain,
            )
        )
        return draw(levels - 1)

    def scalar(self):
        rng = self._rng
        moment = datetime(
            2020, 10, 25, 2, 30, 0, rng.choice((0, 5)), rng.choice(ZONES), fold=rng.randrange(2)
        )
        return rng.choice(
            (
                rng.choice((None, True, False)),
                rng.getrandbits(rng.choice((3, 64, 128, 129, 300))) * rng.choice((1, -1)),
                rng.choice((0.0, -0.0, 1.0, 1e16, 5e-324, rng.random(), float("inf"), float("-inf"))),
                nan(rng.choice(("7ff8000000000000", "fff8000000000001"))),
                rng.choice(TEXTS),
                rng.randbytes(rng.randrange(4)),
                Decimal(rng.choice(("1.50", "-0", "1E+30", "Infinity"))),
                UUID(int=rng.getrandbits(128)),
                rng.choice((moment, moment.date(), moment.timetz(), timedelta(-1, 2, 3))),
                rng.choice((Color.RED, Color.GREEN, Right(0), Right.READ | Right.WRITE)),
            )
        )

    def _key(self, levels):
        """Equal members of a set must be the same value, because it keeps only one. So there are no times."""
        rng = self._rng
        if levels <= 0 or rng.random() < 0.5:
            return rng.choice(
                (rng.choice(TEXTS), rng.randrange(-20, 20), None, b"a", 0.5, Color.RED, date.min)
            )
        parts = [self._key(levels - 1) for _ in range(2)]
        return rng.choice((tuple(parts), frozenset(parts), Key(parts[0]), Pair(parts[0], 1.5), Stamp()))

    def _noted(self, mutable):
        self._mutables.append(mutable)
        return mutable

    def _count(self):
        return range(self._rng.randrange(4))

    def _sequence(self, levels):
        if self._rng.random() < 0.1:
            return self._noted(bytearray(self._rng.randbytes(3)))
        sequence = self._noted(self._rng.choice(([], [], deque(), deque(maxlen=5))))
        for _ in self._count():
            sequence.append(self.value(levels))
        return sequence

    def _mapping(self, levels):
        rng = self._rng
        factory = rng.choice((None, int, list, Box))
        mapping = self._noted(rng.choice(({}, {}, OrderedDict(), Counter(), defaultdict(factory))))
        has_text_keys = rng.random() < 0.5
        for _ in self._count():
            if has_text_keys:
                key = rng.choice(TEXTS)
            elif rng.random() < 0.2:
                key = (self._chain(levels),)
            else:
                key = self._key(2)
            mapping[key] = self.value(levels)
        return mapping

    def _set(self, levels):
        rng = self._rng
        draw = rng.choice((lambda: rng.choice(TEXTS), lambda: rng.randrange(-20, 20), lambda: self._key(2)))
        return self._noted({draw() for _ in range(rng.randrange(6))})

    def _record(self, levels):
        rng = self._rng
        record = self._noted(rng.choice((Box(), SimpleNamespace(), Note())))
        if isinstance(record, Box):
            self._noted(record.items)
            record.content = self.value(levels)
            assert record.size == 0
        elif isinstance(record, SimpleNamespace):
            setattr(record, rng.choice(TEXTS), self.value(levels))
        else:
            setattr(record, rng.choice(("text", "at", "other")), self.value(levels))
            record._reads = rng.randrange(3)
        return record

    def _immutable(self, levels):
        parts = self.value(levels), self.value(levels)
        return self._rng.choice((parts, Pair(*parts), Key(parts[0]), self._key(3)))

    def _chain(self, levels):
        first = last = self._noted(Link())
        for _ in range(self._rng.choice((0, 0, 1, 40))):
            last.next = Link()
            last = last.next
        last.next = self.value(levels)
        return first

    def _held_message(self, levels):
        crate = self._noted(Crate())
        self._fill_message(crate, levels)
        part = self._mutables[-1]
        return self._rng.choice((crate, crate, part, [part, crate], [crate, part]))

    def _fill_message(self, crate, levels):
        rng = self._rng
        crate.count = rng.choice((0, -(2**63)))
        crate.weight = rng.choice((0, 0.1, float("inf")))
        crate.seal = rng.randbytes(rng.randrange(2))
        crate.size = rng.choice((0, 1, 7))
        crate.tags.extend(rng.choice(TEXTS[:-2]) for _ in self._count())
        crate.prices.update({rng.randrange(-9, 99): 0.25 for _ in self._count()})
        setattr(crate, *rng.choice((("is_open", False), ("person", ""), ("company", 3))))
        if rng.random() < 0.2:
            crate.MergeFromString(UNKNOWN_FIELD)
        if rng.random() < 0.5:
            crate.label.text = rng.choice(("", "fragile"))
        self._noted(crate.label)
        for _ in self._count():
            self._noted(crate.labels[rng.choice(TEXTS[:-2])])
        if levels > 0 and rng.random() < 0.4:
            self._fill_message(self._noted(crate.crates.add()), levels - 1)


class RandomTextState(RandomState):
    """Also draws the values that are saved as text. The dumps of RandomState are those of release 0.12.0."""

    holder_class = TextHolder

    def scalar(self):
        if self._rng.random() < 0.5:
            return self._rng.choice(TEXT_VALUES)
        return super().scalar()

    def _key(self, levels):
        if self._rng.random() < 0.3:
            return self._rng.choice(TEXT_VALUES)
        return super()._key(levels)


def _parts(value):
    """Returns what is not a part, and the parts in their order. It shares no code with the writer."""
    if isinstance(value, float):
        return struct.pack(">d", value), []
    if isinstance(value, Message):
        return value.SerializeToString(deterministic=True), []
    if isinstance(value, set | frozenset):
        return (value, sorted(type(each).__name__ for each in value)), []
    if isinstance(value, dict):
        return getattr(value, "default_factory", None), [part for pair in value.items() for part in pair]
    if isinstance(value, list | tuple | deque):
        return getattr(value, "maxlen", None), list(value)
    if isinstance(value, pydantic.BaseModel):
        fields = vars(value) | (value.model_extra or {}) | (value.__pydantic_private__ or {})
        return (list(fields), value.model_fields_set), list(fields.values())
    if isinstance(value, Box):
        return None, [value.content, value.items]
    if isinstance(value, SimpleNamespace):
        return list(vars(value)), list(vars(value).values())
    if isinstance(value, Link):
        return None, [value.next]
    if isinstance(value, Key):
        return None, [value.name]
    return (value, repr(value) if isinstance(value, datetime | time | Decimal) else None), []


def matched_objects(first, second):
    """Returns the pairs of mutable objects, after asserting that classes, values, order and sharing are the same."""
    mutable = dict | list | set | deque | bytearray | Box | Link | Note | SimpleNamespace | Message
    pairs = []
    partners = {}
    waiting = [(first, second)]
    while waiting:
        one, other = waiting.pop()
        assert type(one) is type(other)
        if isinstance(one, mutable):
            assert partners.get(id(one), other) is other
            assert partners.get(id(other), one) is one
            if id(one) in partners:
                continue
            partners.update({id(one): other, id(other): one})
            pairs.append((one, other))
        own, parts = _parts(one)
        others_own, others_parts = _parts(other)
        assert own == others_own
        waiting.extend(zip(parts, others_parts, strict=True))
    return pairs


def hash_of_dumps(count, states):
    digest = hashlib.sha256()
    for seed in range(count):
        digest.update(dump(states(seed).holder()))
    return digest.hexdigest()


if __name__ == "__main__":
    for each in (RandomState, RandomTextState):
        sys.stdout.write(hash_of_dumps(int(sys.argv[1]), each) + "\n")
