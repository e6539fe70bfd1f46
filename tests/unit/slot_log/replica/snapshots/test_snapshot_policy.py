"""When a snapshot is due, and which slots it removes from the log (rule 7)."""

from unittest.mock import Mock

import pytest

from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.paxos.types import Batch
from paxos_rsm.slot_log.replica.snapshots.snapshot_policy import SnapshotPolicy
from paxos_rsm.slot_log.replica.snapshots.transfer import Transfer

ENTRY = Batch(bytes(100))
ENTRY_BYTES = entry_bytes(ENTRY)


@pytest.fixture
def node():
    """Has applied 100 slots."""
    slots = dict.fromkeys(range(1, 101), ENTRY)
    return Mock(
        me=1,
        entry_at=slots.__getitem__,
        compacted_through=0,
        released_through=100,
        waits_for_state=False,
        peer_watermarks={},
    )


@pytest.fixture
def policy(node):
    """Has a threshold of 8 entries."""
    machine = Mock(applied_slot=100, with_effects=None)
    return SnapshotPolicy(node, machine, Transfer(Mock(now=0), 1, 1), 8 * ENTRY_BYTES, Mock(return_value=0))


def entries_until_due(policy):
    for count in range(100):
        if policy.is_due:
            return count
        policy.applied(ENTRY)
    return None


@pytest.mark.parametrize(("state", "freed", "threshold"), [(1, 0, 8), (80, 0, 20), (80, 40, 10)])
def test_the_threshold_follows_the_size_of_the_state(policy, state, freed, threshold):
    policy.restored(1, state * ENTRY_BYTES)
    policy.state_shrank(freed * ENTRY_BYTES)
    assert 0.75 * threshold <= entries_until_due(policy) <= threshold


def test_members_stagger_their_snapshots_and_are_never_late(policy, node):
    def entries(member, slot):
        node.me = member
        policy.restored(slot, 4 * 80 * ENTRY_BYTES)
        return entries_until_due(policy)

    rounds = [{entries(member, slot) for member in (1, 2, 3)} for slot in range(1, 51)]
    assert set().union(*rounds) == set(range(61, 81))
    assert sum(len(each) == 3 for each in rounds) > 35


def test_entries_applied_during_a_snapshot_count_for_the_next(policy):
    entries_until_due(policy)
    policy.begin()
    policy.applied(ENTRY)
    policy.taken(50, size=1)
    assert policy.bytes_since_snapshot == ENTRY_BYTES


@pytest.mark.parametrize(("duration_s", "work_s"), [(0.1, 10), (6, 60)])
def test_work_makes_a_staggered_snapshot_due(policy, node, duration_s, work_s):
    policy.work_s = 500
    policy.begin()
    policy.work_s += 1
    policy._now.return_value = duration_s
    policy.taken(50, size=1)
    assert policy.work_s == 1

    def verdicts(share):
        policy.work_s = share * work_s
        for member in range(20):
            node.me = member
            yield policy.is_due

    assert [set(verdicts(share)) for share in (0.99, 1.15, 1.34)] == [{False}, {False, True}, {True}]


def test_a_snapshot_by_work_waits_while_a_peer_fetches_one(policy, monkeypatch):
    policy.work_s = 500
    assert policy.is_due
    monkeypatch.setattr(Transfer, "sending", True)
    assert not policy.is_due


def test_no_snapshot_is_due_without_a_state(policy, node):
    node.waits_for_state = True
    assert entries_until_due(policy) is None


@pytest.mark.parametrize(("peer_slot", "compacted"), [(100, 48), (18, 18), (17, 48)])
def test_the_log_keeps_a_tail_or_all_that_a_peer_lacks(policy, node, peer_slot, compacted):
    node.peer_watermarks[2] = peer_slot
    policy.taken(50, size=1)
    node.compact.assert_called_once_with(compacted)


def test_a_lost_snapshot_ends_its_compaction(policy, monkeypatch):
    monkeypatch.setattr("paxos_rsm.slot_log.replica.snapshots.snapshot_policy.COMPACT_SLOTS", 10)
    policy.taken(50, size=1)
    assert policy.compact_to == 48
    policy.lost(newest=0)
    assert policy.compact_to == 0


@pytest.mark.parametrize(("is_alive", "compacted"), [(True, 20), (False, 48)])
def test_the_log_is_kept_for_a_live_peer_that_fetches_a_snapshot_elsewhere(policy, node, is_alive, compacted):
    node.compacted_through = 20
    node.peer_watermarks[2] = 5
    node.hears.return_value = is_alive
    policy.taken(50, size=1)
    node.compact.assert_called_once_with(compacted)
