"""Finds state that all machines of a process share."""

from paxos_rsm.machines.base import Position
from paxos_rsm.testing.simulating.contract.shared_state import changed_values, shared_values
from tests.unit.testing import broken_machines as broken

AT = Position(1, 0)


class HasKeywordDefault(broken.Right):
    def add(self, name, *, seen=set()):  # noqa: B006 - the bug
        seen.add(name)


class Unreadable(dict[str, str]):
    def __repr__(self):
        raise RuntimeError("not now")


class HoldsUnreadable(broken.Right):
    held = Unreadable()


def test_a_mutated_default_argument_is_reported():
    machine = HasKeywordDefault()
    before = shared_values(machine)
    machine.add("anna")
    assert changed_values(before, shared_values(machine)) == ["a default argument of HasKeywordDefault.add"]


def test_a_value_whose_repr_raises_is_left_out():
    assert not any("held" in name for name in shared_values(HoldsUnreadable()))


def test_base_classes_of_the_library_are_left_out():
    assert not any("SimpleMachine" in name for name in shared_values(broken.Right()))
