"""Runs a recipe as a server does, with a clock that the test moves."""

from paxos_rsm.machines.base import CLOCK, Position, Timeout
from paxos_rsm.objects.definition import definition_of
from tests.unit.objects.rounds import execute, proposal, time_out, understood, with_effects

AT = Position(1, 0)


class RecipeRunner:
    """Calls methods by name: ``queue.take(5)``."""

    def __init__(self, cls, make=with_effects):
        self.machine = make(cls)
        self._methods = definition_of(cls).methods
        self._running = {}
        self._now_ms = 0
        self.pass_time(1_000)

    def __getattr__(self, name):
        method = understood(self._methods[name], self.machine)

        def call(*arguments, **named):
            request = method.call(arguments, named)
            answer = execute(self.machine, [request])[0] if method.is_command else self.machine.query(request)
            self._start_timers()
            return method.result(answer)

        return call

    def _start_timers(self):
        for timer in self.machine.take_timers():
            self._running[timer.timer] = self._now_ms + timer.duration_ms

    def upgrade(self):
        """Begins the newest edition."""
        self.machine.time_out([proposal(self.machine, self.machine)], AT)

    def pass_time(self, seconds):
        """Moves the clock, and reports the timers that run out."""
        self._now_ms += round(seconds * 1000)
        due = [timer for timer, at in self._running.items() if at <= self._now_ms]
        time_out(self.machine, [Timeout(CLOCK, self._now_ms), *(Timeout(each, each) for each in due)], AT)
        for timer in due:
            del self._running[timer]
        self._start_timers()
