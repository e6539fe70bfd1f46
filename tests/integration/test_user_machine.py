"""A user's state machine on real servers: every server serves it, also while a command takes long."""

import pytest

from tests.integration.clients import client_at
from tests.integration.waiting import eventually, leader_among, same_state, status_now

ELECTION_MS = 1_500
"""Milliseconds, long enough that a busy test machine causes no election."""
BUSY_MS = 3_500


@pytest.fixture(scope="module")
def cluster(new_shared_cluster):
    options = {"election-timeout": ELECTION_MS}
    cluster = new_shared_cluster(machine="tests.integration.busy_machine:Busy", options=options)
    cluster.start()
    return cluster


def test_what_one_server_adds_every_other_reads_at_once(cluster):
    clients = [client_at(server.endpoint) for server in cluster]
    for total, client in enumerate(clients * 4, 1):
        assert client.submit(b"1") == b"%d" % total
        assert [reader.query(b"") for reader in clients] == [b"%d" % total] * 3
    assert b"error" in clients[0].submit(b"seven")
    for client in clients:
        client.close()
    eventually(lambda: same_state(cluster), "equal states")


def test_a_slow_command_does_not_cost_the_leader_its_place(cluster):
    leader = cluster[eventually(lambda: leader_among(cluster), "leader")]
    # The leader announces a commit after it has executed the command itself, unless another server waits for it.
    with client_at(leader.endpoint) as client:
        total = int(client.submit(b"1"))
        before = status_now(leader)
        assert client.submit(b"%d" % BUSY_MS) == b"%d" % (total + BUSY_MS)
        client.submit(b"1")
    eventually(lambda: same_state(cluster), "equal states")
    after = status_now(leader)
    assert (after.leader, after.ballot) == (before.leader, before.ballot)
