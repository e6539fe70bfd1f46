"""Disks that need up to 16 election time-outs for a sync: who leads, and whether writes go on."""

import pytest

from paxos_rsm.testing.protocol_sim.scenario import ELECTION_TICKS, TICK_UNITS, UNIT_S
from tests.support.forms import short_or_long
from tests.unit.testing.protocol_sim.helpers import answered, busy, the_leader, until

TIMEOUT_UNITS = ELECTION_TICKS * TICK_UNITS
SYNCS = short_or_long([0.2, 3.3], [0.2, 1, 3.3, 16])
"""Average duration of a sync, in election time-outs of 600 ms: from 0.1 to 10 seconds."""


def slowed(sync_timeouts, *, slow, servers=3):
    """Returns a cluster in use with this many slow disks, that of the leader first, and its leader."""
    simulation = busy(servers=servers)
    leader = the_leader(simulation)
    for server in sorted(simulation.servers.values(), key=lambda each: each is not leader)[:slow]:
        server.disk.sync_s = int(sync_timeouts * TIMEOUT_UNITS) * UNIT_S
    return simulation, leader


def writes_go_on(simulation, sync_timeouts):
    """Waits for three more answers, for at most 30 syncs."""
    client = simulation.clients[0]
    wanted = client.answered + 3
    until(
        simulation, lambda: client.answered >= wanted, ticks=int(30 * max(1, sync_timeouts) * ELECTION_TICKS)
    )


@pytest.mark.parametrize("slow", [2, 3])
@pytest.mark.parametrize("sync_timeouts", SYNCS)
def test_writes_go_on_at_the_pace_of_the_disks_under_the_same_leader(sync_timeouts, slow):
    simulation, leader = slowed(sync_timeouts, slow=slow)
    ballot = leader.replica.node.proposer.ballot
    writes_go_on(simulation, sync_timeouts)
    assert {server.replica.node.leader for server in simulation.servers.values()} == {(leader.node, ballot)}


@pytest.mark.parametrize("sync_timeouts", SYNCS[1:])
def test_each_server_knows_that_slow_disks_hold_up_all_writes(sync_timeouts):
    simulation, _ = slowed(sync_timeouts, slow=2)
    nodes = [server.replica.node for server in simulation.servers.values()]
    assert not any(node.is_held_up for node in nodes)
    until(
        simulation,
        lambda: all(node.is_held_up for node in nodes),
        ticks=int(3 * sync_timeouts * ELECTION_TICKS),
    )


@pytest.mark.parametrize("sync_timeouts", SYNCS)
def test_a_single_slow_disk_does_not_slow_the_cluster(sync_timeouts):
    """``answered`` fails unless 200 results arrive within its usual limit of ticks."""
    simulation, _ = slowed(sync_timeouts, slow=1)
    answered(simulation, simulation.clients[0], 200)


@pytest.mark.parametrize("sync_timeouts", SYNCS)
def test_a_killed_leader_is_replaced_although_every_disk_is_slow(sync_timeouts):
    simulation, leader = slowed(sync_timeouts, slow=3)
    leader.kill()
    writes_go_on(simulation, sync_timeouts)
