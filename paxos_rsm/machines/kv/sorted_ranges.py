"""Finds the first keys of a range by revision or version without visiting all of them.

Every client that waits for a lock asks for the oldest key of the queue, or for the newest one before its own. Sorting
the queue each time would take quadratic time in all. So the store keeps the last ranges that were asked for in this way
sorted. Before each use, a sorted range takes over what has changed since, which the log of changes tells. So writes
cost nothing more, and no answer depends on which ranges are sorted.
"""

from collections.abc import Callable, Iterable
from typing import Any

from sortedcontainers import SortedList

from paxos_rsm.machines.kv.change_log import ChangeLog
from paxos_rsm.machines.kv.records import KEY, Record
from paxos_rsm.machines.kv.selection import SORT_FIELDS
from paxos_rsm.machines.kv.types import Range, SortOrder, SortTarget
from paxos_rsm.util.key_ranges import ALL_FROM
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
    places: SortedList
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
        """Takes over the newest version of a key, None if it was deleted."""
        before = self.fields.pop(key, None)
        if before is not None:
            self.places.remove((before, key))
        if record is not None:
            self.fields[key] = record[self.field]
            self.places.add((record[self.field], key))

    def first(self, command: Range) -> tuple[list[bytes], bool]:
        """Returns the keys that a command wants, and whether its limit has left something out."""
        places, limit = self.places, command.limit
        # Of both pairs of filters, only the one on the sorted field may be set.
        least = command.min_mod_revision or command.min_create_revision
        most = command.max_mod_revision or command.max_create_revision
        start = places.bisect_left((least,)) if least else 0
        end = places.bisect_left((most + 1,)) if most else len(places)
        more = end - start > limit
        if command.sort_order != SortOrder.DESCEND:
            return [key for _, key in places.islice(start, min(end, start + limit))], more
        found: list[bytes] = []
        while start < end and len(found) < limit:
            # Equal ones stay in the order of their keys.
            equal = places.bisect_left((places[end - 1][0],))
            found += [key for _, key in places.islice(equal, min(end, equal + limit - len(found)))]
            end = equal
        return found, more


class SortedRanges:
    """The sorted ranges of a store."""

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
        """Returns the sorted range for a command that :func:`is_sortable` accepts. None if the command needs none.

        ``count`` is the number of keys in the range. The other arguments are the log and two methods of the store.
        """
        if count <= KEYS_PER_RESULT * command.limit:
            return None
        key, range_end = command[:2]
        which = key, range_end, command.sort_target
        found = self._ranges.pop(which, None)
        end = log.end
        if found is not None and log.first <= found.position and end - found.position <= len(found.fields):
            changed = {record[KEY] for record in log.between(found.position, end)}
            for each in changed:
                if each >= key and (range_end == ALL_FROM or each < range_end):
                    found.update(each, get(each))
            found.position = end
        elif count <= KEYS_SORTED_MAX:
            found = SortedRange.of(SORT_FIELDS[command.sort_target], scan(key, range_end), end)
            self._make_room(count)
        else:
            return None
        self._ranges[which] = found
        return found

    def _make_room(self, count: int) -> None:
        kept = sum([len(each.fields) for each in self._ranges.values()])
        while self._ranges and kept + count > KEYS_KEPT_MAX:
            kept -= len(self._ranges.pop(next(iter(self._ranges))).fields)


def is_sortable(command: Range) -> bool:
    """Whether a sorted range can answer a command: it has a limit, and filters only on the field that it sorts by."""
    target, by_mod, by_create = command.sort_target, command[9:11], command[11:]
    return (
        command.limit > 0
        and command.sort_order != SortOrder.NONE
        and target != SortTarget.KEY
        and command.range_end != b""
        and (target == SortTarget.MOD or not any(by_mod))
        and (target == SortTarget.CREATE or not any(by_create))
    )
