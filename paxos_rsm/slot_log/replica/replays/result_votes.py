"""Decides which results of a slot stand if the members' records of it differ. ``replay_check.py`` acts on that."""

from collections.abc import Sequence

from paxos_rsm.slot_log.datadir.results_file import ResultRecord, Weight

DECIDING_WEIGHTS = (Weight.ACCEPTED, Weight.GIVEN, Weight.LATE)
VARYING_RECORDS_MIN = 3
"""A changed setting explains two different results of one slot, but not three."""


def is_overruled(checksum: int, records: Sequence[ResultRecord]) -> bool:
    """Whether other results of this slot have heavier records, or more records of the same weight."""
    if _vary(records):
        return False
    own_support = _support(checksum, records)
    return any(_support(each.checksum, records) > own_support for each in records)


def _support(checksum: int, records: Sequence[ResultRecord]) -> list[int]:
    weights = [each.weight for each in records if each.checksum == checksum]
    return [weights.count(weight) for weight in DECIDING_WEIGHTS]


def _vary(records: Sequence[ResultRecord]) -> bool:
    """Whether the results differ in each execution, as with a process ID in a response. No replay could repeat them."""
    if len(records) >= VARYING_RECORDS_MIN and _all_differ(records):
        return True
    given_count = sum(each.weight == Weight.GIVEN for each in records)
    return given_count > 1 and _all_differ([each for each in records if each.is_binding])


def _all_differ(records: Sequence[ResultRecord]) -> bool:
    return len({each.checksum for each in records}) == len(records)
