"""A replicated class with timers and two versions, called directly on its machine."""

from datetime import datetime

from paxos_rsm.machines.base import Position
from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from tests.unit.objects.rounds import understood

AT = Position(5, 0)


class Alarm(Replicated):
    """Version 2 counts double, and can be silenced."""

    rings: int = 0
    last: str = ""

    @command
    def set(self, seconds: float) -> int:
        return self.after(seconds, self._ring)

    @command
    def set_at(self, moment: datetime) -> int:
        return self.at(moment, self._ring)

    @command
    def _ring(self) -> None:
        self.rings += 1
        self.last = self.now.isoformat()

    @command(since=2)
    def ring(self) -> int:
        self.rings += 2
        return self.rings

    @command(name="ring")
    def ring_1(self) -> int:
        self.rings += 1
        return self.rings

    @command(since=2)
    def silence(self) -> None:
        self.rings = 0

    @command
    def break_down(self, place: str) -> None:
        self.rings = 99
        {}[place]

    @query
    def rung(self) -> tuple[int, str]:
        return self.rings, self.last

    @command
    def forget(self) -> None:
        del self.rings  # paxos_rsm: ignore

    @query
    def meddle(self) -> None:
        self.break_down("x")

    @query
    def assign(self) -> None:
        self.rings = 5  # paxos_rsm: ignore


def call(machine, name, *arguments):
    """Calls a command or a query of the machine's object, and returns its result."""
    method = definition_of(type(machine.object)).methods[name]
    execute = machine.apply if method.is_command else lambda request, _: machine.query(request)
    method = understood(method, machine)
    return method.result(execute(method.call(arguments, {}), AT))
