import logging
import threading
from collections import defaultdict
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from functools import cached_property
from types import SimpleNamespace

import pydantic
import pytest
from google.protobuf.descriptor_pb2 import FieldDescriptorProto
from google.protobuf.duration_pb2 import Duration
from google.protobuf.field_mask_pb2 import FieldMask

from paxos_rsm.machines.user_code.states.compare import first_differences
from paxos_rsm.machines.user_code.states.outline import TooLarge, state_of
from paxos_rsm.machines.user_code.states.show import lines_of_state
from paxos_rsm.v1.servicer_pb2 import ServiceCall


@dataclass(slots=True)
class Seat:
    owner: str


class Slotted:
    __slots__ = ("count", "unset")

    def __init__(self, count):
        self.count = count


class Unreadable:
    def __repr__(self):
        raise ValueError


def compared(old, new):
    return first_differences(*(state_of(SimpleNamespace(a=each)) for each in (old, new)))


@pytest.mark.parametrize(
    ("old", "new", "lines"),
    [
        ({4: "x"}, {"4": "x"}, ["self.a[4]: 'x' -> missing", "self.a['4']: missing -> 'x'"]),
        ([Seat("ann")], [Seat("bob")], ["self.a[0].owner: 'ann' -> 'bob'"]),
        (Seat("ann"), {"owner": "ann"}, ["self.a: Seat(owner='ann') -> {'owner': 'ann'}"]),
        (Slotted(1), Slotted(2), ["self.a.count: 1 -> 2"]),
        ({2, 1}, [1, 2], ["self.a: {1, 2} -> [1, 2]"]),
        (set(), {1: 2}.items(), ["self.a: set() -> [(1, 2)]"]),
        ({*range(99)}, {*range(100)}, ["self.a[99]: missing -> 99"]),
        (defaultdict(int), {}, ["self.a: defaultdict() -> {}"]),
        (ServiceCall(path="a  b"), ServiceCall(path="a b"), ["self.a.path: 'a  b' -> 'a b'"]),
        (None, FieldMask(paths=["k"]), ["self.a: None -> FieldMask(paths=['k'])"]),
        (Duration(seconds=1), Duration(), ["self.a.seconds: 1 -> 0"]),
        (
            ServiceCall(),
            ServiceCall(metadata=[{}]),
            ["self.a.metadata[0]: missing -> Header(key='', value=b'')"],
        ),
        (FieldDescriptorProto(), FieldDescriptorProto(type=8), ["self.a.type: missing -> 'TYPE_BOOL'"]),
        (Unreadable(), 1, ["self.a: ? -> 1"]),
        ([0] * 6, [1] * 6, [*(f"self.a[{index}]: 0 -> 1" for index in range(4)), "and 2 more"]),
    ],
)
def test_names_what_differs(old, new, lines):
    assert compared(old, new) == lines


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ((1, (2,)), [1, [2]]),
        ({1: 1, 2: 2}, {2: 2, 1: 1}),
        (datetime(2020, 1, 1, tzinfo=UTC), datetime(2020, 1, 1, tzinfo=timezone(timedelta(0), "Z"))),
        (threading.Lock(), threading.Lock()),
        (logging.getLogger(), logging.getLogger()),
    ],
)
def test_accepts_harmless_differences(old, new):
    assert compared(old, new) == []


def test_shows_where_long_values_differ():
    (line,) = compared("x" * 500 + "1" + "y" * 500, "x" * 500 + "2" + "y" * 500)
    assert "x1y" in line
    assert "x2y" in line
    assert len(line) < 250


def test_ends_at_cycles():
    machine = SimpleNamespace(items=[], time_ms=5, hook=print)
    machine.items += [machine, machine.items]
    assert str(state_of(machine)) == "(items=[self, self.items])"


@pytest.mark.parametrize("value", [[[0] * 100], bytes(100_000)])
def test_gives_up_on_a_large_state(value):
    with pytest.raises(TooLarge):
        state_of(SimpleNamespace(a=value), 100)


