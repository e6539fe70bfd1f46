"""Measures how long a fault stops writes, from the times at which writes were acknowledged.

The outage of a fault is the longest time between two consecutive acknowledgements that overlaps its window. The window
lasts from the start of the fault until :data:`~paxos_rsm.testing.chaos.plan.RECOVERY_S` after its end, or until the
next fault.
"""

import itertools
import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from paxos_rsm.testing.chaos.kinds import KINDS, Goal


@dataclass(slots=True)
class Occurrence:
    number: int
    kind: str
    begin_ms: float
    end_ms: float
    victims: tuple[str, ...]
    what: str
    combined: bool = False
    """Whether it overlapped another fault. Then it does not count in the figures of its kind."""
    window_end_ms: float = 0.0
    gap_ms: float = 0.0
    """The longest time without an acknowledged write."""
    held_gap_ms: float = 0.0
    """The longest such time that began before the end of the fault."""
    leader_changes: int = 0
    stall_ms: float = 0.0
    """Longest time in the window for which the clients' event loop was blocked, which may cause a gap."""


@dataclass(frozen=True, slots=True)
class KindFigures:
    """The costs of one kind of fault, without overlapping faults."""

    kind: str
    gaps_ms: tuple[float, ...]
    """In ascending order."""
    held_gaps_ms: tuple[float, ...]
    """Only the gaps that began before the end of the fault."""
    leader_changes_max: int
    stall_ms: float

    @property
    def median_ms(self) -> float:
        return percentile(self.gaps_ms, 50)

    @property
    def p99_ms(self) -> float:
        """By nearest rank. With fewer than 100 gaps, the longest."""
        return percentile(self.gaps_ms, 99)

    @property
    def max_ms(self) -> float:
        return self.gaps_ms[-1]

    @property
    def goal(self) -> Goal | None:
        return KINDS[self.kind].goal

    @property
    def missed(self) -> list[str]:
        """Returns a description of each figure that exceeds its goal."""
        goal = self.goal
        if goal is None:
            return []
        compared = (
            ("median", self.median_ms, goal.median_ms),
            ("p99", self.p99_ms, goal.p99_ms),
            ("longest", self.max_ms, goal.max_ms),
        )
        misses = [
            f"{name} {value:.0f} ms, goal {limit:.0f} ms"
            for name, value, limit in compared
            if limit is not None and value > limit
        ]
        changes = goal.leader_changes_max
        if changes is not None and self.leader_changes_max > changes:
            misses.append(f"{self.leader_changes_max} changes of leader, goal {changes}")
        return misses


def percentile(ascending: Sequence[float], percent: float) -> float:
    """Returns a percentile by nearest rank. Raises ValueError if there are no values."""
    if not ascending:
        raise ValueError("no values for a percentile")
    return ascending[max(1, math.ceil(len(ascending) * percent / 100)) - 1]


def longest_gap(
    times_ms: Sequence[float], begin_ms: float, end_ms: float, over_ms: float | None = None
) -> float:
    """Returns the length of the longest gap that overlaps ``begin_ms``..``end_ms``. ``times_ms`` must be ascending.

    Gaps that start earlier or end later count fully. If there is no acknowledgement before or after, the start (0) or
    the end (``over_ms``, by default ``end_ms``) of the run counts instead.
    """
    first = bisect_right(times_ms, begin_ms)
    last = bisect_left(times_ms, end_ms)
    before = times_ms[first - 1] if first else 0.0
    after = times_ms[last] if last < len(times_ms) else max(end_ms, over_ms or 0.0)
    return max(later - at for at, later in itertools.pairwise([before, *times_ms[first:last], after]))


def calm_gap_ms(
    times_ms: Sequence[float], windows: Iterable[tuple[float, float]], over_ms: float
) -> float | None:
    """Returns the longest gap outside all ``windows``, or None if they cover the whole run."""
    longest: float | None = None
    at = times_ms[0] if times_ms else over_ms
    for begin_ms, end_ms in [*sorted(windows), (over_ms, over_ms)]:
        inside = times_ms[bisect_left(times_ms, at) : bisect_right(times_ms, begin_ms)]
        for earlier, later in itertools.pairwise(inside):
            longest = max(longest or 0.0, later - earlier)
        at = max(at, end_ms)
    return longest


def figures(occurrences: Iterable[Occurrence]) -> list[KindFigures]:
    """Returns the figures of each kind that struck at least once without overlap, in the order of the catalogue."""
    by_kind: dict[str, list[Occurrence]] = {name: [] for name in KINDS}
    for each in occurrences:
        if not each.combined:
            by_kind[each.kind].append(each)
    return [
        KindFigures(
            kind,
            tuple(sorted(each.gap_ms for each in group)),
            tuple(sorted(each.held_gap_ms for each in group)),
            max(each.leader_changes for each in group),
            max(each.stall_ms for each in group),
        )
        for kind, group in by_kind.items()
        if group
    ]
