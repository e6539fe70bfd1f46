"""The limits of ``docs/reference/objects.md`` on depth and size, in a new cluster. The numbers are the manual's."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.objects import Replicated, command
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.operations import DUMP, load_calls
from paxos_rsm.objects.methods import RETURNED
from tests.unit.objects.places import recursion_limit, restored
from tests.unit.objects.recursion import CALLS, CAUGHT, DEEP_COMMANDS, Recursive
from tests.unit.objects.rounds import begun, call, execute, with_effects


@pytest.fixture(autouse=True)
def default_recursion_limit():
    with recursion_limit(1_000):
        yield


@pytest.mark.parametrize("name", DEEP_COMMANDS)
def test_a_command_nests_ten_thousand_calls_and_takes_effect_once(name):
    machine = with_effects(Recursive)
    assert call(machine, name, CALLS) == CALLS
    assert machine.object.runs == 1


def test_a_query_nests_ten_thousand_calls():
    assert call(with_effects(Recursive), "look", CALLS) == CALLS


@pytest.mark.parametrize("name", ["catching", "look_catching"])
def test_a_method_that_catches_the_recursion_error_has_pythons_limit(name):
    machine = with_effects(Recursive)
    assert [call(machine, name, levels) for levels in (800, 1_000, CALLS)] == [800, CAUGHT, CAUGHT]


def test_a_command_that_translates_the_recursion_error_has_pythons_limit():
    machine = with_effects(Recursive)
    with pytest.raises(ValueError, match="translated"):
        call(machine, "translating", 1_000)
    assert machine.object.runs == 0


@dataclass(frozen=True)
class Link:
    next: Link | None = None


@dataclass
class MutableLink:
    next: MutableLink | None = None


@dataclass(frozen=True)
class End:
    size: int = 0


@dataclass(frozen=True)
class Fork:
    next: Fork | End


WRAPPERS = {
    "frozen": Link,
    "mutable": MutableLink,
    "union": lambda inner: Fork(inner) if inner else End(),
    "lists": lambda inner: [inner],
    "dicts": lambda inner: {"next": inner},
}
"""By attribute of Chains: adds one record or collection around a value."""


class Chains(Replicated):
    frozen: Link | None = None
    mutable: MutableLink | None = None
    union: Fork | End = End()
    lists: Any = None
    dicts: Any = None

    @command
    def store(self, attribute: str, length: int) -> None:
        value = None
        for _ in range(length):
            value = WRAPPERS[attribute](value)
        setattr(self, attribute, value)

    @command
    def store_catching(self, attribute: str, length: int) -> None:
        with suppress(Exception):
            self.store(attribute, length)


@pytest.mark.parametrize("attribute", WRAPPERS)
def test_a_value_nests_a_thousand_levels_and_a_union_counts_as_two(attribute):
    machine, length = with_effects(Chains), 500 if attribute == "union" else 1_000
    empty = machine.digest()
    call(machine, "store", attribute, length)
    assert restored(machine).digest() == machine.digest() != empty
    with pytest.raises(CommandFailed, match="nested"):
        call(machine, "store", attribute, length + 1)


@pytest.mark.parametrize(("length", "is_stored"), [(100, True), (1_000, False)])
def test_a_command_can_also_catch_the_recursion_error_of_a_deep_value(length, is_stored):
    machine = with_effects(Chains)
    call(machine, "store_catching", "frozen", length)
    assert (machine.object.frozen is not None) == is_stored


@pytest.mark.slow
@pytest.mark.parametrize("attribute", WRAPPERS)
def test_a_value_of_a_hundred_levels_is_dumped_and_loaded(attribute):
    source, target = with_effects(Chains), with_effects(Chains)
    call(source, "store", attribute, 100)
    dump = source.query(DUMP).removeprefix(RETURNED).decode()
    assert execute(target, list(load_calls(dump))) == [RETURNED]
    assert target.digest() == source.digest()


def test_a_dump_that_is_too_deep_to_parse_is_refused():
    machine = with_effects(Chains)
    call(machine, "store", "frozen", 2)
    before = machine.query(DUMP)
    [answer] = execute(machine, list(load_calls("[" * 100_000)))
    assert b"has not changed" in answer
    assert machine.query(DUMP) == before


@pytest.mark.parametrize(("size", "expected"), [(63 << 10, "a"), (65 << 10, "b")])
def test_only_a_constant_larger_than_64_kib_changes_with_the_code(size, expected):
    def machine_with(letter):
        class Table(Replicated):
            TEXT = letter * size

            @command
            def first(self) -> str:
                return self.TEXT[0]

        return ObjectMachine(Table())

    _, changed = begun(machine_with("a"), machine_with("b"))
    assert call(changed, "first") == expected
