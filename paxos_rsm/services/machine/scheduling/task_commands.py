"""Executes the two commands by which the log grants and ends the attempts of a task. Only members send them.

======  ================================================================================================
Start   counts an attempt for the first due calls, moves their times beyond it, and returns them
Finish  removes a call and schedules what its attempt has asked for, or notes a failure and moves it
======  ================================================================================================

So a call whose member has died simply becomes due again. Any attempt's success ends the call, and later outcomes find
none. Each outcome therefore counts at most once, however often it is sent.
"""

from collections.abc import Collection, Hashable
from typing import Any
from uuid import UUID

from paxos_rsm.machines.base import Position
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.machine.context import uuids_of
from paxos_rsm.services.machine.scheduling.decorators import CallOrder
from paxos_rsm.services.machine.scheduling.queues import INTERRUPTED, CallEntry, CallQueues
from paxos_rsm.services.machine.scheduling.schedule import CallSchedule
from paxos_rsm.services.machine.sources import StepInputs
from paxos_rsm.services.messages.calls import failure, success
from paxos_rsm.services.state.declared.problems import Unloadable
from paxos_rsm.services.state.declared.values import decode_values, encode_values
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.running import run_as
from paxos_rsm.v1.servicer_pb2 import TaskAttempts, TaskOutcome, TaskStart

CANCELLED_MAX = 1000
"""Maximum number of cancelled calls that one Start drops. It decides results, so it is permanent."""
COUNTED = success(b"")
IGNORED = success(b"ignored")
"""The two results of Finish."""
MALFORMED = failure(StatusCode.INVALID_ARGUMENT, "this is no command of a task of this service")

_MALFORMED_ERRORS = (*DECODE_ERRORS, Unloadable, KeyError, TypeError, ValueError)


# ---- Start ---------------------------------------------------------------------------------------------------


def start_attempts(
    service: Any, inputs: StepInputs, schedule: CallSchedule, request: bytes, at: Position
) -> bytes:
    """The step of Start."""
    try:
        start = TaskStart.FromString(request)
        busy_keys = set(decode_values(schedule.classes, start.busy_keys)["keys"])
    except _MALFORMED_ERRORS:
        return MALFORMED
    if start.task not in schedule.tasks or not start.hold_ms:
        return MALFORMED

    time_ms, seed, _ = inputs
    uuids = uuids_of(seed, request, at, time_ms)
    queues, attempts = schedule.queues(service), TaskAttempts()
    for key in _first_due_keys(queues, start, time_ms, busy_keys):
        entry = queues.calls[start.task][key]
        queues.remove(start.task, key)
        earlier_attempts = entry.get("attempts", 0)
        entry["due_ms"] = time_ms + start.hold_ms[min(earlier_attempts, len(start.hold_ms) - 1)]
        if entry.get("cancelled"):
            if entry["id"].bytes in start.late_ids:  # its result may still come
                queues.insert(start.task, key, entry)
            continue
        if "id" not in entry:  # a migration has made this call
            entry["id"] = next(uuids)
        if entry.get("running"):
            entry["error"] = INTERRUPTED
        entry.update(attempts=earlier_attempts + 1, running=True)
        queues.insert(start.task, key, entry)
        _add_attempt(attempts, schedule, key, entry)
    return success(attempts.SerializeToString())


def _first_due_keys(
    queues: CallQueues, start: TaskStart, time_ms: int, busy_keys: Collection[Hashable]
) -> list[Hashable]:
    """Cancelled calls get no attempt, so they have their own limit. Otherwise many would hold up the others."""
    keys: list[Hashable] = []
    cancelled = 0
    for call in queues.due(start.task, time_ms):
        if len(keys) - cancelled == start.count or cancelled == CANCELLED_MAX:
            break
        if call.key in busy_keys:
            continue
        keys.append(call.key)
        if queues.calls[start.task][call.key].get("cancelled"):
            cancelled += 1
    return keys


def _add_attempt(attempts: TaskAttempts, schedule: CallSchedule, key: Hashable, entry: CallEntry) -> None:
    values = {"args": entry["args"]}
    if key != entry["id"]:
        values["key"] = key
    attempts.attempts.add(
        id=entry["id"].bytes,
        number=entry["attempts"],
        error=entry.get("error", ""),
        due_ms=entry["due_ms"],
        values=encode_values(schedule.classes, values),
    )


# ---- Finish --------------------------------------------------------------------------------------------------


def finish_attempt(
    service: Any, inputs: StepInputs, schedule: CallSchedule, request: bytes, at: Position
) -> bytes:
    """The step of Finish. Any attempt's success counts, but only the latest one's failure."""
    try:
        outcome = TaskOutcome.FromString(request)
        call_id = UUID(bytes=outcome.id)
        orders = [_order_of(schedule, each) for each in outcome.calls]
    except _MALFORMED_ERRORS:
        return MALFORMED
    queues = schedule.queues(service)
    try:
        key = queues.key_of_begun(outcome.task, call_id)
    except KeyError:
        return IGNORED

    time_ms, seed, _ = inputs
    if outcome.error:
        return _note_failure(queues, key, outcome, time_ms)
    queues.remove(outcome.task, key)
    code = (service, uuids_of(seed, request, at, time_ms))
    for order in orders:
        run_as(code, schedule.add, service, order)
    return COUNTED


def _order_of(schedule: CallSchedule, call: TaskOutcome.Call) -> CallOrder:
    """Raises one of the errors of a malformed command."""
    method = schedule.methods[call.method]
    args = decode_values(schedule.classes, call.args)
    if not method.required <= args.keys() <= method.parameters.keys():
        raise TypeError("the arguments do not suit the method")
    return CallOrder(call.method, None, args, call.at_ms, call.after_ms)


def _note_failure(queues: CallQueues, key: Hashable, outcome: TaskOutcome, time_ms: int) -> bytes:
    entry = queues.calls[outcome.task][key]
    if outcome.attempt != entry["attempts"] or not entry.get("running"):
        return IGNORED
    queues.remove(outcome.task, key)
    del entry["running"]
    entry.update(due_ms=time_ms + outcome.retry_ms, error=outcome.error)
    queues.insert(outcome.task, key, entry)
    return COUNTED
