"""A server refuses a new class whose attributes only seem to work."""

import itertools
import logging
import re
from collections import Counter
from dataclasses import dataclass
from decimal import Decimal
from types import MappingProxyType
from typing import ClassVar, NamedTuple
from uuid import UUID, uuid4

import pydantic
import pytest

from paxos_rsm import recipes
from paxos_rsm.errors import ConfigError
from paxos_rsm.objects import Events, Packing, Replicated, command
from paxos_rsm.server.bootstrap.machine_loading import load_store
from paxos_rsm.testing import InProcessCluster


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
    pair = (1, [])
    # These are fine.
    __RATES, names = {"bolt": 1}, MappingProxyType({})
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
    assert sorted(named_in(caplog)) == ["SEEN", "counts", "ids", "last", "lines", "pair", "stock", "users"]


def test_random_initial_values_only_in_a_folder(caplog):
    objects = load_store({"rooms/": Room, "room": Room}).objects
    assert named_in(caplog) == ["code", "pin"]
    assert [len(each.objections) for each in (objects["rooms/"], objects["room"])] == [2, 0]


ORDER_IDS = itertools.count(1)


def test_a_command_with_a_global_counter():
    class Numbering(Replicated):
        last: int = 0

        @command
        def order(self) -> None:
            self.last = next(ORDER_IDS)

    [objection] = load_store({"a": Numbering}).objects["a"].objections
    assert re.search(r"Numbering.order \(.*\.py:\d+\) uses ORDER_IDS", objection)


def test_a_constructor_that_shares_a_collection():
    class Sharing(Replicated):
        def __init__(self):
            self.first: list[int] = (both := [])
            self.second: list[int] = both

    [objection] = load_store({"a": Sharing}).objects["a"].objections
    assert "two places" in objection


def test_a_constructor_that_adds_a_stored_list_to_its_own():
    class Adding(Replicated):
        def __init__(self):
            self.first: list[int] = [1]
            own = alias = [0]
            alias += self.first
            self.second: list[int] = own

    [objection] = load_store({"a": Adding}).objects["a"].objections
    assert "list(self.items)" in objection


class Bag(Replicated):
    order: Order | None = None

    @command
    def put(self, name: str, value: int) -> None:
        self.__dict__[name] = value

    @command
    def put_all(self, values: dict[str, int]) -> None:
        [vars(self).update({name: value}) for name, value in values.items()]

    @property
    def cached(self):
        first = 1
        return max(first, self.__dict__.setdefault("number", 1))

    # These are fine.
    def fields(self):
        return vars(self.order), self.order.__dict__, (self, "__dict__")

    def __repr__(self):
        return repr(vars(self))


def test_methods_that_use_the_dict_of_the_object(caplog):
    load_store({"bag": Bag})
    assert sorted(named_in(caplog)) == ["cached", "lines", "put", "put_all"]


def till(mistake):
    """Returns a version of one class."""

    class Till(Replicated):
        if mistake == "totals":
            totals = Order()
        if mistake == "__dict__":
            put = Bag.put

        def __init__(self):
            self.token: str = str(uuid4()) if mistake == "token" else ""
            self.cents: int = 0

        @command
        def pay(self, cents: int) -> int:
            self.cents += cents
            return self.cents

    return Till


@pytest.mark.slow
@pytest.mark.parametrize("mistake", ["totals", "token", "__dict__"])
async def test_a_class_is_refused_until_the_cluster_uses_it(mistake, tmp_path):
    objects = {}
    cluster = InProcessCluster(1, machine=lambda: load_store(objects), directory=tmp_path)
    async with cluster, cluster.client() as client:
        await client.put("a", "b")
        await cluster["n1"].stop()
        objects["tills/"] = till(mistake)
        for _ in range(2):  # a refused start does not count as use
            with pytest.raises(ConfigError, match=mistake):
                await cluster["n1"].start()

        objects["tills/"] = till("")
        await cluster["n1"].start()
        assert await client.object(till(""), "tills/1").pay(1) == 1

        objects["tills/"] = till(mistake)
        await cluster["n1"].restart()
        await cluster["n1"].stop()
        (tmp_path / "n1" / "machine").unlink()
        await cluster["n1"].start()
        assert await client.object(till(""), "tills/1").pay(1) == 2


def test_ready_made_objects_cause_no_warning(caplog):
    load_store({"counters/": recipes.Counter, "barriers/": recipes.Barrier, "limits/": recipes.RateLimiter})
    assert not caplog.messages
