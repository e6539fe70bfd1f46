"""The wait for a direct route. test_replica.py shows that lost frames are resent."""

import pytest

from paxos_rsm.paxos.messages import BULK_BYTES
from paxos_rsm.slot_log.replica.frames.router import LineState
from tests.unit.slot_log.replica.harness import SETTINGS, Servers


@pytest.mark.parametrize(("size", "waits"), [(1, False), (BULK_BYTES + 1, True)])
def test_only_bulk_data_waits_an_election_timeout_before_it_takes_a_relay(size, waits):
    servers = Servers(3, resend_ticks=1000)
    leader = servers.elect()
    client = servers.open(far := servers.others[0])
    servers.cut = {(far, leader), (leader, far)}
    client.submit(1, bytes(size))
    servers[far].peer_down(leader)
    servers.run(SETTINGS.election_ticks - 1)
    assert servers[far].node.route.next_hop == servers.others[1]
    assert bool(client.sink.answers) is not waits

    servers.run(SETTINGS.election_ticks)
    assert client.sink.answers


def test_the_wait_also_ends_without_any_route():
    servers = Servers(3)
    leader = servers.elect()
    client = servers.open(far := servers.others[0])
    servers.isolate(far)
    client.submit(1, bytes(BULK_BYTES + 1))
    servers[far].peer_down(leader)
    servers[far].peer_down(servers.others[1])
    servers.run()
    assert servers[far]._router.state is LineState.AWAITS_DIRECT_ROUTE

    servers.run(SETTINGS.election_ticks)
    assert servers[far]._router.state is LineState.MOVING
