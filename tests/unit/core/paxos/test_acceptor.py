from dataclasses import replace
from random import Random

import pytest

from paxos_rsm.core.paxos.acceptor import SLOTS_AHEAD_MAX
from paxos_rsm.core.paxos.membership import Base
from paxos_rsm.core.paxos.messages import Accept, Accepted, CatchUp, CatchUpReply, Decide, Prepare, Promise
from paxos_rsm.core.paxos.node import Node
from paxos_rsm.core.paxos.proposer import Phase
from paxos_rsm.core.paxos.ready import WriteAccepted, WriteCompacted, WriteDecided, WritePromise
from paxos_rsm.core.paxos.types import Ballot, Batch, ConfigChange, Noop
from paxos_rsm.errors import InvariantViolation
from tests.unit.core.paxos.harness import SETTINGS, batch, led, members, server


def test_the_promise_never_goes_down():
    node = server(promised=Ballot(5, 2))
    with pytest.raises(InvariantViolation, match="rule 3"):
        node.acceptor.promise(Ballot(4, 9))


def test_a_stale_accept_in_a_slot_fetched_as_decided_is_no_breach():
    """The Accept of a former leader arrives late.

    The server has promised nothing since, and has fetched the decision.
    """
    cluster = led(5)
    cluster.propose(1, b"x")
    [stale] = cluster.take(Accept, to=3)
    cluster.take(Accept)
    cluster.crash(1)
    cluster.partition({3}, {2, 4, 5})
    cluster.calm(2 * SETTINGS.election_ticks)
    cluster.make_lead(2)
    cluster.submit(2, b"y")
    cluster.heal()
    while cluster.node(3).decided_through < cluster.node(2).decided_through:
        cluster.tick(2, 3, 4, 5)
        cluster.settle_but(Accept)
        cluster.take(Accept)
    assert cluster.node(3).acceptor.promised == stale[2].ballot
    assert cluster.oracle.chosen[2] != stale[2].entry
    cluster.wire.clear()
    cluster.hand(stale[0], stale[1], stale[2])
    assert not cluster.take(Accepted)


def test_a_fetched_decision_is_voted_for_without_being_written_again():
    """A new leader that does not know the decision proposes the same entry. Only the promise must become durable."""
    node = server({2: (None, Noop())}, decided_through=2)
    node.step(2, Accept(Ballot(5, 2), 2, Noop(), 1))
    ready = node.ready()
    assert ready.writes == [WritePromise(Ballot(5, 2))]
    assert [e.message for e in ready.messages_after_writes] == [Accepted(Ballot(5, 2), (2,))]
    node.check()


# ---- what no leader says -----------------------------------------------------------------------------------------


def voted(node, message):
    node.step(message.ballot.node, message)
    return [write.slot for write in node.ready().writes if isinstance(write, WriteAccepted)]


def test_a_slot_far_above_all_that_is_decided_is_no_proposal():
    """The next leader would have to fill every slot up to it, and a vote cannot be withdrawn."""
    node = server()
    assert voted(node, Accept(Ballot(5, 2), (1 << 63) - 1, Noop(), 0)) == []
    assert voted(node, Accept(Ballot(5, 2), 2 + SLOTS_AHEAD_MAX, Noop(), 0)) == []
    assert voted(node, Accept(Ballot(5, 2), 1 + SLOTS_AHEAD_MAX, Noop(), 0)) == [1 + SLOTS_AHEAD_MAX]


def test_who_is_far_behind_votes_for_what_the_leader_proposes():
    node = server()
    far = 1 << 40
    assert voted(node, Accept(Ballot(5, 2), far, Noop(), far - 1)) == [far]


def test_a_batch_that_is_none_gets_no_vote():
    """If an invalid batch were decided, every server would stop at its slot, and again after each restart."""
    node = server()
    for data in (b"\0\0\0\x09cut", b"\0\0", b"frames"):
        assert voted(node, Accept(Ballot(5, 2), 2, Batch(data), 1)) == []
    assert voted(node, Accept(Ballot(5, 2), 2, batch(b"a", b"", b"bc"), 1)) == [2]


