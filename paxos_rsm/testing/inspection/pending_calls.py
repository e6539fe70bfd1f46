"""Shows the pending calls of a service to a person."""

from collections.abc import Mapping
from typing import Any

from paxos_rsm.services.machine.scheduling.decorators import EPOCH, MILLISECOND
from paxos_rsm.services.machine.scheduling.queues import CallEntry
from paxos_rsm.services.machine.scheduling.schedule import CallSchedule
from paxos_rsm.services.machine.service_machine import ServiceMachine, parts_of
from paxos_rsm.services.messages.task_text import json_as_text
from paxos_rsm.services.state.declared.problems import Unsavable
from paxos_rsm.services.state.declared.values import encode_values

SHOWN_FIELDS = ("every", "attempts", "error", "running", "cancelled", "id")


def schedule_of(machine: object) -> CallSchedule | None:
    """Returns None unless the machine is a service with scheduled commands or tasks."""
    return parts_of(machine).schedule if isinstance(machine, ServiceMachine) else None


def arguments_text(schedule: CallSchedule, args: Mapping[str, Any]) -> str:
    """Writes them as the log has them."""
    try:
        return json_as_text(encode_values(schedule.classes, dict(args)))
    except Unsavable:
        return "{?}"


def with_readable_calls(machine: object) -> object:
    """Returns what a tool shows as ``self``. Under the name of a marked method, it has that method's pending calls."""
    schedule = schedule_of(machine)
    if schedule is None:
        return machine
    view = _ServiceView(machine)
    for name, calls in schedule.queues(machine).calls.items():
        vars(view)[name] = {key: _readable(entry) for key, entry in calls.items()}
    return view


class _ServiceView:
    """Has the attributes of a service, and passes on its methods and constants."""

    __slots__ = ("__dict__", "__service")

    def __init__(self, service: object) -> None:
        self.__service = service
        vars(self).update(vars(service))

    def __getattr__(self, name: str) -> Any:
        return getattr(self.__service, name)


def _readable(entry: CallEntry) -> dict[str, Any]:
    shown = {"args": entry["args"]}
    if "since_ms" not in entry:  # a cron time that is not logged yet
        shown["due"] = EPOCH + entry["due_ms"] * MILLISECOND
    return shown | {name: entry[name] for name in SHOWN_FIELDS if name in entry}
