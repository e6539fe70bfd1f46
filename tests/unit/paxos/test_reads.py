"""Linearizable reads. The leader confirms them by a poll, a heartbeat that a quorum must answer.

``led()`` is a cluster of three that host 1 leads, with slot 1 decided. ``settle`` delivers all messages. ``take``
removes messages in flight. ``hand(sender, to, message)`` delivers one message. ``calm`` ticks without elections.
``coup`` forces an election. ``read(host, read_id)`` starts a read. ``host.reads`` maps its id to the granted slot,
or to None if it must be repeated.
"""

from paxos_rsm.paxos.configuration_changes import AddMember, PromoteMember
from paxos_rsm.paxos.messages import (
    Accept,
    Accepted,
    Decide,
    Heartbeat,
    HeartbeatReply,
    Prepare,
    ReadReply,
    ReadRequest,
)
from paxos_rsm.paxos.types import Ballot
from tests.unit.paxos.harness import SETTINGS, Cluster, coming, led

# ---- at a follower -----------------------------------------------------------------------------------------------


def test_an_answer_to_the_process_before_the_restart_grants_nothing():
    """The numbers of polls once began at 1 again after a restart, so an old answer matched a new poll."""
    # Keep back the reply to a read of host 2.
    cluster = led()
    cluster.read(2, 7)
    cluster.settle_but(HeartbeatReply, ReadReply)
    old = cluster.take(ReadReply)
    while not old:
        cluster.deliver()
        old = cluster.take(ReadReply)

    # Host 2 restarts and reads again. The old reply must not grant the new read.
    cluster.crash(2)
    cluster.submit(1, b"a")
    cluster.restart(2)
    cluster.run(2)
    cluster.read(2, 8)
    cluster.hand(*old[0])
    assert 8 not in cluster.hosts[2].reads
    cluster.settle()
    assert cluster.hosts[2].reads[8] == 2


def test_a_read_on_its_way_to_a_leader_that_is_gone_must_be_asked_again():
    cluster = led()
    cluster.read(2, 7)
    cluster.take(ReadRequest)
    cluster.node(2).peer_down(1)
    cluster.tick(2)
    assert cluster.hosts[2].reads == {7: None}


def test_without_a_way_to_the_leader_a_read_must_be_asked_again():
    cluster = Cluster(3)
    cluster.read(2, 7)
    assert cluster.hosts[2].reads == {7: None}


# ---- at the leader (rule 8) --------------------------------------------------------------------------------------


def reply(cluster, round_, ballot=None):
    """Returns the answer of a follower to a poll in the ballot that host 1 leads."""
    return HeartbeatReply(ballot or cluster.node(1).proposer.ballot, round_)


def test_a_read_index_is_granted_only_after_a_quorum_of_distinct_members_confirms():
    cluster = led(5)
    cluster.read(1, 7)
    for sender in (2, 2, 66, 77):
        cluster.hand(sender, 1, reply(cluster, 1))
    assert cluster.hosts[1].reads == {}
    cluster.hand(4, 1, reply(cluster, 1))
    assert cluster.hosts[1].reads == {7: 1}


def test_a_reply_to_a_later_round_counts_for_the_earlier_ones():
    cluster = led()
    for read_id in (7, 8, 9):
        cluster.read(1, read_id)
        cluster.read(1, 10 + read_id)  # waits at most a tick for the next poll
        cluster.tick(1)
    assert cluster.node(1).reads.poll == 4
    cluster.wire.clear()
    cluster.hand(2, 1, reply(cluster, 4))
    assert cluster.hosts[1].reads == dict.fromkeys((7, 8, 9, 17, 18, 19), 1)


def test_reads_of_one_turn_share_a_round_and_rounds_under_way_are_few():
    cluster = led()
    node = cluster.node(1)
    for read_id in range(10, 15):
        cluster.oracle.read_asked(read_id)
        node.read(read_id)
    cluster.turn(1)
    assert node.reads.poll == 1

    for read_id in range(20, 26):
        cluster.read(1, read_id)
        cluster.tick(1)
    assert node.reads.poll == SETTINGS.polls_max

    cluster.settle()
    assert len(cluster.hosts[1].reads) == 11
    assert node.reads.poll == SETTINGS.polls_max + 1


def asked(cluster, read_id):
    """Reads at host 1, and returns the members that are asked to confirm it."""
    cluster.read(1, read_id)
    return [to for _, to, message in cluster.wire if isinstance(message, Heartbeat) and message.poll]


def test_a_poll_asks_as_many_members_as_a_quorum_needs():
    """The first poll asks all members. Later ones ask only the quickest that form a quorum."""
    cluster = led(5)
    assert asked(cluster, 1) == [2, 3, 4, 5]
    cluster.wire.clear()
    for sender in (4, 2, 3, 5):
        cluster.hand(sender, 1, reply(cluster, 1))
    assert asked(cluster, 2) == [2, 4]

    cluster.settle()
    assert cluster.hosts[1].reads == {1: 1, 2: 1}
    cluster.tick(*[1] * SETTINGS.retransmit_ticks)
    cluster.wire.clear()
    assert asked(cluster, 3) == [2, 3, 4, 5], "from time to time another member may be quicker"


