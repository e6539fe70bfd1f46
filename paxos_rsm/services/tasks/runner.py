"""Starts the due calls of a task while this member leads, and logs their outcomes.

Leading only decides who asks. The log grants each attempt, so a member that merely believes that it leads gets no call
that another one runs. An attempt reports its outcome even if its member has ceased to lead.

A slot of the log costs far more than a quick attempt. So the outcomes of attempts that end together, and the Start that
refills their places, are sent as one frame.
"""

import asyncio
import logging
import math
from collections import Counter
from collections.abc import Callable, Collection, Hashable
from contextlib import suppress
from functools import partial

from paxos_rsm.calls.embedded_client import EmbeddedClient
from paxos_rsm.errors import ClientError, RequestTooLarge
from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.services.machine.scheduling.queues import FAILING_ATTEMPTS, INTERRUPTED, QueuedCall
from paxos_rsm.services.machine.scheduling.schedule import CallSchedule
from paxos_rsm.services.machine.service_machine import ServiceMachine, local_state_of, parts_of
from paxos_rsm.services.tasks.attempt import TaskAttempt, TaskClass
from paxos_rsm.services.tasks.workers import TaskWorkers, WorkerThreads
from paxos_rsm.slot_log.replica.handle import ReplicaHandle

log = logging.getLogger(__name__)

LATE_ATTEMPTS_MAX = 1000
"""Attempts of one task that may still run after their timeouts. Beyond that, no further one begins."""
RETRY_S = 0.05
"""Seconds before a command is sent again, or after a Start that has begun nothing."""
GATHER_S = 0.001
"""Seconds for which an outcome waits for those of the other running attempts."""
CHECK_S_MAX = 1.0
"""Maximum seconds of one wait for a due time, because the time of day may jump."""
STALE_MS = 1000
"""An attempt that arrives this many milliseconds after its hold is dropped. Another member may have done the work."""
INTERRUPTION_S = 0.5
"""Seconds after its grace period for which a stopping member tries to log that its attempts are interrupted."""
REPRIEVE_S = 15
"""Seconds after a member's start in which a suspect that keeps failing waits. The operator can remove it meanwhile."""
AFTER_INTERRUPTION = (
    "attempt %d of the task %s with the ID %s begins, because the member of the previous one has stopped. If members "
    "keep crashing after this line, the task may be the cause (docs/operate/runbook.md#scheduled-calls-are-stuck)"
)
TOO_LARGE = "the calls that it has scheduled exceed --max-request-bytes"


class Interrupted(Exception):
    """Ends an attempt whose member stops. The log gets the name of this class, as after a crash."""


