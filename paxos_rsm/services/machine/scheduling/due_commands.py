"""Runs the scheduled commands that a logged time has made due. Each call is a step.

An undo costs a load of the state, so the failures of a batch share one:

1. The calls run in order, until one raises an exception.
2. The rest are only tried, to find the others that raise. Then everything from the first failure on is undone.
3. The calls that have raised move to a later time, and the others run again.
4. If one of those raises now, it is undone and moves too. The rest wait for the next logged time.

A call that was only tried has seen the changes of the failed one, so it may have raised in vain. From format 4 on:

- Step 3 moves only the first failure. The other *suspects* run again, after the calls that have not raised.
- In step 4, the suspects that have not run move too, ahead of the new failure. So each retry runs at least one more.
- In step 2, the batch grows to a share of all due calls, so that a backlog costs few undos.

The constants here decide results, so they are permanent.
"""

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Any, NamedTuple
from uuid import UUID

from paxos_rsm.machines.base import CLOCK, RAISED_IN, OneShot, Position, Timeout
from paxos_rsm.machines.upgrade import FORMAT
from paxos_rsm.services.machine.context import uuids_of
from paxos_rsm.services.machine.host_errors import is_fatal
from paxos_rsm.services.machine.local_state import LocalState
from paxos_rsm.services.machine.scheduling import repetitions
from paxos_rsm.services.machine.scheduling.queues import COMMANDS, QueuedCall
from paxos_rsm.services.machine.scheduling.schedule import CallSchedule
from paxos_rsm.services.machine.scheduling.timeouts import RESTART_MS_MAX, restarted
from paxos_rsm.services.machine.sources import StepInputs
from paxos_rsm.services.machine.step_failure import StepFailed
from paxos_rsm.services.machine.steps import Steps
from paxos_rsm.services.state.declared.values import encode_values
from paxos_rsm.services.write_checks import hide_checks
from paxos_rsm.util.running import run_as

BATCH_CALLS = 250
"""Maximum number of scheduled commands for one logged time."""
BACKLOG_SHARES = 4
"""A batch with a failure takes one of this many parts of the due calls, if that is more."""
RETRY_MS = (5_000, 60_000, 600_000, 1_800_000)
"""Minimum delays after the exceptions of a call. The last one repeats."""
BATCH = "scheduled commands"
"""The name under which a batch is undone."""
RAISED = (
    "the scheduled command %s raised an exception. It stays pending, and runs again later or with new code"
)
REMEDY = "Fix the method that has raised"

Failures = dict[QueuedCall, Exception]


class FramePlace(NamedTuple):
    """Names a frame of timeouts. Several can share a position."""

    at: Position
    earlier_frames: int


