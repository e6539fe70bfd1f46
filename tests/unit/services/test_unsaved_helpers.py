"""A server refuses an unsaved attribute that refers to the declared state."""

import logging
from dataclasses import dataclass, field
from enum import Enum
from functools import cached_property, partial
from types import SimpleNamespace

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.grpcio import ServiceMachine
from tests.stage import simulated, staged
from tests.support.till import Entry, call_of, outcome, stubs

pytestmark = simulated


class Unit(Enum):
    CENT = 1


@dataclass(frozen=True)
class Currency:
    name: str


@dataclass
class Drawer:
    coins: list[int] = field(default_factory=list)


def shop_with(make_helper):
    class Shop(ServiceMachine, stubs.TillServicer):
        unsaved_attributes = ("helper", "unset", "listed")
        orders: dict[str, int]
        drawers: dict[str, Drawer]
        last: Entry = Entry()
        constants: tuple[Unit, Currency, str] = (Unit.CENT, Currency("EUR"), "text")

        def __init__(self):
            self.orders = {}
            self.drawers = {"top": Drawer()}
            self.helper = make_helper(self)

        @cached_property
        def listed(self):
            return SimpleNamespace(orders=self.orders)

        def Add(self, request, context):
            return request

    return Shop()


def closure_over(orders):
    return lambda: orders


@pytest.mark.parametrize(
    ("make_helper", "attribute"),
    [
        (lambda self: self.orders, "orders"),
        (lambda self: SimpleNamespace(tables=[{"orders": self.orders}]), "orders"),
        (lambda self: self.orders.setdefault, "orders"),
        (lambda self: self.orders.keys(), "orders"),
        (lambda self: partial(print, self.orders), "orders"),
        (lambda self: closure_over(self.orders), "orders"),
        (lambda self: lambda orders=self.orders: orders, "orders"),
        (lambda self: self.listed, "orders"),
        (lambda self: self.drawers["top"].coins, "drawers"),
        (lambda self: [self.last], "last"),
    ],
)
async def test_a_helper_must_not_keep_a_part_of_the_state(make_helper, attribute):
    with pytest.raises(ConfigError, match=rf"self\.helper .* self\.{attribute}.*cached_property"):
        async with staged(shop_with(make_helper)):
            pass


@pytest.mark.parametrize(
    "make_helper",
    [
        lambda self: SimpleNamespace(service=self, log=logging.getLogger("shop")),
        lambda self: [self.Add, lambda: self.orders],
        lambda self: self.constants,
        lambda self: dict(self.listed.orders),
    ],
)
async def test_a_helper_may_keep_the_service_copies_and_immutable_values(make_helper):
    async with staged(shop_with(make_helper)) as stage:
        assert outcome(await stage.server.submit(call_of("/till.Till/Add", cents=1))) == 1
