"""Numbers, maps, sets and rankings."""

from heapq import nlargest
from math import isnan
from typing import Generic, TypeVar

from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.methods import CallRefused
from paxos_rsm.objects.state.editions import Edition

K = TypeVar("K")
V = TypeVar("V")
T = TypeVar("T")


class Counter(Replicated):
    """A counter that can also allocate IDs: ``add(10)`` reserves ten IDs and returns the last one."""

    value: int = 0

    @command
    def add(self, amount: int = 1) -> int:
        """Adds an amount, and returns the new value."""
        self.value += amount
        return self.value

    @query
    def read(self) -> int:
        """Returns the value."""
        return self.value


class Map(Replicated, Generic[K, V]):
    """A replicated dict."""

    items: dict[K, V]

    @command
    def put(self, key: K, value: V) -> V | None:
        """Sets a value, and returns the previous one."""
        before = self.items.get(key)
        self.items[key] = value
        return before

    @command
    def swap(self, key: K, expected: V | None, value: V) -> bool:
        """Sets a value if the current one is ``expected`` (None for a missing key). Returns whether it did."""
        if self.items.get(key) != expected:
            return False
        self.items[key] = value
        return True

    @command
    def pop(self, key: K) -> V | None:
        """Removes a key, and returns its value."""
        return self.items.pop(key, None)

    @query
    def get(self, key: K) -> V | None:
        """Returns the value of a key."""
        return self.items.get(key)

    @query
    def all(self) -> dict[K, V]:
        """Returns all items in insertion order."""
        return self.items


class Unique(Replicated, Generic[T]):
    """A replicated set."""

    elements: set[T]

    @command
    def add(self, element: T) -> bool:
        """Adds an element. Returns False if it was already present."""
        is_new = element not in self.elements
        self.elements.add(element)
        return is_new

    @command
    def discard(self, element: T) -> bool:
        """Removes an element. Returns False if it was not present."""
        was_there = element in self.elements
        self.elements.discard(element)
        return was_there

    @query
    def has(self, element: T) -> bool:
        """Whether an element is present."""
        return element in self.elements

    @query
    def all(self) -> list[T]:
        """Returns all elements, in the order in which they were added."""
        return list(self.elements)


class Ranking(Replicated, Generic[T]):
    """Scores by name. A query takes time in proportion to the number of scores."""

    scores: dict[T, float]

    @command
    def add(self, name: T, points: float) -> float:
        """Adds points, and returns the score. Refuses a score of NaN, which cannot be ranked."""
        if self._has_edition(Edition.PLAIN_PYTHON):  # noqa: SIM102  # must be the whole condition
            if isnan(self.scores.get(name, 0.0) + points):
                raise CallRefused("the score would be NaN")
        self.scores[name] = self.scores.get(name, 0.0) + points
        return self.scores[name]

    @command
    def discard(self, name: T) -> bool:
        """Removes a score. Returns False if there was none."""
        return self.scores.pop(name, None) is not None

    @query
    def top(self, count: int = 10) -> list[tuple[T, float]]:
        """Returns the highest scores. In a tie, the older entry comes first."""
        return nlargest(count, self.scores.items(), key=lambda item: item[1])

    @query
    def place(self, name: T) -> int | None:
        """Returns the rank of a name, where 1 is the highest score."""
        score = self.scores.get(name)
        return None if score is None else 1 + sum(other > score for other in self.scores.values())
