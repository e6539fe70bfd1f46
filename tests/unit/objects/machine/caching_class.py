"""A replicated class that caches values in several ways."""

from functools import cache, cached_property, lru_cache

import pytest

from paxos_rsm.objects import Replicated, command, query


class OtherPackagesProperty:
    def __init__(self, function):
        self.function = function

    def __get__(self, instance, _owner):
        return self if instance is None else instance.__dict__.setdefault("foreign", self.function(instance))


@cache
def first_of(raffle):
    return min(raffle.guests, default="nobody")


class Raffle(Replicated):
    guests: list[str]
    winners: list[str]

    def __init__(self):
        vars(self).update(known={}, lazy=None)

    def _first(self):
        return min(self.guests, default="nobody")

    kept = cached_property(_first)
    foreign = OtherPackagesProperty(_first)
    recent = lru_cache(8)(_first)
    stacked = property(cache(_first))

    def _by(self, way):
        match way:
            case "recent":
                return self.recent()
            case "function":
                return first_of(self)
            case "by hand":
                return vars(self).setdefault("by_hand", self._first())
            case "in a dict":
                return self.known.setdefault("first", self._first())
            case "instead of None":
                object.__setattr__(self, "lazy", self.lazy or self._first())
                return self.lazy
        return getattr(self, way)

    @command
    def enter(self, guest: str) -> None:
        self.guests.append(guest)

    @command
    def draw(self, way: str) -> str:
        self.winners.append(self._by(way))
        return self.winners[-1]

    @query
    def favourite(self, way: str) -> str:
        return self._by(way)


WAYS = pytest.mark.parametrize(
    "way", ["kept", "foreign", "recent", "stacked", "function", "by hand", "in a dict", "instead of None"]
)
