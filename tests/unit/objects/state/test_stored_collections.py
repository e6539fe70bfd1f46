"""A change of a collection after it was stored is never lost in silence."""

import pytest

from paxos_rsm.objects import Replicated, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.testing import SimulationFailed, simulate
from tests.unit.objects.rounds import begun, execute, understood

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


def test_changing_a_list_after_storing_it_raises_without_a_server():
    rows = Rows()
    with pytest.raises(TypeError, match=REASON):
        rows.fill("a")
    assert not rows.rows


def test_a_caller_may_keep_changing_a_list_that_it_passed_as_an_argument():
    rows, mine = Rows(), [1]
    rows.put("a", mine)
    mine.append(2)
    rows.put("b", mine)
    rows.put_twice("c", mine)
    assert rows.rows == {"a": [1], "b": [1, 2], "c": [1, 2, 5]}


def run_three_commands(machine):
    """Runs a command that raises, a correct one, and ``fill``, which changes a list after storing it."""
    methods = definition_of(Rows).methods
    for name, arguments in (("give_up", ("a",)), ("put_twice", ("a", [1])), ("fill", ("b",))):
        execute(machine, [understood(methods[name], machine).call(arguments, {})])


def test_a_command_that_changes_a_list_after_storing_it_fails(caplog):
    [machine] = begun(ObjectMachine(Rows()))
    run_three_commands(machine)
    assert machine.object.rows == {"a": [1, 5]}
    [message] = caplog.messages
    assert f"its changes were undone. {REASON}" in message


@pytest.mark.slow
def test_simulate_finds_a_change_after_storing():
    with pytest.raises(SimulationFailed, match=r"Rows\.fill raised TypeError"):
        simulate(Rows, seeds=1, hash_seeds=())
