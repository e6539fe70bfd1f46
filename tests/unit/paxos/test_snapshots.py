"""Compacted logs, and states from snapshots (rule 7).

``Base(slot, changed_in, configuration)`` describes a snapshot. ``host.wants`` is the snapshot that a host has
requested, as (peer, lowest slot).

``take`` removes messages in flight. ``hand(sender, to, message)`` delivers one message. ``calm`` ticks without
elections. ``stand`` starts a regular election.
"""

import random

import pytest

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.membership import Base
from paxos_rsm.paxos.messages import Accept, Accepted, CatchUpReply, Heartbeat, Promise
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.ready import WriteCompacted
from paxos_rsm.paxos.types import Ballot, ConfigChange, Noop
from tests.unit.paxos.harness import SETTINGS, Cluster, batch, members, server

OLD = Ballot(3, 2)
BASE = Base(9, 1, members(3))


def beat(cluster, number, through=0, disk_is_slow=False):
    """Returns the heartbeat of a follower that hears all members."""
    node = cluster.node(number)
    promised, through = node.acceptor.promised, through or node.decided_through
    return Heartbeat(
        promised, False, True, through, 0, frozenset(cluster.hosts), promised, disk_is_slow=disk_is_slow
    )


def compacted_without_host_3(frames=6):
    """Returns a cluster whose host 3 has missed all but the first slots, and the leader, which has compacted them."""
    cluster = Cluster(3)
    cluster.stand(1)
    leader = cluster.elect()
    assert leader == 1
    cluster.calm()
    cluster.crash(3)
    for number in range(frames):
        cluster.submit(1, b"%d" % number)
        cluster.run(1)
    cluster.snapshot(1)
    return cluster, leader


def test_a_restart_completes_an_install_that_crashed_before_the_log_was_compacted():
    cluster, _ = compacted_without_host_3()
    cluster.restart(3)
    cluster.calm(8)
    cluster.fetch(3, crash=True)
    assert cluster.hosts[3].disk.compacted_through == 0

    cluster.restart(3)
    assert cluster.node(3).decided_through == cluster.hosts[1].disk.snapshot[0].slot
    assert cluster.hosts[3].disk.compacted_through == cluster.node(3).decided_through

    cluster.calm(3)
    assert cluster.hosts[3].applied == cluster.hosts[1].applied


def test_votes_that_the_log_holds_below_a_newer_snapshot_are_forgotten():
    """The votes may be of a ballot that lost. A snapshot of a later slot does not make them decided."""
    votes = {slot: (OLD, batch(b"lost")) for slot in (8, 9, 10)}
    node = Node(1, SETTINGS, random.Random(0), promised=OLD, votes=votes, decided_through=0, base=BASE)
    assert node.decided_through == node.compacted_through == 9
    assert set(node.log.slots) == node.log.undecided == {10}
    assert WriteCompacted(9) in node.ready().writes


def test_a_tail_of_the_log_below_the_snapshot_is_kept_and_not_applied_again():
    votes = {slot: (OLD, batch(b"%d" % slot)) for slot in range(6, 13)}
    node = Node(
        1,
        SETTINGS,
        random.Random(0),
        promised=OLD,
        votes=votes,
        decided_through=11,
        compacted_through=5,
        base=BASE,
    )
    assert [slot for slot, _ in node.ready().decided] == [10, 11]
    assert node.log.decided_from(6, 20, 1 << 20)[0][0] == 6
    assert node.configuration == BASE.configuration
    node.check()


def test_without_its_snapshot_a_server_releases_nothing_and_forms_nothing():
    cluster, _ = compacted_without_host_3()
    cluster.crash(1)
    cluster.hosts[1].disk.snapshot = None
    cluster.restart(1)
    node = cluster.node(1)
    assert node.configuration is None
    assert node.role == "forming"
    assert not node.may_lead
    assert cluster.hosts[1].applied == []
    assert not node.may_install(node.compacted_through - 1)


def test_a_snapshot_that_was_lost_comes_back_from_another():
    cluster, _ = compacted_without_host_3()
    cluster.restart(3)
    cluster.crash(1)
    cluster.hosts[1].disk.snapshot = None
    cluster.restart(1)
    cluster.elect()
    cluster.run(12)
    assert cluster.fetch(1)

    cluster.run(12)
    assert cluster.hosts[1].applied == cluster.hosts[2].applied


