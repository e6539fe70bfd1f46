"""Tells a ServiceTester which scheduled commands and tasks are due. It only reads the state."""

from collections.abc import Iterable
from itertools import islice

from paxos_rsm.machines.base import Timeout
from paxos_rsm.services.machine.scheduling.due_commands import BATCH_CALLS
from paxos_rsm.services.machine.scheduling.queues import COMMANDS, QueuedCall
from paxos_rsm.services.machine.scheduling.repetitions import cron_timers
from paxos_rsm.services.machine.service_machine import ServiceMachine, parts_of
from paxos_rsm.services.tasks.attempt import TaskClass


class Agenda:
    """The pending calls of one machine. It is empty if the class has no marked methods."""

    def __init__(self, machine: ServiceMachine, *, runs_tasks: bool) -> None:
        self._machine = machine
        self._schedule = schedule = parts_of(machine).schedule
        self.tasks: dict[str, TaskClass] = {}
        """Those that the tester runs. The calls of the others are never due."""
        if schedule is not None and runs_tasks:
            for name, method in schedule.tasks.items():
                self.tasks[name] = TaskClass(type(machine), schedule.classes, method)

    def count_pending(self) -> int:
        if self._schedule is None:
            return 0
        return sum(map(len, self._schedule.queues(self._machine).calls.values()))

    def has_timeouts(self) -> bool:
        if self._schedule is None:
            return False
        return self._schedule.queues(self._machine).shortest_tolerance_ms() is not None

    def count_due(self) -> int:
        return sum(1 for queue in (COMMANDS, *self.tasks) for _ in self._due(queue, self._machine.time_ms))

    def count_next_attempts(self, task: TaskClass) -> int:
        due = self._due(task.method.name, self._machine.time_ms)
        return len(list(islice(due, task.method.concurrency)))

    def due_commands(self, time_ms: int) -> list[QueuedCall]:
        """Returns the calls that would run if this time were logged."""
        return list(islice(self._due(COMMANDS, time_ms), BATCH_CALLS))

    def _due(self, queue: str, time_ms: int) -> Iterable[QueuedCall]:
        if self._schedule is None:
            return ()
        return self._schedule.queues(self._machine).due(queue, time_ms)

    def cron_times(self) -> list[Timeout]:
        """Returns what a leader would log at once for the cron expressions that wait for their next time."""
        if self._schedule is None:
            return []
        return [Timeout(each.timer, each.armed) for each in cron_timers(self._machine, self._schedule)]

    def first_task_call(self) -> QueuedCall | None:
        """Returns the earliest one, which need not be due."""
        if self._schedule is None:
            return None
        queues = self._schedule.queues(self._machine)
        firsts = [call for name in self.tasks for call in islice(queues.in_order(name), 1)]
        return min(firsts, key=lambda call: call.due_ms, default=None)


def commands_text(calls: list[QueuedCall]) -> str:
    """Names their methods in an error."""
    return "the scheduled command " + " or ".join(sorted({call.method for call in calls}))
