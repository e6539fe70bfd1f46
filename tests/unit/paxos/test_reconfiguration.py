"""Changes of the members while the cluster runs.

Node n has the member id 100 + n. ``change_replies`` maps a request id to (message, reason).

``led()`` is a cluster of three that host 1 leads, with slot 1 decided. ``settle`` delivers all messages. ``take``
removes messages in flight. ``hand(sender, to, message)`` delivers one message. ``calm`` ticks without elections.
``coup`` forces an election. ``stand`` starts a regular election. ``read(host, read_id)`` starts a read.
``host.reads`` maps its id to the granted slot, or to None if it must be repeated.
"""

from dataclasses import replace

from paxos_rsm.paxos.configuration_changes import (
    AddMember,
    PromoteMember,
    Reason,
    RemoveMember,
    UpdateMember,
)
from paxos_rsm.paxos.membership import Member
from paxos_rsm.paxos.messages import (
    Accept,
    CatchUpReply,
    ChangeReply,
    ChangeRequest,
    Heartbeat,
    HeartbeatReply,
    Prepare,
)
from paxos_rsm.paxos.proposer import Phase
from paxos_rsm.paxos.types import Ballot
from tests.unit.paxos.harness import SETTINGS, Cluster, coming, led


def ask(cluster, number, request_id, change):
    """Requests a membership change at host ``number``, and delivers all messages."""
    cluster.change(number, request_id, change)
    cluster.settle()


def with_learner(cluster, leader, number, promote=False):
    """Adds a member, which joins and catches up."""
    ask(cluster, leader, number, AddMember(coming(number, promote)))
    cluster.add(number)
    cluster.introduce(leader)
    cluster.settle()
    cluster.calm(6)


# ---- in --------------------------------------------------------------------------------------------------------


def test_a_pending_member_is_sent_nothing():
    cluster = led()
    ask(cluster, 1, 1, AddMember(coming(4)))
    assert cluster.node(1)._core.others == [2, 3]
    cluster.run(2)
    assert all(to != 0 for _, to, _ in cluster.wire)


def test_a_joining_server_does_not_vote_before_it_knows_the_genesis_entry():
    cluster = led()
    ask(cluster, 1, 1, AddMember(coming(4, promote=False)))
    cluster.add(4)
    cluster.introduce(1)
    cluster.settle_but(CatchUpReply)
    cluster.propose(1, b"a")
    cluster.settle_but(CatchUpReply)
    assert not cluster.hosts[4].disk.votes

    cluster.settle()
    cluster.calm(4)
    assert cluster.hosts[4].frames() == [b"a"]


def test_of_two_processes_that_say_they_are_the_same_member_the_first_wins():
    cluster = led()
    ask(cluster, 1, 1, AddMember(coming(4)))
    node = cluster.node(1)
    first = node.reconfiguration.joined(Member(44, 104, "n4", "http://n4:2380"))
    second = node.reconfiguration.joined(Member(45, 104, "n4", "http://n4:2380"))
    cluster.turn(1)
    cluster.settle()
    assert cluster.node(2).configuration.everybody == {1, 2, 3, 44}

    replies = cluster.hosts[1].change_replies
    assert replies[first] == ("", Reason.DONE)
    assert replies[second][1] == Reason.ALREADY_JOINED


def test_a_learner_is_promoted_by_hand_once_it_has_caught_up():
    cluster = led()
    ask(cluster, 1, 1, AddMember(coming(4, promote=False)))
    ask(cluster, 1, 2, PromoteMember(104))
    assert cluster.hosts[1].change_replies[2][1] == Reason.NOT_JOINED

    # It joins, but the leader does not hear it.
    cluster.add(4)
    cluster.cut = {(4, 1)}
    cluster.introduce(1)
    cluster.settle()
    ask(cluster, 1, 3, PromoteMember(104))
    assert cluster.hosts[1].change_replies[3][1] == Reason.LEARNER_NOT_READY

    # It catches up.
    cluster.heal()
    cluster.calm(8)
    ask(cluster, 1, 4, PromoteMember(104))
    assert cluster.node(1).configuration.nodes == {1, 2, 3, 4}


