"""Values are encoded as by servers that do not know new fields and members."""

from collections import deque
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

import msgspec
import pytest

from paxos_rsm.objects.machine.replay.field_filter import FieldFilter, NotYet


class Colour(Enum):
    RED, BLUE = "red", "blue"


@dataclass(frozen=True)
class Job:
    id: int
    colour: Colour = Colour.RED
    priority: int = 3


class Pair(NamedTuple):
    first: Job
    second: int = 2


class Point(msgspec.Struct, frozen=True, array_like=True, tag="p"):
    x: int
    y: int = 0


class Named(msgspec.Struct, frozen=True, tag="n"):
    name: str
    more: int = 0


FILTER = FieldFilter({Job: ["priority"], Point: ["y"], Named: ["more"]}, {Colour: {"RED"}})
JOB = {"id": 1, "colour": "red"}


@pytest.mark.parametrize(
    ("value", "encoded"),
    [
        (Job(1, priority=9), JOB),
        ([Job(1)], [JOB]),
        ({"x": deque([Job(1)])}, {"x": [JOB]}),
        (frozenset([Job(1)]), [JOB]),
        ((Pair(Job(1)), 5), [[JOB, 2], 5]),
        (Point(4, 5), ["p", 4]),
        (Named("a", 5), {"type": "n", "name": "a"}),
        ((None, "text", 2.5), [None, "text", 2.5]),
    ],
)
def test_new_fields_are_left_out(value, encoded):
    found = msgspec.msgpack.encode(FILTER(value), enc_hook=list)
    assert msgspec.msgpack.decode(found) == encoded


def test_a_new_member_of_an_enum_is_refused():
    with pytest.raises(NotYet, match=r"not all servers have Colour.BLUE"):
        FILTER([Job(1, Colour.BLUE)])


def test_filtering_does_not_change_the_encoding_of_a_field_that_got_its_default():
    """msgspec encodes a default that it has filled in only for some classes. Servers must not differ in this."""
    decoded = msgspec.msgpack.decode(msgspec.msgpack.encode({"id": 1}), type=Job)
    members = FieldFilter({}, {Colour: {"RED"}})
    assert msgspec.msgpack.encode(members(decoded)) == msgspec.msgpack.encode(decoded)
