"""Finds the first keys of a range by revision or version without visiting all of them.

Every client that waits for a lock asks for the oldest key of the queue, or for the newest one before its own. Sorting
the queue each time would take quadratic time in all. So the store keeps the last ranges that were asked for in this way
sorted. Before each use, a sorted range takes over what has changed since, which the log of changes tells. So writes
cost nothing more, and no answer depends on which ranges are sorted.
"""

from collections.abc import Callable, Iterable
from typing import Any

from sortedcontainers import SortedList

from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.change_log import ChangeLog
from paxos_rsm.store.machine.records import KEY, Record
from paxos_rsm.store.machine.selection import SORT_FIELDS
from paxos_rsm.store.machine.types import Range, SortOrder, SortTarget
from paxos_rsm.util.structs import mutable

KEYS_PER_RESULT = 50
"""Minimum number of keys in a sorted range for each one that is asked for. Otherwise, sorting them is quicker."""
KEYS_SORTED_MAX = 10_000
"""Maximum number of keys to sort for a new sorted range, in some 10 ms."""
KEYS_KEPT_MAX = 100_000
"""Maximum number of keys in all sorted ranges, if there are several."""


@mutable
class SortedRange:
    """The keys of a range, sorted by a field of their newest versions."""

    field: int
    entries: SortedList
    """(field, key) of each key."""
    fields: dict[bytes, Any]
    """The field of each key."""
    position: int
    """Position in the log of changes up to which the changes are taken over."""

    @classmethod
    def of(cls, field: int, records: Iterable[Record], position: int) -> "SortedRange":
        fields = {record[KEY]: record[field] for record in records}
        return cls(field, SortedList([(value, key) for key, value in fields.items()]), fields, position)

    def update(self, key: bytes, record: Record | None) -> None:
        """Records the newest version of a key, or with None its deletion."""
        before = self.fields.pop(key, None)
        if before is not None:
            self.entries.remove((before, key))
        if record is not None:
            self.fields[key] = record[self.field]
            self.entries.add((record[self.field], key))

    def first(self, command: Range) -> tuple[list[bytes], bool]:
        """Returns the keys that a command wants, and whether its limit has left something out."""
        entries, limit = self.entries, command.limit
        # Of both pairs of filters, only the one on the sorted field may be set.
        least = command.min_mod_revision or command.min_create_revision
        most = command.max_mod_revision or command.max_create_revision
        start = entries.bisect_left((least,)) if least else 0
        end = entries.bisect_left((most + 1,)) if most else len(entries)
        more = end - start > limit
        if command.sort_order != SortOrder.DESCEND:
            return [key for _, key in entries.islice(start, min(end, start + limit))], more
        keys: list[bytes] = []
        while start < end and len(keys) < limit:
            # Takes the group with the highest remaining value. Within it, keys stay in ascending order.
            group_start = entries.bisect_left((entries[end - 1][0],))
            keys += [key for _, key in entries.islice(group_start, min(end, group_start + limit - len(keys)))]
            end = group_start
        return keys, more


class SortedRanges:
    def __init__(self) -> None:
        self._ranges: dict[tuple[bytes, bytes, int], SortedRange] = {}
        """By key, range_end and sort_target. The one that was used last comes last."""

    def find(
        self,
        command: Range,
        count: int,
        log: ChangeLog,
        scan: Callable[[bytes, bytes], Iterable[Record]],
        get: Callable[[bytes], Record | None],
    ) -> SortedRange | None:
        """Returns an up-to-date sorted range for a command that :func:`is_sortable` accepts, or None if none pays off.

        ``count`` is the number of keys in the range. The other arguments are the log and two methods of the store.
        """
        if count <= KEYS_PER_RESULT * command.limit:
            return None
        key, range_end = command[:2]
        cache_key = key, range_end, command.sort_target
        cached = self._ranges.pop(cache_key, None)
        end = log.end
        # Updating pays off if the log still has the changes, and they are no more than the keys.
        if cached and log.first <= cached.position and end - cached.position <= len(cached.fields):
            changed = {record[KEY] for record in log.between(cached.position, end)}
            for changed_key in changed:
                if changed_key >= key and (range_end == ALL_FROM or changed_key < range_end):
                    cached.update(changed_key, get(changed_key))
            cached.position = end
        elif count <= KEYS_SORTED_MAX:
            cached = SortedRange.of(SORT_FIELDS[command.sort_target], scan(key, range_end), end)
            self._evict_for(count)
        else:
            return None
        self._ranges[cache_key] = cached
        return cached

    def _evict_for(self, count: int) -> None:
        """Drops the least recently used ranges until ``count`` more keys fit."""
        kept = sum([len(each.fields) for each in self._ranges.values()])
        while self._ranges and kept + count > KEYS_KEPT_MAX:
            kept -= len(self._ranges.pop(next(iter(self._ranges))).fields)


def is_sortable(command: Range) -> bool:
    """Whether a sorted range can answer a command: it has a limit, and filters only on the field that it sorts by."""
    target = command.sort_target
    return (
        command.limit > 0
        and command.sort_order != SortOrder.NONE
        and target != SortTarget.KEY
        and command.range_end != b""
        and (target == SortTarget.MOD or not (command.min_mod_revision or command.max_mod_revision))
        and (target == SortTarget.CREATE or not (command.min_create_revision or command.max_create_revision))
    )
