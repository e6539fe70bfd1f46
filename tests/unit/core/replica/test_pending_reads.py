"""A read is served once, from a state that is as new as the read (rule 8)."""

from unittest.mock import Mock, call

import pytest

from paxos_rsm.core.paxos.ready import ReadGranted
from paxos_rsm.core.replica.forked_logs import LogForked
from paxos_rsm.core.replica.pending_reads import PendingReads

RESEND_TICKS = 10


@pytest.fixture
def node():
    return Mock(decided_through=5, ticks=Mock(now=0), route=Mock(ballot=1), acceptor=Mock(promised=1))


@pytest.fixture
def events():
    return []


@pytest.fixture
def reads(node, events):
    """Has one read, whose index is requested."""
    reads = PendingReads(node, lambda: events.append("caught up"))
    reads.add(events.append)
    reads.request_index()
    return reads


def test_a_read_is_served_once_when_its_index_is_applied(reads, events):
    reads.grant([ReadGranted(1, 7)] * 2)
    for applied_slot in (6, 7, 8):
        reads.serve(applied_slot)
    assert events == ["caught up", 7]


def test_later_reads_share_a_new_request(reads, node, events):
    reads.add(events.append)
    reads.add(events.append)
    reads.grant([ReadGranted(1, 7)])
    reads.serve(7)
    reads.request_index()
    reads.grant([ReadGranted(2, 8)])
    reads.serve(8)
    assert events == ["caught up", 7, 8, 8]
    assert node.read.mock_calls == [call(1, by_leader=True), call(2, by_leader=False)]


def test_a_refused_read_is_retried(reads, events):
    reads.grant([ReadGranted(1, None)])
    assert reads.queued == [events.append]


@pytest.mark.parametrize("has_leader", [True, False])
def test_an_overdue_read_is_retried_with_a_leader_and_fails_without(reads, node, events, has_leader):
    for _ in range(RESEND_TICKS):
        assert (reads.queued, events) == ([], [])
        node.ticks.now += 1
        reads.tick(1, RESEND_TICKS, has_leader=has_leader)
    assert (reads.queued, events) == (([events.append], []) if has_leader else ([], [None]))


def test_a_first_index_below_a_decided_slot_proves_a_fork(reads):
    with pytest.raises(LogForked, match="slot 4"):
        reads.grant([ReadGranted(1, 4)])
