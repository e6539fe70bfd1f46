"""Does for single machines what a leader does for the scheduled commands and tasks of a service.

Timers name only the next call, so a frequent one would hide all that come days later. Here the time can jump to any.
The attempts of tasks succeed, fail or are lost. None calls the user's method.
"""

from collections.abc import Sequence
from random import Random

from paxos_rsm.machines.base import RAISED_IN, Position, StateMachine
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.services.machine.scheduling.schedule import CallSchedule
from paxos_rsm.services.machine.service_machine import ServiceMachine, parts_of
from paxos_rsm.services.messages.calls import FINISH_TASK, START_TASKS, decode_call
from paxos_rsm.services.tasks.attempt import TaskClass
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.inspection.pending_calls import schedule_of
from paxos_rsm.testing.simulating.contract.guarded import describe_raise

SCHEDULED_ADVICE = (
    "a member would retry it until new code fixes it. Other commands run before it, so let it check the state, and "
    "return if there is nothing to do"
)


def wrapped_schedule(machine: StateMachine) -> CallSchedule | None:
    """Returns None unless the machine is, or wraps, a service with marked methods."""
    return schedule_of(interfaces_of(machine).original)


def is_task_command(machine: StateMachine, command: bytes) -> bool:
    return wrapped_schedule(machine) is not None and decode_call(command).path in (START_TASKS, FINISH_TASK)


def call_times(machine: StateMachine) -> list[int]:
    """Returns the times of all pending calls."""
    schedule = wrapped_schedule(machine)
    if schedule is None:
        return []
    queues = schedule.queues(interfaces_of(machine).original)
    return [entry["due_ms"] for calls in queues.calls.values() for entry in calls.values()]


def forget_undos(machine: StateMachine) -> None:
    """After an undo, scheduled commands wait for the next slot. A restored machine cannot know that within a slot."""
    service = interfaces_of(machine).original
    if isinstance(service, ServiceMachine):
        parts_of(service).steps.undone_in.clear()


def hide_jump(machine: StateMachine, time_ms: int) -> None:
    """Call this before the machine gets that time. It would take the jump for an outage, and restart its timeouts."""
    schedule, service = wrapped_schedule(machine), interfaces_of(machine).original
    if schedule is not None and isinstance(service, ServiceMachine):
        service.time_ms = max(service.time_ms, time_ms)


def attempt_tasks(machines: Sequence[StateMachine], at: Position, rnd: Random) -> None:
    """Begins some due calls of each task, and gives all machines the same outcomes."""
    first, *others = machines
    schedule = wrapped_schedule(first)
    if schedule is None:
        return
    for method in schedule.tasks.values():
        task = TaskClass(type(interfaces_of(first).original), schedule.classes, method)
        commands = [task.start_command(method.concurrency)]
        for attempt in task.attempts_in(first.apply(commands[0], at)):
            outcome = rnd.choice([attempt.success(), attempt.failure(TimeoutError()), None])
            if outcome is not None:  # otherwise it is still running, or lost
                commands.append(outcome)
                first.apply(outcome, at)
        for machine in others:
            for command in commands:
                machine.apply(command, at)


def scheduled_breach(machine: StateMachine, error: Exception, at: Position) -> Breach | None:
    """Returns None unless a scheduled command has raised this error."""
    schedule, name = wrapped_schedule(machine), vars(error).get(RAISED_IN)
    if schedule is None or name not in schedule.commands:
        return None
    return Breach(
        "apply raised", f"the scheduled command {name} {describe_raise(error)}", at, SCHEDULED_ADVICE
    )