def test_a_log_that_holds_such_a_vote_from_before_still_promises():
    """The time for the promise depends on the number of votes, not on the highest slot."""
    top = (1 << 63) - 1
    votes = {2: (Ballot(4, 2), Noop()), 5: (Ballot(4, 2), Noop()), top: (Ballot(4, 2), Noop())}
    node = server(votes, replace(SETTINGS, chunk_bytes_max=1), promised=Ballot(4, 2))
    chunks = []
    first = 2
    while first is not None:
        node.step(3, Prepare(Ballot(5, 3), first))
        (envelope,) = node.ready().messages_after_writes
        promise = envelope.message
        chunks.append(([slot for slot, _, _ in promise.accepted], promise.last))
        first = promise.last + 1 if promise.last else None
    assert chunks == [([2], 4), ([5], top - 1), ([top], None)]


def test_a_slot_that_cannot_be_read_is_not_free_until_it_is_voted_on_anew():
    """Rule 5: the server has accepted an entry there and cannot report it."""
    node = server(promised=Ballot(3, 2), unreadable=[3])
    node.step(2, Prepare(Ballot(4, 2), 2))
    (promise,) = [e.message for e in node.ready().messages_after_writes if isinstance(e.message, Promise)]
    assert (promise.last, promise.accepted, promise.unreadable) == (None, (), (3,))
    node.start_election()
    assert node.proposer.phase is Phase.IDLE
    node.step(2, Accept(Ballot(4, 2), 3, batch(b"x"), 1))
    node.step(2, Prepare(Ballot(5, 2), 2))
    messages = [e.message for e in node.ready().messages_after_writes]
    assert Accepted(Ballot(4, 2), (3,)) in messages
    assert [m.unreadable for m in messages if isinstance(m, Promise)] == [()]
    node.check()


def test_a_decided_slot_that_cannot_be_read_is_fetched_and_applied_in_its_turn():
    votes = {slot: (None, Noop()) for slot in (2, 4, 5)} | {1: (None, ConfigChange(members(3)))}
    node = Node(1, SETTINGS, Random(0), votes=votes, decided_through=5, unreadable=[3])
    assert [slot for slot, _ in node.ready().decided] == [1, 2]
    assert node.decided_through == 2
    node.step(2, Decide(Ballot(4, 2), 5))
    assert [e.message for e in node.ready().messages if isinstance(e.message, CatchUp)] == [CatchUp(3, 5)]
    node.step(2, CatchUpReply(Ballot(4, 2), ((3, batch(b"x")),), 5))
    ready = node.ready()
    assert WriteDecided(3, batch(b"x")) in ready.writes
    assert [slot for slot, _ in ready.decided] == [3, 4, 5]
    node.check()


def test_no_vote_in_a_decided_slot_that_cannot_be_read():
    """After a restart the vote would count as decided, but an older leader may propose another entry (rule 1)."""
    node = server({2: (None, Noop())}, promised=Ballot(3, 2), decided_through=3, unreadable=[3])
    node.step(
        2, Accept(Ballot(3, 2), 3, batch(b"from a leader that was deposed before the slot was decided"), 1)
    )
    ready = node.ready()
    assert not [write for write in ready.writes if isinstance(write, WriteAccepted)]
    assert node.log.unreadable == {3}
    node.step(3, Accept(Ballot(4, 3), 4, Noop(), 3))
    assert Accepted(Ballot(4, 3), (4,)) in [e.message for e in node.ready().messages_after_writes]
    node.step(3, CatchUpReply(Ballot(4, 3), ((3, batch(b"decided")),), 3))
    assert WriteDecided(3, batch(b"decided")) in node.ready().writes
    node.check()


def test_what_cannot_be_read_below_a_snapshot_is_no_loss():
    """The log continues after the snapshot. The server compacts, promises and starts elections as usual."""
    configuration = members(3)
    votes = {slot: (None, batch(b"%d" % slot)) for slot in (3, 4, 6, 7, 8, 9)} | {
        11: (Ballot(3, 2), batch(b"x"))
    }
    node = Node(
        1,
        SETTINGS,
        Random(0),
        promised=Ballot(3, 2),
        votes=votes,
        decided_through=9,
        compacted_through=2,
        unreadable=[5, 10],
        base=Base(7, 1, configuration),
    )
    node.check()
    ready = node.ready()
    assert [slot for slot, _ in ready.decided] == [8, 9]
    assert WriteCompacted(7) in ready.writes
    assert (node.log.unreadable, node.compacted_through, node.configuration) == ({10}, 7, configuration)
    node.compact(9)
    node.step(2, Prepare(Ballot(4, 2), 10))
    (promise,) = [e.message for e in node.ready().messages_after_writes if isinstance(e.message, Promise)]
    assert (promise.accepted, promise.unreadable) == (((11, Ballot(3, 2), batch(b"x")),), (10,))
    node.check()
