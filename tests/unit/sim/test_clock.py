"""Clocks of simulated servers never go back, and stay within the allowed drift."""

from itertools import pairwise

import pytest

from paxos_rsm.sim.clock import SimClock
from paxos_rsm.sim.scenario import TICK_UNITS, TICK_US
from paxos_rsm.sim.stage import Stage
from tests.unit.sim.helpers import pass_units, scenario

TICKS = 300


def read(drift_percent, step_units, seed=1, number=1):
    """Returns the time of a clock after each step."""
    stage = Stage(seed, False)
    clock = SimClock(stage, number, scenario(drift_percent=drift_percent))
    told = []
    for _ in range(TICKS * TICK_UNITS // step_units):
        pass_units(stage, step_units)
        told.append(clock.read_us())
    return told


def test_one_that_may_not_drift_tells_the_true_time():
    assert read(0, TICK_UNITS) == [tick * TICK_US for tick in range(1, TICKS + 1)]


@pytest.mark.parametrize("drift_percent", [10, 100])
def test_it_runs_as_fast_as_it_may_at_most_and_never_slower_than_time(drift_percent):
    most = TICK_US * (100 + drift_percent) // 100
    passed = [after - before for before, after in pairwise(read(drift_percent, TICK_UNITS))]
    assert min(passed) == TICK_US
    assert max(passed) == most
    assert len(set(passed)) > 5


def test_who_reads_it_and_how_often_changes_nothing():
    often, seldom = read(100, 50), read(100, TICK_UNITS)
    assert often[TICK_UNITS // 50 - 1 :: TICK_UNITS // 50] == seldom
    assert read(100, TICK_UNITS) == seldom
    assert read(100, TICK_UNITS, seed=2) != seldom
    assert read(100, TICK_UNITS, number=2) != seldom


def test_another_process_finds_it_anywhere_and_as_fast_as_it_was():
    stage = Stage(1, False)
    clock, other = SimClock(stage, 1, scenario()), SimClock(stage, 1, scenario())
    other.restart()
    before = other.read_us()
    assert before > 0
    pass_units(stage, TICK_UNITS)
    assert other.read_us() - before == clock.read_us() == TICK_US
    other.restart()
    assert other.read_us() != before + TICK_US
