"""Wakes up the queries that wait until the state machine has an answer."""

import asyncio
import logging
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import islice
from typing import NamedTuple

from paxos_rsm.calls.reads.query_time import QueryTime
from paxos_rsm.calls.reads.stream_lanes import (
    PAUSE_SHARE,
    QUERIES_PER_SLICE,
    SLICE_S,
    StreamLane,
    StreamLanes,
    Wake,
    start_work,
)
from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.failures import guarded
from paxos_rsm.slot_log.replica.handle import ReplicaHandle

log = logging.getLogger(__name__)

_DUE = object()
"""The part of a query that runs again even without a change."""


class _WaitingQuery(NamedTuple):
    timer: asyncio.TimerHandle
    request: bytes
    part: object
    """The state that the query reads, as it was when there was no answer."""


class WaitingQueries:
    """Queries without an answer yet. They are repeated after turns that have changed the state machine.

    Most changes may concern none of them. So a pause follows each pass, which limits them to a fifth of the CPU time.
    Queries in a :class:`StreamLane` have another fifth, and are in no pass.
    """

    def __init__(self, replica: ReplicaHandle) -> None:
        interfaces = replica.state.interfaces
        self._replica = replica
        self.closed = False
        self.time = QueryTime(replica)
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[Wake, _WaitingQuery] = {}
        self._in_lanes: dict[Wake, asyncio.TimerHandle] = {}
        self._lanes = StreamLanes(self._run)
        self._is_due = False
        """Whether the queries will be repeated, or are being repeated."""
        self._has_change = False
        """Whether the next pass repeats all queries."""
        self._continued: list[Wake] = []
        """The queries that the next pass repeats even without a change."""
        self._has_missed_change = False
        """Whether a slot or a snapshot was applied while a pass was due, so that another pass may be needed."""
        self._paused_until = 0.0
        self._spent_s = 0.0
        """Seconds that the queries took since the last pause."""
        self._is_divided = interfaces.divided is not None
        self._is_restoring = False
        """Whether another thread may be restoring the state machine, which must not be called then."""
        self._machines_part_of = guarded(interfaces.divided, "part_of", lambda: replica.state.applied_slot)
        self._has_changed = guarded(interfaces.observable, "has_changed", lambda: replica.state.applied_slot)
        self._is_observable = interfaces.observable is not None
        replica.watch_applied(self._applied)
        replica.watch_install(self._installing)
        replica.watch_repair(self._repairing)

    def _repairing(self, begins: bool) -> None:
        if begins:
            self._loop.call_soon(self._end_all)

    def _installing(self, begins: bool) -> None:
        self._is_restoring = begins
        self._lanes.defer(begins)
        if self._replica.is_blocked:  # no change will come here, so the callers should move on
            self._loop.call_soon(self._end_all)

    def _part_of(self, request: bytes) -> object:
        """Returns the state that a query reads. If that is unknown, returns a value that equals no other."""
        try:
            if self._is_divided and not self._is_restoring:
                return self._machines_part_of(request)
        except MachineFailed as failed:
            log.warning("%s", failed, exc_info=failed.__cause__)
        return object()

    def add(self, seconds: float, wake: Wake, request: bytes = b"") -> None:
        """Calls ``wake(True)`` after a change of what ``request`` reads, or ``wake(False)`` when the time is over."""
        timer = self._loop.call_later(0 if self.closed else seconds, self._end, wake)
        self._waiting[wake] = _WaitingQuery(timer, request, self._part_of(request))

    def add_due(self, seconds: float, wake: Wake, lane: StreamLane | None = None) -> None:
        """Like :meth:`add`, but wakes it even without a change: in its lane, or else in the next pass."""
        timer = self._loop.call_later(0 if self.closed else seconds, self._end, wake)
        if lane is not None:
            self._in_lanes[wake] = timer
            self._lanes.add(wake, lane)
            return
        self._waiting[wake] = _WaitingQuery(timer, b"", _DUE)
        self._continued.append(wake)
        self._schedule()

    def forget(self, wakes: Iterable[Wake]) -> None:
        for wake in wakes:
            waiting = self._waiting.pop(wake, None)
            if waiting is not None:
                waiting.timer.cancel()
            elif (timer := self._in_lanes.pop(wake, None)) is not None:
                timer.cancel()
                self._lanes.forget(wake)

    def close(self) -> None:
        self.closed = True
        self.time.close()
        self._end_all()

    def _end_all(self) -> None:
        for wake in [*self._waiting, *self._in_lanes]:
            self._end(wake)

    def _end(self, wake: Wake) -> None:
        self.forget([wake])
        wake(False)

    def _run(self, wake: Wake) -> None:
        self.forget([wake])
        wake(True)

    def _applied(self) -> None:
        """Schedules a pass over the waiting queries if the state may have changed."""
        self._has_missed_change = self._is_due
        if self._waiting and not (self._is_due or self._is_restoring):
            self._has_change = not self._is_observable or self._has_changed()
            self._schedule()

    def _schedule(self) -> None:
        if (self._has_change or self._continued) and not (self._is_due or self._is_restoring):
            self._is_due = True
            self._loop.call_at(self._paused_until, self._wake)

    def _wake(self) -> None:
        due = list(self._waiting) if self._has_change else self._continued
        self._spent_s, self._has_change, self._continued = 0.0, False, []
        self._repeat(iter(due))

    def _repeat(self, due: Iterator[Wake]) -> None:
        """Wakes the next slice of queries."""
        work_s, wake = start_work(self._loop), None
        try:
            for wake in islice(due, QUERIES_PER_SLICE):
                if self._is_due_now(wake):
                    self._run(wake)
                if work_s() >= SLICE_S:
                    break
        finally:  # an exception in one query must not end the pass
            self._spent_s += work_s()
            self._loop.call_soon(self._end_pass if wake is None else partial(self._repeat, due))

    def _end_pass(self) -> None:
        self._paused_until = self._loop.time() + PAUSE_SHARE * self._spent_s
        self._is_due = False
        if self._has_missed_change:
            self._applied()
        self._schedule()

    def _is_due_now(self, wake: Wake) -> bool:
        """Whether the query still waits, and the part of the state that it reads has changed."""
        waiting = self._waiting.get(wake)
        return waiting is not None and (
            waiting.part is _DUE or self._part_of(waiting.request) != waiting.part
        )
