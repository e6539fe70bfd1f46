"""Says which pending calls are timeouts, and how an outage restarts them, as an election restarts a lease.

A *timeout* is a call with ``key`` and ``after``, which a caller may be waiting to move or to cancel. While one is
pending, the leader logs a time twice within its *tolerance*. So a longer gap between two logged times proves that the
service was away, whether for an election, a pause, a restart or a blocked member. ``services/upgrade/stalls.py`` makes
a stalled log leave such a gap too.

The constants here decide results, so they are permanent.
"""

from typing import Any

TOLERANCE_MS_MIN = 2_000
RESTART_MS_MAX = 300_000
"""Maximum milliseconds that a timeout gets after an outage."""
RESTARTS_MAX = 5
"""Maximum restarts of a timeout, so that it also expires on a service that keeps stalling."""


def tolerance_ms(duration_ms: int) -> int:
    return max(duration_ms // 4, TOLERANCE_MS_MIN)


def duration_ms_of(entry: dict[str, Any]) -> int:
    """Returns 0 unless this pending call is a timeout that an outage would restart."""
    if "after_ms" not in entry or "attempts" in entry or entry.get("restarts", 0) >= RESTARTS_MAX:
        return 0
    duration_ms: int = entry["after_ms"]
    return duration_ms


def restarted(entry: dict[str, Any], time_ms: int, gap_ms: int) -> dict[str, Any] | None:
    """Returns the entry after a gap that has ended at ``time_ms``, or None if it stays. It never becomes earlier."""
    duration_ms = duration_ms_of(entry)
    if not duration_ms or gap_ms <= tolerance_ms(duration_ms):
        return None
    due_ms = time_ms + min(duration_ms, RESTART_MS_MAX)
    if due_ms <= entry["due_ms"]:
        return None
    return entry | {"due_ms": due_ms, "restarts": entry.get("restarts", 0) + 1}
