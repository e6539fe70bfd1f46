"""A declared state inside a ServiceMachine: its terms, its snapshots, and the test tools."""

# ruff: noqa: RUF012

import enum
import json
import logging
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from typing import ClassVar
from uuid import UUID

import pydantic
import pytest

from paxos_rsm import SimpleMachine, logged
from paxos_rsm.errors import ConfigError, MachineFailed
from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.machines.base import Position
from paxos_rsm.services.machine.snapshots import snapshot_of_dump
from paxos_rsm.testing import ServiceTester, SimulationFailed, simulate
from tests.support.declared_states import Box, Label, stubs

pytestmark = pytest.mark.slow

AT = Position(1, 0)


class Base(ServiceMachine, stubs.DepotServicer):
    fatal_errors = (Exception,)

    def Put(self, request, context):
        return request

    def Look(self, request, context):
        return request


class Depot(Base):
    state_classes = [Label]
    boxes: list[Box] = []
    euros: int = 3

    def Put(self, request, context):
        self.boxes = [*self.boxes[-2:], Box(request)]
        return Label(text=str(len(self.boxes)))


class Grown(Depot):
    code_version = 2
    puts: int = 0


def to_cents(state):
    state["euros"] *= 100
    return state


class Migrated(Grown):
    oldest_compatible_version = 2
    migrations = {2: to_cents}


class OwnDump:
    def dump(self):
        return b"%d" % self.euros

    def load(self, state):
        self.euros = int(state)


class ByHand(OwnDump, Depot):
    pass


class Vouching(Grown):
    oldest_compatible_version = 1


class VouchingByHand(OwnDump, Vouching):
    pass


def put(tester, text="a"):
    return stubs.DepotStub(tester.channel()).Put(Label(text=text))


def restored(cls, snapshot):
    machine = cls()
    machine.restore(snapshot)
    return machine


def snapshot_of(cls):
    tester = ServiceTester(cls)
    put(tester)
    return list(tester.machine.snapshot())


def first_notice(machine):
    return machine.announcements(machine.versions, None)


def test_a_snapshot_has_the_declared_state():
    machine = restored(Depot, snapshot_of(Depot))
    assert machine.boxes == [Box(Label(text="a"))]
    assert json.loads(machine.dump())["state"]["boxes"][0]["content"]["text"] == "a"
    assert Depot().boxes == []


def test_assigning_an_undeclared_attribute_raises():
    with pytest.raises(AttributeError, match=r"self\.typo"):
        Depot().typo = 1


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        (Depot, Vouching, "adds self.puts"),
        (Depot, VouchingByHand, "has a declared state"),
        (ByHand, Vouching, "is required"),
    ],
)
def test_another_shape_is_refused_in_a_snapshot_and_in_the_log(old, new, words):
    with pytest.raises(MachineFailed, match=words):
        restored(new, snapshot_of(old))
    with pytest.raises(MachineFailed, match=words):
        new().time_out(first_notice(old()), AT)


def with_statuses(names, **body):
    status = enum.IntEnum("Status", names)
    order = pydantic.create_model("Order", status=status, __config__={"use_enum_values": True})
    return type("Shop", (Base,), {"__annotations__": {"orders": list[order]}, "orders": [], **body})


@pytest.mark.parametrize(
    "versions", [{}, {"code_version": 2}, {"code_version": 2, "oldest_compatible_version": 1}]
)
def test_a_snapshot_is_refused_if_its_values_would_mean_something_else(versions):
    snapshot = snapshot_of(with_statuses("NEW PAID"))
    with pytest.raises(MachineFailed, match=r"Status\.PAID from 2 to 1"):
        restored(with_statuses("PAID NEW", **versions), snapshot)


def test_a_member_keeps_the_old_dump_until_its_version_begins():
    old = snapshot_of(Depot)
    waiting = restored(Migrated, old)
    assert (waiting.euros, waiting.puts) == (300, 0)
    assert b"".join(waiting.snapshot()) == b"".join(old)

    waiting.time_out(waiting.announcements(waiting.versions, None), AT)

    assert restored(Migrated, waiting.snapshot()).euros == 300


def test_a_state_without_terms_is_migrated_only_once():
    once = restored(Migrated, Depot().snapshot())
    assert restored(Migrated, once.snapshot()).euros == 300


def test_a_failed_migration_keeps_its_cause_and_announces_no_pause(caplog):
    class Failing(Migrated):
        migrations = {2: lambda state: state["missing"]}

    with caplog.at_level(logging.WARNING), pytest.raises(MachineFailed, match="migration") as raised:
        restored(Failing, snapshot_of(Depot))
    assert isinstance(raised.value.__cause__, KeyError)
    assert "commands wait" not in caplog.text


