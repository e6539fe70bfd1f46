"""A replicated class whose commands reach the recursion limit."""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache

from paxos_rsm.objects import Replicated, command, query

CALLS = 10_000
CAUGHT = -1


def depth(levels):
    return levels and 1 + depth(levels - 1)


def depth_through_c(levels):
    return levels and 1 + sum(map(depth_through_c, [levels - 1]))


class Recursive(Replicated):
    runs: int = 0

    @command
    def plain(self, levels: int) -> int:
        self.runs += 1
        return depth(levels)

    @command
    def through_c(self, levels: int) -> int:
        self.runs += 1
        return depth_through_c(levels)

    @command
    def memoized(self, levels: int) -> int:
        self.runs += 1
        cached = lru_cache(lambda left: left and 1 + cached(left - 1))
        return cached(levels)

    @command
    def nested_commands(self, levels: int) -> int:
        return 1 + self.nested_commands(levels - 1) if levels else self.plain(0)

    @command
    def reraising(self, levels: int) -> int:
        try:
            return self.plain(levels)
        except RecursionError:
            raise
        except Exception:
            return CAUGHT

    @command
    def catching(self, levels: int) -> int:
        self.runs += 1
        with suppress(Exception):
            return depth(levels)
        return CAUGHT

    @command(raises=ValueError)
    def translating(self, levels: int) -> int:
        try:
            return self.plain(levels)
        except Exception as error:
            raise ValueError("translated") from error

    @command(raises=Exception)
    def declaring(self, levels: int) -> int:
        return self.plain(levels)

    @query
    def look(self, levels: int) -> int:
        return depth(levels)

    @query
    def look_catching(self, levels: int) -> int:
        with suppress(Exception):
            return depth(levels)
        return CAUGHT


DEEP_COMMANDS = ["plain", "through_c", "memoized", "nested_commands", "reraising", "declaring"]
