"""Gives the journaled outcomes of tasks to the calls that edited code makes, so that a reload repeats no I/O.

An outcome names its task and the ID of its call. An edit can change both, as when it renames the task, or draws another
ID before the call's.
"""

from collections.abc import Iterator
from typing import Any

from paxos_rsm.cli.dev.journal import JournalEntry
from paxos_rsm.services.machine.scheduling.queues import INTERRUPTED
from paxos_rsm.services.machine.scheduling.schedule import CallSchedule
from paxos_rsm.services.machine.scheduling.task_commands import COUNTED
from paxos_rsm.services.messages.calls import (
    FINISH_TASK,
    START_TASKS,
    decode_call,
    decode_result,
    encode_call,
)
from paxos_rsm.v1.servicer_pb2 import TaskAttempts, TaskOutcome, TaskStart


class TaskReplay:
    """Follows the journal's Start and Finish commands in one replay."""

    def __init__(self, machine: Any, schedule: CallSchedule) -> None:
        self._machine = machine
        self._schedule = schedule
        self._new_names: dict[str, str] = {}
        self._new_ids: dict[bytes, bytes] = {}
        self._unmatched: set[str] = set()
        """The tasks of which a success no longer counts."""

    def adapted(self, old: JournalEntry) -> JournalEntry:
        """Returns a Start or a Finish with the present name of its task, and the present ID of its call."""
        call = decode_call(bytes.fromhex(old.command))
        request: TaskStart | TaskOutcome
        if call.path == START_TASKS:
            request = TaskStart.FromString(call.request)
            self._find_new_name(request.task, old)
        else:
            request = TaskOutcome.FromString(call.request)
            request.id = self._new_ids.get(request.id, request.id)
        request.task = self._new_names.get(request.task, request.task)
        return old._replace(command=encode_call(call.path, request.SerializeToString()).hex())

    def _find_new_name(self, task: str, start: JournalEntry) -> None:
        """The calls of a renamed task still get the same IDs."""
        if task in self._schedule.tasks or task in self._new_names:
            return
        ids = {attempt.id for attempt in _attempts_in(start)}
        calls = self._schedule.queues(self._machine).calls
        for name in self._schedule.tasks:
            if any(entry["id"].bytes in ids for entry in calls[name].values()):
                self._new_names[task] = name

    def note_result(self, old: JournalEntry, new: JournalEntry) -> None:
        if old.result == new.result:
            return
        call = decode_call(bytes.fromhex(new.command))
        if call.path == START_TASKS:
            self._pair_attempts(_attempts_in(old), _attempts_in(new))
            return
        outcome = TaskOutcome.FromString(call.request)
        if old.result == COUNTED.hex() and not outcome.error:
            self._unmatched.add(outcome.task)

    def _pair_attempts(
        self, earlier: list[TaskAttempts.Attempt], present: list[TaskAttempts.Attempt]
    ) -> None:
        """An attempt with the same key and arguments is the same work."""
        for old in earlier:
            new = next((each for each in present if each.values == old.values), None)
            if new is not None:
                present.remove(new)
                self._new_ids[old.id] = new.id

    def repeated_tasks(self) -> list[str]:
        """Names the tasks that may do earlier work again. Call it at the end of the journal."""
        calls = self._schedule.queues(self._machine).calls
        return sorted(name for name in self._unmatched if calls.get(name))

    def interruptions(self) -> Iterator[bytes]:
        """Yields a Finish for each attempt that the reload has ended. Otherwise it would wait out its timeout."""
        calls = self._schedule.queues(self._machine).calls
        for name in self._schedule.tasks:
            for entry in list(calls[name].values()):
                if entry.get("running"):
                    outcome = TaskOutcome(
                        task=name, id=entry["id"].bytes, attempt=entry["attempts"], error=INTERRUPTED
                    )
                    yield encode_call(FINISH_TASK, outcome.SerializeToString())


def _attempts_in(start: JournalEntry) -> list[TaskAttempts.Attempt]:
    return list(TaskAttempts.FromString(decode_result(bytes.fromhex(start.result)).response).attempts)
