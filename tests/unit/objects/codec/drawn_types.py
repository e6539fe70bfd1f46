"""Hypothesis strategies for nested types, each with a strategy for its values."""

import ipaddress
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag, IntEnum, StrEnum
from functools import partial
from itertools import count
from pathlib import Path, PureWindowsPath
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, NotRequired, TypeVar, Union
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
from hypothesis import strategies as st
from typing_extensions import TypedDict

from paxos_rsm.objects.codec.records import ROWS_MIN

T = TypeVar("T")
NUMBERS = count()
Colour, Level = StrEnum("Colour", "RED BLUE"), IntEnum("Level", "LOW HIGH")
Mixed, Right = Enum("Mixed", {"ONE": 1, "HALF": 0.5, "PAIR": (1, 2)}), Flag("Right", "READ WRITE")


class Drawn(NamedTuple):
    annotation: Any
    values: st.SearchStrategy

    def __repr__(self):
        return repr(self.annotation)


class Sku(str):
    __slots__ = ()


@dataclass
class Flight:
    """Its hook would reset a field."""

    seats: int
    free: int = field(init=False)

    def __post_init__(self):
        self.free = self.seats

    def sold(self):
        self.free -= 1
        return self


@dataclass(frozen=True)
class Price:
    """Its hook would change a field again, and derives an attribute."""

    name: str
    cents: int

    def __post_init__(self):
        object.__setattr__(self, "cents", self.cents * 100)
        object.__setattr__(self, "label", self.name.upper())


@dataclass(frozen=True)
class Box(Generic[T]):
    content: T


class Plain(Generic[T]):
    def __init__(self, content: T):
        self.content: T = content
        self.calls: int = 0
        self.__notes: list[str] = ["new"]

    def __eq__(self, other):
        return type(other) is Plain and vars(self) == vars(other)


class Tree(pydantic.BaseModel, use_enum_values=True):
    branches: list["Tree"] = []
    colour: Colour = Colour.RED


TEXTS = st.sampled_from(["", "1", "null", "red", "list", "2030-01-02", "é\n"])
INTEGERS = st.sampled_from([0, 1, -(2**63), 2**64 - 1])
OFFSETS = [timezone(timedelta(hours=1), "CET"), timezone(timedelta(seconds=-30))]
ZONES = st.sampled_from([None, UTC, ZoneInfo("Europe/Berlin"), ZoneInfo("UTC"), *OFFSETS])
BUILT_IN = [
    Drawn(int, INTEGERS),
    Drawn(str, TEXTS),
    Drawn(None, st.none()),
    Drawn(bool, st.booleans()),
    Drawn(float, st.floats(allow_nan=False)),
    Drawn(bytes, st.binary(max_size=3)),
    Drawn(Decimal, st.decimals(allow_nan=False)),
    Drawn(UUID, st.uuids()),
    Drawn(date, st.dates()),
    Drawn(datetime, st.datetimes(datetime(2, 1, 1), datetime(9998, 1, 1), timezones=ZONES)),
    Drawn(time, st.times(timezones=ZONES)),
    Drawn(timedelta, st.timedeltas()),
    Drawn(Path, TEXTS.map(Path)),
    Drawn(PureWindowsPath, TEXTS.map(PureWindowsPath)),
    Drawn(pydantic.IPvAnyAddress, st.ip_addresses()),
    Drawn(ipaddress.IPv4Network, st.ip_addresses(v=4).map(ipaddress.IPv4Network)),
]
FROZEN_LEAVES = [
    *BUILT_IN,
    *(Drawn(cls, st.sampled_from(cls)) for cls in (Colour, Level, Mixed, Right)),
    Drawn(Literal["red", 1, Colour.BLUE, None], st.sampled_from(["red", 1, Colour.BLUE, None])),
    Drawn(Literal[Mixed.HALF, True], st.sampled_from([Mixed.HALF, True])),
    Drawn(NewType("Name", str), TEXTS),
    Drawn(Sku, TEXTS.map(Sku)),
    Drawn(pydantic.SecretStr, TEXTS.map(pydantic.SecretStr)),
    Drawn(pydantic.HttpUrl, st.just(pydantic.HttpUrl("http://localhost/a?b"))),
    Drawn(Price, st.builds(Price, TEXTS, st.integers(0, 9))),
    Drawn(tuple[()], st.just(())),
]
some = partial(st.lists, max_size=2)
SCALARS = st.one_of(each.values for each in BUILT_IN)
UNTYPED = st.recursive(
    SCALARS | some(SCALARS).map(set),
    lambda inner: some(inner) | some(inner).map(tuple) | st.dictionaries(SCALARS, inner, max_size=2),
    max_leaves=3,
)
MUTABLE_LEAVES = [
    Drawn(Flight, st.builds(Flight, st.integers(0, 9)).map(Flight.sold)),
    Drawn(Tree, st.builds(Tree, branches=some(st.builds(lambda: Tree(colour="blue"))))),
    Drawn(dict[str, Any], st.dictionaries(TEXTS, UNTYPED, max_size=2)),
]


