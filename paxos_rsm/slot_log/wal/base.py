"""The interface of the log's writer for the layers above, and the state that a log recovers to.

Replaying the writes (:meth:`Recovered.apply`) checks that promises never decrease (rule 3) and decided entries never
change (rule 1). So a log that a bug has written stops the server.
"""

from collections.abc import Callable, Sequence
from dataclasses import field
from typing import NamedTuple, Protocol, TypeAlias

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.ready import (
    Write,
    WriteAccepted,
    WriteCompacted,
    WriteDecided,
    WriteDecidedThrough,
    WritePromise,
)
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Entry, Slot
from paxos_rsm.util.histogram import Histogram
from paxos_rsm.util.structs import mutable

DrawBits = Callable[[int], int]
"""Injected source of randomness: returns an integer of this many random bits. Servers use ``secrets.randbits``."""

REPLACE_MEMBER = "replace this member (`paxos-rsm member replace NAME`) and start its server again"
"""Advice for a data directory that may have lost votes, as half a sentence."""
KEEP_BOTH = (
    "Two histories of this member exist, and either may have the only copy of a write. Keep both directories"
)
"""Advice for a data directory that the cluster has refused as a copy."""

WriteBatch: TypeAlias = tuple[int, Sequence[Write], bool]
"""Arguments of :meth:`LogWriter.submit`: a number, writes, and whether to sync them."""


def as_group(batches: Sequence[WriteBatch]) -> WriteBatch:
    """Joins batches, to be written and synced together. The result has the last number."""
    writes: list[Write] = []
    must_sync = False
    for _, batch_writes, sync in batches:
        writes += batch_writes
        must_sync |= sync
    return batches[-1][0], writes, must_sync


class RecoveredSlot(NamedTuple):
    """An entry in the log. ``ballot`` is that of the vote; None if the entry was learned as decided."""

    ballot: Ballot | None
    entry: Entry


@mutable
class Recovered:
    """State recovered from a log. Slots up to ``compacted_through`` are in a snapshot, later ones in ``slots``.

    In ``unreadable`` slots an accepted or decided entry is damaged. Its ballot was at most ``promised``. This server
    must never report these slots as empty.
    """

    promised: Ballot = NO_BALLOT
    slots: dict[Slot, RecoveredSlot] = field(default_factory=dict)
    decided_through: Slot = 0
    compacted_through: Slot = 0
    unreadable: set[Slot] = field(default_factory=set)

    @property
    def is_empty(self) -> bool:
        """Whether the server of this log has never promised, voted or learned a decided entry."""
        return self.promised == NO_BALLOT and not (self.slots or self.unreadable or self.decided_through)

    def apply(self, write: Write) -> None:
        """Replays a write. Raises InvariantViolation if it breaks rule 1 or 3."""
        match write:
            case WriteAccepted(slot, ballot, entry):
                self._raise_promise(ballot)
                held = self._check_entry(slot, entry)  # a held entry without a ballot is decided
                if slot > self.compacted_through and (held is None or held.ballot is not None):
                    self.slots[slot] = RecoveredSlot(ballot, entry)
                    self.unreadable.discard(slot)
            case WritePromise(ballot):
                self._raise_promise(ballot)
            case WriteDecided(slot, entry):
                self._check_entry(slot, entry)
                if slot > self.compacted_through:
                    self.slots[slot] = RecoveredSlot(None, entry)
                    self.unreadable.discard(slot)
            case WriteCompacted(slot):
                self._forget(slot)
            case WriteDecidedThrough(slot):
                for below in range(self.decided_through + 1, slot + 1):
                    if below not in self.slots and below not in self.unreadable:
                        raise InvariantViolation(
                            f"the log says that every slot up to {slot} is decided, and holds nothing in slot {below}"
                        )
                self.decided_through = max(self.decided_through, slot)

    def _forget(self, through: Slot) -> None:
        """Drops the slots up to ``through``, which a snapshot now covers."""
        if through > self.compacted_through:
            self.compacted_through = through
            self.decided_through = max(self.decided_through, through)
            for slot in [slot for slot in self.slots if slot <= through]:
                del self.slots[slot]
            self.unreadable = {slot for slot in self.unreadable if slot > through}

    def lose(self, slot: Slot, ballot: Ballot | None) -> None:
        """Replays a write whose entry is damaged: a vote in ``ballot``, or with None a decided entry."""
        if ballot is not None:
            self._raise_promise(ballot)
        if slot <= self.compacted_through:
            return
        held = self.slots.get(slot)
        # A decided entry stays valid.
        if held is None or (held.ballot is not None and slot > self.decided_through):
            self.slots.pop(slot, None)
            self.unreadable.add(slot)

    def _raise_promise(self, ballot: Ballot) -> None:
        if ballot < self.promised:
            raise InvariantViolation(
                f"the log goes down from a promise of ballot {self.promised} to ballot {ballot} (rule 3)"
            )
        self.promised = ballot

    def _check_entry(self, slot: Slot, entry: Entry) -> RecoveredSlot | None:
        """Returns what the slot holds. Raises InvariantViolation if that is a different, decided entry."""
        held = self.slots.get(slot)
        if held is None:
            return None
        if held.entry != entry and (held.ballot is None or slot <= self.decided_through):
            raise InvariantViolation(
                f"the log holds two entries for slot {slot}, the first of them decided (rule 1)"
            )
        return held


class LogWriter(Protocol):
    """A log as the event loop uses it: calls never wait for the disk, and a callback reports durable batches."""

    syncs: Histogram
    """Seconds that the syncs of the log took."""

    @property
    def syncing_s(self) -> float:
        """Seconds that the sync in progress has taken so far."""

    def submit(self, batch_number: int, writes: Sequence[Write], sync: bool = True) -> None:
        """Queues a batch. Batch numbers increase. Never blocks."""

    def run(self, work: Callable[[], None]) -> None:
        """Queues work that uses the log, between two groups of writes. An error is one of the log. Never blocks."""

    def close(self) -> None:
        """Writes the queued batches and closes the log. Blocks until that is done."""
