"""Files that are deleted under running servers."""

import pytest

from paxos_rsm.testing.protocol_sim.deletions import TARGETS, Deletions
from tests.unit.testing.protocol_sim.helpers import answered, busy, follower, until, wait_for_whole


def with_snapshots():
    """Returns a cluster whose servers have snapshots, and a source of deletions."""
    simulation = busy()
    for server in simulation.servers.values():
        server.feed(server.snapshots.take)
    answered(simulation, simulation.clients[0], 5)
    return simulation, Deletions(simulation.network, simulation.oracle, "test")


@pytest.mark.parametrize("target", TARGETS)
def test_the_cluster_recovers_after_all_servers_lose_files_and_then_power(target):
    simulation, deletions = with_snapshots()
    servers = simulation.servers.values()
    for server in servers:
        deletions._delete_and_repair(server, target)
        server.crash()
    for server in servers:
        server.boot()
    wait_for_whole(simulation)
    assert simulation.env.fired["lost files noticed"] >= 3


def test_no_second_server_loses_files_until_the_first_has_rewritten_its_files():
    simulation, deletions = with_snapshots()
    server = follower(simulation)
    assert deletions._delete_and_repair_later(server, "log and snapshots")
    assert not any(deletions._delete_and_repair_later(other, "log") for other in simulation.servers.values())
    until(simulation, lambda: not server.corrupted, "the files are whole")
    server.crash()
    server.boot()
    wait_for_whole(simulation)
