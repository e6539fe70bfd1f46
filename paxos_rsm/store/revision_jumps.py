"""How far a store's revision jumps after a restore or a rescue (docs/internals/protocol.md, *The jump*).

Earlier clusters may have given the next numbers to changes that are lost. So the store continues at the time of day in
microseconds. No cluster writes once per microsecond, so none has reached that revision.

Logs are replayed with :func:`revision_after_jump`, so its results must never change.
"""

JUMP_MIN = 10**9
"""Minimum number of revisions to skip, unless the clock is ahead of a revision that came from a clock."""
TIMED_REVISION_MIN = 10**15
"""Revisions from here on came from a clock. As microseconds since 1970, this is a day in 2001."""
TIMED_REVISION_MAX = 1 << 53
"""The highest revision that a clock can cause. It is exact as a float, and a day in 2255."""

WIDE_GAP_MIN = 10**8
TIMED_GAP_MIN = 10**5
"""Distances that suggest a gap: between any two revisions, and after a timed one. No restore takes less than 0.1 s."""


def revision_after_jump(revision: int, time_ms: int) -> int:
    """Returns the revision at which a store continues."""
    time_us = min(time_ms * 1000, TIMED_REVISION_MAX)
    if TIMED_REVISION_MIN <= revision < time_us:
        # JUMP_MIN could put the store 17 minutes ahead of the clock. A restore in that time would repeat revisions.
        return time_us
    return max(time_us, revision + JUMP_MIN)


def is_jump(last: int, resumed: int) -> bool:
    """Whether a jump can lead from one revision to the other. Any other hole in a stored log is damage."""
    return resumed >= last + JUMP_MIN or TIMED_REVISION_MIN <= last < resumed


def may_be_lost(seen: int, compacted: int) -> bool:
    """Whether a revision may have been in a gap that is now compacted, and therefore forgotten."""
    distance_min = TIMED_GAP_MIN if seen >= TIMED_REVISION_MIN else WIDE_GAP_MIN
    return compacted - seen >= distance_min
