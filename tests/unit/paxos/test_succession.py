"""Handing over the leadership: to which member, when, and what happens to proposals in flight.

``cluster.hand_over(leader, to)`` returns the successor, or None if the node refuses.

``settle`` delivers all messages. ``take`` removes messages in flight. ``hand(sender, to, message)`` delivers one
message. ``calm`` ticks without elections. ``coup`` forces an election.
"""

from paxos_rsm.paxos.configuration_changes import AddMember
from paxos_rsm.paxos.membership import Member
from paxos_rsm.paxos.messages import Accept, Accepted, HandOver, Heartbeat, Prepare
from paxos_rsm.paxos.types import Ballot
from tests.unit.paxos import harness
from tests.unit.paxos.harness import SETTINGS


def led():
    """Returns a cluster that host 1 leads, after two rounds of heartbeats."""
    cluster = harness.led()
    cluster.calm(2)
    return cluster


def test_the_default_successor_is_the_member_with_the_longest_log():
    cluster = led()
    cluster.cut = {(1, 2)}
    cluster.submit(1, b"a")
    assert cluster.hand_over(1) == 3
    assert cluster.node(1).hand_over() == 3, "a repeated request changes nothing"


def test_a_busy_voter_is_not_the_default_successor():
    cluster = led()
    cluster.tick(1)
    cluster.node(1).peer_alive(2)
    assert cluster.hand_over(1) == 3


def test_a_hand_over_is_refused_unless_the_leader_names_another_live_voter():
    cluster = led()
    assert cluster.hand_over(2) is None
    assert cluster.hand_over(1, 1) is None
    assert cluster.hand_over(1, 9) is None

    # A member that is down.
    cluster.crash(3)
    cluster.calm(SETTINGS.election_ticks + 2)
    assert cluster.hand_over(1, 3) is None

    # A learner.
    cluster.change(1, 1, AddMember(Member(0, 104, "", "http://n4:2380", promote=False)))
    cluster.add(4)
    cluster.settle()
    cluster.introduce(1)
    cluster.calm(4)
    assert 4 in cluster.node(1).election.links()
    assert cluster.hand_over(1, 4) is None
    assert not cluster.node(1).proposer.leading.is_paused


def test_a_hand_over_message_from_a_former_leader_is_ignored():
    cluster = led()
    old = cluster.node(1).proposer.ballot
    cluster.coup(2)
    cluster.settle()
    assert cluster.leaders() == [2]

    cluster.hand(1, 3, HandOver(old))
    cluster.hand(1, 3, HandOver(Ballot(99, 2)))
    assert cluster.take(Prepare) == []

    cluster.settle()
    assert cluster.leaders() == [2]


def test_a_late_hand_over_message_does_not_depose_a_newer_leader():
    cluster = led()
    cluster.hand_over(1, 3)
    told = cluster.take(HandOver)
    cluster.coup(2)
    cluster.settle()
    cluster.submit(2, b"a")
    for sender, to, message in told:
        cluster.hand(sender, to, message)
    cluster.settle()
    assert cluster.leaders() == [2]


def test_a_proposal_in_flight_is_decided_by_the_successor():
    cluster = led()
    cluster.propose(1, b"a")
    cluster.hand_over(1, 3)
    for sender, to, message in cluster.take(Accept, to=3):
        cluster.hand(sender, to, message)
    for sender, to, accepted in cluster.take(Accepted, 3, 1):
        cluster.cut = {(1, 2), (2, 1)}
        cluster.hand(sender, to, accepted)
    cluster.settle_but(Heartbeat)
    cluster.heal()
    cluster.settle()
    cluster.run(2)
    assert cluster.leaders() == [3]
    assert all(host.frames() == [b"a"] for host in cluster.hosts.values())