def test_flexible_quorums_need_fewer_confirmations():
    cluster = led(5, phase2=2)
    cluster.read(1, 1)
    cluster.settle()
    assert len(asked(cluster, 2)) == 1


def test_a_silent_member_costs_one_wait():
    cluster = led()
    cluster.read(1, 1)
    cluster.settle()

    # The only member that is asked does not answer, so the leader asks all.
    [silent] = asked(cluster, 2)
    other = 5 - silent
    cluster.take(Heartbeat)
    assert cluster.node(1).reads.unconfirmed == 2
    cluster.node(1).poll_all()
    cluster.turn(1)
    assert cluster.node(1).reads.unconfirmed == 0
    cluster.take(Heartbeat, to=silent)
    cluster.settle()
    assert cluster.hosts[1].reads == {1: 1, 2: 1}

    # Later polls avoid the silent member.
    assert asked(cluster, 3) == [2, 3], "this poll shows which member is quick"
    cluster.take(Heartbeat, to=silent)
    cluster.settle()
    assert asked(cluster, 4) == [other]


def test_new_members_are_asked():
    cluster = led()
    cluster.read(1, 1)
    cluster.settle()
    cluster.change(1, 1, AddMember(coming(4)))
    cluster.settle()
    assert asked(cluster, 2) == [2, 3]


def test_five_members_confirm_the_read_of_a_follower_by_a_poll():
    cluster = led(5)
    cluster.read(2, 7)
    cluster.settle_but(HeartbeatReply)
    assert cluster.hosts[2].reads == {}
    cluster.settle()
    assert cluster.hosts[2].reads == {7: 1}


def test_a_leader_that_steps_down_fails_its_pending_reads():
    cluster = led(5)
    cluster.read(1, 7)
    cluster.read(2, 8)
    [request] = cluster.take(ReadRequest)
    cluster.hand(*request)
    cluster.take(Heartbeat)
    cluster.hand(3, 1, Decide(Ballot(99, 3), 1))
    cluster.settle()
    assert cluster.hosts[1].reads == {7: None}
    assert cluster.hosts[2].reads == {8: None}


def test_a_cluster_of_one_answers_at_once():
    cluster = Cluster(1)
    cluster.elect()
    cluster.read(1, 7)
    assert cluster.hosts[1].reads == {7: 1}


def test_a_read_request_from_the_leader_is_refused_and_not_forwarded_back():
    cluster = led()
    cluster.hand(1, 3, ReadRequest(5))  # from the leader, which has just lost its place
    assert [(to, m) for _, to, m in cluster.take(ReadReply)] == [(1, ReadReply(5, 0))]


def test_a_request_confirms_nothing_if_the_leader_needs_promises_of_new_members():
    """Two votes decide, so the promises that elected 2 may miss entries that 1 and the new member have decided."""
    cluster = led(4, phase2=2)
    cluster.change(1, 1, AddMember(coming(5, promote=False)))
    cluster.settle()
    cluster.add(5)
    cluster.introduce(1)
    cluster.settle()
    cluster.calm(6)
    # 1 and 3 decide that 5 becomes a voter. Then 1 and 5, which alone know this, decide a command.
    cluster.cut = {(1, 2), (1, 4), (1, 5)}
    cluster.change(1, 2, PromoteMember(105))
    cluster.settle_but(Prepare, Decide)
    cluster.cut = {(1, 2)}
    cluster.lose(Decide, Heartbeat, Accept)
    assert cluster.node(1).proposer.leading
    assert cluster.node(3).configuration.nodes == {1, 2, 3, 4}

    cluster.partition({1, 5}, {2, 3, 4})
    cluster.submit(1, b"a")
    cluster.calm(4)
    assert b"a" in cluster.hosts[1].frames()

    # 2 leads with the promises of 3 and 4, and has to decide the change again.
    cluster.coup(2)
    cluster.settle_but(Accepted, Heartbeat)
    assert cluster.node(2).proposer.leading

    cluster.heal()
    cluster.settle_but(Accepted)
    cluster.read(5, 7)
    [(_, _, request)] = cluster.take(ReadRequest, to=2)
    # The vote that decides the change and the request arrive in the same turn.
    for sender, _, message in cluster.take(Accepted, to=2):
        cluster.node(2).step(sender, message)
    assert cluster.node(2).configuration.nodes == {1, 2, 3, 4, 5}

    cluster.node(2).step(5, request)
    cluster.turn(2)
    cluster.settle()
    assert cluster.hosts[5].reads == {7: None}
