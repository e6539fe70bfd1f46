"""What a failed call leaves behind."""

import gc
import weakref

import pytest

from paxos_rsm.machines.base import Timeout
from paxos_rsm.objects import Replicated, command, query
from tests.unit.objects.machine.stores import empty_store, request
from tests.unit.objects.rounds import call, execute, forms_begun, time_out, with_effects

LOCALS = []


class Picky(Replicated):
    @query(raises=ValueError)
    def check(self) -> None:
        LOCALS.append(weakref.ref(local := {1}))
        try:
            local.remove(2)
        except KeyError as error:
            raise ValueError("absent") from error

    @command(raises=ValueError)
    def add(self) -> None:
        self.check()

    @command
    def add_later(self, row: str) -> None:
        self.after(1, self.add)


@pytest.mark.parametrize("method", ["check", "add"])
def test_an_exception_frees_the_locals_without_a_collection(method):
    machine = with_effects(Picky)
    gc.disable()
    try:
        with pytest.raises(ValueError, match="absent"):
            call(machine, method)
        assert LOCALS.pop()() is None
    finally:
        gc.enable()


@pytest.mark.parametrize("name", ["shelf", "shelves/a"])
def test_the_log_names_the_object_of_a_failed_timer(caplog, name):
    store = forms_begun(empty_store(Picky))
    execute(store, [request(name, "add_later", "top")])
    time_out(store, [Timeout(each.timer, each.armed) for each in store.take_timers()])
    assert [each.object for each in caplog.records if "timer failed" in each.message] == [name]
