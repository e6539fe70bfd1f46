"""A replicated diary, and the steps that activate its class and restart its machine."""

import heapq
import json
from collections import Counter, defaultdict, deque
from datetime import datetime, timedelta, timezone

from paxos_rsm.machines.base import VERSION, Position
from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from tests.unit.objects.rounds import understood

AT = Position(1, 0)
LOCAL = datetime(2027, 6, 1, 0, 30, tzinfo=timezone(timedelta(hours=2)))


class Diary(Replicated):
    last: deque[int] = deque(maxlen=3)  # noqa: RUF012
    hits: dict[str, int] = defaultdict(int)  # noqa: RUF012
    heaps: dict[str, list[int]] = {"a": []}  # noqa: RUF012
    due: datetime = LOCAL
    cents: int = 0

    def _set_euros(self, euros):
        self.cents = euros * 100

    euros = property(fset=_set_euros)

    @command
    def add(self, entry: int) -> list[int]:
        self.last.append(entry)
        return list(self.last)

    @command
    def note(self) -> tuple[datetime, int, bool]:
        self.due = LOCAL
        self.after(5, self.remind, LOCAL)
        return LOCAL, self.due.hour, isinstance(self.heaps, dict)

    @command
    def remind(self, at: datetime) -> datetime:
        return at

    @command
    def tally(self) -> Counter[str]:
        return Counter("aab")

    @command
    def count(self) -> None:
        self.hits["page"] += 1

    @command
    def push(self) -> None:
        heapq.heappush(self.heaps["a"], 1)

    @command
    def dump(self) -> str:
        return json.dumps(self.heaps)

    @command
    def pay(self) -> None:
        self.euros = 2

    @query
    def look(self, page: str) -> tuple[int, int]:
        return self.hits[page], len(self.hits)


def call(machine, name, *arguments):
    """Calls a method of the object, or of the object "one" in a folder."""
    method = definition_of(type(machine.object)).methods[name]
    method = understood(method, machine)
    request = b"one\0" * isinstance(machine, ObjectFolder) + method.call(arguments, {})
    return method.result(machine.apply(request, AT) if method.is_command else machine.query(request))


def restarted(machine, cls=Diary):
    """Returns a new machine for ``cls`` that has restored this machine's snapshot."""
    other = type(machine)(cls())
    other.restore(machine.snapshot())
    return other


def begin_form(*machines):
    """Activates the class and the edition of the first machine on all of them."""
    form = machines[0].announcement(VERSION, 1, lambda: {VERSION: ()})
    for machine in machines:
        machine.time_out([form], AT)
