"""Counts the releases that could mean several holds. No hold ends until each has had a release.

A release is recorded as its moment and the sets that it could mean. Copying the sets would take quadratic time.
"""

import itertools
from collections import OrderedDict
from typing import NamedTuple

from paxos_rsm.client.coordination.hold import HoldDriver
from paxos_rsm.errors import LeaseLost

moments = itertools.count(1)
"""A logical clock that orders attempts, additions to sets, and releases."""


class HoldSet(OrderedDict[HoldDriver, int]):
    """Unreleased holds and the moments of their addition. The event loop changes it, so threads iterate over a copy."""

    def add(self, hold: HoldDriver) -> None:
        if hold not in self:
            self[hold] = next(moments)
            hold.listed_in.append(self)


class CountedRelease(NamedTuple):
    sets: list[HoldSet]
    moment: int

    def could_mean(self, hold: HoldDriver) -> bool:
        return any(hold in each and each[hold] < self.moment for each in self.sets)


class ReleaseCount:
    def __init__(self) -> None:
        self.accepted: list[CountedRelease] = []
        self.refused: list[CountedRelease] = []
        self._meant = HoldSet()
        """The holds that the last count has found. Another count is useless until there are as many releases."""

    def cancel_refused(self, hold: HoldDriver) -> None:
        """Forgets the refused releases that could have meant ``hold``. Its release may be a retry of any of them."""
        kept = [each for each in self.refused if not each.could_mean(hold)]
        if len(kept) < len(self.refused):
            self.refused, self._meant = kept, HoldSet()

    def completed_by(self, last: CountedRelease) -> list[HoldDriver]:
        """Returns the holds to end, the live ones last, if each has had a release with ``last``."""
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
