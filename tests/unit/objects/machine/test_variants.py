"""The ``maxlen`` and the default of a collection are part of its class's form."""

from collections import deque

import pytest

from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.state.variants import is_constant
from tests.unit.objects.machine.diary import Diary, begin_form, call, restarted


def test_a_factory_that_reads_state_in_a_generator_expression_is_not_constant():
    diary = Diary()
    assert not is_constant(lambda: sum(diary.cents for _ in range(2)))


@pytest.mark.parametrize("kind", [ObjectMachine, ObjectFolder])
def test_another_maxlen_begins_when_all_servers_have_it(kind):
    longer = type("Diary", (Diary,), {"last": deque(maxlen=4), "__module__": Diary.__module__})
    machine = kind(Diary())
    begin_form(machine)
    machine = restarted(machine, longer)
    assert [call(machine, "add", entry) for entry in range(5)][-1] == [2, 3, 4]  # still maxlen=3
    begin_form(machine)
    assert [call(machine, "add", entry) for entry in (5, 6)][-1] == [3, 4, 5, 6]
