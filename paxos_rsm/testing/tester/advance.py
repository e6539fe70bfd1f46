"""Moves the time of a ServiceTester, and does on the way what a leader would do.

At each time, it runs the scheduled commands, then some attempts of one task, and so on until nothing is due.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Any

from paxos_rsm.machines.base import CLOCK, Timeout
from paxos_rsm.services.tasks.attempt import TaskClass
from paxos_rsm.testing.tester.agenda import commands_text
from paxos_rsm.testing.tester.instances import ServiceInstances
from paxos_rsm.util.contexts import ThreadContexts

__tracebackhide__ = True  # pytest: show the line of the test, because the error is in the service

THOROUGH_SLOTS = 100
"""Slots with the same scheduled work that one advance checks one by one. It compares further ones in groups."""
FREE_GENERATIONS = 10
CHAINED_CALLS_MAX = 20_000
"""Maximum number of calls at one time that come after the free generations."""
ENDLESS = (
    "{} keeps being scheduled for the present time, so the time cannot advance. A method that repeats needs a delay, "
    "as in schedule(..., after=1), or `every`"
)


class TimeAdvance:
    """One call of ``ServiceTester.advance``.

    A *generation* has as many calls as were due at its start. So a backlog of any size is one generation, and only
    calls that schedule each other without a delay make many.
    """

    def __init__(self, instances: ServiceInstances[Any], by_ms: int) -> None:
        self._instances = instances
        self._machine = instances.first
        self._agenda = instances.agenda
        self._end_ms = self._machine.time_ms + by_ms
        self._has_logged_end = False
        self._slots: Counter[str] = Counter()
        """By their labels."""
        self._generations = 0
        self._left_in_generation = 0
        self._chained_calls = 0

    def run(self) -> None:
        try:
            while self._take_step():
                pass
        finally:
            self._instances.compare_group()

    def _take_step(self) -> bool:
        """Returns False at the end."""
        now_ms = self._machine.time_ms
        commands = self._agenda.due_commands(now_ms)
        task_call = self._agenda.first_task_call()
        if commands:
            self._count_calls(commands_text(commands), len(commands))
            self._log_time(now_ms)
        elif cron_times := self._agenda.cron_times():
            self._log("the time of a cron expression", cron_times)
        elif task_call is not None and task_call.due_ms <= now_ms:
            self._run_attempts(self._agenda.tasks[task_call.method])
        elif self._has_logged_end:
            return False
        else:
            times_ms = [self._end_ms, *self._instances.timer_times()]
            if task_call is not None:
                times_ms.append(task_call.due_ms)
            self._generations = self._left_in_generation = self._chained_calls = 0
            self._log_time(max(now_ms, min(times_ms)))
        return True

    def _log_time(self, time_ms: int) -> None:
        notice = [Timeout(CLOCK, time_ms)]
        commands = self._agenda.due_commands(time_ms)
        if commands:
            self._log(commands_text(commands), notice)
        elif (task_call := self._agenda.first_task_call()) and task_call.due_ms == time_ms:
            self._log(f"the time of the task {task_call.method}", notice)
        elif time_ms < self._end_ms and self._agenda.has_timeouts():  # the leader logs many times for them
            self._log("on_deadline", notice)
        else:
            self._instances.apply_slot("on_deadline", notice)
        self._has_logged_end = time_ms >= self._end_ms

    def _run_attempts(self, task: TaskClass) -> None:
        """Begins as many as a member would. Their outcomes are logged even if one has made a mistake."""
        name = f"the task {task.method.name}"
        self._count_calls(name, self._agenda.count_next_attempts(task))
        start = task.start_command(task.method.concurrency)
        attempts = task.attempts_in(self._log(f"the start of {name}", [], [start]))
        with (
            self._instances.unlocked()
        ):  # a fake of the other system may call the service from its own thread
            outcomes = [ThreadContexts().new().run(attempt.run) for attempt in attempts]
        self._log(f"the end of {name}", [], outcomes)
        for attempt in attempts:
            if attempt.mistake is not None:
                raise AssertionError(attempt.mistake) from attempt.error

    def _log(self, label: str, notice: list[Timeout], commands: Sequence[bytes] = ()) -> bytes:
        self._slots[label] += 1
        is_grouped = self._slots[label] > THOROUGH_SLOTS
        return self._instances.apply_slot(label, notice, commands, is_grouped=is_grouped)

    def _count_calls(self, label: str, count: int) -> None:
        """Call this before due calls run. Raises AssertionError if they do not seem to end."""
        if self._chained_calls > CHAINED_CALLS_MAX:
            raise AssertionError(ENDLESS.format(label))
        if self._left_in_generation <= 0:
            self._generations += 1
            self._left_in_generation = self._agenda.count_due()
        self._left_in_generation -= count
        if self._generations > FREE_GENERATIONS:
            self._chained_calls += count