def test_one_server_becomes_two_and_one_again():
    cluster = Cluster(1)
    cluster.elect()
    with_learner(cluster, 1, 2, promote=True)
    cluster.run(20)
    assert cluster.node(1).configuration.nodes == cluster.node(2).configuration.nodes == {1, 2}

    leader = cluster.elect()
    ask(cluster, leader, 9, RemoveMember(101))
    cluster.run(30)
    assert cluster.hosts[1].stopped
    assert cluster.leaders() == [2]

    cluster.propose(2, b"alone")
    cluster.run(2)
    assert b"alone" in cluster.hosts[2].frames()


# ---- out -------------------------------------------------------------------------------------------------------


def test_a_server_that_was_removed_while_down_deposes_no_leader_and_stops():
    cluster = led()
    cluster.crash(3)
    ask(cluster, 1, 1, RemoveMember(103))
    cluster.restart(3)
    cluster.coup(3)
    ballot = cluster.node(1).proposer.ballot
    cluster.settle()
    assert cluster.node(1).proposer.leading
    assert cluster.node(1).proposer.ballot == ballot
    assert cluster.node(2).acceptor.promised == ballot

    cluster.calm(8)
    assert cluster.hosts[3].stopped


def test_a_ballot_is_not_refused_by_an_acceptor_whose_own_configuration_is_older():
    """Server 4 votes since a change that 3 does not know yet. Server 3 still promises it."""
    cluster = led()
    with_learner(cluster, 1, 4)
    cluster.partition({1, 2, 4}, {3})
    ask(cluster, 1, 9, PromoteMember(104))
    cluster.calm(2)
    assert cluster.node(4).configuration.nodes == {1, 2, 3, 4}
    assert cluster.node(3).configuration.nodes == {1, 2, 3}

    cluster.heal()
    cluster.coup(4)
    cluster.settle_but(Prepare)
    for sender, to, message in cluster.take(Prepare, 4, 3):
        cluster.hand(sender, to, message)
    assert cluster.node(3).acceptor.promised.node == 4


# ---- one at a time (rule 10) -----------------------------------------------------------------------------------


def test_a_new_leader_decides_an_entry_of_its_own_ballot_before_it_changes_anything():
    cluster = Cluster(3)
    cluster.stand(1)
    cluster.settle_but(Accept)
    cluster.change(1, 1, UpdateMember(103, "http://elsewhere:2380"))
    assert cluster.leaders() == [1]
    assert set(cluster.node(1).proposer.leading.in_flight) == {1}
    cluster.settle()
    assert cluster.oracle.changes[1][0] == 2


def test_a_request_that_is_asked_again_is_carried_out_once_also_by_another_leader():
    cluster = led()
    change = AddMember(coming(4))
    ask(cluster, 1, 5, change)
    cluster.change(1, 5, change)
    cluster.turn(1)
    assert cluster.hosts[1].change_replies[5] == ("", Reason.DONE)

    # The request is repeated at the new leader and at the other survivor, ``5 - leader``.
    cluster.crash(1)
    cluster.elect()
    leader = cluster.leaders()[0]
    ask(cluster, leader, 5, change)
    ask(cluster, 5 - leader, 5, change)
    assert cluster.hosts[5 - leader].change_replies[5] == ("", Reason.DONE)

    # Only the genesis entry and one change were decided.
    assert len(cluster.oracle.changes) == 2


def test_a_change_that_a_dead_leader_proposed_is_decided_by_the_next_or_never():
    cluster = led()
    cluster.change(1, 5, AddMember(coming(4)))
    for sender, to, message in cluster.take(Accept, to=2):
        cluster.hand(sender, to, message)
    cluster.wire.clear()
    cluster.crash(1)
    cluster.elect()
    cluster.run(2)
    leader = cluster.leaders()[0]
    assert len(cluster.oracle.changes) == 2

    ask(cluster, leader, 5, AddMember(coming(4)))
    assert len(cluster.oracle.changes) == 2


def test_a_live_voter_is_not_removed_where_the_rest_would_be_no_quorum():
    cluster = led()
    cluster.crash(3)
    cluster.calm(SETTINGS.election_ticks + 2)
    ask(cluster, 1, 1, RemoveMember(102))
    sentence, reason = cluster.hosts[1].change_replies[1]
    assert reason == Reason.NOT_ENOUGH_STARTED
    assert "1 can be reached" in sentence

    ask(cluster, 1, 2, RemoveMember(103))
    assert cluster.node(1).configuration.nodes == {1, 2}


