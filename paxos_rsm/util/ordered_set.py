"""A set with a reproducible order."""

from collections.abc import Iterator, MutableMapping, MutableSet
from typing import TypeVar
from weakref import WeakKeyDictionary

T = TypeVar("T")


class OrderedSet(MutableSet[T]):
    """A set that iterates in insertion order, and may change during an iteration. With ``weak``, it is a weak set.

    A built-in set orders most objects by their addresses. Acting on them in that order would make a simulator's seed
    give a different run in each process.
    """

    def __init__(self, *, weak: bool = False) -> None:
        self._items: MutableMapping[T, None] = WeakKeyDictionary() if weak else {}

    def __contains__(self, item: object) -> bool:
        return item in self._items

    def __iter__(self) -> Iterator[T]:
        return iter(list(self._items))

    def __len__(self) -> int:
        return len(self._items)

    def add(self, item: T) -> None:
        self._items[item] = None

    def discard(self, item: T) -> None:
        self._items.pop(item, None)
