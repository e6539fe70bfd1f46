"""Scenarios of the simulator: drawn from a seed, always valid, and changeable by name with ``but``."""

import math
import random

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import Timeout
from paxos_rsm.paxos.settings import Settings
from paxos_rsm.slot_log.codec.frames import timeouts_frame
from paxos_rsm.slot_log.replica.timing.timers import TIMEOUTS_MAX
from paxos_rsm.testing.engine.faults import MEMBER_FAULTS
from paxos_rsm.testing.protocol_sim.environment import SimEnvironment
from paxos_rsm.testing.protocol_sim.scenario import TICK_UNITS, Scenario

SEEDS = range(400)


def drawn(seed):
    """Returns the scenario of a seed."""
    env = SimEnvironment(seed, False)
    return Scenario.draw(env.rng_for("world")).with_reads(env.rng_for("reads"))


@pytest.fixture(scope="module")
def scenarios():
    """The scenarios of 400 seeds."""
    return [drawn(seed) for seed in SEEDS]


def test_a_scenario_depends_only_on_its_seed(scenarios):
    random.seed(1)
    again = [drawn(seed) for seed in SEEDS]
    assert again == scenarios
    assert len({repr(scenario) for scenario in scenarios}) > 0.9 * len(scenarios)


def test_each_size_each_fault_and_no_fault_at_all_are_drawn(scenarios):
    assert {scenario.servers for scenario in scenarios} == set(range(1, 8))
    assert any(scenario.phase2 for scenario in scenarios)
    for fault in MEMBER_FAULTS:
        assert {bool(scenario.rates[fault]) for scenario in scenarios} == {True, False}, fault
    fair = [scenario for scenario in scenarios if not any(scenario.rates.values())]
    assert any(not (w.loss or w.duplicate or w.late) and set(w.tick_units) == {TICK_UNITS} for w in fair)


def test_every_combination_of_read_modes_is_drawn(scenarios):
    ways = {(bool(scenario.hold_ticks), scenario.quorum_reads, scenario.reads_vary) for scenario in scenarios}
    assert len(ways) == 8  # three independent switches

    # A targeted partition (siege) needs other faults, and read leases or quorum reads.
    assert {bool(scenario.siege) for scenario in scenarios if scenario.hold_ticks} == {True, False}
    assert not any(
        w.siege for w in scenarios if not (w.hold_ticks or w.quorum_reads) or not any(w.rates.values())
    )


def test_but_changes_only_the_named_parameters():
    scenario = drawn(7)
    other = scenario.but({"loss": 0.25, "crash": 0.125, "late": 0, "fifo": not scenario.fifo})
    assert (other.loss, other.late, other.fifo) == (0.25, 0, not scenario.fifo)
    assert other.rates == {**scenario.rates, "crash": 0.125}
    assert (
        other.but({"loss": scenario.loss, "late": scenario.late, "fifo": scenario.fifo, **scenario.rates})
        == scenario
    )
    assert scenario.but({}) == scenario == drawn(7)
    assert scenario.but({"rates": {"kill": 0.5}, "crash": 0.25}).rates == {
        **scenario.rates,
        "kill": 0.5,
        "crash": 0.25,
    }


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"crashs": 0.1}, "no parameter 'crashs'; it has servers, "),
        ({"crash": "often"}, "crash of a scenario must be of the type float, not 'often'"),
        ({"servers": 0}, "servers of a scenario is 0; it must be from 1 to 9"),
        ({"servers": True}, "servers of a scenario must be of the type int, not True"),
        ({"fifo": 1}, "fifo of a scenario must be of the type bool, not 1"),
        ({"crash": 1.5}, "crash of a scenario is 1.5; it must be from 0 to 1"),
        ({"crash": math.nan}, "crash .* is nan; it must be from 0 to 1"),
        ({"duplicate": 10**400}, "duplicate .* it must be from 0 to 1"),
        ({"servers": 3, "tick_units": (1000,)}, "tick_units has 1 ticks for 3 servers"),
        ({"servers": 1, "tick_units": (0,)}, "tick_units .* is 0; it must be from 100 to 10000"),
        ({"servers": 1, "tick_units": ("long",)}, "tick_units .* is 'long'; it must be from 100 to 10000"),
        ({"rates": {"crashs": 0.1}}, "rates has an unknown fault 'crashs'; choose from crash, "),
        ({"rates": {"crash": 2}}, "crash .* is 2; it must be from 0 to 1"),
        ({"settings": Settings(window_slots=0)}, "window_slots is 0; it must be at least 1"),
        ({"servers": 3, "phase2": 4}, "a phase-2 quorum of 4 is impossible with 3 servers"),
    ],
)
def test_invalid_changes_are_refused(changes, says):
    with pytest.raises(ConfigError, match=says):
        drawn(1).but(changes)


def test_every_drawn_scenario_passes_validation(scenarios):
    for scenario in scenarios:
        fields = {name: getattr(scenario, name) for name in scenario.__dataclass_fields__}
        assert scenario.but(fields) == scenario


def test_with_many_leases_a_peer_accepts_all_expiries_of_one_tick(scenarios):
    frame = timeouts_frame([Timeout(lease, 1) for lease in range(1, TIMEOUTS_MAX + 1)])
    assert all(len(frame) < each.but({"grants": 0.7}).message_bytes_max for each in scenarios[:20])
