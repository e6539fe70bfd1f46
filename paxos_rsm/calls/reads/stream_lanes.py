"""Paces the first runs of streams, and the later runs of long lists. Neither waits for the passes of watches."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from enum import Enum, auto
from itertools import cycle
from time import thread_time
from typing import TypeAlias

Wake: TypeAlias = Callable[[bool], None]

QUERIES_PER_SLICE, SLICE_S = 100, 0.005
"""Number of queries, and seconds, after which other callbacks get a turn, so that queries do not delay heartbeats."""
PAUSE_SHARE = 4
"""Length of a pause, as a multiple of the work before it."""
BLOCKED_S_MAX = 0.25
"""Maximum seconds off the CPU that count for a slice. Waiting for a disk is work, but being frozen is not."""


def start_work(loop: asyncio.AbstractEventLoop) -> Callable[[], float]:
    """Returns a function that returns the seconds of work since now."""
    began_at, cpu_s = loop.time(), thread_time()
    return lambda: min(loop.time() - began_at, thread_time() - cpu_s + BLOCKED_S_MAX)


class StreamLane(Enum):
    FIRST_RUN = auto()
    LONG_LIST = auto()
    """The previous page was full."""


class StreamLanes:
    """Gives slices in turn to the newest first runs, the oldest first runs, and the long lists.

    So a newcomer passes a burst, and nothing starves. A pause follows each slice, so all share a fifth of the time.
    """

    def __init__(self, run: Callable[[Wake], None]) -> None:
        """``run`` executes a query, and calls :meth:`forget`."""
        self._loop, self._run = asyncio.get_running_loop(), run
        self._lanes: dict[StreamLane, OrderedDict[Wake, None]] = {lane: OrderedDict() for lane in StreamLane}
        first, long = self._lanes.values()
        self._turns = cycle([(first, True), (first, False), (long, False)])
        """A lane, and whether its newest query is next."""
        self._is_due = self._is_deferred = False
        self._paused_until = 0.0

    def add(self, wake: Wake, lane: StreamLane) -> None:
        self._lanes[lane][wake] = None
        self._schedule()

    def forget(self, wake: Wake) -> None:
        for lane in self._lanes.values():
            lane.pop(wake, None)

    def defer(self, is_deferred: bool) -> None:
        """Runs nothing while a snapshot replaces the state."""
        self._is_deferred = is_deferred
        self._schedule()

    @property
    def _has_work(self) -> bool:
        return any(self._lanes.values()) and not self._is_deferred

    def _schedule(self) -> None:
        if self._has_work and not self._is_due:
            self._is_due = True
            self._loop.call_at(self._paused_until, self._run_slice)

    def _run_slice(self) -> None:
        work_s = start_work(self._loop)
        try:
            if self._has_work:
                lane, takes_newest = next(turn for turn in self._turns if turn[0])
                for _ in range(QUERIES_PER_SLICE):
                    self._run(lane.popitem(last=takes_newest)[0])
                    if not lane or work_s() >= SLICE_S:
                        break
        finally:  # an exception in one query must not stop the others
            self._paused_until, self._is_due = self._loop.time() + PAUSE_SHARE * work_s(), False
            self._schedule()
