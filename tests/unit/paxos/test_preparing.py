"""Phase 1 at the candidate. ``Promise`` takes a ballot, the first and last slot that it covers (None: no end), the
votes as (slot, ballot, entry), and the decisions as (slot, entry).

``take`` removes messages in flight. ``hand(sender, to, message)`` delivers one message. ``calm`` ticks without
elections. ``stand`` starts a regular election.
"""

from dataclasses import replace

import pytest

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.messages import Accept, CatchUp, CatchUpReply, Prepare, Promise
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, ConfigChange, Noop
from tests.unit.paxos.harness import SETTINGS, Cluster, batch, members, server


def test_no_prepare_leaves_before_the_own_promise_is_durable_however_slow_the_disk():
    """A repeated Prepare once left too early. After a crash the node then used the same ballot again (rule 2)."""
    cluster = Cluster(3)
    cluster.calm()
    cluster.hold_writes = {1}
    cluster.node(1).election.start_at = 0
    for _ in range(3 * SETTINGS.retransmit_ticks):
        cluster.tick(1)
    assert not cluster.take(Prepare)

    cluster.crash(1)
    cluster.restart(1)
    cluster.hold_writes = set()
    cluster.make_lead(1)
    assert set(cluster.oracle.ballots) == {cluster.node(1).proposer.ballot}


def behind(chunk_bytes_max=1):
    """Host 1 knows only slot 1.

    Hosts 2 and 3 have decided slots 1 to 6. Each chunk has one entry, and no host leads.
    """
    cluster = Cluster(3, settings=replace(SETTINGS, chunk_bytes_max=chunk_bytes_max))
    cluster.make_lead(2)
    cluster.partition({1}, {2, 3})
    for frame in (b"2", b"3", b"4", b"5", b"6"):
        cluster.submit(2, frame)
    cluster.node(2).proposer.give_up()
    cluster.calm()
    cluster.heal()
    for _ in range(2):
        cluster.tick()
        cluster.settle_but(CatchUp)
        cluster.take(CatchUp)
    assert [cluster.node(n).decided_through for n in (1, 2, 3)] == [1, 6, 6]
    return cluster


def test_a_chunk_counts_where_decisions_learned_meanwhile_bridge_the_gap_before_it():
    """The watermark passes the slot that was requested. The next chunk starts above that slot and must still count."""
    cluster = behind()
    node = cluster.node(1)
    node.election.start_at = 0
    cluster.tick(1)
    cluster.settle_but(Promise)
    first = cluster.take(Promise, sender=2)
    cluster.hand(*first[0])  # covers slot 2
    assert node.decided_through == 2

    cluster.take(Prepare)
    cluster.hand(3, 1, CatchUpReply(NO_BALLOT, tuple((s, cluster.oracle.chosen[s]) for s in (3, 4, 5)), 5))
    assert node.decided_through == 5

    cluster.cut = {(3, 1)}
    for _ in range(2 * SETTINGS.retransmit_ticks):
        cluster.tick()
        cluster.settle_but(CatchUp)
    assert cluster.leaders() == [1]


def test_a_vote_above_a_vast_gap_stops_the_candidate_with_an_error():
    """Filling the gap with no-ops would never end, and leading without them would not be safe."""
    cluster = Cluster(3)
    cluster.make_lead(2)
    cluster.node(2).proposer.give_up()
    cluster.stand(1)
    node = cluster.node(1)
    top = (1 << 63) - 1
    first = node.decided_through + 1
    vote = Promise(node.proposer.ballot, first, None, ((top, Ballot(1, 2), Noop()),), ())
    with pytest.raises(InvariantViolation, match=f"slot {top} has an entry"):
        node.step(3, vote)


# ---- the choice of values (rule 5) -------------------------------------------------------------------------------

OLD, OLDER = Ballot(9, 3), Ballot(8, 2)


def candidate(own):
    """Server 1 of three has slot 1 and ``own``, and has just started an election. Its own promise is durable."""
    node = server(own, promised=OLD)
    node.start_election()
    ready = node.ready()
    for envelope in ready.messages_after_writes:
        if envelope.to == 1:
            node.step(1, envelope.message)
    return node, node.proposer.ballot


def proposed(node):
    """Returns the entries that the node proposes now, by slot."""
    return {e.message.slot: e.message.entry for e in node.ready().messages if isinstance(e.message, Accept)}


@pytest.mark.parametrize("order", [(2, 3), (3, 2)])
def test_of_two_reports_that_of_the_higher_ballot_wins_whichever_comes_first(order):
    node = server({1: (None, ConfigChange(members(5)))}, promised=OLD)
    node.start_election()
    node.ready()
    ballot = node.proposer.ballot
    node.step(1, Promise(ballot, 2, None, (), ()))
    for sender in order:
        report = (2, OLD, batch(b"newer")) if sender == 2 else (2, OLDER, batch(b"older"))
        node.step(sender, Promise(ballot, 2, None, (report,), ()))
    assert proposed(node) == {2: batch(b"newer")}


def test_a_slot_reported_as_decided_beyond_a_hole_needs_no_proposal():
    node, ballot = candidate({3: (OLD, batch(b"mine"))})
    node.step(2, Promise(ballot, 2, None, (), ((3, batch(b"decided")),)))
    assert proposed(node) == {2: Noop()}
    assert node.log.slots[3].entry == batch(b"decided")
    assert node.proposer.leading.next_slot == 4


def test_a_minority_of_promises_does_not_lead():
    node, ballot = candidate({})
    node.step(9, Promise(ballot, 2, None, (), ()))  # not a member
    node.step(2, Promise(Ballot(ballot.round, 3), 2, None, (), ()))  # of another ballot
    node.step(2, Promise(ballot, 3, None, (), ()))  # does not cover slot 2
    node.step(2, Promise(ballot, 2, 2, (), ()))  # does not cover the slots above 2 either
    assert not node.proposer.leading
    node.step(2, Promise(ballot, 3, None, (), ()))
    assert node.proposer.leading