class DueCommands:
    """Decides which steps the timeouts of a frame cause. It keeps nothing between two frames."""

    def __init__(self, schedule: CallSchedule, steps: Steps, local: LocalState) -> None:
        self._schedule = schedule
        self._steps = steps
        self._local = local

    def timers(self, machine: Any) -> list[OneShot]:
        """Returns the timers that make the leader log the next time that a call needs. The ID of one is that time."""
        schedule = self._schedule
        timers = repetitions.cron_timers(machine, schedule)
        queues, now_ms = schedule.queues(machine), machine.time_ms
        times_ms = [call.due_ms for call in islice(queues.in_order(COMMANDS), 1)]
        if repetitions.outdated_methods(machine, schedule):
            times_ms.append(now_ms)
        if (tolerance_ms := queues.shortest_tolerance_ms()) is not None:
            times_ms.append(now_ms + tolerance_ms // 2)
        if times_ms:
            due_ms = max(min(times_ms), now_ms + 1)
            timers.append(OneShot(due_ms, 0, due_ms))
        return timers

    def note_gap(self, machine: Any, gap_ms: int) -> None:
        """Call this with the distance between two logged times, before anything that is due runs."""
        tolerance_ms = self._schedule.queues(machine).shortest_tolerance_ms()
        if tolerance_ms is not None and gap_ms > tolerance_ms:
            self._steps.execute(machine, _restart_timeouts, (self._schedule, gap_ms))

    def time_out(
        self, machine: Any, timeouts: Sequence[Timeout], frame: FramePlace, *, has_new_terms: bool
    ) -> None:
        """Call this when the machine has taken the time from these timeouts."""
        schedule, steps = self._schedule, self._steps
        if has_new_terms and self._local.retries_with_new_code and schedule.queues(machine).failing.total():
            steps.execute(machine, _retry_failed_now, (schedule,))
        for name, due_ms in repetitions.logged_cron_times(machine, schedule, timeouts):
            steps.execute(machine, repetitions.set_cron_time, (schedule, name, due_ms))
        has_time = any(timer == CLOCK for timer, _ in timeouts)
        if not has_time or steps.undone_in.get(BATCH) == frame.at.slot:
            return
        self._plan_repetitions(machine)
        batch = list(islice(schedule.queues(machine).due(COMMANDS, machine.time_ms), BATCH_CALLS))
        if batch:
            self._run_batch(machine, batch, frame)
            self._plan_repetitions(machine)

    def _plan_repetitions(self, machine: Any) -> None:
        if repetitions.outdated_methods(machine, self._schedule):
            self._steps.execute(machine, repetitions.plan_repetitions, (self._schedule,))

    def _run_batch(self, machine: Any, batch: list[QueuedCall], frame: FramePlace) -> None:
        """The numbers are those of this module's description."""
        waiting = iter(batch)
        failures = self._run_until_failure(machine, waiting, frame)  # 1
        if not failures:
            return
        rest = list(waiting)
        if self._steps.format >= FORMAT:
            self._finish_batch(machine, failures, [*rest, *self._more_calls(machine, batch)], frame)
            return
        failures |= self._try_out(machine, rest, frame)  # 2
        self._undo_and_move(machine, failures, frame.at.slot)  # 3
        failures = self._run_until_failure(machine, iter(rest), frame)
        if failures:
            self._undo_and_move(machine, failures, frame.at.slot)  # 4

    def _more_calls(self, machine: Any, batch: list[QueuedCall]) -> list[QueuedCall]:
        due = list(self._schedule.queues(machine).due(COMMANDS, machine.time_ms))
        names = {(each.method, each.key) for each in batch}
        return [each for each in due[: len(due) // BACKLOG_SHARES] if (each.method, each.key) not in names]

    def _finish_batch(self, machine: Any, first: Failures, rest: list[QueuedCall], frame: FramePlace) -> None:
        suspects = self._try_out(machine, rest, frame)  # 2
        self._undo_and_move(machine, first, frame.at.slot)  # 3
        waiting = iter([*(each for each in rest if each not in suspects), *suspects])
        failures = self._run_until_failure(machine, waiting, frame)
        if failures:
            not_run = {each: suspects[each] for each in waiting if each in suspects}
            self._undo_and_move(machine, not_run | failures, frame.at.slot)  # 4

    def _run_until_failure(self, machine: Any, calls: Iterator[QueuedCall], frame: FramePlace) -> Failures:
        """Leaves the changes of the call that has raised."""
        for call in calls:
            queues = self._schedule.queues(machine)
            if queues.has(call):
                args = queues.calls[call.method][call.key]["args"]
                self._local.observer.note_scheduled_call(call.method, call.key, args)
            try:
                self._steps.execute(
                    machine, _run_call, (self._schedule, call, frame), place=(call.method, frame.at.slot)
                )
            except StepFailed as failed:
                return {call: failed.error}
        return {}

    def _try_out(self, machine: Any, calls: list[QueuedCall], frame: FramePlace) -> Failures:
        failures = {}
        for call in calls:
            try:
                self._steps.try_out(
                    machine, _run_call, (self._schedule, call, frame), (call.method, frame.at.slot)
                )
            except StepFailed as failed:
                failures[call] = failed.error
        return failures

    def _undo_and_move(self, machine: Any, failures: Failures, slot: int) -> None:
        shown = set()
        for call, error in failures.items():
            path = f"/{type(machine).__name__}/{call.method}"
            if call.method in shown:  # one traceback stands for the others
                self._steps.count_exception(machine, path)
            else:
                self._steps.report(machine, path, error, RAISED)
                shown.add(call.method)
        self._steps.undo(machine, BATCH, slot, REMEDY)
        for call, error in failures.items():
            self._steps.execute(machine, _retry_later, (self._schedule, call, type(error).__name__))
            entry = self._schedule.queues(machine).calls[call.method].get(call.key)
            if entry is not None:
                self._local.observer.note_postponed_call(call.method, call.key, entry, error)


# ---- the steps -----------------------------------------------------------------------------------------------


def _run_call(
    machine: Any, inputs: StepInputs, schedule: CallSchedule, call: QueuedCall, frame: FramePlace
) -> bool:
    """Returns False if an earlier call has cancelled or moved this one."""
    queues = schedule.queues(machine)
    if not queues.has(call):
        return False
    entry = queues.calls[call.method][call.key]
    queues.remove(call.method, call.key)
    function = schedule.methods[call.method].function
    uuids = _uuids_of_call(inputs, schedule, call, frame)
    try:
        run_as((machine, uuids), lambda: function(machine, **entry["args"]))
    except Exception as error:
        hide_checks(error)
        if is_fatal(machine.fatal_errors, error):
            vars(error)[RAISED_IN] = call.method
            raise
        if call.key not in queues.calls[call.method]:  # so that it is not lost if the undo does not work
            queues.insert(call.method, call.key, entry)
        raise StepFailed(error) from None
    return True


def _uuids_of_call(
    inputs: StepInputs, schedule: CallSchedule, call: QueuedCall, frame: FramePlace
) -> Iterator[UUID]:
    """They do not depend on other steps, so a replay that skips a command still finds the outcomes of later tasks."""
    time_ms, seed, _ = inputs
    name = encode_values(schedule.classes, {call.method: call.key})
    yield from uuids_of(seed, b"call %d %s" % (frame.earlier_frames, name), frame.at, time_ms)


def _retry_later(
    machine: Any, inputs: StepInputs, schedule: CallSchedule, call: QueuedCall, error: str
) -> None:
    """Rounds the time up to a multiple of the delay, so that many failing calls stay in the same batches."""
    time_ms, _, _ = inputs
    queues = schedule.queues(machine)
    entry = queues.remove(call.method, call.key)
    if entry is None:
        return
    attempts = entry.get("attempts", 0) + 1
    delay_ms = RETRY_MS[min(attempts, len(RETRY_MS)) - 1]
    entry.update(due_ms=(time_ms // delay_ms + 2) * delay_ms, attempts=attempts, error=error)
    queues.insert(call.method, call.key, entry)


def _restart_timeouts(machine: Any, inputs: StepInputs, schedule: CallSchedule, gap_ms: int) -> None:
    time_ms, _, _ = inputs
    queues = schedule.queues(machine)
    for call in queues.all_due(time_ms + RESTART_MS_MAX):
        entry = restarted(queues.calls[call.method][call.key], time_ms, gap_ms)
        if entry is not None:
            queues.remove(call.method, call.key)
            queues.insert(call.method, call.key, entry)


def _retry_failed_now(machine: Any, inputs: StepInputs, schedule: CallSchedule) -> None:
    """Makes the calls that have raised due, because new code may have fixed them."""
    time_ms, _, _ = inputs
    queues = schedule.queues(machine)
    for call in list(queues.in_order(COMMANDS)):
        entry = queues.calls[call.method][call.key]
        if "attempts" in entry:
            queues.remove(call.method, call.key)
            entry["due_ms"] = time_ms
            queues.insert(call.method, call.key, entry)