def shown(containing="", **attributes):
    return lines_of_state(state_of(SimpleNamespace(**attributes)), containing)


def test_an_object_appears_at_its_shortest_path():
    seat = Seat("ann")
    assert shown(rows=[[seat]], by_number={4: seat}) == [
        "self.rows = [[self.by_number[4]]]",
        "self.by_number = {4: Seat(owner='ann')}",
    ]


def test_a_small_immutable_value_is_repeated():
    price = (Decimal("1.50"), frozenset({"net"}))
    text = "(Decimal('1.50'), frozenset('net'))"
    assert shown(a=price, b=price, c={price: 1}) == [
        f"self.a = {text}",
        f"self.b = {text}",
        f"self.c = {{{text}: 1}}",
    ]


@pytest.mark.parametrize("double", [lambda part: (part, part), lambda part: frozenset({part, (part,)})])
def test_shared_immutable_values_do_not_multiply(double):
    value = "core"
    for _ in range(60):
        value = double(value)
    text = "".join(shown(a=value))
    assert "core" in text
    assert len(text) < 20_000


def test_sharing_is_no_difference_but_another_object_is():
    ann, bob = Seat("ann"), Seat("bob")
    assert compared([ann, ann], [Seat("ann"), Seat("ann")]) == []
    assert compared([ann, bob, ann], [ann, bob, bob]) == ["self.a[2]: self.a[0] -> self.a[1]"]
    assert compared([ann, ann], [bob, bob]) == ["self.a[0].owner: 'ann' -> 'bob'"]


def test_keys_that_look_alike_lose_no_entry():
    assert shown(a={Slotted(1): "x", Slotted(1): "y"}, b={Slotted(2), Slotted(1), Slotted(1)}) == [
        "self.a = {items()=[(Slotted(count=1), 'x'), (Slotted(count=1), 'y')]}",
        "self.b = {Slotted(count=1), Slotted(count=1), Slotted(count=2)}",
    ]


class Order(pydantic.BaseModel, extra="allow"):
    item: str = "kettle"
    _courier: str = "pigeon"


class Discreet:
    courier: str

    def __repr__(self):
        return "Discreet"


class InheritsSlots(Slotted):
    __slots__ = ("more",)


@dataclass
class Parcel:
    weight: int = 1

    @cached_property
    def label(self):
        return "cached"


def having(value, **attributes):
    for name, each in attributes.items():
        setattr(value, name, each)
    return value


@pytest.mark.parametrize(
    "value",
    [
        Order(),
        having(Order(wrapping="pigeon"), _courier=""),
        having(Discreet(), courier="pigeon"),
        having(InheritsSlots("pigeon"), more=1),
        having(Parcel(), undeclared="pigeon"),
        {Slotted("pigeon"): 1},
        [1 << 20_000, "pigeon"],
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_search_finds_whatever_a_dump_has(value):
    (line,) = shown("PIGEON", a=value)
    assert "'pigeon'" in line


@pytest.mark.parametrize("text", ["C:\\temp", 'Ann\'s "shop"'])
def test_a_search_finds_a_text_that_repr_escapes(text):
    assert shown(text, a=[text]) == [f"self.a[0] = {text!r}"]


def test_a_cached_property_is_no_state():
    parcel = Parcel()
    assert parcel.label
    assert compared(parcel, Parcel()) == []


@pytest.mark.parametrize("path", ["rows[1][0].owner", "[1][0]", "1][0].own"])
def test_a_search_finds_a_path(path):
    (line,) = shown(path, rows=[[Seat("ann")], [Seat("bob")]])
    assert "bob" in line


def test_a_lack_of_memory_is_not_hidden():
    class Huge:
        def __repr__(self):
            raise MemoryError

    for value in (Huge(), {Huge(): 1}):
        with pytest.raises(MemoryError):
            shown(a=value)
