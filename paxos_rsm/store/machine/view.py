"""The store at one moment, to be read in steps while writes go on.

Nothing is copied. While a view is open, the store drops nothing that the view needs. A batch may be empty, because keys
written since are visited, too.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from heapq import merge
from itertools import islice

from sortedcontainers import SortedList

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.store.machine.change_log import ChangeLog
from paxos_rsm.store.machine.records import KEY, VALUE, Record

BATCH_RECORDS = 500
"""Number of keys or changes to visit for one batch. This takes less than a millisecond."""
BATCH_BYTES = 256 * 1024
"""Maximum bytes of keys and values in a batch that will be serialized, unless it has only one record."""


def split_by_bytes(batches: Iterable[list[Record]]) -> Iterator[list[Record]]:
    """Splits batches larger than BATCH_BYTES, so that serializing one takes little memory and time."""
    for records in batches:
        half = len(records) // 2
        if half and sum([len(each[KEY]) + len(each[VALUE]) for each in records]) > BATCH_BYTES:
            yield from split_by_bytes((records[:half], records[half:]))
        else:
            yield records


class StoreView:
    """A view. Several may be open. Each can be read several times, always from its beginning, until it is closed."""

    def __init__(
        self,
        revision: int,
        compacted_revision: int,
        log: ChangeLog,
        key_lists: Callable[[], tuple[SortedList, SortedList]],
        version_at: Callable[[bytes, int], Record | None],
    ) -> None:
        """``key_lists`` returns the store's own: existing keys, and deleted keys that still have versions."""
        self.revision = revision
        self.compacted_revision = compacted_revision
        self.first = log.after(compacted_revision)
        """The position of the first change that the view needs."""
        self._end = log.end
        self._log = log
        self._key_lists = key_lists
        self._version_at = version_at
        self.is_closed = False
        """Whether the store may drop what only this view needs."""

    def close(self) -> None:
        self.is_closed = True

    def base(self) -> Iterator[list[Record]]:
        """Yields each key's version at the latest compaction, in key order, in batches. Some may be empty."""
        if self.compacted_revision > 1:
            yield from split_by_bytes(self.range(b"", None, self.compacted_revision))

    def log(self) -> Iterator[list[Record]]:
        """Yields the changes after the compaction in order, in batches."""
        for start in range(self.first, self._end, BATCH_RECORDS):
            self._require_open()
            yield from split_by_bytes([self._log.between(start, min(start + BATCH_RECORDS, self._end))])

    def range(self, key: bytes, end: bytes | None, revision: int) -> Iterator[list[Record]]:
        """Yields the records from ``key`` up to ``end`` at ``revision`` in key order. Some batches may be empty."""
        start: bytes | None = key
        while start is not None:
            records, start = self.batch(start, end, revision)
            yield records

    def reversed_range(self, key: bytes, end: bytes | None, revision: int) -> Iterator[list[Record]]:
        """Like :meth:`range`, from the last key to the first."""
        while True:
            self._require_open()
            lists = [each.irange(key, end, (True, False), reverse=True) for each in self._key_lists()]
            keys = list(islice(merge(*lists, reverse=True), BATCH_RECORDS))
            if not keys:
                return
            end = keys[-1]
            yield [record for each in keys if (record := self._version_at(each, revision))]

    def batch(self, start: bytes, end: bytes | None, revision: int) -> tuple[list[Record], bytes | None]:
        """Returns the first batch of :meth:`range`, and the key at which the next one begins; None at the end."""
        self._require_open()
        keys, rest = self._keys(start, end)
        found = [self._version_at(key, revision) for key in keys]
        return [record for record in found if record is not None], rest

    def _keys(self, start: bytes, end: bytes | None) -> tuple[list[bytes], bytes | None]:
        """Returns the next keys from ``start`` up to ``end``, and where to continue; None at the end."""
        all_live, all_dead = self._key_lists()
        live: list[bytes] = list(islice(all_live.irange(start, end, (True, False)), BATCH_RECORDS))
        # The first key that may follow another one has a zero byte more.
        rest = live[-1] + b"\0" if len(live) == BATCH_RECORDS else None
        dead_end = end if rest is None else rest
        dead: list[bytes] = list(islice(all_dead.irange(start, dead_end, (True, False)), BATCH_RECORDS))
        if len(dead) == BATCH_RECORDS:
            rest = dead[-1] + b"\0"
            del live[bisect_left(live, rest) :]
        return sorted(live + dead), rest

    def _require_open(self) -> None:
        if self.is_closed:
            raise InvariantViolation("a view of the store was read after it was closed: a bug in paxos_rsm")
