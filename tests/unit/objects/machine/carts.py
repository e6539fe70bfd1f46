"""A folder of shopping carts, called directly on its machine."""

from paxos_rsm.machines.base import VERSION, Timeout
from paxos_rsm.objects import Events, Folder, Leased, Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from tests.unit.objects.rounds import AT, execute, understood


class Full(Exception):
    pass


class Cart(Replicated):
    items: dict[str, int]
    changes: int = 0
    added: Events[str] = Events(keep=3)

    @command(raises=Full)
    def add(self, item: str, count: int = 1) -> int:
        self.changes += 1
        self.items[item] = self.items.get(item, 0) + count
        self.added.send(item)
        if self.items[item] > 9:
            raise Full(item)
        return self.items[item]

    @command
    def empty_after(self, seconds: int) -> int:
        return self.after(abs(seconds), self._empty)

    @command
    def _empty(self) -> None:
        self.items.clear()

    @command
    def delete_after(self, seconds: int) -> int:
        return self.after(abs(seconds), self._end)

    @command
    def _end(self) -> None:
        self.delete_object()

    @command
    def stop(self, timer: int) -> bool:
        return self.cancel(timer)

    @command
    def reserve(self) -> Leased:
        return self.lease(10, self._empty)

    @command(raises=Full)
    def check_out(self, is_paid: bool) -> dict[str, int]:
        self.delete_object()
        self.after(5, self._empty)
        if not is_paid:
            raise Full
        return self.items.copy()

    @query
    def count(self, item: str) -> int:
        return self.items.get(item, 0)


def of_first_release():
    """Returns an empty folder of carts whose log is that of a release without forms."""
    machine = ObjectFolder(Cart())
    machine.time_out([Timeout(VERSION, 1)], AT)
    return machine


def apply(machine, request):
    """Executes an encoded command, and returns the encoded answer. Its first byte is the outcome."""
    return execute(machine, [request])[0]


def call(machine, name, method, *arguments):
    """Calls a method of the cart ``name``, or of the folder itself if the name is empty."""
    called = definition_of(Cart if name else Folder).methods[method]
    called = understood(called, machine)
    request = name.encode() + b"\0" + called.call(arguments, {})
    return called.result(apply(machine, request) if called.is_command else machine.query(request))
