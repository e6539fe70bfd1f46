"""The types of a view's values."""

import json
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Literal, NewType, NotRequired, TypedDict
from uuid import UUID

import pytest

from paxos_rsm import InvalidArgument
from paxos_rsm.client.coordination.json_values import JsonCodec, is_immutable


class Color(Enum):
    RED = "red"


@dataclass(frozen=True)
class Limit:
    rate: float
    burst: int = 10


@dataclass
class Plan:
    name: str
    limits: dict[str, Limit] = field(default_factory=dict)
    fallback: "Plan | None" = None
    derived: int = field(init=False, default=0)


@dataclass(frozen=True)
class Shallow:
    users: list[str]


class Address(TypedDict):
    host: str
    port: NotRequired[int]


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Plan, Plan("é", {"api": Limit(0.5)}, Plan("free"))),
        (bool, False),
        (str, "text"),
        (int | None, None),
        (Any, {"a": [1, None]}),
        (dict, {"a": 1}),
        (list, [1, "a"]),
        (list[Limit], [Limit(1.0)]),
        (tuple[int, str], (1, "a")),
        (tuple[Color, ...], (Color.RED,)),
        (frozenset[int], frozenset({1, 2})),
        (Literal["a", 1], 1),
        (Annotated[NewType("Port", int), "note"], 80),
        (Address, {"host": "h"}),
        (tuple[datetime, date], (datetime(2020, 1, 2, tzinfo=UTC), date(2020, 1, 2))),
        (tuple[Decimal, UUID], (Decimal("1.10"), UUID(int=1))),
    ],
)
def test_a_value_comes_back(kind, value):
    codec = JsonCodec(kind)
    assert repr(codec.decode(codec.encode(value))) == repr(value)


def test_a_dataclass_is_a_plain_object_that_other_versions_can_read():
    codec = JsonCodec(Limit)
    assert json.loads(codec.encode(Limit(1.5))) == {"rate": 1.5, "burst": 10}
    assert repr(codec.decode(b'{"rate": 2, "added_later": 1}')) == repr(Limit(2.0, 10))


@pytest.mark.parametrize(
    ("kind", "data", "word"),
    [
        (Limit, "{}", "rate"),
        (Limit, "[]", "expected dict"),
        (Plan, '{"name": "", "limits": {"api": {"rate": "1"}}}', "limits: rate: expected float"),
        (bool, "1", "bool"),
        (int, "true", "int"),
        (int, "1.5", "int"),
        (list[str], '"ab"', "list"),
        (tuple[int, int], "[1]", "shorter"),
        (Literal[1], "true", "one of"),
        (Color, '"blue"', "blue"),
        (Address, '{"port": 1}', "host"),
        (int | None, '""', "int.*None"),
        (dict, "", "Expecting"),
    ],
)
def test_json_of_another_type_is_refused(kind, data, word):
    with pytest.raises((TypeError, ValueError), match=word):
        JsonCodec(kind).decode(data.encode())


@pytest.mark.parametrize(
    ("kind", "value"),
    [(Limit, Limit("1")), (Plan, {"name": "x"}), (float, float("nan")), (Any, b"x"), (str, "\ud800")],
)
def test_a_value_that_would_not_come_back_is_not_written(kind, value):
    with pytest.raises(InvalidArgument):
        JsonCodec(kind).encode(value)


@pytest.mark.parametrize("kind", [complex, list[bytes], dict[int, str], Limit | Plan, Limit(1), "int", len])
def test_a_type_that_json_cannot_express_is_refused(kind):
    with pytest.raises(InvalidArgument, match="cannot store"):
        JsonCodec(kind)


def test_readers_share_only_values_without_a_mutable_part():
    assert all(map(is_immutable, [None, "a", Color.RED, Limit(1), (Limit(1), frozenset({1}))]))
    assert not any(map(is_immutable, [[], {}, set(), Plan(""), Shallow([]), ([],)]))


def test_a_pydantic_model_converts_and_checks_itself():
    pydantic = pytest.importorskip("pydantic")

    class Quota(pydantic.BaseModel, frozen=True, strict=True):
        per_day: int = pydantic.Field(gt=0, alias="perDay")
        since: date = date(2020, 1, 2)

    quota, codec = Quota(perDay=3), JsonCodec(dict[str, Quota])
    assert json.loads(JsonCodec(Quota).encode(quota)) == {"perDay": 3, "since": "2020-01-02"}
    assert codec.decode(codec.encode({"ann": quota})) == {"ann": quota}
    assert is_immutable(quota)
    assert not is_immutable(pydantic.create_model("Open", size=(int, 0))())
    with pytest.raises(ValueError, match="greater than 0"):
        codec.decode(b'{"ann": {"perDay": 0}}')
