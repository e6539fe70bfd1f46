"""The acceptor's promises and votes.

``server(votes, ...)`` is node 1 of three, just started with the genesis entry and these votes on its disk. A vote is
``(ballot, entry)``, and one without a ballot is a decision learned from a peer. ``Ballot(5, 2)`` is round 5 of node 2.
"""

from dataclasses import replace
from random import Random

import pytest

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.acceptor import SLOTS_AHEAD_MAX
from paxos_rsm.paxos.membership import Base
from paxos_rsm.paxos.messages import Accept, Accepted, CatchUp, CatchUpReply, Decide, Prepare, Promise
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.proposer import Phase
from paxos_rsm.paxos.ready import WriteAccepted, WriteCompacted, WriteDecided, WritePromise
from paxos_rsm.paxos.types import Ballot, Batch, ConfigChange, Noop
from tests.unit.paxos.harness import SETTINGS, batch, led, members, server


def voted_slots(ready):
    return [write.slot for write in ready.writes if isinstance(write, WriteAccepted)]


def sent(envelopes, kind):
    return [envelope.message for envelope in envelopes if isinstance(envelope.message, kind)]


def test_the_promise_never_goes_down():
    node = server(promised=Ballot(5, 2))

    with pytest.raises(InvariantViolation, match="rule 3"):
        node.acceptor.promise(Ballot(4, 9))


def test_a_late_accept_gets_no_vote_in_a_slot_that_was_fetched_with_another_entry():
    # Leader 1 proposes in slot 2 and crashes. Only its Accept for node 3 survives, and is delayed.
    cluster = led(5)
    cluster.propose(1, b"x")
    [(_, _, late_accept)] = cluster.take(Accept, to=3)
    cluster.take(Accept)
    cluster.crash(1)
    # While node 3 is cut off, node 2 is elected and decides another entry there.
    cluster.partition({3}, {2, 4, 5})
    cluster.calm(2 * SETTINGS.election_ticks)
    cluster.make_lead(2)
    cluster.submit(2, b"y")
    # Node 3 fetches the decision. It gets no Accept of the new leader, so its promise stays the old one.
    cluster.heal()
    while cluster.node(3).decided_through < cluster.node(2).decided_through:
        cluster.tick(2, 3, 4, 5)
        cluster.settle_but(Accept)
        cluster.take(Accept)
    assert cluster.node(3).acceptor.promised == late_accept.ballot
    assert cluster.oracle.chosen[2] != late_accept.entry
    cluster.wire.clear()

    cluster.hand(sender=1, to=3, message=late_accept)

    assert not cluster.take(Accepted)


def test_a_vote_for_a_fetched_decision_writes_only_the_promise():
    """A new leader that does not know the decision proposes the same entry."""
    node = server({2: (None, Noop())}, decided_through=2)

    node.step(2, Accept(Ballot(5, 2), slot=2, entry=Noop(), decided_through=1))
    ready = node.ready()

    assert ready.writes == [WritePromise(Ballot(5, 2))]
    assert [e.message for e in ready.messages_after_writes] == [Accepted(Ballot(5, 2), slots=(2,))]
    node.check()


# ---- proposals that only a bug explains ----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("slot", "gets_vote"), [(1 + SLOTS_AHEAD_MAX, True), (2 + SLOTS_AHEAD_MAX, False), ((1 << 63) - 1, False)]
)
def test_a_slot_too_far_above_the_watermark_gets_no_vote(slot, gets_vote):
    """The next leader would have to fill every slot up to it, and a vote cannot be withdrawn."""
    node = server(decided_through=1)

    node.step(2, Accept(Ballot(5, 2), slot, Noop(), decided_through=0))

    assert voted_slots(node.ready()) == ([slot] if gets_vote else [])


def test_a_follower_that_is_far_behind_votes_in_the_slot_after_the_leaders_watermark():
    node = server(decided_through=1)
    far_slot = 1 << 40

    node.step(2, Accept(Ballot(5, 2), far_slot, Noop(), decided_through=far_slot - 1))

    assert voted_slots(node.ready()) == [far_slot]


@pytest.mark.parametrize("data", [b"\0\0\0\x09cut", b"\0\0", b"frames"])
def test_a_batch_that_cannot_be_split_into_frames_gets_no_vote(data):
    """If an invalid batch were decided, every server would stop at its slot, and again after each restart."""
    node = server()

    node.step(2, Accept(Ballot(5, 2), slot=2, entry=Batch(data), decided_through=1))
    assert voted_slots(node.ready()) == []

    node.step(2, Accept(Ballot(5, 2), slot=2, entry=batch(b"a", b"", b"bc"), decided_through=1))
    assert voted_slots(node.ready()) == [2]


