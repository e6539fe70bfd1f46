"""Counts the keys that a range had at a past revision.

Each page of a scan reports how many keys are left. Counting them again for every page would take quadratic time, so
:class:`PastCounts` takes the cheapest of three ways:

1. Look up each key of the range.
2. Take the count of a recent range that encloses this one, and look up only the keys between their bounds.
3. Take the present count, and undo the creations and deletions since the revision.
"""

from collections import deque
from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import NamedTuple

from paxos_rsm.store.key_ranges import ALL_FROM, span
from paxos_rsm.store.machine.change_log import ChangeLog
from paxos_rsm.store.machine.records import KEY, VERSION, Record

CHANGES_PER_LOOKUP = 10
"""Number of changes that can be undone in the time that it takes to look up one key's old version."""
COUNTS_MAX = 1024
"""Number of recent counts that are kept. About as many scans can run at once without counting again."""
BOUNDS_BYTES_MAX = 8192
"""Maximum bytes of the two bounds of a range whose count is kept."""


class _CountedRange(NamedTuple):
    revision: int
    key: bytes
    range_end: bytes
    keys: int


class PastCounts:
    """Keeps recent counts. They never become stale, because the past does not change, and no answer depends on them."""

    def __init__(self, log: ChangeLog) -> None:
        self._log = log
        self._recent: deque[_CountedRange] = deque(maxlen=COUNTS_MAX)

    def count(
        self,
        key: bytes,
        range_end: bytes,
        revision: int,
        present: int,
        count_known: Callable[[bytes, bytes], int],
        scan_at: Callable[[bytes, bytes, int], Iterable[Record]],
    ) -> int:
        """Returns the number of keys in a range at a past revision, which must not be compacted.

        ``present`` is the number of keys that the range has now. The last two arguments are methods of the store.
        """
        lookups = count_known(key, range_end)
        if lookups <= 1:  # also covers single keys and inverted ranges
            return sum(1 for _ in scan_at(key, range_end, revision))
        base, sign, parts = 0, 1, [(key, range_end)]
        if outer := self._enclosing(key, range_end, revision):
            margins = [(a, b) for a, b in ((outer.key, key), (range_end, outer.range_end)) if a != b]
            if (fewer := sum(count_known(*each) for each in margins)) < lookups:
                base, sign, parts, lookups = outer.keys, -1, margins, fewer
        start = self._log.after(revision)
        if lookups * CHANGES_PER_LOOKUP < self._log.end - start:
            count = base + sum(sign for part in parts for _ in scan_at(*part, revision))
        else:
            count = present - self._growth(key, range_end, start)
        if len(key) + len(range_end) <= BOUNDS_BYTES_MAX:
            self._recent.append(_CountedRange(revision, key, range_end, count))
        return count

    def _enclosing(self, key: bytes, range_end: bytes, revision: int) -> _CountedRange | None:
        """Returns the smallest recent range that contains this one at the same revision."""
        found = [
            each
            for each in reversed(self._recent)
            if each.revision == revision
            and each.key <= key
            and (each.range_end == ALL_FROM or ALL_FROM != range_end <= each.range_end)
        ]
        return min(found, key=attrgetter("keys"), default=None)

    def _growth(self, key: bytes, range_end: bytes, start: int) -> int:
        """Returns the creations (version 1) minus the deletions (version 0) in a range, from a position of the log."""
        first, end = span(key, range_end)
        return sum(
            1 if record[VERSION] else -1
            for record in self._log.between(start, self._log.end)
            if record[VERSION] <= 1 and first <= record[KEY] and (end is None or record[KEY] < end)
        )
