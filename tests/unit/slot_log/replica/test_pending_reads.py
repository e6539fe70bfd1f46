"""A read is served once, from a state that is as new as the read (rule 8)."""

from unittest.mock import Mock, call

import pytest

from paxos_rsm.paxos.ready import ReadGranted
from paxos_rsm.slot_log.replica.checks.forked_logs import LogForked
from paxos_rsm.slot_log.replica.pending_reads import REQUESTS_MAX, PendingReads

RESEND_TICKS = 10


@pytest.fixture
def node():
    return Mock(
        decided_through=5,
        ticks=Mock(now=0),
        route=Mock(ballot=1),
        promised=1,
        election_ticks=RESEND_TICKS,
    )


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


def pass_ticks(reads, node, ticks, has_leader=True):
    for _ in range(ticks):
        node.ticks.now += 1
        reads.tick(1, RESEND_TICKS, has_leader=has_leader)


@pytest.mark.parametrize("answered", [1, 2])
def test_a_late_request_is_repeated_and_either_answer_serves_the_read(reads, node, events, answered):
    pass_ticks(reads, node, RESEND_TICKS - 1)
    assert node.read.call_count == 1
    pass_ticks(reads, node, 1)
    reads.grant([ReadGranted(answered, 7)])
    reads.serve(7)
    pass_ticks(reads, node, 5 * RESEND_TICKS)
    assert (events, node.read.call_count) == (["caught up", 7], 2)


def test_a_late_index_serves_no_read_that_arrived_after_its_request(reads, node):
    later = []
    reads.add(later.append)
    pass_ticks(reads, node, RESEND_TICKS)
    reads.grant([ReadGranted(1, 7)])
    reads.serve(7)
    reads.grant([ReadGranted(2, 9)])
    reads.serve(9)
    assert later == [9]


def test_at_the_limit_of_open_requests_reads_wait_for_the_next_retry(reads, node, events):
    for _ in range(2 * REQUESTS_MAX):
        reads.add(events.append)
        reads.request_index()
    assert node.read.call_count == REQUESTS_MAX
    pass_ticks(reads, node, RESEND_TICKS)
    reads.grant([ReadGranted(REQUESTS_MAX + 1, 7)])
    reads.serve(7)
    assert events.count(7) == 2 * REQUESTS_MAX + 1


def test_a_refused_read_fails_after_a_while_without_a_leader(reads, node, events):
    node.route = None
    reads.grant([ReadGranted(1, None)])
    pass_ticks(reads, node, RESEND_TICKS - 1, has_leader=False)
    assert events == []
    pass_ticks(reads, node, 1, has_leader=False)
    assert events == [None]


def test_a_first_index_below_a_decided_slot_proves_a_fork(reads):
    with pytest.raises(LogForked, match="slot 4"):
        reads.grant([ReadGranted(1, 4)])
