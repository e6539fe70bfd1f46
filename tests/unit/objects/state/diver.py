"""A replicated class whose methods recurse to a given depth."""

import sys
from contextlib import suppress
from copy import deepcopy
from functools import lru_cache

from paxos_rsm.objects import Replicated, command, query
from tests.unit.objects.places import recursion_limit


def plain(levels):
    return 0 if levels == 1 else 1 + plain(levels - 1)


def in_comprehension(levels):
    return 0 if levels == 1 else 1 + sum([in_comprehension(levels - 1) for _ in "x"])


def through_c(levels):
    return 0 if levels == 1 else 1 + max([levels - 1], key=_noted)


def _noted(levels):
    return through_c(levels)


@lru_cache(None)
def memoized(levels: int):
    return 0 if levels == 1 else 1 + memoized(levels - 1)


WAYS = {"plain": plain, "comprehension": in_comprehension, "memoized": memoized, "through C": through_c}


class Diver(Replicated):
    dives: list[int]
    depths: dict[int, int]
    drawn: list[float]

    @command
    def dive(self, way: str, levels: int) -> int:
        self.dives.append(levels)
        self.drawn.append(self.random.random())
        return WAYS[way](levels)

    @command(raises=ValueError)
    def disguised(self, levels: int) -> int:
        try:
            return plain(levels)
        except RuntimeError as error:
            raise ValueError("too deep") from error

    @command
    def guarded(self, levels: int) -> int:
        self.dives.append(levels)
        with suppress(Exception):
            return plain(levels)
        return -1

    @command
    def resigning(self, levels: int) -> int:
        try:
            return plain(levels)
        except RecursionError:
            sys.exit()

    @command
    def bold(self, levels: int) -> int:
        with recursion_limit(200_000):
            return plain(levels)

    @command
    def descend(self, levels: int) -> None:
        self.depths[levels] = levels
        self.depths.pop(levels + 1, None)
        self.dives.insert(0, levels)
        if levels:
            self.descend(levels - 1)

    @command
    def copy(self, levels: int) -> int:
        value = []
        for _ in range(levels):
            value = [value]
        return len(deepcopy(value))

    @query
    def sound(self, levels: int) -> int:
        return plain(levels)
