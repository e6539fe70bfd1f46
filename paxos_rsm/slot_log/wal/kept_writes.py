"""What the log must contain, kept in memory so that it can be rewritten if its files are lost (lost_files.py).

The entries are the same objects that the protocol keeps until it compacts them, so they take no further memory.
"""

from collections import deque
from collections.abc import Iterator, Sequence

from paxos_rsm.paxos.ready import (
    Write,
    WriteAccepted,
    WriteCompacted,
    WriteDecided,
    WriteDecidedThrough,
    WritePromise,
)
from paxos_rsm.paxos.types import NO_BALLOT, Noop
from paxos_rsm.slot_log.wal.base import Recovered


class KeptWrites:
    """The writes to a log since its last compaction, and what the log had at the start."""

    def __init__(self, recovered: Recovered) -> None:
        self.compacted_through = recovered.compacted_through
        self.promised = recovered.promised
        self._decided_through = recovered.decided_through
        self._unreadable = sorted(recovered.unreadable)
        # A vote is also a promise, so the ballots must not decrease (rule 3).
        slots = sorted(recovered.slots.items(), key=lambda item: item[1].ballot or NO_BALLOT)
        self._entries: deque[WriteAccepted | WriteDecided] = deque(
            WriteDecided(slot, entry) if ballot is None else WriteAccepted(slot, ballot, entry)
            for slot, (ballot, entry) in slots
        )

    def add(self, writes: Sequence[Write]) -> None:
        entries = self._entries
        for write in writes:
            if type(write) is WriteAccepted:
                entries.append(write)
                self.promised = write.ballot
            elif type(write) is WriteDecidedThrough:
                self._decided_through = max(self._decided_through, write.slot)
            elif type(write) is WriteDecided:
                entries.append(write)
            elif type(write) is WritePromise:
                self.promised = write.ballot
            elif type(write) is WriteCompacted:
                self.compacted_through = max(self.compacted_through, write.slot)
                # Entries are nearly in the order of their slots. A later compaction removes the others.
                while entries and entries[0].slot <= write.slot:
                    entries.popleft()

    def replay(self) -> Iterator[tuple[Write, bool]]:
        """Yields writes that rebuild the log, each with False if its record must be written as damaged.

        A slot whose entry was damaged at the start needs a damaged record again. It must not look empty (rule 5).
        """
        for slot in self._unreadable:
            if slot > self.compacted_through:
                yield WriteDecided(slot, Noop()), False
        for write in self._entries:
            if write.slot > self.compacted_through:
                yield write, True
        if self.promised != NO_BALLOT:
            yield WritePromise(self.promised), True
        yield WriteDecidedThrough(self._decided_through), True
