"""Models and dataclasses of pydantic as arguments, results and stored values."""

from collections import Counter, defaultdict
from datetime import datetime, timedelta, timezone
from random import Random

import msgspec
import pydantic

from paxos_rsm.errors import CommandFailed, InvalidArgument, MachineFailed
from paxos_rsm.objects import Replicated, command
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.testing.simulating.drawn_calls import DrawnCalls
from tests.support.raised import raised
from tests.unit.objects.machine.diary import begin_form, restarted
from tests.unit.objects.places import AT, call, shape_of
from tests.unit.objects.state.model_classes import Card, Cash, Line, Order, Receipt, Shop, Tip, with_fields

LOCAL = datetime(2027, 6, 1, 0, 30, tzinfo=timezone(timedelta(hours=2)))


def test_a_model_comes_back_as_it_was_and_its_validators_run_once():
    machine = ObjectMachine(Shop())
    order = Order(lines=[Line(n=1, cents="1.5"), Line(n=2)], follows=Order(due=LOCAL))
    assert call(machine, "place", "a", order) == order
    # The validator multiplies by 100.
    assert call(machine, "place", "b", {"lines": [{"n": 1, "cents": 2}]}).lines[0].cents == 200
    other = restarted(machine, Shop)
    assert other.digest() == machine.digest()
    found = call(other, "all")["a"]
    assert found.model_dump_json(exclude_unset=True) == order.model_dump_json(exclude_unset=True)
    assert other.object.placed.after(0)[1][0] == order
    receipts = [Receipt(Card(notes={"a": [1]})), Receipt(Cash(), pydantic.RootModel[list[int]]([1]))]
    assert call(machine, "echo", receipts) == receipts


def test_invalid_values_are_refused_by_the_caller_and_by_the_servers():
    machine = ObjectMachine(Shop())
    for order in ({"lines": [{"n": 0}]}, Order(lines=[Line.model_construct(count=0)])):
        assert "greater than 0" in raised(InvalidArgument, call, machine, "place", "a", order)
    assert "greater than 0" in raised(InvalidArgument, call, machine, "tip", [{"cents": 0}])
    assert call(machine, "tip", [{"cents": 1}, Tip(2)]) == 2

    # The server refuses a request that bypassed the caller's check.
    assert b"greater than 0" in machine.apply(
        b"place\0" + msgspec.msgpack.encode(["a", {"lines": [{"n": 0}]}]), AT
    )

    # A command cannot store an invalid copy of a model.
    call(machine, "place", "a", Order(lines=[Line(n=1)]))
    assert "TypeError" in raised(CommandFailed, call, machine, "spoil")


def test_the_caller_learns_the_class_of_a_result_that_cannot_be_sent():
    assert "Coupon" in raised(CommandFailed, call, ObjectMachine(Shop()), "undeclared")


def test_a_defaultdict_may_hold_models_with_required_fields():
    assert shape_of(defaultdict[str, Line], "Shop.x").is_collection


def test_a_simulation_generates_valid_model_arguments():
    class Orders(Replicated):
        @command
        def place(self, order: Order | None, counts: Counter[str]) -> None: ...

    calls, machine, rnd = DrawnCalls(Orders), ObjectMachine(Orders()), Random(1)
    assert {machine.apply(calls.command(rnd, 0, 0), AT) for _ in range(20)} == {b"\0\xc0"}  # returned None


def test_a_new_field_is_refused_until_all_servers_have_it():
    old, new = ObjectMachine(with_fields(id=int)()), ObjectMachine(with_fields(id=int, priority=(int, 0))())
    begin_form(old, new)
    assert call(new, "add", {"id": 1}).id == 1
    assert "priority" in raised(InvalidArgument, call, new, "add", {"id": 2, "priority": 5})
    begin_form(new)
    assert call(new, "add", {"id": 2, "priority": 5}).priority == 5
    assert "Job.id changed" in raised(MachineFailed, restarted, new, with_fields(id=str, priority=(int, 0)))
