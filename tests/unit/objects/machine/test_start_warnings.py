"""A starting server names the attributes that only seem to work."""

import itertools
import logging
import re
from collections import Counter
from dataclasses import dataclass
from decimal import Decimal
from typing import ClassVar, NamedTuple
from uuid import UUID, uuid4

import pydantic

from paxos_rsm import recipes
from paxos_rsm.objects import Events, Packing, Replicated
from paxos_rsm.server.bootstrap.machine_loading import load_store


@dataclass
class Order:
    lines = []  # noqa: RUF012


class Point(NamedTuple):
    x: int = 0


class Model(pydantic.BaseModel):
    points: list[Point] = []


class Shop(Replicated):
    stock = {"bolt": 1}  # noqa: RUF012
    users: ClassVar[list[str]] = []
    ids, last, SEEN = itertools.count(), Order(), set()
    # These are fine.
    PRICES, rate, origin, log, packing = {"bolt": 1}, Decimal(1), Point(), logging.getLogger(), Packing()
    orders: list[Order | Model] = []  # noqa: RUF012
    sold: Events[int] = Events()

    def __init__(self):
        counts = Counter()
        self.counts: dict[str, int] = counts
        counts["lost"] += 1


class Room(Replicated):
    def __init__(self):
        self.code: UUID = uuid4()
        self.pin: int = self.random.randrange(1000)
        self.model: Model = Model()


def named_in(caplog):
    return [re.search(r"\w+\.(\w+)", each)[1] for each in caplog.messages]


def test_mutable_attributes_outside_the_state(caplog):
    load_store({"shop": Shop})
    assert sorted(named_in(caplog)) == ["SEEN", "counts", "ids", "last", "lines", "stock", "users"]


def test_random_initial_values_only_in_a_folder(caplog):
    load_store({"room": Room, "rooms/": Room})
    assert named_in(caplog) == ["code", "pin"]


def test_ready_made_objects_cause_no_warning(caplog):
    load_store({"counters/": recipes.Counter, "barriers/": recipes.Barrier, "limits/": recipes.RateLimiter})
    assert not caplog.messages