def test_a_candidate_leads_once_another_promise_covers_the_slots_that_one_peer_has_compacted():
    cluster = Cluster(3)
    cluster.stand(1)
    cluster.elect()
    cluster.calm()

    # Host 3 misses a slot, and host 2 compacts it.
    cluster.crash(3)
    cluster.submit(1, b"a")
    cluster.calm(2)
    cluster.snapshot(2)
    cluster.restart(3)
    cluster.node(1).proposer.give_up()
    cluster.wire.clear()

    # Host 3 campaigns. The promise of host 2 lacks the slot, so it does not suffice.
    cluster.stand(3)
    ballot = cluster.node(3).acceptor.promised
    first = cluster.node(3).decided_through + 1
    cluster.wire.clear()
    through = cluster.node(2).compacted_through
    cluster.hand(2, 3, Promise(ballot, first, through, (), (), through))
    assert cluster.leaders() == []

    # The promise of host 1 has the slot.
    decided = tuple((slot, cluster.node(1).log.slots[slot].entry) for slot in range(first, through + 1))
    cluster.hand(1, 3, Promise(ballot, first, None, (), decided))
    assert cluster.leaders() == [3]


def test_a_leader_installs_nothing():
    cluster = Cluster(3)
    leader = cluster.elect()
    assert not cluster.node(leader).may_install(1 << 20)
    with pytest.raises(InvariantViolation, match="at a leader"):
        cluster.node(leader).install(BASE)


def test_install_and_compact_refuse_slots_outside_their_bounds():
    cluster, _ = compacted_without_host_3()
    node = cluster.node(2)
    assert not node.may_install(node.decided_through)
    with pytest.raises(InvariantViolation, match="only slots up to"):
        node.compact(node.decided_through + 1)
    with pytest.raises(InvariantViolation, match="rule 7"):
        node.log.install(1)


def test_a_snapshot_before_the_genesis_entry_is_refused():
    with pytest.raises(InvariantViolation, match="before the genesis entry"):
        Node(1, SETTINGS, random.Random(0)).base(0)


def test_a_base_has_the_configuration_of_its_slot_not_the_current_one():
    votes = {slot: (None, Noop()) for slot in range(2, 6)}
    changed = ConfigChange(members(1))
    node = server({**votes, 6: (None, changed)}, decided_through=6)
    assert node.base(5) == Base(5, 1, members(3))
    assert node.base(6) == Base(6, 6, members(1))


def test_a_reply_from_a_log_that_starts_later_names_whom_to_ask_for_a_snapshot():
    cluster = Cluster(3)
    cluster.elect()
    cluster.calm()
    cluster.hand(2, 3, CatchUpReply(OLD, (), 90, compacted_through=80))
    assert cluster.hosts[3].wants == (2, 80)


@pytest.mark.parametrize("seed", range(20))
def test_a_snapshot_need_not_cover_slots_that_were_decided_here_during_its_transfer(seed):
    draw, node, decided = random.Random(seed), server(), set()
    for _ in range(60):
        slots, through = draw.sample(range(10, 40), 2), draw.randint(5, 40)
        decided.update(slots)
        node.step(2, CatchUpReply(OLD, tuple((slot, Noop()) for slot in slots), 50, through))
        assert node.ready().fetch_snapshot == (2, max(set(range(through + 1)) - decided))


def test_a_reply_that_arrives_just_before_an_install_starts_no_second_fetch():
    node = server()
    node.step(2, CatchUpReply(OLD, (), 12, compacted_through=8))
    node.install(BASE)
    assert node.ready().fetch_snapshot is None


@pytest.mark.parametrize("slow", [False, True])
def test_a_leader_that_cannot_decide_what_another_has_compacted_gives_up_and_takes_its_snapshot(slow):
    """Decisions beyond the gap are no progress. Found by seed 10625 of the fuzz."""
    cluster = Cluster(3)
    leader = cluster.elect()
    cluster.calm()
    cluster.hold_writes = {1, 2, 3}
    cluster.propose(leader, b"a")
    cluster.wire.clear()
    node = cluster.node(leader)
    slot = node.proposer.leading.next_slot - 1
    other = 1 + leader % 3
    timeout_ticks = SETTINGS.election_ticks
    for _ in range(3 * timeout_ticks):
        cluster.tick(leader)
        for peer in set(cluster.hosts) - {leader}:
            cluster.hand(peer, leader, beat(cluster, peer, slot + 2 if peer == other else 0, slow))
        cluster.hand(other, leader, CatchUpReply(node.acceptor.promised, (), slot + 2, slot + 2))
        if not node.proposer.leading:
            break
    assert not node.proposer.leading
    assert cluster.hosts[leader].wants == (other, slot + 2)


def test_a_compacted_slot_is_not_voted_on_again():
    cluster, _ = compacted_without_host_3()
    cluster.node(1).proposer.give_up()
    ballot = Ballot(50, 2)
    cluster.wire.clear()
    cluster.hand(2, 1, Accept(ballot, slot=2, entry=batch(b"other"), decided_through=1))
    through, promised = cluster.node(1).compacted_through, cluster.node(1).acceptor.promised
    it_is_compacted = CatchUpReply(promised, entries=(), decided_through=through, compacted_through=through)
    assert cluster.take(CatchUpReply, sender=1) == [(1, 2, it_is_compacted)]
    assert not cluster.take(Accepted)
