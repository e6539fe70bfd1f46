"""A replicated class that changes a list after storing it."""

from paxos_rsm.objects import Replicated, command
from paxos_rsm.objects.definition import definition_of
from tests.unit.objects.rounds import execute, understood

REASON = "Rows.rows: a list was changed after it was stored"


def extend(row: list[int]) -> None:
    row.append(1)


class Rows(Replicated):
    rows: dict[str, list[int]]

    @command
    def fill(self, key: str) -> None:
        row = []
        self.rows[key] = row
        extend(row)

    @command(raises=LookupError)
    def give_up(self, key: str) -> None:
        try:
            self.put(key, [1])
        finally:
            raise LookupError(key)

    @command
    def put(self, key: str, row: list[int]) -> None:
        self.rows[key] = row

    @command
    def put_twice(self, key: str, row: list[int]) -> None:
        self.put(key, row)
        row.append(5)
        self.put(key, row)


def run_three_commands(machine):
    """Runs a command that raises, a correct one, and ``fill``, which changes a list after storing it."""
    methods = definition_of(Rows).methods
    for name, arguments in (("give_up", ("a",)), ("put_twice", ("a", [1])), ("fill", ("b",))):
        execute(machine, [understood(methods[name], machine).call(arguments, {})])
