"""A change of a collection after it was stored is never lost in silence."""

import pytest

from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.testing import SimulationFailed, simulate
from tests.unit.objects.rounds import begun
from tests.unit.objects.state.rows import REASON, Rows, run_three_commands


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
