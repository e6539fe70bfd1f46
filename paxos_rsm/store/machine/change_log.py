"""The log of changes since the last compaction.

Compacted records are dropped later, in steps, and those of a large deletion are created one by one (``store.py``).
*Positions* count records since this store was created or restored. They differ between servers.
"""

from bisect import bisect_left, bisect_right
from itertools import count, repeat
from typing import NamedTuple

from paxos_rsm.store.machine.records import MOD, Record, deletion, mod_of

_GONE: Record = (b"", 0, 0, 0, b"", 0)
_TRIM_MIN = 1024


class LargeDeletion(NamedTuple):
    """A deletion with records that are not all created yet."""

    start: int
    """The position of its first record."""
    keys: list[bytes]
    """The deleted keys, in order. Their records have the same order."""
    blank: Record
    """Stands in for each record that is not created yet. It has the revision of the deletion."""


class ChangeLog:
    """The log of changes. The store itself appends to ``records`` and ``freed``, because it does so for every put."""

    __slots__ = ("_dropped", "_first", "deletion", "freed", "records")

    def __init__(self) -> None:
        self.records: list[Record] = []
        """The records. The first ``_first`` of them are dropped, and only placeholders are left."""
        self.freed: list[int] = []
        """By record: the bytes that a compaction at its revision frees. So the size of the state is known at once."""
        self.deletion: LargeDeletion | None = None
        self._first = 0
        # Number of dropped records whose placeholders are removed, too.
        self._dropped = 0

    def __len__(self) -> int:
        return len(self.records) - self._first

    @property
    def first(self) -> int:
        """The position of the first record that is not dropped."""
        return self._dropped + self._first

    @property
    def end(self) -> int:
        """The position of the next record."""
        return self._dropped + len(self.records)

    def between(self, start: int, end: int, step: int = 1) -> list[Record]:
        """Returns every ``step``-th record from ``start`` up to ``end``. None of them may be dropped."""
        records = self.records[start - self._dropped : end - self._dropped : step]
        large = self.deletion
        if large is not None and start < large.start + len(large.keys) and end > large.start:
            _, keys, blank = large
            # There may be a million records, so this does not call `deletion` for each.
            revision, key_indexes = blank[MOD], count(start - large.start, step)
            return [
                (keys[at], 0, revision, 0, b"", 0) if record is blank else record
                for at, record in zip(key_indexes, records, strict=False)
            ]
        return records

    def begin_deletion(self, keys: list[bytes], revision: int, freed_bytes: int) -> None:
        """Appends the deletion of many keys, without creating its records. There can be only one at a time."""
        self.deletion = LargeDeletion(self.end, keys, deletion(b"", revision))
        self.records += repeat(self.deletion.blank, len(keys))
        self.freed += repeat(0, len(keys) - 1)
        self.freed.append(freed_bytes)  # for all its records, because no compaction splits a revision

    def is_blank(self, at: int) -> bool:
        """Whether the record of key number ``at`` of the large deletion is not created yet."""
        large = self.deletion
        return large is not None and self.records[large.start + at - self._dropped] is large.blank

    def complete(self, at: int, record: Record) -> None:
        """Sets the record of key number ``at`` of the large deletion."""
        if self.deletion is not None:
            self.records[self.deletion.start + at - self._dropped] = record

    def after(self, revision: int) -> int:
        """Returns the position of the first change after a revision."""
        return self._dropped + bisect_right(self.records, revision, lo=self._first, key=mod_of)

    def freed_between(self, start: int, end: int) -> int:
        """Returns the bytes that a compaction of the records between two positions frees. 10 ms for a million."""
        return sum(self.freed[start - self._dropped : end - self._dropped])

    def page(self, first_revision: int, records_max: int) -> list[Record]:
        """Returns whole revisions from ``first_revision`` on: see ``MultiVersionStore.changes``."""
        log = self.records
        start = bisect_left(log, first_revision, lo=self._first, key=mod_of)
        end = start + records_max
        if end < len(log):
            # Up to the last revision that ends within the limit. If none does, all of the first one.
            cut = bisect_left(log, log[end][MOD], lo=start, key=mod_of)
            end = cut if cut > start else bisect_right(log, log[start][MOD], lo=start, key=mod_of)
        return self.between(self._dropped + start, self._dropped + end)

    def drop(self, count: int) -> list[Record]:
        first, end = self._first, self._first + count
        gone = self.records[first:end]
        self.records[first:end] = [_GONE] * len(gone)
        self._first = first + len(gone)
        # Done rarely, so that the cost per record is small.
        if self._first > _TRIM_MIN and self._first * 2 > len(self.records):
            del self.records[: self._first]
            del self.freed[: self._first]
            self._dropped += self._first
            self._first = 0
        return gone
