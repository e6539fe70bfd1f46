"""Distances between simulated servers."""

from paxos_rsm.sim.geography import CHANGE_UNITS_MAX, Geography
from paxos_rsm.sim.scenario import TICK_UNITS
from paxos_rsm.sim.stage import Stage
from tests.unit.sim.helpers import pass_units, scenario


def history(distance_units):
    """Returns the distance between two servers at each tick, and what one of them has measured."""
    stage = Stage(1, False)
    geography = Geography(stage, scenario(distance_units=distance_units))
    geography.connect([(1, 2)])
    seen = []
    while stage.now < 10 * CHANGE_UNITS_MAX:
        seen.append((geography.one_way_units(2, 1), geography.distance_ms(1, 2)))
        pass_units(stage, TICK_UNITS)
    return seen


def test_distances_change_and_a_server_learns_of_that_later():
    seen = history(1500)
    assert len({units for units, _ in seen}) > 3
    assert any(0 < ms < units // 2 for units, ms in seen)
    assert any(ms >= units // 2 > 0 for units, ms in seen)


def test_servers_in_one_rack_measure_no_distance_even_if_some_answers_are_late():
    assert not any(ms for _, ms in history(4)[10:])