def test_a_promise_skips_the_empty_slots_below_a_vote_in_a_very_high_slot():
    """The time for the promise depends on the number of votes, not on the highest slot."""
    top = (1 << 63) - 1
    votes = dict.fromkeys([2, 5, top], (Ballot(4, 2), Noop()))
    one_vote_per_promise = replace(SETTINGS, chunk_bytes_max=1)
    node = server(votes, one_vote_per_promise, promised=Ballot(4, 2))

    for first in (2, 5, top):
        node.step(3, Prepare(Ballot(5, 3), first))
    promises = [envelope.message for envelope in node.ready().messages_after_writes]

    assert [[slot for slot, _, _ in promise.accepted] for promise in promises] == [[2], [5], [top]]
    assert [promise.last for promise in promises] == [4, top - 1, None]


# ---- slots whose entry is damaged on disk --------------------------------------------------------------------


def test_an_unreadable_slot_is_not_reported_as_empty_until_it_has_a_new_vote():
    """Rule 5: the server has accepted an entry there and cannot report it."""
    node = server(promised=Ballot(3, 2), unreadable=[3])

    # Its promise names the slot as unreadable, and it cannot become a candidate.
    node.step(2, Prepare(Ballot(4, 2), first=2))
    [promise] = sent(node.ready().messages_after_writes, Promise)
    assert (promise.last, promise.accepted, promise.unreadable) == (None, (), (3,))
    node.start_election()
    assert node.proposer.phase is Phase.IDLE

    # A new vote replaces the lost one.
    node.step(2, Accept(Ballot(4, 2), slot=3, entry=batch(b"x"), decided_through=1))
    node.step(2, Prepare(Ballot(5, 2), first=2))
    replies = node.ready().messages_after_writes
    assert sent(replies, Accepted) == [Accepted(Ballot(4, 2), slots=(3,))]
    assert [promise.unreadable for promise in sent(replies, Promise)] == [()]
    node.check()


def test_an_unreadable_decided_slot_is_fetched_before_later_slots_are_applied():
    votes = {1: (None, ConfigChange(members(3))), 2: (None, Noop()), 4: (None, Noop()), 5: (None, Noop())}
    node = Node(1, SETTINGS, Random(0), votes=votes, decided_through=5, unreadable=[3])
    assert [slot for slot, _ in node.ready().decided] == [1, 2]
    assert node.decided_through == 2

    node.step(2, Decide(Ballot(4, 2), decided_through=5))
    assert sent(node.ready().messages, CatchUp) == [CatchUp(first=3, last=5)]

    node.step(2, CatchUpReply(Ballot(4, 2), entries=((3, batch(b"x")),), decided_through=5))
    ready = node.ready()
    assert WriteDecided(3, batch(b"x")) in ready.writes
    assert [slot for slot, _ in ready.decided] == [3, 4, 5]
    node.check()


def test_an_unreadable_decided_slot_gets_no_vote():
    """After a restart the vote would count as decided, but an older leader may propose another entry (rule 1)."""
    node = server({2: (None, Noop())}, promised=Ballot(3, 2), decided_through=3, unreadable=[3])

    node.step(2, Accept(Ballot(3, 2), slot=3, entry=batch(b"from a deposed leader"), decided_through=1))
    assert voted_slots(node.ready()) == []
    assert node.log.unreadable == {3}

    # The node still votes in later slots, and learns the lost entry by catching up.
    node.step(3, Accept(Ballot(4, 3), slot=4, entry=Noop(), decided_through=3))
    assert sent(node.ready().messages_after_writes, Accepted) == [Accepted(Ballot(4, 3), slots=(4,))]
    node.step(3, CatchUpReply(Ballot(4, 3), entries=((3, batch(b"decided")),), decided_through=3))
    assert WriteDecided(3, batch(b"decided")) in node.ready().writes
    node.check()


def test_an_unreadable_slot_that_a_snapshot_covers_is_forgotten():
    # Slots 5 and 10 are unreadable, and the snapshot is of slot 7.
    configuration = members(3)
    votes = {slot: (None, batch(b"%d" % slot)) for slot in (3, 4, 6, 7, 8, 9)}
    votes[11] = Ballot(3, 2), batch(b"x")
    node = Node(
        1,
        SETTINGS,
        Random(0),
        promised=Ballot(3, 2),
        votes=votes,
        decided_through=9,
        compacted_through=2,
        unreadable=[5, 10],
        base=Base(slot=7, changed_in=1, configuration=configuration),
    )
    node.check()

    # The log continues after the snapshot.
    ready = node.ready()
    assert [slot for slot, _ in ready.decided] == [8, 9]
    assert WriteCompacted(7) in ready.writes
    assert (node.log.unreadable, node.compacted_through, node.configuration) == ({10}, 7, configuration)

    # The node compacts and promises as usual.
    node.compact(9)
    node.step(2, Prepare(Ballot(4, 2), first=10))
    [promise] = sent(node.ready().messages_after_writes, Promise)
    assert promise.accepted == ((11, Ballot(3, 2), batch(b"x")),)
    assert promise.unreadable == (10,)
    node.check()
