"""The rules that admit an entry of a queue. Entries ahead can only leave, so an admitted entry stays admitted."""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, takewhile

from paxos_rsm.util.structs import record
from paxos_rsm.v1 import kv_pb2 as pb

READING = b" (reading)"
"""Ends the value of a reader's key. Every other entry is a writer, so a plain lock excludes readers."""
MEMBER = b" (member)"
"""Ends the value of an entry that neither holds nor waits, as in a group."""
LIMIT = re.compile(rb" \(limit ([1-9]\d{0,9})\)\Z")
"""Ends the value of a semaphore's key. Only the overview needs it."""
READERS_PAGE = 64
"""Number of entries ahead that a reader fetches at first."""


@record
class Admission:
    """Admits an entry when fewer than ``limit`` are ahead of it. If it ``reads``, other readers do not count."""

    limit: int = 1
    reads: bool = False

    @property
    def page(self) -> int:
        """Number of entries ahead that usually suffice for a decision."""
        return READERS_PAGE if self.reads else self.limit

    @property
    def suffix(self) -> bytes:
        """The end of an entry's value, which names this rule."""
        return READING if self.reads else b" (limit %d)" % self.limit if self.limit > 1 else b""

    def blockers(self, ahead: Sequence[pb.KeyValue]) -> list[pb.KeyValue]:
        """Returns the entries in ``ahead`` of which one must leave before the next is admitted. Empty if none must."""
        counted = self._counted(ahead)
        return counted[: self.limit] if len(counted) >= self.limit else []

    def departures_needed(self, ahead: Iterable[pb.KeyValue]) -> int:
        """Returns how many of the entries in ``ahead`` must leave before the next is admitted."""
        return max(0, len(self._counted(ahead)) - self.limit + 1)

    def _counted(self, ahead: Iterable[pb.KeyValue]) -> list[pb.KeyValue]:
        return [each for each in ahead if not (self.reads and each.value.endswith(READING))]

    def admitted(self, front: Iterable[pb.KeyValue]) -> list[pb.KeyValue]:
        """Returns the entries that are admitted if they have this rule. ``front`` has the oldest entries, in order."""
        if self.reads:
            return list(takewhile(lambda each: each.value.endswith(READING), front))
        return list(islice(front, self.limit))


FIRST = Admission()
"""The rule of locks, writers and elections."""


def unmarked(value: bytes) -> tuple[bytes, Admission]:
    """Splits the value of an entry into its owner and its rule."""
    if value.endswith(READING):
        return value.removesuffix(READING), Admission(reads=True)
    if found := LIMIT.search(value[-32:]):
        return value.removesuffix(found[0]), Admission(int(found[1]))
    return value, FIRST


def admitted(values: Iterable[bytes]) -> Iterator[bool]:
    """Yields for the value of each entry, from the first to the last, whether its rule admits it."""
    writers = 0
    for ahead, value in enumerate(values):
        _, rule = unmarked(value)
        yield (writers if rule.reads else ahead) < rule.limit
        writers += not rule.reads
