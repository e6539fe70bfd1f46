"""Counts the releases without a token that could mean several holds.

Suppose that two holds are open, and a thread that owns neither calls ``release()``. Ending either hold could take the
lock from a job that is still working. So both stay until a second release arrives, and then both end.
"""

import itertools
from collections import OrderedDict
from typing import NamedTuple

from paxos_rsm.client.coordination.hold import HoldAttempt
from paxos_rsm.errors import LeaseLost

moments = itertools.count(1)
"""A logical clock that orders attempts, additions to sets, and releases."""


class HoldSet(OrderedDict[HoldAttempt, int]):
    """An ordered set of unreleased holds, which maps each to the logical time at which it was added.

    A hold removes itself when it is released. That happens on the event loop, so other threads iterate over a copy.
    """

    def add(self, hold: HoldAttempt) -> None:
        if hold not in self:
            self[hold] = next(moments)
            hold.listed_in.append(self)


class CountedRelease(NamedTuple):
    """A release without a token: the sets of holds that it could mean, and its logical time.

    The sets keep changing, because copying them for each release would take quadratic time.
    """

    sets: list[HoldSet]
    moment: int

    def could_mean(self, hold: HoldAttempt) -> bool:
        """Whether ``hold`` is in one of the sets, and was already there at the time of this release."""
        return any(hold in each and each[hold] < self.moment for each in self.sets)


class ReleaseCount:
    """The ambiguous releases of one lock object that have not ended a hold yet.

    The ``accepted`` releases returned normally. The ``refused`` ones raised InvalidArgument, but count as well, because
    their callers have finished their work. A caller may retry a refused release, which must not count twice.
    """

    def __init__(self) -> None:
        self.accepted: list[CountedRelease] = []
        self.refused: list[CountedRelease] = []
        self._meant = HoldSet()
        """The holds that the last count has found. Another count is useless until there are as many releases."""

    def cancel_refused(self, hold: HoldAttempt) -> None:
        """Stops counting the refused releases that could have meant ``hold``, which is now being released.

        This release may be the retry of a refused one. Counting both could end another caller's hold.
        """
        kept = [each for each in self.refused if not each.could_mean(hold)]
        if len(kept) < len(self.refused):
            self.refused, self._meant = kept, HoldSet()

    def completed_by(self, last: CountedRelease) -> list[HoldAttempt]:
        """Returns the holds to end if the release ``last`` completes the count, and otherwise an empty list.

        The count is complete when there are as many releases as holds that they could mean. It is then reset, and the
        result lists lost holds before live ones. If a refused release was counted, the live holds are also marked as
        lost, in case their work is still running.
        """
        if len(self.accepted) + len(self.refused) + 1 < max(map(len, [self._meant, *last.sets])):
            return []
        self.accepted = [
            each
            for each in self.accepted
            if any(each.could_mean(next(iter(holds))) for holds in each.sets if holds)
        ]
        releases = sorted([*self.accepted, *self.refused, last], key=lambda each: each.moment)
        # The latest release of a set could mean all holds that earlier ones could.
        for holds, latest in {id(holds): (holds, each) for each in releases for holds in each.sets}.values():
            for hold in filter(latest.could_mean, holds):
                self._meant.add(hold)
        if len(releases) < len(self._meant):
            return []
        ended = sorted(self._meant, key=lambda each: (each.held, each.token))
        for hold in ended:
            if self.refused and hold.held:
                hold.loss = LeaseLost(f"{hold.claim} is lost: other callers have released it without token=")
                hold.ask_to_stop()
        self.accepted, self.refused = [], []
        return ended
