"""A server refuses an argument with a field that it would drop, unless that field has its default or is retired."""

from dataclasses import dataclass, field, make_dataclass
from typing import Generic, NamedTuple, NotRequired, TypedDict, TypeVar

import attrs
import msgspec
import pydantic
import pytest

from paxos_rsm.errors import CommandFailed, InvalidArgument
from paxos_rsm.objects import Replicated, Retired, command, query
from paxos_rsm.objects.codec.node import FOR_CALL, PACK
from paxos_rsm.objects.codec.records import ROWS_MIN
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.methods import CALL_PREFIX
from tests.unit.objects.rounds import call, execute, with_effects

Old = make_dataclass("Parcel", [("street", str)], frozen=True)
OldModel = pydantic.create_model("Parcel", street=(str, ...))
OldDict = TypedDict("Parcel", {"street": str})  # noqa: UP013
New = make_dataclass(
    "Parcel", [("street", str), ("flat", str, ""), ("notes", list[str], field(default_factory=list))]
)
NewModel = pydantic.create_model("Parcel", street=(str, ...), flat=(str, ""))
NewDict = TypedDict("Parcel", {"street": str, "flat": NotRequired[str]})  # noqa: UP013
NewAttrs = attrs.make_class(
    "Parcel", {"street": attrs.field(type=str), "flat": attrs.field(type=str, default="")}
)
NewStruct = msgspec.defstruct("Parcel", [("street", str), ("flat", str, "")])


class Parcel(NamedTuple):
    street: str
    flat: str = ""


def depot(argument, *retired):
    class Depot(Replicated):
        calls: int = 0
        last: Old | None = None
        old = Retired(*retired)

        @command
        def add(self, parcel: argument) -> str:
            self.calls += 1
            return repr(parcel)

        @query
        def find(self, parcel: argument) -> str:
            return repr(parcel)

        @command
        def store_dict(self) -> None:
            self.last = {"street": "a", "flat": "7b"}

    return Depot


def send(machine, declared, value, name="add"):
    """Calls a method as a program whose class declares another type."""
    method = definition_of(depot(declared)).methods[name]
    request = method.call([value], {})
    return method.result(execute(machine, [request])[0] if method.is_command else machine.query(request))


@pytest.mark.parametrize("name", ["add", "find"])
@pytest.mark.parametrize("old", [Old, OldModel, OldDict])
@pytest.mark.parametrize("new", [New, NewModel, NewDict, NewAttrs, NewStruct, Parcel])
def test_only_a_new_field_that_is_set_is_refused(old, new, name):
    machine = with_effects(depot(old))
    with pytest.raises(InvalidArgument, match=r"Parcel\.flat"):
        send(machine, new, new(street="a", flat="7b"), name)
    assert machine.object.calls == 0
    assert "'a'" in send(machine, new, new(street="a"), name)


@pytest.mark.parametrize(
    ("declare", "wrap"),
    [
        (lambda cls: list[cls], lambda parcel: [New("b")] * ROWS_MIN + [parcel]),
        (lambda cls: dict[str, tuple[int, cls]], lambda parcel: {"k": (1, parcel)}),
        (lambda cls: cls | None, lambda parcel: parcel),
        (lambda cls: cls | int | list[int], lambda parcel: parcel),
        (lambda cls: make_dataclass("Box", [("parcel", cls)]), lambda parcel: {"parcel": parcel}),
    ],
)
def test_a_nested_record_is_checked(declare, wrap):
    machine = with_effects(depot(declare(Old)))
    with pytest.raises(InvalidArgument, match=r"Parcel\.notes"):
        send(machine, declare(New), wrap(New("a", notes=["fragile"])))
    assert "'a'" in send(machine, declare(New), wrap(New("a")))


@pytest.mark.parametrize("base", [New, NewModel, NewAttrs, NewStruct, Parcel])
@pytest.mark.parametrize(
    ("declare", "wrap"),
    [
        (lambda cls: cls, lambda parcel: parcel),
        (lambda cls: cls | None, lambda parcel: parcel),
        (lambda cls: list[cls], lambda parcel: [parcel] * ROWS_MIN),
    ],
)
def test_an_argument_of_an_unlisted_subclass_is_refused_although_it_adds_nothing(base, declare, wrap):
    class Returned(base):
        pass

    machine = with_effects(depot(declare(base)))
    with pytest.raises(InvalidArgument, match="subclass"):
        send(machine, declare(base), wrap(Returned(street="a")))
    assert machine.object.calls == 0


def test_a_generic_model_may_be_sent_with_its_parameter():
    item = TypeVar("item")

    class Crate(pydantic.BaseModel, Generic[item]):
        content: item

    assert "7" in send(with_effects(depot(Crate)), Crate, Crate[int](content=7))


def test_a_retired_field_is_dropped():
    assert "7b" not in send(with_effects(depot(Old, "Parcel.flat")), New, New("a", "7b"))


def test_a_field_at_its_default_keeps_the_value_of_the_caller():
    other_default = make_dataclass("Parcel", [("street", str), ("flat", str, "ground")])
    assert "flat=''" in send(with_effects(depot(other_default)), New, New("a"))


@dataclass(frozen=True)
class Weight:
    grams: int

    def __eq__(self, other):
        return self.grams == other.grams

    def __hash__(self):
        return self.grams


@pytest.mark.parametrize(("default", "weight"), [(None, Weight(5)), (Weight(0), None)])
def test_a_field_is_not_compared_with_a_default_of_another_class(default, weight):
    weighed = make_dataclass("Parcel", [("weight", Weight | None, default)])
    assert repr(weight) in send(with_effects(depot(weighed)), weighed, weighed(weight))


def test_a_caller_of_the_previous_release_still_sends_new_fields():
    method = definition_of(depot(New)).methods["add"]
    content = method.binding.nodes["parcel"].dump(New("a"), FOR_CALL)
    [answer] = execute(with_effects(depot(Old)), [b"add\0" + CALL_PREFIX + PACK(([content], [], False))])
    assert "'a'" in method.result(answer)


@pytest.mark.parametrize("declared", [Old, OldDict])
def test_an_undeclared_key_of_a_dict_is_refused(declared):
    with pytest.raises(InvalidArgument, match="flat"):
        call(with_effects(depot(declared)), "add", {"street": "a", "flat": "7b"})


def test_a_command_cannot_store_a_dict_with_an_undeclared_key_as_a_record():
    with pytest.raises(CommandFailed, match="declare"):
        call(with_effects(depot(Old)), "store_dict")
