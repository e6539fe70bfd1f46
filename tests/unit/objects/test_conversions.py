"""Bools, views and generators are converted to the declared type, once the log has begun that edition."""

import pytest

from paxos_rsm.objects.machine.object_machine import ObjectMachine
from tests.unit.objects.places import call, restored
from tests.unit.objects.scores import CONVERTED, Scores


@pytest.mark.parametrize(("name", "expected"), (CONVERTED | {"row": [1, 2], "count": 1}).items())
def test_a_value_gets_its_declared_type(name, expected):
    machine = ObjectMachine(Scores())
    assert repr(call(machine, name)) == repr(expected)
    assert list(restored(machine).snapshot()) == list(machine.snapshot())
