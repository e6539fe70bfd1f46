"""Classes with what versions of Python parse, compile or print differently. Do not change them: see stored_forms/."""

import calendar
import re
from collections import deque
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from decimal import Decimal
from enum import Enum, auto
from typing import Annotated, Generic, Literal, NamedTuple, Optional, TypeVar

from msgspec import Meta, Struct

from paxos_rsm.objects import Events, Replicated, command, query

T = TypeVar("T")

HEART, ARROW, HARP = "\U0001fa77", "\u2fff", "\U0001fa89"  # new in Unicode 15, 15.1 and 16
WORD = re.compile(r"\w+|\\U0001fa77")


class SoldOut(Exception):
    item: str


class Mood(Enum):
    PLAIN = auto()
    FOND = HEART


class Shelf(NamedTuple):
    row: int
    height: float = 1.5


class Label(Struct, frozen=True):
    text: str = HARP


@dataclass(frozen=True)
class Closed:
    """An event without fields."""


@dataclass(frozen=True)
class Sold(Generic[T]):
    item: T


@dataclass(frozen=True, order=True)
class Item:
    name: str
    price: Decimal = Decimal(1)
    since: Optional[datetime] = None  # noqa: UP045
    tags: frozenset[str] = field(default_factory=frozenset)

    def line(self, width: int) -> str:
        """Returns a line of a bill.

        Python 3.13 removes the indentation of this text.
        """
        return f"{self.name:<{width}}{self.price:{width}.2f} {width=} {ARROW!r:.0}"


def format(text: str) -> str:
    return text.title()


class Shop(Replicated):
    items: dict[str, Item]
    shelves: set[Shelf]
    lines: deque[str]
    moods: dict[Mood, Label | Shelf | None]
    closings: list[Closed]
    sales: Events[Sold[str]] = Events(keep=5)

    @command
    def add(self, name: Annotated[str, Meta(description=HEART)], tags: frozenset[str]) -> Item:
        item = self.items[name] = Item(name, Decimal(len(name)) / 7, self.now, tags)
        self.shelves |= {Shelf(len(tag)) for tag in tags}
        self.moods[Mood.FOND if tags else Mood.PLAIN] = Label() if tags else Shelf(0)
        self.after(timedelta(hours=1).total_seconds(), self.close)
        return item

    @command(raises=SoldOut)
    def sell(self, name: str, sign: Literal["", "\U0001fa77"] = "") -> str:
        item = self.items.pop(name, None)
        if item is None:
            raise SoldOut(name)
        self.lines.append(replace(item, name=name + sign).line(12) + "\U0001fa89")
        self.sales.send(Sold(name))
        return self.lines[-1]

    @command
    def draw(self) -> tuple[list[str], int, float]:
        names = [name for name in self.items if WORD.match(name)]
        self.random.shuffle(names)
        drawn = self.random.sample(names, len(names) // 2) + self.random.choices(["a", "b", "c"], k=3)
        return drawn, self.random.randrange(10**12), self.random.random()

    @command
    def find(self, pattern: str) -> list[str]:
        try:
            return [name for name in self.items if re.match(pattern, name)]
        except re.error:
            return []

    @command
    def close(self) -> None:
        self.closings.append(Closed())

    @query
    def bill(self) -> list[str]:
        return list(self.lines)


class Rarities(Replicated):
    """What an earlier release stored for these, only the same interpreter can compute again."""

    @command
    def ruled(self, text: str) -> str:
        return f"{text:\N{EM DASH}>20}"

    @command
    def is_sunday(self) -> bool:
        return self.now.weekday() == calendar.SUNDAY


class Titles(Replicated):
    @command
    def titled(self, texts: list[str]) -> list[str]:
        def one(text: str) -> str:  # the code of its annotations has a variable `format` in Python 3.14
            return format(text)

        return list(map(one, texts))
