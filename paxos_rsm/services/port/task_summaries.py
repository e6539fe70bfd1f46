"""Summarizes the commands of tasks for ``paxos-rsm log``. Arguments, keys and IDs stay on the server."""

from collections import Counter

from paxos_rsm.services.machine.scheduling.schedule import CallSchedule
from paxos_rsm.services.messages.task_text import outcome_text, task_request_in
from paxos_rsm.v1.servicer_pb2 import TaskOutcome, TaskStart

ERROR_CHARS_MAX = 100


def task_summary(schedule: CallSchedule, command: bytes) -> tuple[str, str] | None:
    """Returns an operation and its subject. None unless this is a command of one of the service's tasks."""
    request = task_request_in(command)
    if request is None or request.task not in schedule.tasks:
        return None
    if isinstance(request, TaskStart):
        return "start_task", request.task
    return "finish_task", _subject_of(schedule, request)


def _subject_of(schedule: CallSchedule, outcome: TaskOutcome) -> str:
    subject = f"{outcome.task}: {outcome_text(outcome, outcome.error[:ERROR_CHARS_MAX])}"
    counts = Counter(call.method for call in outcome.calls if call.method in schedule.methods)
    names = [name if count == 1 else f"{name} ({count} calls)" for name, count in counts.items()]
    return f"{subject}, and schedules {', '.join(names)}" if names else subject
