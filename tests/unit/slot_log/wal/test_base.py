"""The state after a sequence of writes, and invalid sequences.

``replayed(writes)`` returns the state that recovery finds after these writes.
"""

import pytest

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.ready import WriteAccepted, WriteDecided, WriteDecidedThrough, WritePromise
from paxos_rsm.paxos.types import Ballot, Batch, Noop
from paxos_rsm.slot_log.wal.base import Recovered, RecoveredSlot
from tests.unit.slot_log.datadir.helpers import replayed

LOW, HIGH = Ballot(1, 9), Ballot(2, 3)
A, B = Batch(b"a"), Batch(b"b")


def test_only_a_log_without_any_write_is_empty():
    assert Recovered().is_empty
    for write in (WritePromise(LOW), WriteAccepted(1, LOW, A), WriteDecided(1, A), WriteDecided(5, Noop())):
        assert not replayed([write]).is_empty


@pytest.mark.parametrize(
    ("writes", "promised", "held"),
    [
        ([WritePromise(LOW), WriteAccepted(4, HIGH, A)], HIGH, RecoveredSlot(HIGH, A)),
        ([WriteAccepted(4, LOW, A), WriteAccepted(4, HIGH, B)], HIGH, RecoveredSlot(HIGH, B)),
        ([WriteAccepted(4, LOW, A), WriteDecided(4, B)], LOW, RecoveredSlot(None, B)),
        ([WriteDecided(4, B), WriteAccepted(4, HIGH, B)], HIGH, RecoveredSlot(None, B)),
        ([WriteDecided(4, B), WritePromise(HIGH), WritePromise(HIGH)], HIGH, RecoveredSlot(None, B)),
    ],
    ids=["first vote", "higher vote", "decided after a vote", "vote after decided", "same promise twice"],
)
def test_a_slot_has_its_decided_entry_or_the_highest_vote(writes, promised, held):
    recovered = replayed(writes)
    assert (recovered.promised, recovered.slots) == (promised, {4: held})


def test_the_watermark_rises_over_what_is_held():
    writes = [WriteAccepted(2, LOW, B), WriteDecided(1, A), WriteDecidedThrough(2)]
    assert replayed(writes).decided_through == 2
    assert replayed([*writes, WriteDecidedThrough(1)]).decided_through == 2
    again = replayed([*writes, WriteAccepted(2, HIGH, B)])
    assert again.slots[2] == RecoveredSlot(HIGH, B), "a decided entry may be voted for again"


@pytest.mark.parametrize(
    ("writes", "says"),
    [
        ([WritePromise(HIGH), WritePromise(LOW)], "rule 3"),
        ([WritePromise(HIGH), WriteAccepted(1, LOW, A)], "rule 3"),
        ([WriteAccepted(1, HIGH, A), WriteAccepted(1, LOW, A)], "rule 3"),
        ([WriteAccepted(1, HIGH, A), WriteAccepted(2, LOW, A)], "rule 3"),
        ([WriteDecided(1, A), WriteDecided(1, B)], "rule 1"),
        ([WriteDecided(1, A), WriteAccepted(1, HIGH, B)], "rule 1"),
        ([WriteAccepted(1, LOW, A), WriteDecidedThrough(1), WriteAccepted(1, HIGH, B)], "rule 1"),
        ([WriteAccepted(1, LOW, A), WriteDecidedThrough(1), WriteDecided(1, B)], "rule 1"),
        ([WriteDecided(1, A), WriteDecided(3, A), WriteDecidedThrough(3)], "slot 2"),
    ],
)
def test_a_write_that_breaks_a_protocol_rule_is_refused(writes, says):
    replayed(writes[:-1])
    with pytest.raises(InvariantViolation, match=says):
        replayed(writes)
