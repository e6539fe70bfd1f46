"""Gives queries the time of the cluster, which comes through the log.

If a query saw the clock of its server, a later command could see an earlier time. So a query sees the time in the
state. If that is old, the server puts the present time into the log, and repeats the query when it has applied it.
"""

import asyncio
from collections import deque
from collections.abc import Callable

from paxos_rsm.slot_log.replica.handle import ReplicaHandle

AGE_MS = 100
"""Maximum age of the time that a query sees, in milliseconds."""
STEP_S = 0.5
"""Seconds between two logged times, while a query that has read the time waits for a change."""
REPEAT_S = 1.0
"""Seconds after which the time is proposed again, because a change of the leader may have lost it."""


class QueryTime:
    def __init__(self, replica: ReplicaHandle) -> None:
        self._loop = asyncio.get_running_loop()
        self._timers = replica.timers
        self._machine = replica.state.interfaces.clock
        self.is_kept = self._machine is not None
        """Whether the state machine has a time."""
        self._waiting: deque[tuple[int, Callable[[], None]]] = deque()
        """The time that each query needs, and its callback."""
        self._repeat: asyncio.TimerHandle | None = None
        self._step: asyncio.TimerHandle | None = None
        self._was_read = False
        """Whether the query for which :meth:`was_old` was called last has read the time."""
        if self._machine is not None:
            replica.watch_applied(self._applied)

    def was_old(self) -> bool:
        """Whether, since the last call, a query has read a time that was more than AGE_MS old."""
        machine = self._machine
        if machine is None:
            return False
        self._was_read = machine.has_read_time()
        return self._was_read and machine.time_ms < self._timers.day_ms() - AGE_MS

    def keep_running(self) -> None:
        """If the latest query has read the time, logs a new one within STEP_S. That wakes the waiting queries."""
        if self._was_read and self._step is None:
            self._step = self._loop.call_later(STEP_S, self._take_step)

    def _take_step(self) -> None:
        self._step = None
        if not self._waiting:
            self.renew(lambda: None)

    def renew(self, done: Callable[[], None]) -> None:
        """Calls ``done`` when this server has applied the present time."""
        self._waiting.append((self._timers.day_ms(), done))
        self._propose()

    def _propose(self) -> None:
        """Proposes the current time, and again every REPEAT_S until no query waits for it."""
        if self._repeat is not None:
            self._repeat.cancel()
        now_ms = self._timers.day_ms()
        if self._waiting and self._waiting[0][0] > now_ms:  # the clock was set back
            self._waiting = deque((min(needed_ms, now_ms), done) for needed_ms, done in self._waiting)
        self._timers.propose_time()
        self._repeat = self._loop.call_later(REPEAT_S, self._propose)

    def _applied(self) -> None:
        """Resumes the queries for which the time in the state is now new enough."""
        waiting, machine = self._waiting, self._machine
        # Entries are (needed time, callback).
        while waiting and machine is not None and waiting[0][0] <= machine.time_ms:
            self._loop.call_soon(waiting.popleft()[1])
        if not waiting:
            self._stop_repeating()

    def close(self) -> None:
        if self._step is not None:
            self._step.cancel()
            self._step = None
        self._stop_repeating()

    def _stop_repeating(self) -> None:
        if self._repeat is not None:
            self._repeat.cancel()
            self._repeat = None
