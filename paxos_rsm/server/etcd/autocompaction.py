"""Automatic compaction, with etcd's two modes.

- *revision* keeps the given number of latest revisions, and checks every five minutes.
- *periodic* keeps what was written in the given number of latest milliseconds. It notes the revision ten times an hour,
  or ten times a period if that is shorter. Once an hour, or a period, it compacts at the revision noted a period
  before.

A full store does not wait for these times (``SetRules``). Followers note revisions, too, so a new leader knows at once
which ones have expired. The notes survive a restart (``revision_notes.py``).
"""

import re
from collections import deque
from collections.abc import Callable
from enum import Enum

from paxos_rsm.config.checks import RETENTION
from paxos_rsm.errors import ConfigError
from paxos_rsm.util.units import parse_duration_ms

HOUR_MS = 3_600_000
REVISION_INTERVAL_MS = 300_000
NOTES_A_PERIOD = 10


class CompactionMode(Enum):
    """What to keep. The values are those of etcd's ``--auto-compaction-mode``."""

    PERIODIC = "periodic"
    REVISION = "revision"


def parse_retention(mode: CompactionMode, text: str) -> int:
    """Reads a retention as in etcd's ``--auto-compaction-retention``. Returns revisions or milliseconds; 0 is off.

    A number means revisions, or hours in periodic mode, which also accepts units: 90s, 1h30m. Raises ConfigError.
    """
    is_periodic = mode is CompactionMode.PERIODIC
    if re.fullmatch(RETENTION, text):
        if text.isdigit():
            return int(text) * (HOUR_MS if is_periodic else 1)
        if is_periodic and (time_ms := parse_duration_ms(text, "h")):
            return int(time_ms)
    what = "hours, or with units: 10m, 1h30m" if is_periodic else "revisions: 10000"
    raise ConfigError(f"an auto-compaction retention of {text[:18]!r} is invalid: give a number of {what}")


class AutoCompaction:
    """Chooses the revisions at which a leader compacts."""

    def __init__(self, mode: CompactionMode, retention: int) -> None:
        """``retention`` in revisions or milliseconds, at least 1. Raises ConfigError."""
        if retention < 1:
            raise ConfigError(f"an auto-compaction retention of {retention} keeps nothing: give 1 or more")
        self._mode = mode
        self._retention = retention
        is_periodic = mode is CompactionMode.PERIODIC
        self._every_ms = min(retention, HOUR_MS) if is_periodic else REVISION_INTERVAL_MS
        self.interval_ms = max(1, self._every_ms // NOTES_A_PERIOD) if is_periodic else REVISION_INTERVAL_MS
        """Milliseconds between calls of :meth:`observe`. More frequent calls do no harm."""
        self.notes: deque[tuple[int, int]] = deque()
        """(milliseconds, revision), the oldest first."""
        self._next_ms: int | None = None

    @property
    def kept_revisions(self) -> int:
        """The retention if it is a number of revisions, otherwise 0."""
        return self._retention if self._mode is CompactionMode.REVISION else 0

    def note(self, now_ms: int, revision: int) -> int:
        """Records the revision if that is due. Returns the latest revision that is at least one period old, or 0."""
        if self._mode is CompactionMode.REVISION:
            return 0
        notes = self.notes  # (time in ms, revision), oldest first
        if not notes or (now_ms - notes[-1][0] >= self.interval_ms and revision > notes[-1][1]):
            notes.append((now_ms, revision))
        while len(notes) > 1 and notes[1][0] <= now_ms - self._retention:
            notes.popleft()
        return notes[0][1] if notes[0][0] <= now_ms - self._retention else 0

    def observe(
        self, now_ms: int, revision: int, compacted_revision: int, revision_before: Callable[[int], int]
    ) -> int | None:
        """Returns the revision at which to compact now, or None. ``now_ms`` is from any monotonic clock.

        ``revision_before`` goes back by a number of revisions, and does not count those that a restore has skipped.
        """
        expired = self.note(now_ms, revision)
        if self._next_ms is not None and now_ms < self._next_ms:
            return None
        if self._mode is CompactionMode.PERIODIC and not expired:
            return None
        self._next_ms = now_ms + self._every_ms
        target = revision_before(self._retention) if self._mode is CompactionMode.REVISION else expired
        return target if target > max(compacted_revision, 1) else None
