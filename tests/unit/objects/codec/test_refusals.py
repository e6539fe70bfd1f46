"""What cannot come back equal is refused, and constraints apply only to what a caller sends."""

from collections.abc import Callable, Hashable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import Annotated, Any, Literal, TypedDict
from uuid import uuid4
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest

from paxos_rsm.errors import CommandFailed, InvalidArgument, MachineFailed, UnreadableResult
from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.codec.node import FOR_CALL, PACK, UNPACK, WrongValue
from paxos_rsm.objects.codec.reader import TypeReader
from paxos_rsm.objects.codec.records import ROWS_MIN
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.operations import DUMP, load_calls
from paxos_rsm.objects.methods import RETURNED
from tests.support.raised import raised
from tests.unit.objects.codec.drawn_types import Box, Colour, Flight, T
from tests.unit.objects.rounds import call, execute, with_effects


@dataclass(frozen=True)
class Discount:
    code: str

    def cents(self):
        return 0


@dataclass(frozen=True)
class Percent(Discount):
    percent: int = 0


class Fixed(Discount):
    def cents(self):
        return 5


@dataclass(frozen=True)
class Renamed(Discount):
    pass


class Seasonal(tzinfo):
    def utcoffset(self, moment):
        return moment and timedelta(hours=moment.month // 7)


@dataclass(frozen=True)
class Pair(Box[list[T]]):
    other: T


@attrs.frozen(cache_hash=True)
class Hashed:
    number: int


class Named(Seasonal):
    zone = "Europe/London"


class Ticket:
    def __init__(self):
        self.title: str = ""
        self.state = Colour.RED


@dataclass
class Coupon:
    code: str

    def __post_init__(self):
        self.id = uuid4()


@dataclass
class Expired(Exception):
    days: int


class Short(TypedDict):
    a: int


class Full(Short):
    b: int


Nested = int | list["Nested"]


def sent(value, sender, receiver=None):
    """Returns a value after it has travelled between two programs that declare these types."""
    content = TypeReader(Discount).read(sender).dump(value, FOR_CALL)
    return TypeReader(Discount).read(receiver or sender).load(UNPACK(PACK(content)))


@pytest.mark.parametrize(
    ("value", "sender", "receiver", "word"),
    [
        (Percent("a"), Discount, None, "subclass"),
        ([*[Discount("a")] * ROWS_MIN, Fixed("a")], list[Discount], None, "subclass"),
        ([Discount(1)] * ROWS_MIN, list[Discount], None, "code"),
        (Fixed("a"), Discount | int, None, "subclass"),
        (Ticket(), Any, None, "declare"),
        (Ticket(), Ticket, None, "Ticket.state would be lost"),
        (Fixed("a"), Discount | Fixed, Discount, "Fixed"),
        (Fixed("a"), Discount | Fixed, Any, "Fixed"),
        (Decimal(1), Decimal, Decimal | str, "several"),
        ("1", Decimal | str, Decimal, "str"),
    ],
)
def test_a_value_that_would_change_is_refused(value, sender, receiver, word):
    assert word in raised(WrongValue, sent, value, sender, receiver)


@pytest.mark.parametrize(
    ("value", "narrow", "wide"),
    [
        (Fixed("a"), Fixed, Discount | Fixed),
        ("a", Literal["a"], Literal["a", "b"] | Decimal | None),
        ([1], list[int], list[int | None] | dict[str, int]),
        (Pair([1], 2), Pair[int], Pair[int | None]),
        ({Hashed(1)}, set[Hashed], set[Hashed | str]),
        ([1, [[2]]], Nested, Nested | None),
    ],
)
def test_programs_with_a_narrower_and_a_wider_type_understand_each_other(value, narrow, wide):
    assert sent(value, narrow, wide) == sent(value, wide, narrow) == value


@pytest.mark.parametrize(
    ("value", "annotation", "expected"),
    [
        (Renamed("a"), Discount, Discount("a")),
        (Coupon("a"), Discount, Discount("a")),
        (Coupon("a"), Coupon, Coupon("a")),
        ({"code": "a", "more": 1}, Discount, Discount("a")),
        ({"a": 1, "more": 1}, Short, {"a": 1}),
        ({(1, 2): (Discount("a"), Colour.RED, Decimal(1))}, dict, {(1, 2): [{"code": "a"}, "red", "1"]}),
        (1, Hashable, 1),
        (Discount("a"), dict[str, str], {"code": "a"}),
        (Enum("Paint", {"RED": "red"}).RED, Colour, Colour.RED),
        (Expired(1), Expired, Expired(1)),
        (datetime(2030, 1, 1, tzinfo=Seasonal()), datetime, datetime(2030, 1, 1, tzinfo=UTC)),
        (datetime(2030, 1, 1, tzinfo=Named()), datetime, datetime(2030, 1, 1, tzinfo=ZoneInfo(Named.zone))),
    ],
)
def test_what_earlier_releases_converted_is_still_accepted(value, annotation, expected):
    assert repr(sent(value, annotation)) == repr(expected)


@pytest.mark.parametrize(("value", "annotation"), [([1], list[int] | list[float]), ({"a": 1}, Full | Short)])
def test_a_union_chooses_the_member_that_fits_exactly(value, annotation):
    assert repr(sent(value, annotation)) == repr(value)
    TypeReader().read(annotation).check_all(value)


class Lot(pydantic.BaseModel):
    count: int = pydantic.Field(gt=0)


@dataclass
class Bin:
    count: Annotated[int, msgspec.Meta(ge=0)] = 0


@dataclass
class Hook:
    run: Callable[[], None]


class Store(Replicated):
    lots: list[Lot]
    bin: Bin = Bin()

    @command
    def sell(self, lot: Lot) -> Lot:
        lot.count -= 1
        self.lots.append(lot)
        return lot

    @command
    def overdraw(self) -> None:
        self.bin.count -= 1

    @query(raises=LookupError)
    def overbook(self) -> None:
        raise LookupError(Flight(2).sold(), Path("a"))

    @query
    def install(self, hooks: list[Hook]) -> None: ...


def test_a_violated_constraint_refuses_only_an_argument(caplog):
    machine = with_effects(Store)
    assert (empty := call(machine, "sell", Lot(count=1))).count == 0
    assert "greater than 0" in raised(InvalidArgument, call, machine, "sell", empty)
    dump = machine.query(DUMP)[1:].decode()
    assert execute(machine, list(load_calls(dump))) == [RETURNED]
    assert "violate a constraint, in lots" in caplog.text
    assert machine.object.lots == [empty]


def test_a_command_cannot_store_a_value_beyond_the_limits_of_msgspec():
    assert "Bin.count" in raised(CommandFailed, call, with_effects(Store), "overdraw")


def test_no_hook_changes_a_record_in_an_exception():
    with pytest.raises(LookupError) as caught:
        call(with_effects(Store), "overbook")
    assert caught.value.args == (Flight(2).sold(), Path("a"))


def test_an_unsupported_type_is_reported_with_its_path_and_fails_only_its_calls():
    [objection] = definition_of(Store).objections
    assert objection.startswith("Store.install: hooks: Hook.run: Callable")
    assert "dataclass" in raised(InvalidArgument, call, with_effects(Store), "install", [Hook(print)])


class Till(Replicated):
    usual: Discount = Percent("a")
    notes: dict
    sales: list

    def __init__(self):
        self.offers: list[Discount | None] = [Fixed("b")]

    @command
    def offer(self) -> None:
        self.usual = Percent("c")

    @command
    def sell(self, result: int | Percent | None) -> Discount:
        self.sales.append((1, 2))
        self.notes.setdefault(404, []).append(Decimal(1))
        return result

    @query
    def last(self) -> Any:
        return self.sales[-1]


def test_an_unlisted_subclass_is_only_an_objection_in_an_initial_value():
    machine = with_effects(Till)
    assert (machine.object.usual, machine.object.offers) == (Discount("a"), [Discount("b")])
    assert ["subclass" in each for each in machine.objections] == [True, True]
    assert "subclass" in raised(CommandFailed, call, machine, "offer")
    assert "subclass" in raised(TypeError, Till().offer)


def test_a_result_of_another_type_keeps_the_changes_unless_it_would_be_misread():
    machine = with_effects(Till)
    for result, error in (1, UnreadableResult), (None, UnreadableResult), (Percent("a"), CommandFailed):
        raised(error, call, machine, "sell", result)
    assert (machine.object.sales, machine.object.notes) == ([(1, 2)] * 2, {404: [Decimal(1)] * 2})


def test_an_undeclared_exception_and_a_query_sent_as_a_command_name_their_remedies():
    machine = with_effects(Till)
    assert "raises=" in raised(CommandFailed, call, machine, "last")
    assert b"is a query" in execute(machine, [definition_of(Till).methods["last"].call((), {})])[0]


def test_the_refusal_of_a_narrowed_type_names_its_remedy():
    wide, narrow = (
        with_effects(type("Shop", (Replicated,), {"__annotations__": {"count": each}, "count": 0}))
        for each in (int | None, int)
    )
    assert "wider" in raised(MachineFailed, narrow.restore, wide.snapshot())


@dataclass
class Row(dict):
    number: int

    def __post_init__(self):
        self["number"] = self.number


def test_a_dataclass_that_is_a_dict_travels_unless_it_would_lose_items():
    row = sent(Row(3), Row)
    assert (row, dict(row)) == (Row(3), {"number": 3})
    row["more"] = 1
    assert "lost" in raised(WrongValue, sent, row, Row)
