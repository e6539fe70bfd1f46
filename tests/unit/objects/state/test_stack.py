"""A call that overflows its caller's stack runs again on a large one."""

import gc
import os
import sys
import threading

import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.objects.state.stack import CALLS_MAX, LARGE_STACK, is_on_dedicated_stack, retry_on_overflow
from tests.unit.objects.places import call, with_frames_left
from tests.unit.objects.rounds import with_effects
from tests.unit.objects.state.diver import Diver, plain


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