def many(values):
    """Returns enough copies for the faster code of long collections."""
    return [deepcopy(each) for each in values * (ROWS_MIN // 2)]


def record(kind, frozen, first, second):
    """Returns a new record class, whose fields are not in alphabetical order."""
    name, types = f"Record{next(NUMBERS)}", {"z": first.annotation, "a": second.annotation}
    types = {key: type(None) if each is None else each for key, each in types.items()}
    if kind == "attrs":
        cls = attrs.define(type(name, (), {"__annotations__": types}), frozen=frozen)
    elif kind == "struct":
        cls = msgspec.defstruct(name, types.items(), frozen=frozen, rename="upper", tag=True)
    elif kind == "model":
        config = {"frozen": frozen, "arbitrary_types_allowed": True}
        cls = pydantic.create_model(
            name, __config__=config, **{key: (each, ...) for key, each in types.items()}
        )
    elif kind == "typing":
        cls = NamedTuple(name, types.items()) if frozen else TypedDict(name, types | {"b": NotRequired[int]})
    else:
        cls = make_dataclass(name, types.items(), frozen=frozen, slots=kind == "slots")
    make = getattr(cls, "model_construct", cls)
    return Drawn(cls, st.builds(lambda z, a: make(z=z, a=a), first.values, second.values))


def frozen_around(inner, *, frozen=True):
    kinds = st.sampled_from(["dataclass", "slots", "attrs", "struct", "model", "typing"])
    return st.one_of(
        st.builds(record, kinds, st.just(True) if frozen else st.booleans(), inner, inner),
        st.lists(inner, min_size=2, max_size=3).map(
            lambda members: Drawn(
                Union[*(each[0] for each in members)], st.one_of(each[1] for each in members)
            )
        ),
        inner.map(lambda it: Drawn(Union[it[0], None], it[1] | st.none())),  # noqa: UP007
        inner.map(lambda it: Drawn(tuple[it[0], ...], (some(it[1]) | some(it[1]).map(many)).map(tuple))),
        inner.map(lambda it: Drawn(tuple[str, it[0]], st.tuples(TEXTS, it[1]))),
        inner.map(lambda it: Drawn(Box[it[0]], it[1].map(Box))),
        inner.map(lambda it: Drawn(Annotated[it[0], "note"], it[1])),
    )


def elements(declared, classes, item):
    return Drawn(declared[item.annotation], st.one_of(some(item.values).map(cls) for cls in classes))


def mapping(declared, key, item):
    pairs = some(st.tuples(key.values, item.values))
    if declared is defaultdict:
        values = st.builds(
            lambda default, each: defaultdict(partial(deepcopy, default), each), item.values, pairs
        )
    else:
        values = (
            pairs.map(OrderedDict) if declared is OrderedDict else pairs.map(dict) | pairs.map(OrderedDict)
        )
    return Drawn(declared[key.annotation, item.annotation], values)


KEYS = st.recursive(
    st.sampled_from(FROZEN_LEAVES),
    lambda inner: frozen_around(inner) | inner.map(partial(elements, frozenset, [frozenset])),
    max_leaves=3,
)
TYPES = st.recursive(
    st.one_of(
        KEYS,
        st.sampled_from(MUTABLE_LEAVES),
        KEYS.map(partial(elements, set, [set])),
        KEYS.map(partial(elements, Counter, [Counter])),
    ),
    lambda inner: st.one_of(
        frozen_around(inner, frozen=False),
        inner.map(partial(elements, list, [list, many])),
        inner.map(partial(elements, deque, [deque, partial(deque, maxlen=3)])),
        inner.map(partial(elements, Sequence, [list, tuple])),
        inner.map(lambda it: Drawn(Plain[it[0]], it[1].map(Plain))),
        st.builds(mapping, st.sampled_from([dict, Mapping, OrderedDict, defaultdict]), KEYS, inner),
    ),
    max_leaves=4,
)


def described(value):
    """Returns what two values have in common only if they are equal, and of the same classes at every depth."""
    cls = value.__class__
    if isinstance(value, dict):
        factory = getattr(value, "default_factory", None)
        return cls, factory and described(factory()), list(map(described, value.items()))
    if isinstance(value, set | frozenset):
        return cls, sorted(map(described, value), key=repr)
    if isinstance(value, list | tuple | deque):
        return cls, getattr(value, "maxlen", None), list(map(described, value))
    if cls.__name__.startswith("Record"):
        return cls, described((value.z, value.a))
    if cls in (Flight, Price, Box, Plain, Tree, pydantic.SecretStr):
        return cls, described(vars(value)), sorted(getattr(value, "model_fields_set", ()))
    return cls, repr(value)
