"""Which constants of a class may change while it replays an old log."""

from functools import partial

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from tests.unit.objects.machine.class_with_constants import compile_shop
from tests.unit.objects.old_engines.first_edition import first_edition
from tests.unit.objects.rounds import AT, as_released, call, proposal


@pytest.fixture
def shop(monkeypatch):
    return partial(compile_shop, monkeypatch)


def test_in_an_old_log_changed_code_is_refused_even_if_a_constant_changed_too(shop):
    first = proposal(as_released(ObjectMachine(shop("1")())), None)
    with pytest.raises(MachineFailed, match=r"Shop\.sell changed"):
        ObjectMachine(shop("2", read="self.LIMIT + 1")()).time_out([first], AT)


def test_in_an_old_log_a_constant_that_would_change_values_in_a_snapshot_cannot_be_changed(shop):
    """``Capped.__post_init__`` reads LIMIT, so a restore would change stored values."""
    first = proposal(as_released(ObjectMachine(shop("5", read="Capped(self.LIMIT)")())), None)
    with pytest.raises(MachineFailed, match="LIMIT"):
        ObjectMachine(shop("2", read="Capped(self.LIMIT)")()).time_out([first], AT)


def test_in_an_old_log_a_constant_of_a_module_can_become_a_class_constant(shop):
    first = proposal(as_released(ObjectMachine(shop("1", read="OF_MODULE")())), None)
    with pytest.raises(MachineFailed, match="OF_MODULE changed"):
        ObjectMachine(shop("2", read="OF_MODULE")()).time_out([first], AT)

    # As a class constant with the same value, it is accepted.
    moved = ObjectMachine(shop("1")())
    moved.time_out([first], AT)
    assert call(moved, "sell") == repr(("1", 1))


def test_a_constant_cannot_change_if_the_log_does_not_record_its_value(shop):
    with pytest.raises(MachineFailed, match="LIMIT changed"):
        ObjectMachine(shop("2")()).time_out([first_edition(shop("1"))], AT)
