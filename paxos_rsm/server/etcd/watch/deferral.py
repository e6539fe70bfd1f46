"""Decides when a watch's deferred events are due (``WatchDeferRequest`` in watch.proto)."""

from collections import deque
from itertools import repeat

COUNT_MAX = 64
"""Maximum number of events that a request can wait for."""


class Deferral:
    def __init__(self) -> None:
        self._revisions = deque[int](maxlen=COUNT_MAX)
        """The revision of each recent event. These events count for a request that was still in flight."""
        self._after = self._count = 0

    def request(self, after: int, count: int) -> None:
        self._after, self._count = after, min(count, COUNT_MAX)

    def add(self, revision: int, events: int) -> None:
        self._revisions.extend(repeat(revision, events))

    def take_due(self) -> bool:
        """Returns True once for each request, as soon as it is fulfilled."""
        is_due = 0 < self._count <= len(self._revisions) and self._revisions[-self._count] > self._after
        if is_due:
            self._count = 0
        return is_due