class TaskRunner:
    """Runs one task at a member. Everything here belongs to the event loop.

    An attempt is *running* until it returns, reaches its timeout, or outlasts a stop. A thread cannot be killed, so the
    attempt is then *late*, and its success still counts. Invariants:

    - At most ``concurrency`` attempts are running, including those that the Start in flight may grant.
    - The key of an attempt is *busy* while that is running, and until the log has its outcome. No call with a busy
      key begins here, so the successor of a cancelled call waits for it.
    - All tasks together run at most one *suspect*: a call that was interrupted twice in a row. So a call that crashes
      its member soon stops interrupting the same neighbours.
    - While a pause waits for tasks, an attempt begins only if its timeout ends before that of a running one.
    """

    def __init__(
        self,
        machine: ServiceMachine,
        schedule: CallSchedule,
        task: TaskClass,
        replica: ReplicaHandle,
        client: EmbeddedClient,
        workers: TaskWorkers,
        runners: Collection["TaskRunner"],
    ) -> None:
        """``runners`` are those of all tasks at this member, and must come to include this one."""
        self._runners = runners
        self._machine = machine
        self._schedule = schedule
        self._task = task
        self._replica = replica
        self._client = client
        self._workers = workers
        self._loop = asyncio.get_running_loop()
        self._running: dict[TaskAttempt, asyncio.TimerHandle] = {}
        """With the timers of their timeouts."""
        self._late: dict[TaskAttempt, None] = {}
        self._gathered: list[tuple[TaskAttempt, bytes]] = []
        """The outcomes that have not been sent."""
        self._gathering: asyncio.Handle | None = None
        self._busy_keys: Counter[Hashable] = Counter()
        self._suspect: Hashable = None
        """The key of the suspect that a Start has admitted, until a later Start."""
        self._started_at = self._loop.time()
        self._leads = False
        self._is_starting = False
        self._is_stopping = False
        self._is_closed = False
        self._wake_up: asyncio.Handle | None = None
        self._wakes_at = math.inf
        self._drained = asyncio.Event()
        replica.watch_leading(self._note_leading)  # also after each turn that has applied slots
        replica.delay_pauses_while(task.method.name, self.is_busy)

    def is_busy(self) -> bool:
        """Whether a pause or a stop would now cost the outcome of an attempt."""
        return self._is_starting or bool(self._busy_keys)

    def runs_suspect(self) -> bool:
        return self._suspect is not None and (self._is_starting or self._suspect in self._busy_keys)

    def last_timeout_at(self) -> float:
        """Returns the event loop's time by which all running attempts have ended."""
        return max((timer.when() for timer in self._running.values()), default=-math.inf)

    # ---- starting ------------------------------------------------------------------------------------------

    def _note_leading(self, leads: bool) -> None:
        self._leads = leads
        if leads:
            self._check()

    def _check(self) -> None:
        """Asks for attempts if calls are due, or else waits for the first one."""
        if self._is_stopping:
            if not self.is_busy():
                self._drained.set()
            return
        if not self._leads or self._is_starting or self._gathered:
            return
        free_places = self._task.method.concurrency - len(self._running)
        if free_places <= 0 or len(self._late) >= LATE_ATTEMPTS_MAX:
            return
        if not self._replica.may_begin_work or self._would_delay_pause():
            self._check_in(RETRY_S)
            return
        suspects = self._schedule.queues(self._machine).suspects[self._task.method.name]
        must_suspects_wait = bool(suspects) and self._must_suspects_wait(suspects)
        if must_suspects_wait:
            self._check_in(CHECK_S_MAX)
        first = self._first_call(skipped=suspects if must_suspects_wait else ())
        if first is None:
            return
        wait_s = (first.due_ms - self._replica.timers.day_ms()) / 1000
        if wait_s > 0:
            self._check_in(min(wait_s, CHECK_S_MAX))
        else:
            self._start(free_places, first.key, suspects)

    def _must_suspects_wait(self, suspects: set[Hashable]) -> bool:
        if any(each.runs_suspect() for each in self._runners):
            return True
        if self._loop.time() >= self._started_at + REPRIEVE_S:
            return False
        calls = self._schedule.queues(self._machine).calls[self._task.method.name]
        return any(calls[key]["attempts"] >= FAILING_ATTEMPTS for key in suspects)

    def _would_delay_pause(self) -> bool:
        if not self._replica.wants_pause:
            return False
        timeout_at = self._loop.time() + self._task.method.timeout_ms / 1000
        return all(each.last_timeout_at() <= timeout_at for each in self._runners)

    def _start(self, count: int, first_key: Hashable, suspects: set[Hashable]) -> None:
        """Skips all suspects, unless one is the first due call."""
        if first_key in suspects:
            self._suspect = first_key
        elif not self.runs_suspect():
            self._suspect = None
        skipped_keys = list(self._busy_keys)
        if suspects:  # sorted, so that a simulation repeats
            calls = self._schedule.queues(self._machine).calls[self._task.method.name]
            skipped_keys += sorted(suspects - {first_key}, key=lambda key: calls[key]["id"])
        # A running attempt is late by the logged time if the result of its Start was slow, or the clock has jumped.
        late_ids = [attempt.id for attempt in (*self._late, *self._running)]
        with suppress(RequestTooLarge):  # the keys are huge, so it waits until fewer are busy
            self._send(self._task.start_command(count, skipped_keys, late_ids), self._started)
            self._is_starting = True

    def _first_call(self, skipped: Collection[Hashable]) -> QueuedCall | None:
        if parts_of(self._machine).snapshots.holds_tasks:
            return None
        for call in self._schedule.queues(self._machine).in_order(self._task.method.name):
            if call.key not in self._busy_keys and call.key not in skipped:
                return call
        return None

    def _check_in(self, wait_s: float) -> None:
        """Keeps only the earliest of such requests."""
        wakes_at = self._loop.time() + wait_s
        if wakes_at >= self._wakes_at:
            return
        if self._wake_up is not None:
            self._wake_up.cancel()
        self._wakes_at = wakes_at
        self._wake_up = self._loop.call_at(wakes_at, self._woken)

    def _woken(self) -> None:
        self._wake_up = None
        self._wakes_at = math.inf
        self._check()

    def _started(self, result: asyncio.Future[bytes]) -> None:
        attempts = []
        with suppress(ClientError, StatusError):  # if the Start was executed, its calls become due again
            attempts = self._task.attempts_in(result.result())
        now_ms = self._replica.timers.day_ms()
        for attempt in attempts:
            if now_ms < attempt.due_again_ms + STALE_MS:
                self._begin(attempt)
        if attempts:
            self._end_start()
        else:
            self._loop.call_later(RETRY_S, self._end_start)

    def _end_start(self) -> None:
        self._is_starting = False
        if self._gathered:
            self._send_gathered_soon()
        else:
            self._check()

    # ---- an attempt ----------------------------------------------------------------------------------------

    def _begin(self, attempt: TaskAttempt) -> None:
        timeout_s = self._task.method.timeout_ms / 1000
        if attempt.call.error == INTERRUPTED:  # a task that crashes its member leaves no other trace
            log.warning(AFTER_INTERRUPTION, attempt.call.attempt, self._task.method.name, attempt.id)
        self._running[attempt] = self._loop.call_later(timeout_s, self._time_out, attempt)
        self._busy_keys[attempt.key] += 1
        self._workers.run(attempt, self._ended)

    def _time_out(self, attempt: TaskAttempt) -> None:
        timeout_s = self._task.method.timeout_ms / 1000
        self._give_up(attempt, TimeoutError(f"the attempt has not returned within {timeout_s:g} s"))

    def _give_up(self, attempt: TaskAttempt, error: Exception) -> None:
        self._running.pop(attempt).cancel()
        self._late[attempt] = None
        self._gathered.append((attempt, attempt.failure(error)))
        self._send_gathered_soon()

    def _ended(self, attempt: TaskAttempt, outcome: bytes) -> None:
        if self._is_closed:
            return
        if attempt in self._running:
            self._running.pop(attempt).cancel()
        else:
            del self._late[attempt]
            self._busy_keys[attempt.key] += 1
        self._gathered.append((attempt, outcome))
        self._send_gathered_soon()

    # ---- outcomes ------------------------------------------------------------------------------------------

    def _send_gathered_soon(self) -> None:
        if self._is_starting:
            return  # its end calls this again
        if not self._running:
            self._send_gathered()
        elif self._gathering is None:
            self._gathering = self._loop.call_later(GATHER_S, self._send_gathered)

    def _send_gathered(self) -> None:
        if self._gathering is not None:
            self._gathering.cancel()
            self._gathering = None
        gathered, self._gathered = self._gathered, []
        for attempt, outcome in gathered:
            self._report(attempt, outcome)
        self._check()

    def _report(self, attempt: TaskAttempt, outcome: bytes) -> None:
        """Repeating an outcome is harmless, so this tries until the log has it."""
        try:
            self._send(outcome, partial(self._reported, attempt, outcome))
        except RequestTooLarge:
            self._report(attempt, attempt.failure(RequestTooLarge(TOO_LARGE)))

    def _reported(self, attempt: TaskAttempt, outcome: bytes, result: asyncio.Future[bytes]) -> None:
        has_failed = result.exception() is not None
        replica = self._replica
        is_hopeless = self._is_stopping and (replica.is_blocked or not replica.executes_commands)
        if has_failed and not is_hopeless:
            self._loop.call_later(RETRY_S, self._report, attempt, outcome)
            return
        self._busy_keys[attempt.key] -= 1
        if not self._busy_keys[attempt.key]:
            del self._busy_keys[attempt.key]
        self._check()

    def _send(self, command: bytes, done: Callable[[asyncio.Future[bytes]], None]) -> None:
        """Sends a command without a deadline, which would only lose its result. Raises RequestTooLarge."""
        if self._is_closed:
            return
        result: asyncio.Future[bytes] = self._loop.create_future()
        self._client.send(command, result, math.inf)
        result.add_done_callback(partial(self._answered, done))

    def _answered(self, done: Callable[[asyncio.Future[bytes]], None], result: asyncio.Future[bytes]) -> None:
        self._client.forget(result)
        if self._is_closed:
            result.exception()  # or asyncio would log it
        else:
            done(result)

    # ---- stopping ------------------------------------------------------------------------------------------

    async def finish(self, grace_s: float) -> None:
        """Starts no further attempt, and gives the running ones ``grace_s`` seconds to log their outcomes.

        Those that remain then fail, so that the next leader need not wait for their timeouts.
        """
        self._is_stopping = True
        self._check()
        await self._wait_until_drained(grace_s)
        if grace_s and self._running:
            for attempt in list(self._running):
                self._give_up(attempt, Interrupted("its member is stopping"))
            await self._wait_until_drained(INTERRUPTION_S)

    async def _wait_until_drained(self, timeout_s: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._drained.wait()

    async def drain(self, grace_s: float) -> None:
        """Like :meth:`finish`, and then abandons the attempts that remain."""
        try:
            await self.finish(grace_s)
        finally:
            self._is_closed = True
            self._workers.close()
            for timer in self._running.values():
                timer.cancel()


def task_runners(machine: ServiceMachine, replica: ReplicaHandle, client: EmbeddedClient) -> list[TaskRunner]:
    """Starts one for each task of the machine."""
    schedule = parts_of(machine).schedule
    if schedule is None:
        return []
    new_workers = local_state_of(machine).new_workers or WorkerThreads
    runners: list[TaskRunner] = []
    for method in schedule.tasks.values():
        task = TaskClass(type(machine), schedule.classes, method)
        runners.append(TaskRunner(machine, schedule, task, replica, client, new_workers(), runners))
    return runners
