"""A service with scheduled commands and a task, and a log that drives it as a leader would."""

import time
import uuid

from paxos_rsm import logged
from paxos_rsm.grpcio import ServiceMachine, TaskCall, scheduled, task
from paxos_rsm.machines.base import Position, Timeout
from paxos_rsm.services.machine.service_machine import parts_of
from paxos_rsm.services.tasks.attempt import TaskClass
from tests.support.till import restored
from tests.support.vault import Box, Order, VaultLog, stubs

TIMEOUT_MS = 10_000


class Planner(ServiceMachine, stubs.VaultServicer):
    """The text of a request is an expression, which the command evaluates."""

    seen: list[str] = []  # noqa: RUF012
    broken: list[str] = []  # noqa: RUF012

    def Do(self, request, context):
        return Order(text=str(eval(request.text, globals(), {"self": self})))

    Ask = Do

    @scheduled
    def note(self, text: str):
        self.seen.append(text)
        if text in self.broken:
            raise KeyError(text)

    @scheduled
    def run(self, expression: str):
        eval(expression, globals(), {"self": self})

    @scheduled
    def stamp(self):
        self.seen.append(f"{time.time_ns()} {uuid.uuid4()} {logged.uuid4()}")

    @scheduled
    def empty(self, boxes: list[Box]):
        self.seen.append(str(boxes.pop().cents))

    @task(timeout=TIMEOUT_MS / 1000, backoff=[1, 5], concurrency=2)
    def send(self, call: TaskCall, text: str, expression: str = "self.note.schedule(text)"):
        return eval(expression, globals(), {"self": self, "text": text, "call": call})


def throw(error):
    raise error


class PlannerLog(VaultLog):
    """Has a second machine, which loads the first one's snapshot before each slot, and must stay equal."""

    def __init__(self, cls=Planner):
        super().__init__(cls(), cls())

    def _compare_and_reload(self):
        first, second = self.machines
        assert first.digest() == second.digest()
        self.machines[1] = restored(type(first)(), first)

    def time_out(self, timeouts):
        super().time_out(timeouts)
        self._compare_and_reload()

    def share_slot(self, *commands):
        results = super().share_slot(*commands)
        self._compare_and_reload()
        return results

    def submit(self, command):
        self.slot += 1
        (result,) = {each.apply(command, Position(self.slot, 0)) for each in self.machines}
        self._compare_and_reload()
        return result

    def log_armings(self):
        self.time_out([Timeout(each.timer, each.armed) for each in self.machine.take_timers() if each.armed])

    @property
    def seen(self):
        return self.machine.seen

    def pending(self, method):
        return vars(self.machine)[method]

    @property
    def queues(self):
        return parts_of(self.machine).schedule.queues(self.machine)

    def start(self, count=8, **options):
        schedule = parts_of(self.machine).schedule
        sender = TaskClass(type(self.machine), schedule.classes, schedule.tasks["send"])
        return sender.attempts_in(self.submit(sender.start_command(count, **options)))

    def finish(self, outcome):
        """Logs an outcome, and a time at which its commands run."""
        result = self.submit(outcome)
        self.advance(0)
        return result
