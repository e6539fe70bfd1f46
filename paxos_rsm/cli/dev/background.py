"""Prints the scheduled commands and the attempts of tasks, for ``paxos-rsm dev``."""

from collections.abc import Callable, Hashable, Mapping
from typing import Any
from uuid import UUID

from paxos_rsm.cli.dev.log_output import ATTEMPT_ERRORS
from paxos_rsm.cli.dev.terminal import readable, say_timed
from paxos_rsm.services.machine.scheduling.queues import COMMANDS
from paxos_rsm.services.machine.scheduling.schedule import CallSchedule
from paxos_rsm.services.machine.scheduling.task_commands import COUNTED
from paxos_rsm.services.messages.calls import decode_result
from paxos_rsm.services.messages.task_text import (
    failure_text,
    outcome_text,
    scheduled_call_text,
    seconds_text,
)
from paxos_rsm.testing.inspection.pending_calls import arguments_text
from paxos_rsm.util.tracebacks import users_traceback
from paxos_rsm.v1.servicer_pb2 import TaskAttempts, TaskOutcome, TaskStart

PendingCallTimes = dict[tuple[str, Hashable], int]
"""The due time of each pending call, by its method and its key."""


class BackgroundPrinter:
    """Knows the words for the calls that a service makes itself. Planning a repetition gets none."""

    def __init__(self, machine: Any, schedule: CallSchedule) -> None:
        self._machine = machine
        self._schedule = schedule
        self._outcomes: dict[tuple[str, Hashable], list[str]] = {}
        """The line and the details of each scheduled command that has run, until they are printed."""

    def _name_of(self, method: str, args: Mapping[str, Any]) -> str:
        return readable(f"{type(self._machine).__name__}/{method} {arguments_text(self._schedule, args)}")

    # ---- scheduled commands --------------------------------------------------------------------------------

    def first_due(self, time_ms: int) -> str:
        """Names the first scheduled command that this time makes due. Empty if there is none."""
        call = next(self._schedule.queues(self._machine).due(COMMANDS, time_ms), None)
        return "" if call is None else f"{type(self._machine).__name__}/{call.method}"

    def note_call(self, method: str, key: Hashable, args: Mapping[str, Any]) -> None:
        self._outcomes[method, key] = [f"{self._name_of(method, args)} -> done"]

    def note_failure(self, method: str, key: Hashable, entry: Mapping[str, Any], error: Exception) -> None:
        outcome = failure_text(readable(repr(error)), entry["due_ms"] - self._machine.time_ms)
        traceback = users_traceback(error) if entry["attempts"] == 1 else []
        self._outcomes[method, key] = [f"{self._name_of(method, entry['args'])} -> {outcome}", *traceback]

    def say_commands(self, changes: list[str]) -> None:
        """Prints the scheduled commands that have run, and then what they have changed."""
        outcomes = list(self._outcomes.values())
        self._outcomes.clear()
        if not outcomes:
            return
        outcomes[-1] += changes
        for lines in outcomes:
            say_timed(*lines)

    # ---- what a step has scheduled and cancelled -----------------------------------------------------------

    def due_times(self) -> PendingCallTimes:
        calls = self._schedule.queues(self._machine).calls
        return {(method, key): entry["due_ms"] for method in calls for key, entry in calls[method].items()}

    def changes_since(self, before: PendingCallTimes) -> list[str]:
        """Omits the calls that have run, and those of ``every``."""
        calls, after = self._schedule.queues(self._machine).calls, self.due_times()
        lines = []
        for method, key in before:
            if key is not None and (method, key) not in after and (method, key) not in self._outcomes:
                lines.append(readable(f"cancels {method} with the key {key!r}"))
        for (method, key), due_ms in after.items():
            entry = calls[method][key]
            if key is not None and "attempts" not in entry and before.get((method, key)) != due_ms:
                lines.append(self._scheduling_line(method, entry))
        return lines

    def _scheduling_line(self, method: str, entry: Mapping[str, Any]) -> str:
        line = readable(f"schedules {method} {arguments_text(self._schedule, entry['args'])}")
        delay_ms = entry["due_ms"] - self._machine.time_ms
        return f"{line} in {seconds_text(delay_ms)}" if delay_ms > 0 else line

    # ---- tasks ---------------------------------------------------------------------------------------------

    def run_task_command(self, request: TaskStart | TaskOutcome, execute: Callable[[], bytes]) -> bytes:
        """Executes a Start or a Finish, and prints what it means for the attempts."""
        if isinstance(request, TaskStart):
            return self._start(request.task, execute)
        return self._finish(request, execute)

    def _start(self, task: str, execute: Callable[[], bytes]) -> bytes:
        result = execute()
        for attempt in TaskAttempts.FromString(decode_result(result).response).attempts:
            say_timed(f"{self._name_of_begun(task, attempt.id)} -> attempt {attempt.number} begins")
        return result

    def _finish(self, outcome: TaskOutcome, execute: Callable[[], bytes]) -> bytes:
        name = self._name_of_begun(outcome.task, outcome.id)  # a success removes the call
        error = ATTEMPT_ERRORS.pop((outcome.id, outcome.attempt), None)
        result = execute()
        line = f"{name} -> {outcome_text(outcome, '' if error is None else readable(repr(error)))}"
        if result != COUNTED:
            say_timed(f"{name} -> attempt {outcome.attempt} has ended too late to count")
        elif error is not None and error.__traceback__ is not None and outcome.attempt == 1:
            say_timed(line, *users_traceback(error))
        else:
            say_timed(line, *(readable(f"schedules {scheduled_call_text(each)}") for each in outcome.calls))
        return result

    def _name_of_begun(self, task: str, call_id: bytes) -> str:
        queues = self._schedule.queues(self._machine)
        try:
            key = queues.key_of_begun(task, UUID(bytes=call_id))
        except (KeyError, ValueError):
            return f"{type(self._machine).__name__}/{task}"
        return self._name_of(task, queues.calls[task][key]["args"])
