"""Keeps one pending call for each method with ``every``, under the key None.

Its time follows the logged time at which the previous call ran, so missed times give one run. Members may have
different zone databases. So the call of a cron expression first waits, and arms a timer that is due at once. Its
arming is the next time, which the leader thereby writes to the log.
"""

from collections.abc import Iterator, Sequence
from typing import Any
from zlib import crc32

from paxos_rsm.machines.base import OneShot, Timeout
from paxos_rsm.services.machine.scheduling.decorators import NEVER_MS, ScheduledMethod
from paxos_rsm.services.machine.scheduling.queues import CallEntry
from paxos_rsm.services.machine.scheduling.schedule import CallSchedule
from paxos_rsm.services.machine.sources import StepInputs

REPEATED = None
"""The key of such a call. No other call can have it."""


def outdated_methods(service: Any, schedule: CallSchedule) -> list[ScheduledMethod[Any]]:
    """Returns the methods that lack their next call, or have one that was made for another ``every``.

    A call that is already due first runs, so a new timetable loses no missed run.
    """
    calls = schedule.queues(service).calls
    outdated = []
    for name, method in schedule.commands.items():
        entry = calls[name].get(REPEATED)
        planned_for = "" if entry is None else entry.get("every", "")
        if planned_for == method.every:
            continue
        is_missed = entry is not None and entry["due_ms"] <= service.time_ms
        if not (is_missed and method.every):
            outdated.append(method)
    return outdated


def plan_repetitions(service: Any, inputs: StepInputs, schedule: CallSchedule) -> None:
    """A step that replaces the calls of the outdated methods."""
    time_ms, _, _ = inputs
    queues = schedule.queues(service)
    for method in outdated_methods(service, schedule):
        queues.remove(method.name, REPEATED)
        if method.every:
            queues.insert(method.name, REPEATED, _next_call(method, time_ms))


def _next_call(method: ScheduledMethod[Any], time_ms: int) -> CallEntry:
    if method.interval_ms:
        due_ms = (time_ms // method.interval_ms + 1) * method.interval_ms
        return {"due_ms": due_ms, "args": {}, "every": method.every}
    return {"due_ms": NEVER_MS, "args": {}, "every": method.every, "since_ms": time_ms}


# ---- cron expressions ----------------------------------------------------------------------------------------


def cron_timers(service: Any, schedule: CallSchedule) -> list[OneShot]:
    timers = []
    for method, since_ms in _waiting_for_time(service, schedule):
        if method.cron is not None:
            next_ms = 1000 * method.cron.after_s(since_ms // 1000)
            timers.append(OneShot(_timer_of(method), next_ms, since_ms))
    return timers


def logged_cron_times(
    service: Any, schedule: CallSchedule, timeouts: Sequence[Timeout]
) -> list[tuple[str, int]]:
    """Returns the name of each waiting method whose time is among the timeouts, with that time."""
    times = []
    for method, since_ms in _waiting_for_time(service, schedule):
        timer = _timer_of(method)
        due_ms = next((each.armed for each in timeouts if each.timer == timer), 0)
        if due_ms > since_ms:  # otherwise it repeats the timeout of an earlier call
            times.append((method.name, due_ms))
    return times


def set_cron_time(service: Any, inputs: StepInputs, schedule: CallSchedule, name: str, due_ms: int) -> None:
    """A step."""
    queues = schedule.queues(service)
    queues.remove(name, REPEATED)
    queues.insert(name, REPEATED, {"due_ms": due_ms, "args": {}, "every": schedule.methods[name].every})


def _waiting_for_time(service: Any, schedule: CallSchedule) -> Iterator[tuple[ScheduledMethod[Any], int]]:
    calls = schedule.queues(service).calls
    for name, method in schedule.commands.items():
        entry = calls[name].get(REPEATED)
        if entry is not None and "since_ms" in entry and entry.get("every") == method.every:
            yield method, entry["since_ms"]


def _timer_of(method: ScheduledMethod[Any]) -> int:
    """The log has this ID, so it is permanent. Those of deadlines are times, which are far higher."""
    return 1 + crc32(f"{method.name} {method.every}".encode())
