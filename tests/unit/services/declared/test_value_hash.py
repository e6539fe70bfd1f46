"""The hash of a state's values ignores what correct members can differ in, and nothing else."""

import copy
import math
from collections import Counter, OrderedDict, defaultdict
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import pytest

from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.services.state.declared.value_hash import hash_of_values
from tests.support.till import Entry, stubs


@dataclass
class Link:
    value: Any = None
    next: Any = None


class Holder(ServiceMachine, stubs.TillServicer):
    state_classes = (Link, Entry)
    value: Any = None

    def Add(self, request, context):
        return request


def dump_of(value):
    holder = Holder()
    holder.value = value
    return holder.dump()


def ring(*values):
    links = [Link(each) for each in values]
    for link, following in zip(links, [*links[1:], links[0]], strict=True):
        link.next = following
    return links[0]


def chain(length, last):
    link = Link(last)
    for _ in range(length):
        link = Link(0, link)
    return link


def table(names):
    """Returns rows that point to their table."""
    rows = {}
    rows.update((name, Link(str(name), rows)) for name in names)
    return rows


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ({"a": 1, "$b": 2}, {"$b": 2, "a": 1}),
        ({1: "a", (2, 3): "b"}, {(2, 3): "b", 1: "a"}),
        (Counter("aab"), Counter("baa")),
        (Counter([1, 1, 2]), Counter([2, 1, 1])),
        (defaultdict(list, a=[1], b=[2]), defaultdict(list, b=[2], a=[1])),
        (math.nan, -math.nan),
        (table("ab"), table("ba")),
        (table([1, 2]), table([2, 1])),
        ([ring(1, 2)], [ring(1, 2, 1, 2)]),
    ],
)
def test_equal_values_with_other_dumps_have_one_hash(one, other):
    assert dump_of(one) != dump_of(other)
    assert hash_of_values(dump_of(one)) == hash_of_values(dump_of(other))


@pytest.mark.parametrize(
    "value",
    [
        [],
        [1],
        {},
        {"a": [1]},
        {1: 2},
        {3},
        Link(1),
        Entry(cents=1),
        OrderedDict(a=1),
        bytearray(b"x"),
        ring(1, 2, 3),
        chain(50, 1),
    ],
)
def test_a_shared_object_has_the_hash_of_its_copies(value):
    shared, copied = dump_of([value, value]), dump_of([value, copy.deepcopy(value)])
    assert shared != copied
    assert hash_of_values(shared) == hash_of_values(copied)


@pytest.mark.slow
def test_different_values_have_different_hashes():
    values = [
        *(
            None,
            "None",
            1,
            "1",
            Decimal(1),
            math.nan,
            math.inf,
            "\udc80",
            "a\nb",
            ["a", "b"],
            ["b", "a"],
            ("a", "b"),
        ),
        *(
            [[1], 2],
            [1, [2]],
            {},
            [],
            {"a": 1, "b": 2},
            {"a": 2, "b": 1},
            {1: 2},
            {2: 1},
            {1: 3, 2: 4},
            {1: 4, 2: 3},
        ),
        *(OrderedDict(a=1, b=1), OrderedDict(b=1, a=1), OrderedDict({1: 1, 2: 1}), OrderedDict({2: 1, 1: 1})),
        *({"value": 1}, {"$": "list", "value": []}, Link(1), Link(None, 1), Entry(cents=1), Entry(cents=2)),
        *(chain(3000, 1), chain(3000, 2), ring(*range(50)), ring(*range(49), 0), ring(1, 2), ring(2, 1)),
        *(table("ab"), table("ac"), list(table("ab").values()), list(table("ba").values())),
    ]
    assert len({hash_of_values(dump_of(each)) for each in values}) == len(values)


def test_a_shared_object_is_hashed_once():
    value = [1]
    for _ in range(200):
        value = [value, value]
    assert len(hash_of_values(dump_of(value))) == 16
