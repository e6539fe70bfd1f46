"""Plain JSON for values of each supported type."""

import json
import math
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, NotRequired, TypedDict, TypeVar
from uuid import UUID

import attrs
import msgspec
import pytest
from pydantic import BaseModel, Field

from paxos_rsm.objects.codec.json_places import JsonPlace, WrongJson
from paxos_rsm.objects.codec.reader import TypeReader

T = TypeVar("T")
Colour = Enum("Colour", {"RED": "red"})
Mixed = Enum("Mixed", {"ONE": 1, "HALF": 0.5})


@dataclass(frozen=True)
class Opened:
    door: int


@dataclass
class Closed:
    door: int


@dataclass
class Box(Generic[T]):
    content: T


@attrs.define
class Secret:
    _word: bytes


class Spot(NamedTuple):
    x: int
    y: int = 0


class Move(msgspec.Struct, tag=True, rename="camel"):
    to_spot: Spot


class Options(TypedDict):
    day: date
    size: NotRequired[int]


class Part(BaseModel):
    label: bytes = Field(b"", alias="Label")
    count: int = Field(1, gt=0)


def to_json(value, annotation):
    return TypeReader().read(annotation).to_json(value, JsonPlace())


def from_text(text, annotation):
    return TypeReader().read(annotation).from_text(text, JsonPlace("it"))


CASES = [
    (int, 2**64 - 1, 2**64 - 1),
    (list[float], [1.5, -math.inf], [1.5, "-Infinity"]),
    (Decimal, Decimal("19.90"), "19.90"),
    (NewType("Id", UUID), UUID(int=1), "00000000-0000-0000-0000-000000000001"),
    (datetime, datetime(2030, 1, 2, tzinfo=timezone(timedelta(hours=2))), "2030-01-02T00:00:00+02:00"),
    (tuple[Colour, Mixed, timedelta], (Colour.RED, Mixed.HALF, timedelta(1)), ["red", "HALF", "P1D"]),
    (set[int], {10, 9}, [9, 10]),
    (frozenset[Opened], frozenset([Opened(2), Opened(1)]), [{"door": 1}, {"door": 2}]),
    (deque[bytes], deque([b"hi"]), ["aGk="]),
    (Counter[str], Counter(a=2), {"a": 2}),
    (defaultdict[int, list[int]], defaultdict(list, {1: [2]}), {"1": [2]}),
    (OrderedDict[tuple[str, int], bool], OrderedDict({("a", 1): True}), {'["a", 1]': True}),
    (dict[str, int], {"1": 1, '"a"': 2}, {"1": 1, '"a"': 2}),
    (dict[int | str | None, int], {1: 1, "1": 2, None: 3, "a": 4}, {"1": 1, '"1"': 2, "null": 3, "a": 4}),
    (list[float | int | bool | None], [1, 1.0, True, None], [1, 1.0, True, None]),
    (list[str | date], ["2030-01-02", date(2030, 1, 2)], ["2030-01-02", ["date", "2030-01-02"]]),
    (
        list[Opened | Closed | Part],
        [Closed(1), Part(count=2)],
        [["Closed", {"door": 1}], {"label": "", "count": 2}],
    ),
    (list[Literal["a", "b"] | int], ["b", 1], ["b", 1]),
    (Box[Secret], Box(Secret(b"hi")), {"content": {"_word": "aGk="}}),
    (Move | None, Move(Spot(1)), {"type": "Move", "toSpot": {"x": 1, "y": 0}}),
    (Options, {"day": date(2030, 1, 2)}, {"day": "2030-01-02"}),
    (Mapping[str, Sequence[date]], {"a": [date(2030, 1, 2)]}, {"a": ["2030-01-02"]}),
    (Sequence[date] | None, [date(2030, 1, 2)], ["2030-01-02"]),
    (Any, {"a": [1.5, None]}, {"a": [1.5, None]}),
    (dict, {"a": [1.5]}, {"a": [1.5]}),
    (None, None, None),
    (list[Decimal | float], [1.5, Decimal("1.5")], [1.5, "1.5"]),
    (list[Annotated[int, {}]], [1], [1]),
]


@pytest.mark.parametrize(("annotation", "value", "plain"), CASES)
def test_values_are_plain_json_and_come_back(annotation, value, plain):
    text = json.dumps(to_json(value, annotation), allow_nan=False)
    assert text == json.dumps(plain)
    found = from_text(text, annotation)
    assert (found, type(found), to_json(found, annotation)) == (value, type(value), plain)


@pytest.mark.parametrize(
    ("annotation", "text", "value"),
    [
        (Decimal, "0.10000000000000000000010", Decimal("0.10000000000000000000010")),
        (str | None, "1.10", "1.10"),
        (float, "Infinity", math.inf),
        (Spot, "[1]", Spot(1)),
        (Part, '{"Label": "aGk=", "count": "2"}', Part(Label=b"hi", count=2)),
        (Counter[str], '[["a", 2]]', {"a": 2}),
        (dict[Spot, int], "[]", {}),
        (int | Opened, '["int", 1]', 1),
    ],
)
def test_alternative_json_spellings_are_accepted(annotation, text, value):
    assert repr(from_text(text, annotation)) == repr(value)


@pytest.mark.parametrize(
    ("annotation", "text", "start"),
    [
        (dict[str, list[Opened]], '{"a b": [{"door": "x"}]}', 'it["a b"][0].door: '),
        (Opened | None, '{"door": 1, "dor": 1}', "it.dor: "),
        (list[Part], '[{"count": 0}]', "it[0].count: "),
        (Options, "{}", "it.day: "),
        (list[Opened], "[{}]", "it[0].door: "),
        (list[int], f"[1, {2**64}]", "it[1]: "),
        (tuple[int, int], "[1]", "it: expected 2"),
        (Annotated[list[int], msgspec.Meta(max_length=1)], "[1, 2]", "it: "),
        (Opened | Closed, '{"door": 1}', "it: the value fits"),
        (dict[int, int], '{"1": 1, " 1": 2}', 'it[" 1"]: '),
        (dict[str, int], '{"a": 1, "a": 2}', "it: this is no JSON"),
    ],
)
def test_errors_begin_with_the_path(annotation, text, start):
    with pytest.raises(WrongJson) as caught:
        from_text(text, annotation)
    assert str(caught.value).startswith(start)
