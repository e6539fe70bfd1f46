"""A vote is synced before it is sent (rule 4)."""

import pytest

from paxos_rsm.paxos.ready import Ready, WriteAccepted, WriteCompacted, WriteDecidedThrough, WritePromise
from paxos_rsm.paxos.types import Ballot, Noop
from paxos_rsm.slot_log.replica.durability import DurabilityBarrier

FIRST, SECOND, THIRD = (Ballot(number, 1) for number in (1, 2, 3))
VOTE = Ready([WriteAccepted(1, FIRST, Noop())])


@pytest.fixture
def barrier():
    return DurabilityBarrier(FIRST)


def test_messages_leave_once_and_in_order_when_their_batch_is_durable(barrier):
    for vote in "abc":
        assert barrier.add_batch(VOTE, FIRST)
        assert not barrier.defer([vote], now=0)
    assert [barrier.release(batch) for batch in (0, 1, 1, 3)] == [[], ["a"], [], ["b", "c"]]


@pytest.mark.parametrize("write", [WriteDecidedThrough(1), WriteCompacted(1)])
def test_a_message_waits_for_an_earlier_vote_but_not_for_an_unsynced_write(barrier, write):
    barrier.add_batch(VOTE, FIRST)
    assert not barrier.add_batch(Ready([write]), FIRST)
    assert not barrier.defer(["repeated vote"], now=0)
    assert barrier.release(1) == ["repeated vote"]


def test_marks_are_synced_on_request(barrier):
    assert barrier.add_batch(Ready(with_watermarks=True), FIRST)
    assert not barrier.defer(["removed"], now=0)


def test_an_older_report_does_not_undo_a_newer_one(barrier):
    barrier.add_batch(VOTE, FIRST)
    barrier.release(1)
    barrier.release(0)
    assert barrier.defer(["repeated vote"], now=0)


def test_a_promise_is_durable_with_its_batch(barrier):
    for ballot in (SECOND, THIRD):
        barrier.add_batch(Ready([WritePromise(ballot)]), ballot)
    for batch, ballot in enumerate((FIRST, SECOND, THIRD)):
        barrier.release(batch)
        assert barrier.durable_promise == ballot
