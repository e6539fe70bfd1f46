"""The revisions that a store has skipped after restores and rescues (``store/revision_jumps.py``).

Snapshots and etcd's backups do not list the gaps, because the revisions in the log show them.
"""

from typing import NamedTuple


class RevisionGap(NamedTuple):
    """The revisions between these two are skipped. Both ends exist, and show the same keys."""

    last: int
    resumed: int


class RevisionGaps:
    """The gaps since the latest compaction. They are in order, and there is a write between any two."""

    __slots__ = ("_gaps",)

    def __init__(self) -> None:
        self._gaps: list[RevisionGap] = []

    def add(self, last: int, resumed: int) -> None:
        # The log cannot show where two gaps touch, so a server that loads a snapshot would see only one.
        if self._gaps and self._gaps[-1].resumed == last:
            last = self._gaps.pop().last
        self._gaps.append(RevisionGap(last, resumed))

    def forget_before(self, revision: int) -> None:
        self._gaps = [gap for gap in self._gaps if gap.last >= revision]

    def around(self, revision: int) -> RevisionGap | None:
        """Returns the gap that has skipped ``revision``, or None."""
        for gap in self._gaps:
            if gap.last < revision < gap.resumed:
                return gap
        return None

    def rank(self, revision: int) -> int:
        """Returns the number that an existing revision would have without the gaps."""
        return revision - sum(gap.resumed - gap.last for gap in self._gaps if gap.resumed <= revision)

    def revision_at(self, rank: int) -> int:
        """Returns the first revision with this :meth:`rank`."""
        revision = rank
        for gap in self._gaps:
            if revision > gap.last:
                revision += gap.resumed - gap.last
        return revision
