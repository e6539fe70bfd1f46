"""The disk of a simulated machine, with all its faults. ``testing/engine/memory.py`` stores the bytes."""

import errno
from random import Random

from paxos_rsm.testing.engine.bandwidth import Bandwidth
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles

DATA_DIRECTORY = "/data"
"""The data directory of a simulated server."""
SYNC_S = 0.0005
"""Average seconds for a sync of a disk without faults."""
CRASH_MODES = tuple(CrashMode)


class Disk:
    def __init__(self, random: Random) -> None:
        self._random = random
        self.files = MemoryFiles()
        self.sync_s = SYNC_S
        """Average seconds for a sync. A slow disk has more."""
        self.limit: Bandwidth | None = None
        """Limits the writing of log entries. Snapshots are not limited."""
        self.flipped: tuple[str, int] | None = None
        """File and position of the last flipped bit."""

    def draw_delay_s(self) -> float:
        return 2 * self.sync_s * self._random.random()

    def lose_power(self) -> CrashMode:
        """Loses, keeps or tears the data that was not synced. Returns which."""
        mode = self._random.choice(CRASH_MODES)
        self.files.crash(self._random, mode)
        return mode

    def lose_power_after(self, operations: int) -> None:
        """Makes the disk raise PowerLost after this number of changes, until :meth:`lose_power`."""
        self.files.power_off_after(operations)

    def fail_next_sync(self) -> None:
        self.files.fail("fdatasync", 1, errno.EIO)

    def lie_about_syncs(self) -> None:
        """Confirms all further syncs without doing them. No protocol survives this, so no seed draws it."""
        self.files.lies = True

    def fill(self, *, copies_on_write: bool) -> None:
        """Leaves no space for new files. With ``copies_on_write``, the log cannot write to its open file either."""
        # An empty file may still fit.
        capacity = 0 if copies_on_write else self.files.used_bytes - self._random.randint(0, 1)
        self.files.capacity_bytes = capacity

    @property
    def blocks_log(self) -> bool:
        """Whether the log has to wait for space."""
        return self.files.capacity_bytes == 0

    def free_space(self) -> None:
        self.files.capacity_bytes = None

    def flip_bit(self, path: str = "") -> str:
        """Flips a bit in this file, or in one of the data directory. Returns the file, or "" if there is none."""
        random, path = self._random, path or self._draw_path()
        if path:
            data = self.files.clone().read(path)  # a copy can be read even if the power is off
            # Most of a segment is zeros, between its header and its records and after them.
            written = [at for at, byte in enumerate(data.rstrip(b"\0")) if byte]
            hits_data = written and random.random() < 0.9
            at = random.choice(written) if hits_data else random.randrange(len(data) or 1)
            self.flipped = path, 8 * at + random.randrange(8)
            self.files.flip(*self.flipped)
        return path

    def _draw_path(self) -> str:
        """Draws a file to damage, mostly from the log. Skips the lock file, which servers do not read."""
        paths = [path for path in self.files.paths(DATA_DIRECTORY) if not path.endswith("/LOCK")]
        log = self.files.paths(f"{DATA_DIRECTORY}/log")
        return self._random.choice(log if log and self._random.random() < 0.8 else paths or [""])

    def flip_back(self) -> bool:
        """Undoes the last flip. Returns False if there is none."""
        flipped, self.flipped = self.flipped, None
        if flipped is not None:
            self.files.flip(*flipped)
        return flipped is not None

    def wipe(self) -> None:
        self.files = MemoryFiles()

    def copy(self) -> MemoryFiles:
        """Returns a copy of the disk and its page cache. The copy has free space, even if this disk is full."""
        copy = self.files.clone()
        copy.capacity_bytes = None
        return copy

    def put_back(self, copy: MemoryFiles) -> None:
        """Replaces all files with an old copy."""
        self.files = copy

    def cancel_faults(self) -> None:
        """Frees space and cancels planned failures. Damage and speed stay."""
        self.files.power_off_after(None)
        self.files.forget_failures()
        self.free_space()
