"""A class is read as its author wrote it: in the class or in __init__, generic or not."""

from dataclasses import dataclass
from typing import ClassVar, Generic, TypeVar

import pytest

from paxos_rsm.objects.codec.annotations import attributes_of, signature_of
from tests.support.raised import raised

T = TypeVar("T")


@dataclass(frozen=True)
class Taken(Generic[T]):
    item: T


class Base(Generic[T]):
    LIMIT: ClassVar[int] = 3
    waiting: list[T]

    def __init__(self):
        self.taken: dict[int, Taken[T]] = {}
        self.last: T | None = None

    def put(self, item: T, *, urgent: bool = False) -> Taken[T]: ...


class Numbers(Base[int]):
    total: float = 0.0

    def free(self, *items: int) -> None: ...

    def vague(self, item) -> None: ...


def test_type_variables_in_inherited_attributes_are_resolved():
    assert attributes_of(Numbers) == {
        "last": int | None,
        "taken": dict[int, Taken[int]],
        "total": float,
        "waiting": list[int],
    }


def test_a_method_has_typed_parameters_and_a_result():
    parameters, returned = signature_of(Numbers.put, Numbers)
    assert [(each.name, each.annotation, each.default) for each in parameters] == [
        ("item", int, parameters[0].empty),
        ("urgent", bool, False),
    ]
    assert returned == Taken[int]
    assert signature_of(Numbers.free, Numbers)[0][0].annotation == tuple[int, ...]


def test_a_method_with_an_untyped_parameter_is_refused():
    assert "the argument item has no type" in raised(TypeError, signature_of, Numbers.vague, Numbers)


def test_a_type_that_is_defined_in_a_function_is_named():
    class Local:
        def __init__(self):
            self.item: Inner | None = None

    class Inner: ...

    with pytest.raises(
        TypeError, match=r"Local.item: name 'Inner' is not defined. Types must be defined at the top"
    ):
        attributes_of(Local)


def test_an_empty_collection_without_a_type_is_refused():
    class Hall:
        NAMES = {}  # noqa: RUF012
        prices = {"front": 3}  # noqa: RUF012
        seats = {}  # noqa: RUF012

    with pytest.raises(
        TypeError, match=r"Hall.seats: a dict without a type is not replicated; write `seats: dict"
    ):
        attributes_of(Hall)
    del Hall.seats
    assert attributes_of(Hall) == {}
