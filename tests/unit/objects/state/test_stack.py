"""A call that overflows its caller's stack runs again on a large one."""

import gc
import os
import sys
import threading
from contextlib import suppress
from copy import deepcopy
from functools import lru_cache

import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.state.stack import CALLS_MAX, LARGE_STACK, is_on_dedicated_stack, retry_on_overflow
from tests.unit.objects.places import call, recursion_limit, with_frames_left
from tests.unit.objects.rounds import with_effects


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


def test_a_rerun_on_the_large_stack_restores_the_interpreter_settings():
    before = sys.getrecursionlimit(), threading.stack_size(), gc.isenabled()
    assert retry_on_overflow(plain, 20_000) == 19_999
    assert (sys.getrecursionlimit(), threading.stack_size(), gc.isenabled()) == before
    with pytest.raises(RecursionError):
        plain(20_000)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_process_gets_its_own_large_stack_thread():
    assert LARGE_STACK.run(is_on_dedicated_stack)
    if not (child := os.fork()):
        try:
            os._exit(0 if LARGE_STACK.run(is_on_dedicated_stack) and not is_on_dedicated_stack() else 1)
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0


@pytest.mark.slow
@pytest.mark.parametrize("way", ["plain", "comprehension"])
def test_a_round_reaches_the_documented_depth_and_changes_the_state_once(way):
    machine = with_effects(Diver)
    assert with_frames_left(200, lambda: call(machine, "dive", way, CALLS_MAX - 1)) == CALLS_MAX - 2
    with pytest.raises(CommandFailed, match="RecursionError"):
        call(machine, "dive", "plain", -1)  # recurses without end
    assert machine.object.dives == [CALLS_MAX - 1]
