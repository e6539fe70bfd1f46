"""The state machine of an object: snapshots, versions, timers, and exceptions that must not stop the servers."""

import inspect
import logging
from asyncio import CancelledError
from datetime import UTC, datetime
from enum import Enum
from functools import cached_property

import pytest

from examples.inventory import Inventory
from paxos_rsm.errors import CommandFailed, InvalidArgument
from paxos_rsm.machines.base import CLOCK, OneShot, Timeout, VersionedStateMachine
from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.testing import simulate
from tests.unit.objects.machine.alarm import AT, Alarm, call


class Colour(Enum):
    RED = "red"


def test_a_snapshot_is_not_affected_by_later_commands():
    machine, other = ObjectMachine(Inventory()), ObjectMachine(Inventory())
    for number in range(600):
        call(machine, "add", f"item {number}", number + 1)
    snapshot, digest = machine.snapshot(), machine.digest()
    call(machine, "add", "item 0", 100)
    stream = b"".join(snapshot)
    shop = other.object
    other.restore(stream[at : at + 7] for at in range(0, len(stream), 7))  # cut anywhere
    assert other.digest() == digest != machine.digest()
    assert list(shop.stock)[:2] == ["item 0", "item 1"]


class Guests(Replicated):
    names: list[str]

    @cached_property
    def known(self) -> frozenset[str]:
        return frozenset(self.names)

    @command
    def add(self, name: str) -> bool:
        if name in self.known:
            return False
        self.names.append(name)
        del vars(self)["known"]
        return True


def test_a_restored_object_forgets_what_it_has_cached():
    machine, late = ObjectMachine(Guests()), ObjectMachine(Guests())
    assert call(machine, "add", "Ann")
    assert late.object.known == set()  # fills the cache
    late.restore(machine.snapshot())
    assert not call(late, "add", "Ann")  # Ann is known, so the cache was dropped
    late.clear()
    assert call(late, "add", "Ann")


class Careless(Replicated):
    """Each command makes another mistake with ``secret``."""

    numbers: dict[str, int]
    colour: Colour = Colour.RED

    @command
    def type(self, secret: str) -> None:
        self.kind = secret

    @command
    def store(self, secret: str) -> None:
        self.numbers[secret] = secret

    @command
    def paint(self, secret: str) -> None:
        self.colour = secret

    @command
    def schedule(self, secret: str) -> None:
        self.after(5, self.paint, 5)

    @command
    def answer(self, secret: str) -> object:
        return object()


def test_the_log_explains_a_mistake_without_showing_user_data(caplog):
    machine = ObjectMachine(Careless())
    for name, message in (
        ("type", "Careless.kind has no declared type; write `self.kind: TYPE = ...` in __init__"),
        ("store", "Careless.numbers: Expected `int`, got `str`"),
        ("paint", "Careless.colour: Invalid value of"),
        ("schedule", "Careless.paint: Expected `str`, got `int`"),
        ("answer", "the result cannot be sent"),
    ):
        caplog.clear()
        with pytest.raises(CommandFailed):
            call(machine, name, "secret")
        assert f"its changes were undone. {message}" in caplog.text
        assert "secret" not in caplog.text


def test_an_undeclared_exception_is_undone_reported_and_logged_without_user_data(caplog):
    machine = ObjectMachine(Alarm())
    with (
        caplog.at_level(logging.ERROR),
        pytest.raises(CommandFailed, match=r"Alarm.break_down raised KeyError"),
    ):
        call(machine, "break_down", "my secret")
    assert call(machine, "rung") == (0, "")
    [record] = caplog.records
    assert (record.method, record.error) == ("Alarm.break_down", "KeyError")
    assert record.at.startswith(inspect.getfile(Alarm))
    assert f"KeyError at {record.at}" in record.getMessage()
    assert "secret" not in str(vars(record))


def test_a_base_exception_fails_only_the_call():
    class Checked(Replicated):
        calls: int = 0

        @command
        def check(self) -> None:
            self.calls += 1
            pytest.fail("not an Exception for Python")

        @query
        def wait(self) -> None:
            raise CancelledError

    machine = ObjectMachine(Checked())
    for name in ("check", "wait"):
        with pytest.raises(CommandFailed, match=name):
            call(machine, name)
    assert machine.object.calls == 0


def test_a_query_cannot_change_the_state():
    machine = ObjectMachine(Alarm())
    with pytest.raises(CommandFailed, match=r"Alarm.meddle raised TypeError"):
        call(machine, "meddle")
    with pytest.raises(CommandFailed, match=r"Alarm.assign raised TypeError"):
        call(machine, "assign")
    assert call(machine, "rung") == (0, "")
    assert machine.running_digest() == ObjectMachine(Alarm()).running_digest()


def test_a_command_cannot_delete_an_attribute():
    machine = ObjectMachine(Alarm())
    with pytest.raises(CommandFailed, match=r"Alarm.forget raised AttributeError"):
        call(machine, "forget")
    assert call(machine, "rung") == (0, "")


def test_a_memory_error_propagates_instead_of_failing_the_command():
    class Greedy(Replicated):
        @command
        def eat(self) -> None:
            raise MemoryError

    with pytest.raises(MemoryError):
        call(ObjectMachine(Greedy()), "eat")


def test_a_timer_calls_a_command_once_also_after_a_restore():
    machine, other = ObjectMachine(Alarm()), ObjectMachine(Alarm())
    assert isinstance(machine, VersionedStateMachine)
    timer = call(machine, "set", 1.5)
    assert machine.take_timers() == [OneShot(timer, timer, 1500, 1500)]  # due time and duration in ms
    assert machine.take_timers() == []
    other.restore(machine.snapshot())
    assert other.take_timers() == [OneShot(timer, timer, 1500, 1500)]

    # A duplicate timeout rings only once.
    for each in (machine, other):
        each.time_out([Timeout(CLOCK, 60_000), Timeout(timer, timer), Timeout(timer, timer)], AT)
        assert call(each, "rung") == (1, "1970-01-01T00:01:00+00:00")
        assert not each.is_armed(timer)
    with pytest.raises(InvalidArgument, match=r"names begin with an underscore"):
        call(machine, "_ring")


def test_a_timer_for_a_point_in_time_waits_for_the_cluster_clock():
    machine, other = ObjectMachine(Alarm()), ObjectMachine(Alarm())
    moment = datetime.fromtimestamp(60.0004, UTC)
    timer = call(machine, "set_at", moment)
    assert machine.take_timers() == [OneShot(timer, timer, 60_001)]  # rounded up to milliseconds
    other.restore(machine.snapshot())
    assert other.take_timers() == [OneShot(timer, timer, 60_001)]
    for each in (machine, other):
        each.time_out(
            [Timeout(CLOCK, 60_000), Timeout(timer, timer)], AT
        )  # the time that came with it is lost
        assert call(each, "rung") == (0, "")
        each.time_out([Timeout(CLOCK, 60_001), Timeout(timer, timer)], AT)
        assert call(each, "rung") == (1, "1970-01-01T00:01:00.001000+00:00")
    assert machine.digest() == other.digest()
    with pytest.raises(CommandFailed, match="ValueError"):
        call(machine, "set_at", datetime(2026, 1, 1))  # has no time zone


def test_an_attribute_without_a_value_is_named():
    class Vague(Replicated):
        size: int

    with pytest.raises(TypeError, match=r"Vague.size has no value; set it in __init__"):
        ObjectMachine(Vague())


@pytest.mark.slow
def test_all_replicas_agree_whatever_fails():
    report = simulate(Inventory, seeds=3, hash_seeds=())
    assert report.counts["snapshots restored"] > 20
