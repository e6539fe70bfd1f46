"""A class declares its version by its methods."""

import itertools
from collections import defaultdict

import pydantic
import pytest

from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_machine import ObjectMachine


class Total(Replicated):
    total: int = 0

    @command(since=3)
    def add(self, amount: int) -> None: ...

    @command(name="add")
    def add_1(self, amount: int) -> None: ...

    @query
    def read(self) -> int: ...


def test_a_versioned_command_is_sent_with_its_version_in_the_name():
    definition = definition_of(Total)
    assert definition.version == 3
    assert {sent: method.name for sent, method in definition.calls.items()} == {
        b"add@3": "add",
        b"add": "add_1",
        b"read": "read",
    }


def test_two_methods_for_the_same_calls_are_refused():
    class Twice(Total):
        @command(name="add")
        def plus(self, amount: int) -> None: ...

    with pytest.raises(TypeError, match=r"Twice.add_1 and Twice.plus both execute the calls of add"):
        definition_of(Twice)


def test_private_names_of_the_base_class_are_reported():
    class Diary(Replicated):
        _journal: list[str]

    class Alarms(Replicated):
        _timers: dict[int, str]

        def _is_lease(self): ...

    with pytest.raises(TypeError, match=r"Diary\._journal.*another"):
        Diary()
    named = [each.partition(":")[0] for each in ObjectMachine(Alarms()).objections]
    assert named == ["Alarms._is_lease", "Alarms._timers"]


class Invoice: ...


class Open(pydantic.BaseModel, extra="allow"): ...


def test_declarations_that_cannot_work_are_named():
    class Wrong(Replicated):
        numbers: dict[str, int] = defaultdict(itertools.count().__next__)  # noqa: RUF012

        @command(raises=ExceptionGroup)
        def grouped(self) -> None: ...

        @query
        def invoices(self, wanted: Open) -> list[Invoice]: ...

    objections = dict(each.split(": ", 1) for each in definition_of(Wrong).objections)
    expected = {
        "Wrong.numbers": "constant",
        "Wrong.grouped": "ExceptionGroup",
        "Wrong.invoices": "Invoice",
        "Open": "extra",
    }
    assert objections.keys() == expected.keys()
    assert all(word in objections[name] for name, word in expected.items())


def test_a_model_that_is_used_twice_is_reported_once():
    class Twice(Replicated):
        models: list[Open]

        @command
        def add(self, model: Open) -> None: ...

    assert len(definition_of(Twice).objections) == 1
