"""Replicated classes with decorators and custom exceptions."""

import functools
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from enum import Enum
from uuid import UUID

import pydantic

from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from tests.unit.objects.rounds import as_released, begun


def with_old_log(cls):
    """Returns a machine for the class whose log is that of 0.2.0."""
    return begun(as_released(ObjectMachine(cls())))[0]


def at_most(limit):
    def decorate(method):
        @functools.wraps(method)
        def checked(self, amount, **named):
            if amount > limit:
                raise ValueError(f"more than {limit}")
            return method(self, amount, **named)

        return checked

    return decorate


def doubled(method):
    @functools.wraps(method)
    def twice(*arguments, **named):
        return 2 * method(*arguments, **named)

    return twice


def account(limit):
    """Returns an Account class with a balance of 100. Decorators limit withdrawals and double the results."""

    class Account(Replicated):
        balance: int = 100

        @doubled
        @at_most(limit)
        @command(raises=ValueError)
        @at_most(70)
        def withdraw(self, amount: int) -> int:
            self.balance -= amount
            return self.balance

        @command
        def later(self, amount: int) -> None:
            self.after(1, self.withdraw, amount)

        @doubled
        @query
        def read(self) -> int:
            return self.balance

    return Account


Account = account(50)


class Colour(Enum):
    RED = "red"


@dataclass(frozen=True)
class Item:
    name: str
    sizes: tuple[int, ...]


class ShopError(Exception): ...


class TooFew(ShopError):
    def __init__(self, item, *, missing):
        super().__init__(f"{missing} of {item} missing")
        self.item, self.missing = item, missing


class Slotted(ShopError):
    __slots__ = ("code",)

    def __init__(self, code):
        self.code = code

    def __str__(self):
        return f"code {self.code}"


@dataclass(frozen=True)
class Frozen(ShopError):
    item: Item
    colour: Colour


class Order(pydantic.BaseModel, frozen=True):
    count: int = pydantic.Field(gt=0)


class ValidationError(ValueError):
    """Other packages have such a class, too."""


ERRORS = [
    TooFew("bolt", missing=2),
    ValidationError("ours"),
    TooFew(Order(count=1), missing=1),
    TooFew(Item("nut", (1, 2)), missing={Decimal("1.50"): frozenset("ab"), UUID(int=1): [timedelta(1)]}),
    Slotted(None),
    Frozen(item=Item("nut", ()), colour=Colour.RED),
    KeyError((1, Colour.RED)),
    FileNotFoundError(2, "missing", "stock.txt"),
    OSError("plain"),
    UnicodeDecodeError("utf-8", b"\xff", 0, 1, "invalid"),
]


class Failing(Replicated):
    @command(raises=(ShopError, LookupError, OSError, ValueError))
    def fail(self, number: int) -> None:
        raise ERRORS[number]
