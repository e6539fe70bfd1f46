"""Reads that ask the acceptors, and when they ask the leader instead."""

from dataclasses import replace

from paxos_rsm.core.paxos.configuration_changes import AddMember
from paxos_rsm.core.paxos.membership import Member
from paxos_rsm.core.paxos.messages import Accept, Accepted, Decide, Heartbeat, ReadReply, ReadRequest
from paxos_rsm.core.paxos.types import Ballot
from tests.unit.core.paxos import harness
from tests.unit.core.paxos.harness import SETTINGS, Cluster, batch

ASKED = replace(SETTINGS, quorum_reads=1)


def led(count=3, phase2=0):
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


def test_the_leader_asks_in_its_own_way():
    cluster = led()
    cluster.read(1, 7)
    assert not cluster.take(ReadRequest)
    assert any(message.poll for _, _, message in cluster.take(Heartbeat))


def test_it_needs_no_leader():
    cluster = led()
    cluster.submit(1, b"a")
    cluster.crash(1)
    cluster.read(3, 7)
    cluster.settle()
    assert cluster.hosts[3].reads == {7: 2}


def test_it_waits_for_what_is_accepted_and_not_known_to_be_decided():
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


def test_one_that_missed_an_accept_hears_of_it_from_who_did_not():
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


def test_a_vote_of_which_nothing_came_gives_the_read_back_and_the_leader_is_asked():
    cluster = led()
    cluster.propose(1, b"a")
    cluster.take(Accept)
    lost = Accept(cluster.node(1).proposer.ballot, 9, batch(b"lost"), 1)
    cluster.oracle._proposed[9][lost.ballot] = lost.entry
    cluster.node(2).step(1, lost)
    cluster.turn(2)
    cluster.take(Accepted)
    cluster.read(3, 7)
    cluster.hand(*cluster.take(ReadRequest, to=2)[0])
    cluster.settle_but(Accepted)
    for _ in range(ASKED.retransmit_ticks):
        assert cluster.hosts[3].reads == {}
        cluster.tick(3)
    assert cluster.hosts[3].reads == {7: None}
    cluster.read(3, 8)
    assert [(to, message.accepted) for _, to, message in cluster.take(ReadRequest)] == [(1, False)]
    for _ in range(ASKED.election_ticks):
        cluster.tick(3)
    cluster.read(3, 9)
    assert all(message.accepted for _, _, message in cluster.take(ReadRequest))


def test_who_asked_the_members_of_yesterday_asks_again():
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


def test_only_answers_to_this_question_from_voters_that_say_something_count():
    cluster = led()
    cluster.read(3, 7)
    [(_, _, first), _] = cluster.take(ReadRequest)
    cluster.read(3, 8)
    [(_, _, second), _] = cluster.take(ReadRequest)
    assert first.read_id != second.read_id
    cluster.hand(2, 3, ReadReply(first.read_id, 1))
    assert cluster.hosts[3].reads == {7: 1}
    cluster.hand(2, 3, ReadReply(first.read_id, 1))
    cluster.hand(2, 3, ReadReply(second.read_id, 0))
    cluster.hand(77, 3, ReadReply(second.read_id, 1))
    assert cluster.hosts[3].reads == {7: 1}
    cluster.hand(1, 3, ReadReply(second.read_id, 1))
    assert cluster.hosts[3].reads == {7: 1, 8: 1}


def test_what_is_compacted_or_cannot_be_read_counts():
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


def test_nobody_asks_before_the_genesis_entry():
    cluster = Cluster(3, settings=ASKED)
    cluster.read(2, 7)
    assert cluster.hosts[2].reads == {7: None}
    assert not cluster.take(ReadRequest)
    assert cluster.node(2).acceptor.promised == Ballot(0, 0)