def test_a_candidate_that_learns_that_it_was_removed_gives_up():
    cluster = led()
    cluster.partition({1, 2}, {3})
    ask(cluster, 1, 9, RemoveMember(103))
    cluster.coup(3)
    entries = tuple(sorted(cluster.oracle.chosen.items()))
    cluster.hand(1, 3, CatchUpReply(Ballot(1, 1), entries, entries[-1][0]))
    assert cluster.node(3).proposer.phase is Phase.IDLE
    assert not cluster.node(3).may_lead


# ---- over a hop ------------------------------------------------------------------------------------------------


def test_a_request_goes_over_one_hop_and_its_refusal_comes_back_the_same_way():
    cluster = led()
    cluster.only((1, 2), (2, 3))
    cluster.calm(SETTINGS.election_ticks + 2)
    ask(cluster, 3, 7, RemoveMember(199))
    assert cluster.hosts[3].change_replies[7][1] == Reason.MEMBER_NOT_FOUND
    cluster.hand(3, 2, ChangeRequest(8, RemoveMember(199), hops=1))
    assert [m.reason for _, _, m in cluster.take(ChangeReply)] == [Reason.UNAVAILABLE]


def test_without_a_leader_a_request_is_to_be_asked_again():
    cluster = Cluster(3)
    cluster.change(1, 7, RemoveMember(102))
    assert cluster.hosts[1].change_replies[7][1] == Reason.UNAVAILABLE


def test_a_leader_that_steps_down_fails_the_pending_change_requests():
    cluster = led()
    cluster.propose(1, b"a")
    cluster.change(1, 7, RemoveMember(103))
    cluster.hand(2, 1, ChangeRequest(8, RemoveMember(103)))
    cluster.node(1).resign()
    cluster.turn(1)
    assert cluster.hosts[1].change_replies[7][1] == Reason.UNAVAILABLE
    assert [m.request_id for _, _, m in cluster.take(ChangeReply)] == [8]


def test_a_deposed_leader_does_not_answer_change_requests_from_its_stale_configuration():
    """The old leader would report that an added member is missing, or that a changed address has not changed."""
    cluster = led(3)

    # Host 2 takes over and changes the members. Host 1 still believes that it leads.
    cluster.partition({1}, {2, 3})
    cluster.coup(2)
    cluster.settle()
    cluster.change(2, 7, UpdateMember(103, peer_url="http://elsewhere:2380"))
    cluster.change(2, 8, AddMember(Member(0, 104, "n4", "http://n4:2380")))
    cluster.settle()
    assert cluster.leaders() == [1, 2]
    assert cluster.node(2).configuration != cluster.node(1).configuration

    # Host 1 gets requests that it could answer from its old configuration.
    cluster.change(1, 9, UpdateMember(103, peer_url="http://n3:2380"))
    cluster.change(1, 10, RemoveMember(104))
    cluster.settle()
    assert cluster.leaders() == [1, 2]
    assert cluster.hosts[1].change_replies == {}
    cluster.heal()
    cluster.run(3)
    assert cluster.leaders() == [2]
    assert {n: reason for n, (_, reason) in cluster.hosts[1].change_replies.items()} == {
        9: Reason.UNAVAILABLE,
        10: Reason.UNAVAILABLE,
    }


def test_a_read_that_waits_during_a_membership_change_is_confirmed_by_the_new_members():
    cluster = led()
    cluster.read(1, 5)
    cluster.take(HeartbeatReply)
    cluster.settle_but(HeartbeatReply, Heartbeat)
    old = cluster.take(HeartbeatReply) or [
        (2, 1, HeartbeatReply(cluster.node(1).proposer.ballot, cluster.node(1).reads.poll))
    ]
    cluster.take(Heartbeat)
    cluster.change(1, 7, RemoveMember(103))
    cluster.settle_but(Heartbeat, HeartbeatReply)
    cluster.hand(3, 1, replace(old[0][2]))
    assert 5 not in cluster.hosts[1].reads, "the answer of the removed member does not count"

    cluster.settle()
    assert cluster.hosts[1].reads[5] == cluster.node(1).decided_through