def test_a_migration_gets_the_logged_time_and_the_same_ids_everywhere(caplog):
    @dataclass
    class Stamped:
        id: UUID = field(default_factory=logged.uuid4)
        at: datetime = field(default_factory=logged.now)

    class Stamping(Migrated):
        migrations = {2: lambda state: state | {"stamps": [Stamped(), Stamped()]}}
        stamps: list[Stamped]

    first, second = restored(Stamping, snapshot_of_dump(Depot().dump(), 1, time_ms=5000)).stamps

    assert first.at.timestamp() == 5
    assert first.id != second.id
    assert str(first.id) == "42086e8a-58a9-4262-b2fd-27626fb43cc4"  # members of different releases must agree
    assert not caplog.text


def test_an_own_dump_leaves_the_class_untouched():
    class Saved(OwnDump, SimpleMachine):
        pass

    class Later(Depot, Saved):
        pass

    for cls in (ByHand, Later):
        machine = cls()
        machine.anything = print
        assert b"".join(machine.snapshot()).endswith(b"3")
        assert machine.boxes is Depot.boxes


def test_half_of_an_own_dump_is_refused():
    with pytest.raises(TypeError, match="both dump and load"):
        type("Half", (Depot,), {"dump": OwnDump.dump})()


def test_the_tester_begins_with_a_dump_of_any_version():
    old = ServiceTester(Depot)
    put(old)
    new = ServiceTester(Migrated, dump=old.machine.dump(), dump_version=1)
    assert put(new).text == "2"
    assert (new.machine.euros, new.machine.cluster_version) == (300, 2)
    assert ServiceTester(Migrated, dump=new.machine.dump()).machine.euros == 300
    assert ServiceTester(ByHand, dump=b"7").machine.euros == 7
    with pytest.raises(MachineFailed, match="needs version 3"):
        ServiceTester(Migrated, dump=new.machine.dump(), dump_version=3)


@pytest.mark.parametrize("options", [{"dump": "{}"}, {"dump_version": 1}, {"dump": b"", "dump_version": 0}])
def test_the_tester_checks_its_dump_arguments(options):
    with pytest.raises(ConfigError, match="dump"):
        ServiceTester(Depot, **options)


class Undeclared(Depot):
    def Put(self, request, context):
        self.boxes = [Box()]
        self.boxes[0].typo = 1
        return request


class Outdated(Depot):
    @cached_property
    def count(self):
        return len(self.boxes)

    def Put(self, request, context):
        self.boxes.append(Box())
        return Label(text=str(self.count))


@pytest.mark.parametrize(
    ("cls", "words"), [(Undeclared, r"self\.boxes\[0\]\.typo"), (Outdated, "cached_property")]
)
def test_the_test_tools_name_a_mistake(cls, words):
    def put_twice():
        tester = ServiceTester(cls)
        put(tester)
        put(tester)

    with pytest.raises((TypeError, AssertionError), match=words):
        put_twice()
    with pytest.raises(SimulationFailed, match=words):
        simulate(cls, seeds=1, events=200, hash_seeds=())


@pytest.mark.parametrize(
    ("change", "name"),
    [
        (lambda shop: shop.PRICES["kettle"].append(1), "Shop.PRICES"),
        (lambda shop: shop.seen.add(1), "Shop.seen"),
        (lambda shop: setattr(shop.FIRST, "content", 1), "Shop.FIRST"),
        (lambda shop: setattr(type(shop), "LIMIT", 10), "Shop.LIMIT"),
        (lambda shop: type(shop).orders.append(None), "Shop.orders"),
        (lambda shop: shop.orders[0].ALL.append(1), "Order.ALL"),
    ],
)
def test_the_tester_names_a_constant_that_a_command_changes(change, name):
    @dataclass
    class Order:
        ALL = []

    class Shop(Base):
        PRICES = {"kettle": [900]}
        FIRST = Box()
        LIMIT = 9
        seen: ClassVar[set[int]] = set()
        orders: list[Order] = [Order()]

        def Put(self, request, context):
            change(self)
            return request

    with pytest.raises(AssertionError, match=f"class attribute {name},"):
        put(ServiceTester(Shop))


def test_a_listed_cache_a_constructor_and_a_test_may_change_the_class():
    class Shop(Base):
        unsaved_attributes = ["CACHE"]
        CACHE = {}
        PRICES = {"kettle": 900}
        created: ClassVar[list[int]] = []
        sales: int = 0

        def __init__(self):
            self.created.append(1)

        def Put(self, request, context):
            self.CACHE[request.text] = True
            return Label(text=str(self.PRICES["kettle"]))

    tester = ServiceTester(Shop)
    put(tester, "a")
    Shop.PRICES["kettle"] = 5
    assert put(tester, "b").text == "5"


def test_simulate_passes_a_correct_service():
    simulate(Depot, seeds=1, events=300, hash_seeds=())
