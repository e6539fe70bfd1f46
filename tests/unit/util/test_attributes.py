import logging
import threading
from collections import defaultdict
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from types import SimpleNamespace

import pytest
from google.protobuf.descriptor_pb2 import FieldDescriptorProto
from google.protobuf.duration_pb2 import Duration
from google.protobuf.field_mask_pb2 import FieldMask

from paxos_rsm._proto.servicer_pb2 import ServiceCall
from paxos_rsm.util.states.compare import first_differences
from paxos_rsm.util.states.outline import TooLarge, state_of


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
    assert str(state_of(machine)) == "(items=[self, ...])"


@pytest.mark.parametrize("value", [[[0] * 100], bytes(100_000)])
def test_gives_up_on_a_large_state(value):
    with pytest.raises(TooLarge):
        state_of(SimpleNamespace(a=value), 100)
