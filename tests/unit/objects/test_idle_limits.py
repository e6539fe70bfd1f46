"""A class with a constraint that nothing would check is refused."""

from dataclasses import dataclass, make_dataclass
from typing import Annotated, Any, NamedTuple, NewType, TypedDict

import attrs
import pytest
from annotated_types import Gt, Interval, Predicate, Unit
from msgspec import Meta, defstruct
from pydantic import AfterValidator, BaseModel, Field, PastDate, PositiveInt, conint, create_model

from paxos_rsm import Replicated, command
from paxos_rsm.objects.definition import definition_of

RECORDS = {
    "dataclass": lambda kind: make_dataclass("Order", [("cents", kind)]),
    "NamedTuple": lambda kind: NamedTuple("Order", [("cents", kind)]),
    "TypedDict": lambda kind: TypedDict("Order", {"cents": kind}),
    "attrs": lambda kind: attrs.make_class("Order", {"cents": attrs.field(type=kind)}),
    "Struct": lambda kind: defstruct("Order", [("cents", kind)]),
    "plain": lambda kind: type("Order", (), {"__annotations__": {"cents": kind}}),
}
IGNORED = [
    Annotated[int, Field(gt=0)],
    Annotated[int, Gt(0)],
    Annotated[int, Interval(gt=0)],
    Annotated[int, Predicate(bool)],
    Annotated[int, AfterValidator(abs)],
    conint(gt=0),
    dict[str, list[PositiveInt | None]],
    NewType("Cents", PositiveInt),
    PastDate,
    Annotated[Any, Meta(gt=0)],
    Annotated[bytearray, Meta(min_length=1)],
]
HARMLESS = [
    Annotated[int, Meta(gt=0)],
    Annotated[list[int] | None, Meta(min_length=1)],
    Annotated[Any, Meta(description="any value")],
    Annotated[int, Field(description="cents"), Unit("cent"), "a remark"],
    create_model("Checked", cents=(PositiveInt, ...)),
]


def objections_to_argument(kind):
    def pay(self, order): ...

    pay.__annotations__ = {"order": kind, "return": None}
    return definition_of(type("Till", (Replicated,), {"pay": command(pay)})).objections


def objections_to_attribute(kind):
    return definition_of(type("Till", (Replicated,), {"__annotations__": {"orders": list[kind]}})).objections


@pytest.mark.parametrize("record", RECORDS)
def test_an_ignored_constraint_in_a_record_is_refused(record):
    for kind in IGNORED:
        order = RECORDS[record](kind)
        [in_argument], [in_state] = objections_to_argument(order), objections_to_attribute(order)
        assert "Order.cents" in in_argument
        assert "Order.cents" in in_state


@pytest.mark.parametrize("kind", IGNORED, ids=range(len(IGNORED)))
def test_an_ignored_constraint_of_an_attribute_is_refused(kind):
    [objection] = objections_to_attribute(kind)
    assert "Till.orders" in objection


@pytest.mark.parametrize("kind", HARMLESS, ids=range(len(HARMLESS)))
def test_checked_constraints_and_remarks_are_accepted(kind):
    for each in (kind, RECORDS["dataclass"](kind)):
        assert objections_to_argument(each) == objections_to_attribute(each) == []


def test_a_parameter_is_refused_only_if_its_constraint_is_ignored():
    assert objections_to_argument(list[PositiveInt]) == []
    assert objections_to_argument(NewType("Cents", PositiveInt))
    assert objections_to_argument(Annotated[Any, Meta(gt=0)])


def test_a_constraint_of_the_wrong_library_is_refused():
    @dataclass
    class Plain:
        cents: int = Field(gt=0)

    class Model(BaseModel):
        cents: Annotated[int, Meta(gt=0)]

    assert "Plain.cents" in objections_to_argument(Plain)[0]
    assert "Model.cents" in objections_to_argument(Model)[0]
