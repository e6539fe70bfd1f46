"""The format is permanent. Never change a file in ``golden/``: every later release must write and read it."""

import enum
import json
import re
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace
from typing import Annotated, Any, Final, Literal, NewType, NotRequired, Optional, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.services.state.declared.built_in import BUILT_IN
from tests.support.declared_states import (
    TEXT_VALUES,
    UNKNOWN_FIELD,
    Box,
    Color,
    Crate,
    Holder,
    Key,
    Link,
    Note,
    Pair,
    Right,
    Stamp,
    TextHolder,
    Versioned,
    create,
    dump,
    holding,
    load,
    matched_objects,
    nan,
)

GOLDEN = Path(__file__).with_name("golden")


def scalars():
    return {
        "json": [None, True, False, 0, -(2**128) + 1, 1.0, -0.0, 1e16, 5e-324, 'é😀"\\\n\0'],
        "int": [2**128, -(2**128)],
        "float": [float("inf"), float("-inf"), nan("7ff8000000000000"), nan("fff8000000000001")],
        "bytes": [b"", b"\xff\xfe\0"],
        "Decimal": [Decimal("1.50"), Decimal("1e30"), Decimal("-Infinity")],
        "UUID": UUID(int=1),
        "date": date(2020, 2, 29),
        "timedelta": timedelta(microseconds=-1),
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
    return {
        "dict": [{}, {"z": 1, "$": 2, "$ref": 3, "a$": 4}, {2: "a", "2": "b", (1, None): "c"}],
        "tuple": [(), (1, [2])],
        "set": [set(), {"b", "é", "B"}, {10, 9, -1}, {10, 9, "a", None, Key("k"), (1,)}],
        "frozenset": frozenset({2, 1}),
        "bytearray": bytearray(b"abc"),
        "deque": [deque([1]), deque([1], maxlen=3)],
        "defaultdict": [defaultdict(None), defaultdict(list, a=[1]), defaultdict(Box, {1: Box()})],
        "Counter": Counter(a=0),
        "OrderedDict": OrderedDict(b=1, a=2),
    }


def records():
    link = Link()
    link.next = None
    return [
        Box(1, [2]),
        link,
        Key("k"),
        Pair(1, 2),
        Color.GREEN,
        Right.READ | Right.WRITE,
        SimpleNamespace(**{"b": 1, "$a": 2}),
        Note(text="a", other=1),
        Stamp(number=1),
    ]


def messages():
    crate = Crate(count=-(2**63), weight=0.1, seal=b"\xff", is_open=False, size="LARGE", label={}, person="")
    crate.tags.extend(["b", "a"])
    crate.crates.add(weight=float("inf"))
    crate.labels["b"].text = "x"
    crate.labels["$"].text = "y"
    crate.prices.update({10: 0.25, 9: 1.5})
    crate.MergeFromString(UNKNOWN_FIELD)
    return [Crate(), crate]


def sharing():
    items = [1]
    table = {"a": 1}
    box = Box(items=items)
    box.content = box
    whole = Crate(crates=[{"count": 1}])
    deep = []
    for _ in range(34):
        deep = [deep]
    return [box, items, table, table, whole.crates[0], whole, whole.label, deep]


def surrogates():
    return ["\udc80", "\ud83d" + "\ude00", {"\ud800": 1}]


STATES = [scalars, containers, records, messages, sharing, surrogates]


@pytest.mark.parametrize("state", STATES)
def test_a_state_is_written_as_in_its_golden_file(state):
    assert dump(holding(state())) == (GOLDEN / f"{state.__name__}.json").read_bytes()


@pytest.mark.parametrize("state", STATES)
def test_a_golden_file_loads(state):
    loaded = load(Holder, (GOLDEN / f"{state.__name__}.json").read_bytes())
    matched_objects(loaded.value, state())


def test_text_values_are_written_and_read_as_in_their_golden_file():
    golden = (GOLDEN / "texts.json").read_bytes()
    assert dump(holding(TEXT_VALUES, TextHolder)) == golden
    matched_objects(load(TextHolder, golden).value, TEXT_VALUES)


def test_the_golden_files_have_every_tag_and_mark():
    text = b"".join(each.read_bytes() for each in GOLDEN.iterdir()).decode(errors="replace")
    assert set(re.findall(r'"\$":"(\w+)"', text)) >= BUILT_IN.keys() - {"NoneType", "bool", "str"}
    assert set(re.findall(r'"\$(\w+)":', text)) == {"id", "ref", "unset", "extra", "unknown", "absent"}


Cents = NewType("Cents", int)
Json = dict[str, "Json"] | list["Json"] | str


class Row(TypedDict):
    name: str
    color: "NotRequired[Color]"


class Level(enum.IntEnum):
    LOW = 1


class Annotations(Versioned):
    alias: Json
    alias_as_text: "Json"
    anything: object
    final: Final[Annotated[Cents, "unit"]]
    interfaces: Mapping[str, Sequence["Level"]]
    literal: Literal["a", "b", 1] | None
    optional: Optional[Decimal]  # noqa: UP045
    proto_enum: Crate.Size
    row: Row
    tuples: tuple[tuple[int, ...], tuple[Any, bytes]]
    union: None | str | list[int]  # noqa: RUF036


def test_annotations_give_the_golden_shape():
    assert dump(create(Annotations)) == (GOLDEN / "annotations.json").read_bytes()


def test_a_dump_loads_after_an_editor_has_laid_it_out():
    data = dump(holding(containers()))
    laid_out = json.dumps(json.loads(data), indent=2).replace("\n", "\r\n").encode("utf-8-sig")
    assert dump(load(Holder, laid_out)) == data


def test_a_later_format_asks_for_an_upgrade():
    data = dump(holding(1)).replace(b'"paxos_rsm_state":1', b'"paxos_rsm_state":2')
    with pytest.raises(MachineFailed, match="Upgrade"):
        load(Holder, data)
