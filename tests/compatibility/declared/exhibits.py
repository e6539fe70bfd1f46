"""Values that use every tag, mark and kind of class in docs/reference/state-format.md."""

import enum
import struct
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from types import SimpleNamespace
from typing import Any, Generic, NamedTuple, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic

from tests.compatibility.declared.museum import messages

T = TypeVar("T")
UNKNOWN_FIELD = b"\xf8\x07\x01"
"""Field 127, with the value 1."""


@dataclass
class Case:
    content: Any = None


@dataclass(slots=True)
class Frame:
    width: int


@dataclass(frozen=True)
class Shelf:
    room: str


class Rope:
    length: float


class Size(NamedTuple):
    width: int
    height: int


class Era(enum.Enum):
    BRONZE = 1
    IRON = 2


class Care(enum.Flag):
    DRY = 1
    DARK = 4


class Loan(pydantic.BaseModel, extra="allow"):
    lender: str
    days: int = 30
    _reminders: int = 0


class Seal(pydantic.BaseModel, frozen=True):
    number: int


class Catalogue(pydantic.BaseModel, Generic[T]):
    entries: list[T]


Record = (
    Case | Frame | Shelf | Rope | Size | Era | Care | Loan | Seal | Catalogue[int | None] | SimpleNamespace
)


def scalars():
    (nan,) = struct.unpack(">d", bytes.fromhex("fff8000000000001"))
    return {
        "json": [None, True, False, 0, 2**128 - 1, 1.0, -0.0, 1e16, 5e-324, 'é😀"\\\n\0', "\udc80"],
        "int": [2**128, -(2**128)],
        "float": [float("inf"), float("-inf"), nan],
        "bytes": [b"", b"\xff\xfe\0"],
        "Decimal": [Decimal("1.50"), Decimal("1e30"), Decimal("-Infinity")],
        "UUID": [UUID(int=1)],
        "date": [date(2020, 2, 29)],
        "timedelta": [timedelta(microseconds=-1)],
        "time": [time(1, 2), time(1, 2, 3, 4, UTC)],
        "datetime": [
            datetime(2020, 1, 2, 3, 4, 5, 6),
            datetime(2020, 1, 2, tzinfo=UTC),
            datetime(2020, 1, 2, tzinfo=timezone(timedelta(hours=1), "CET")),
            datetime(2020, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")),
            pydantic.TypeAdapter(datetime).validate_python("2020-01-02T00:00:00-05:30"),
        ],
    }


def containers():
    return [
        {"z": 1, "$": 2, "$ref": 3},
        {2: "a", "2": "b", (1, None): "c", Shelf("key"): "d"},
        (1, [2], ()),
        {"b", "é", "B"},
        {10, 9, -1},
        frozenset({10, 9, "a", None, Shelf("member"), (1,)}),
        bytearray(b"abc"),
        deque([1]),
        deque([1], maxlen=3),
        defaultdict(None),
        defaultdict(list, a=[1]),
        defaultdict(Case, {1: Case()}),
        Counter(a=0),
        OrderedDict(b=1, a=2),
    ]


def records():
    rope = Rope()
    rope.length = 2.5
    loan = Loan(lender="ann", insurer="bob")
    loan._reminders = 2
    return [
        Case([1]),
        Frame(3),
        Shelf("hall"),
        rope,
        Size(4, 5),
        Era.IRON,
        Care.DRY | Care.DARK,
        loan,
        Seal(number=6),
        Catalogue[int | None](entries=[7, None]),
        SimpleNamespace(**{"b": 1, "$a": 2}),
    ]


def vases():
    vase = messages.Vase(year=-(2**63), is_cracked=False, height=0.1, seal=b"\xff", glaze="BLUE", lender="")
    vase.plaque.SetInParent()
    vase.shards.add(height=float("inf"))
    vase.finders.extend(["b", "a"])
    vase.translations["b"].text = "x"
    vase.translations["$"].text = "y"
    vase.prices.update({10: 0.25, 9: 1.5})
    vase.MergeFromString(UNKNOWN_FIELD)
    return [messages.Vase(), vase]


def shared():
    """Returns objects with several references, a cycle, parts of a message, and a list too deep to stay in place."""
    items, table = [1], {"a": 1}
    cycle = Case()
    cycle.content = [cycle, items]
    vase = messages.Vase(shards=[{"year": 1}])
    deep = ["bottom"]
    for _ in range(34):
        deep = [deep]
    return [cycle, items, table, table, vase.shards[0], vase.plaque, vase, deep]
