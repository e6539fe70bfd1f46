"""A running hash of what the store has written. The servers compare it to find one whose state is wrong.

It covers every :data:`STRIDE`-th record, and totals that every write changes. If a server misses a write, has one too
many or gives one another revision, all later hashes differ. A wrong value under one key may not show. It is taken at
the same slots on every server, and counts records before a compaction drops them.
"""

from hashlib import blake2b
from struct import Struct
from zlib import crc32

from paxos_rsm.store.machine.change_log import ChangeLog
from paxos_rsm.store.machine.records import packed

STRIDE = 16
"""A constant of the replicated state. At 16 the hash costs about 40 ns per record, less than 2 % of applying a put."""

SUMS = Struct(">IqqQQQqQ")


class RunningHash:
    """The hash, and the position in the log up to which it counts records."""

    def __init__(self, counted: int = 0, checksum: int = 0) -> None:
        self._counted = counted
        """The position in the log of the first record that is not included in ``checksum``."""
        self.checksum = checksum
        """The checksum of the records counted since the hash was last taken."""

    def uncounted(self, log: ChangeLog) -> int:
        """Returns the number of records at the end of the log that are not counted yet."""
        return log.end - self._counted

    def count(self, log: ChangeLog) -> None:
        """Counts the new records of the log. Must be called before any of them is dropped."""
        if self._counted < log.end:
            sample = log.between(self._counted, log.end, STRIDE)
            self.checksum = crc32(packed(sample), self.checksum)
            self._counted = log.end

    def take(self, log: ChangeLog, revisions: tuple[int, int], sums: tuple[int, int, int, int, int]) -> bytes:
        """Returns the hash of what was written since the last call, 16 bytes."""
        self.count(log)
        packed = SUMS.pack(self.checksum, *revisions, *sums)
        self.checksum = 0
        return blake2b(packed, digest_size=16).digest()
