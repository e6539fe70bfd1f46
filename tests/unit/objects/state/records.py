"""Record classes that objects store and lend to their methods."""

from dataclasses import dataclass, field
from functools import cached_property
from typing import Generic, NotRequired, TypedDict, TypeVar

T = TypeVar("T")


@dataclass
class Account:
    balance: int = 0
    entries: list[int] = field(default_factory=list)

    @cached_property
    def total(self):
        return sum(self.entries)

    def book(self, amount):
        self.balance += amount
        self.entries.append(amount)


@dataclass
class Savings(Account):
    rate: float = 0.1


@dataclass(slots=True)
class Box(Generic[T]):
    content: T


class Post(TypedDict):
    title: str
    replies: NotRequired[list["Post"]]
