"""Reads that ask the acceptors, and when they ask the leader instead.

``settle`` delivers all messages. ``take`` removes messages in flight. ``hand(sender, to, message)`` delivers one
message. ``read(host, read_id)`` starts a read. ``host.reads`` maps its id to the granted slot, or to None if it
must be repeated.
"""

from dataclasses import replace

import pytest

from paxos_rsm.paxos.configuration_changes import AddMember
from paxos_rsm.paxos.membership import Member
from paxos_rsm.paxos.messages import Accept, Accepted, Decide, Heartbeat, ReadReply, ReadRequest
from paxos_rsm.paxos.types import Ballot
from tests.unit.paxos import harness
from tests.unit.paxos.harness import SETTINGS, Cluster, batch

ASKED = replace(SETTINGS, quorum_reads=1)


def led(count=3, phase2=0):
    """Returns a cluster with quorum reads that host 1 leads."""
    return harness.led(count, settings=ASKED, phase2=phase2)


def test_a_follower_asks_the_acceptors_and_waits_for_a_phase_1_quorum():
    cluster = led(5, phase2=2)
    cluster.submit(1, b"a")
    cluster.read(3, 7)
    requests = cluster.take(ReadRequest)
    assert [(to, message.accepted) for _, to, message in requests] == [
        (1, True),
        (2, True),
        (4, True),
        (5, True),
    ]

    for request in requests[1:3]:
        cluster.hand(*request)
    cluster.settle()
    assert cluster.hosts[3].reads == {}  # three of the four, counting itself

    cluster.hand(*requests[3])
    cluster.settle()
    assert cluster.hosts[3].reads == {7: 2}


@pytest.mark.slow
def test_the_leader_confirms_its_own_read_by_a_heartbeat_poll():
    cluster = led()
    cluster.read(1, 7)
    assert not cluster.take(ReadRequest)
    assert any(message.poll for _, _, message in cluster.take(Heartbeat))


def test_a_quorum_read_needs_no_leader():
    cluster = led()
    cluster.submit(1, b"a")
    cluster.crash(1)
    cluster.read(3, 7)
    cluster.settle()
    assert cluster.hosts[3].reads == {7: 2}


def test_a_quorum_read_waits_until_an_accepted_entry_is_known_to_be_decided():
    """The leader may have acknowledged the entry already."""
    cluster = led()
    cluster.propose(1, b"a")
    cluster.settle_but(Decide, Heartbeat)
    assert cluster.oracle.applied_through == 2

    cluster.read(3, 7)
    cluster.settle_but(Decide, Heartbeat)
    assert cluster.hosts[3].reads == {}

    cluster.settle()
    assert cluster.hosts[3].reads == {7: 2}


def test_a_reader_that_missed_an_accept_waits_for_the_slot_that_a_peer_reports():
    cluster = led()
    cluster.propose(1, b"a")
    cluster.take(Accept, to=3)
    cluster.settle_but(Decide, Heartbeat)
    cluster.take(Decide)
    cluster.take(Heartbeat)
    cluster.cut = {(1, 3), (3, 1)}
    cluster.read(3, 7)
    cluster.settle()
    assert cluster.hosts[3].reads == {}

    cluster.heal()
    cluster.run(1)
    assert cluster.hosts[3].reads == {7: 2}


def test_a_read_that_waits_for_a_vote_that_is_never_decided_fails_and_the_next_one_asks_the_leader():
    cluster = led()
    cluster.propose(1, b"a")
    cluster.take(Accept)

    # Node 2 alone votes in slot 9, which is never decided.
    lost = Accept(cluster.node(1).proposer.ballot, 9, batch(b"lost"), 1)
    cluster.oracle._proposed[9][lost.ballot] = lost.entry
    cluster.node(2).step(1, lost)
    cluster.turn(2)
    cluster.take(Accepted)

    # The read waits for slot 9, and then fails.
    cluster.read(3, 7)
    cluster.hand(*cluster.take(ReadRequest, to=2)[0])
    cluster.settle_but(Accepted)
    for _ in range(ASKED.retransmit_ticks):
        assert cluster.hosts[3].reads == {}
        cluster.tick(3)
    assert cluster.hosts[3].reads == {7: None}

    # The next read asks the leader.
    cluster.read(3, 8)
    assert [(to, message.accepted) for _, to, message in cluster.take(ReadRequest)] == [(1, False)]

    # After an election timeout, reads ask the acceptors again.
    for _ in range(ASKED.election_ticks):
        cluster.tick(3)
    cluster.read(3, 9)
    assert all(message.accepted for _, _, message in cluster.take(ReadRequest))


def test_a_read_must_be_repeated_if_the_members_change_before_the_replies():
    cluster = led()
    cluster.read(3, 7)
    requests = cluster.take(ReadRequest)
    cluster.change(1, 5, AddMember(Member(0, 109, "n9", "http://n9:2380", learner=True)))
    cluster.settle()
    assert cluster.node(3).decided_through == 2

    for request in requests:
        cluster.hand(*request)
    cluster.settle()
    assert cluster.hosts[3].reads == {7: None}


def test_only_valid_replies_of_voters_to_the_same_request_count():
    cluster = led()
    cluster.read(3, 7)
    [(_, _, first), _] = cluster.take(ReadRequest)
    cluster.read(3, 8)
    [(_, _, second), _] = cluster.take(ReadRequest)
    assert first.read_id != second.read_id
    cluster.hand(2, 3, ReadReply(first.read_id, 1))
    assert cluster.hosts[3].reads == {7: 1}
    cluster.hand(2, 3, ReadReply(first.read_id, 1))

    # Neither a reply without an index nor one of a non-member counts.
    cluster.hand(2, 3, ReadReply(second.read_id, 0))
    cluster.hand(77, 3, ReadReply(second.read_id, 1))
    assert cluster.hosts[3].reads == {7: 1}
    cluster.hand(1, 3, ReadReply(second.read_id, 1))
    assert cluster.hosts[3].reads == {7: 1, 8: 1}


def test_the_reported_index_includes_compacted_and_unreadable_slots():
    cluster = led()
    cluster.submit(1, b"a")
    cluster.snapshot(2)
    cluster.crash(2)
    cluster.restart(2)
    cluster.hand(3, 2, ReadRequest(5, 0, accepted=True))
    assert [message for _, _, message in cluster.take(ReadReply)] == [ReadReply(5, 2)]

    cluster.node(2).log.lose([9])
    cluster.hand(3, 2, ReadRequest(6, 0, accepted=True))
    assert [message for _, _, message in cluster.take(ReadReply)] == [ReadReply(6, 9)]


def test_a_read_before_the_genesis_entry_fails_without_a_request():
    cluster = Cluster(3, settings=ASKED)
    cluster.read(2, 7)
    assert cluster.hosts[2].reads == {7: None}
    assert not cluster.take(ReadRequest)
    assert cluster.node(2).acceptor.promised == Ballot(0, 0)
