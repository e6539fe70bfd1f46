"""How a node learns that slots are decided. ``Decide(ballot, n)`` carries the leader's watermark: all slots up to n
are decided. ``Accept`` takes a ballot, a slot, an entry and the watermark.

``led()`` is a cluster of three that host 1 leads, with slot 1 decided. ``take`` removes messages in flight.
``hand(sender, to, message)`` delivers one message. ``calm`` ticks without elections.
"""

import pytest

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.messages import Accept, Accepted, CatchUp, CatchUpReply, Decide, Heartbeat
from paxos_rsm.paxos.ready import WriteAccepted, WriteDecidedThrough
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Noop
from tests.unit.paxos.harness import SETTINGS, batch, led, server

FIRST = Ballot(1, 2)
SECOND = Ballot(2, 3)


def follower(votes=None, promised=FIRST):
    """Returns node 1 of three, with slot 1 decided and these votes on its disk."""
    return server(votes, promised=promised)


def replies_to(node, sender, message):
    """Returns the immediate answers of the node to a message."""
    node.step(sender, message)
    return [(e.to, e.message) for e in node.ready().messages]


def beat(ballot, through, leading=True):
    """Returns a heartbeat that reports the slots up to ``through`` as decided."""
    return Heartbeat(ballot, leading, True, through, 0, frozenset({1, 2, 3}), ballot)


def test_a_slot_named_twice_in_one_accepted_is_decided_once():
    """A node answers an Accept and its repetition together if both arrive in one turn. This once stopped the leader."""
    cluster = led()
    cluster.propose(1, b"a")
    [(_, _, accept)] = cluster.take(Accept, to=2)
    cluster.take(Accept)
    cluster.node(2).step(1, accept)
    cluster.node(2).step(1, accept)
    cluster.turn(2)
    [(_, _, accepted)] = cluster.take(Accepted)
    assert accepted.slots == (2, 2)

    cluster.hand(2, 1, accepted)
    assert cluster.node(1).decided_through == 2
    assert not cluster.node(1).proposer.leading.in_flight


# ---- the watermark names slots, not values (rule 6) --------------------------------------------------------------


def test_a_vote_is_decided_by_the_watermark_of_its_ballot_only():
    # The watermark and the votes have the same ballot, so the votes count as decided.
    node = follower()
    replies_to(node, 2, Decide(FIRST, 3))
    node.step(2, Accept(FIRST, 3, batch(b"b"), 1))
    assert node.log.slots[3].decided
    node.step(2, Accept(FIRST, 2, batch(b"a"), 1))
    assert node.decided_through == 3
    node = follower()

    # The vote has an older ballot than the watermark.
    replies_to(node, 3, Decide(SECOND, 2))
    node.step(2, Accept(FIRST, 2, batch(b"a"), 1))
    assert not node.log.slots[2].decided

    # The vote has a newer ballot than the watermark, so the node fetches the slot.
    node = follower({2: (SECOND, batch(b"a"))}, promised=SECOND)
    assert replies_to(node, 2, Decide(FIRST, 2)) == [(2, CatchUp(2, 2))]
    assert node.decided_through == 1


def test_the_watermark_of_an_old_ballot_still_says_that_there_is_something_to_fetch():
    node = follower()
    replies_to(node, 3, Decide(SECOND, 1))
    assert replies_to(node, 2, Decide(FIRST, 4)) == [(2, CatchUp(2, 4))]


def test_only_the_heartbeat_of_the_ballots_leader_decides_votes():
    votes = {2: (FIRST, batch(b"a"))}
    node = follower(votes)
    node.step(3, beat(FIRST, 2, leading=False))
    node.step(3, beat(FIRST, 2, leading=True))  # the ballot belongs to another node
    assert node.decided_through == 1
    node.step(2, beat(FIRST, 2))
    assert node.decided_through == 2


def test_the_watermark_is_written_after_the_votes_that_it_decides():
    node = follower()
    node.step(2, Accept(FIRST, 2, batch(b"a"), 1))
    node.step(2, Accept(FIRST, 3, batch(b"b"), 2))
    assert node.ready().writes == [
        WriteAccepted(2, FIRST, batch(b"a")),
        WriteAccepted(3, FIRST, batch(b"b")),
        WriteDecidedThrough(2),
    ]


# ---- a leader and the decisions of others ------------------------------------------------------------------------


def test_a_leader_is_deposed_by_the_watermark_of_a_higher_ballot_and_learns_nothing_of_a_lower():
    cluster = led()
    assert replies_to(cluster.node(1), 2, Decide(NO_BALLOT._replace(node=2), 7)) == []
    assert cluster.leaders() == [1]
    cluster.node(1).step(2, Decide(Ballot(99, 2), 7))
    assert cluster.leaders() == []


# ---- catching up -------------------------------------------------------------------------------------------------


def test_a_catch_up_request_without_an_answer_is_repeated_to_another_peer():
    # Node 3 misses a decision, and cannot reach node 1.
    cluster = led()
    cluster.partition({1, 2}, {3})
    cluster.submit(1, b"a")
    cluster.run(2)
    cluster.heal()
    cluster.cut = {(1, 3), (3, 1)}
    asked = []
    for _ in range(3 * SETTINGS.retransmit_ticks):
        cluster.calm(1, CatchUp)
    assert cluster.node(3).decided_through == 1

    # Nodes 1 and 2 both offer slot 2, and all requests are lost.
    cluster.node(3).election.heard(1)
    for _ in range(3 * SETTINGS.retransmit_ticks):
        cluster.node(3).decisions.ask([(1, 2), (2, 2)])
        cluster.turn(3)
        asked += [to for _, to, _ in cluster.take(CatchUp, sender=3)]
        cluster.tick(3)
        cluster.lose(CatchUp)
    assert {1, 2} <= set(asked)


def test_the_check_fails_if_the_watermark_on_disk_is_above_the_one_in_memory():
    node = follower()
    node.log.decided_through = 0
    with pytest.raises(InvariantViolation, match="watermark on disk"):
        node.decisions.check()


def test_a_duplicate_catch_up_reply_causes_no_second_request():
    """Each copy of an answer once led to another request, and the copies multiplied."""
    node = follower()
    replies_to(node, 2, Decide(FIRST, 9))
    answer = CatchUpReply(FIRST, ((2, Noop()), (3, Noop())), 9)
    assert replies_to(node, 2, answer) == [(2, CatchUp(4, 9))]
    for _ in range(5):
        assert replies_to(node, 2, answer) == []
    assert replies_to(node, 2, CatchUpReply(FIRST, ((4, Noop()),), 9)) == [(2, CatchUp(5, 9))]
