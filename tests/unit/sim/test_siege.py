"""Sieges: a leader is replaced while other members may still hold for its lease."""

import pytest

from paxos_rsm.sim.scenario import TICK_UNITS
from tests.unit.sim.helpers import busy, formed, play, the_leader, wait_for_whole


def besieged(**changes):
    """Returns a cluster with a leader that was besieged once."""
    simulation = busy(client_units=TICK_UNITS, **changes)
    simulation.scenario = simulation.siege._scenario = simulation.scenario.but({"siege": 1.0})
    simulation.siege.begin()
    play(simulation, 2)
    simulation.siege._scenario = simulation.scenario.but({"siege": 0.0})
    assert simulation.stage.fired["siege"] == 1
    return simulation


@pytest.mark.parametrize("changes", [{"hold_ticks": 4}, {"quorum_reads": True}, {}])
def test_another_leads_in_the_end_and_all_is_well(changes):
    simulation = besieged(**changes)
    before = {server.replica.node.acceptor.promised for server in simulation.servers.values()}
    assert simulation.network.cuts
    play(simulation, 40)
    assert not simulation.network.cuts
    wait_for_whole(simulation)
    assert the_leader(simulation).replica.node.proposer.ballot > max(before)


def test_there_is_none_where_none_is_asked_for_nor_once_all_heals():
    for is_over in (False, True):
        simulation = formed(siege=float(is_over))
        simulation.weather.over = is_over
        simulation.siege.begin()
        play(simulation, 5)
        assert not simulation.stage.fired["siege"]
