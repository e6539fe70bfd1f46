"""``record`` and ``mutable`` behave like ``dataclass``."""

import copy
import inspect
from dataclasses import FrozenInstanceError, asdict, dataclass, field, fields, replace

import pytest

from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.util.structs import compile_constructors, mutable, record


@record
class Point:
    x: int
    y: int = 0
    tags: list[str] = field(default_factory=list, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Model:
    x: int
    y: int = 0
    tags: list[str] = field(default_factory=list, compare=False, repr=False)


@record
class Size:
    bytes: int

    def __post_init__(self):
        if self.bytes < 0:
            raise ValueError(f"{self.bytes} is not a size")


@record
class Nothing:
    pass


@record
class Named(Point):
    name: str = ""

    def __repr__(self):
        return self.name


def test_a_record_is_constructed_printed_and_hashed_like_a_dataclass():
    for arguments in ((1,), (1, 2), (1, 2, ["a"])):
        point, model = Point(*arguments), Model(*arguments)
        assert repr(point) == repr(model).replace("Model", "Point")
        assert asdict(point) == asdict(model)
        assert hash(point) == hash(model)
    assert inspect.signature(Point) == inspect.signature(Model)
    with pytest.raises(TypeError, match=r"Point.__init__\(\) missing 1 required positional argument: 'x'"):
        Point()


def test_a_class_may_check_its_fields():
    with pytest.raises(ValueError, match="-1 is not a size"):
        Size(-1)


def test_equal_values_of_one_class_are_equal():
    assert Point(1, 2) == Point(1, 2, ["not compared"])
    assert Point(1, 2) != Point(2, 1)
    assert Point(1, 2) != Model(1, 2)
    assert Point(1, 2) != Named(1, 2)
    assert len({Point(1), Point(1), Point(2)}) == 2
    assert Named(1, name="origin") != Named(1, name="other")
    assert repr(Named(1, name="origin")) == "origin", "the class's own repr stays"
    assert {Nothing(), Nothing()} == {Nothing()}
    assert repr(Nothing()) == "Nothing()"


def test_a_record_has_slots_and_can_be_copied_and_matched():
    point = Point(1, 2, ["a"])
    assert not hasattr(point, "__dict__")
    assert replace(point, x=3) == Point(3, 2)
    assert copy.deepcopy(point) == point
    match point:
        case Point(1, y):
            assert y == 2
        case _:
            pytest.fail("the pattern did not match")


def test_the_test_suite_rejects_assignments_to_records():
    for instance in (Point(1), Limits()):  # a class from after the start of the tests, and one from before
        with pytest.raises(FrozenInstanceError):
            setattr(instance, fields(instance)[0].name, 2)


def test_a_mutable_instance_may_change_and_has_no_hash():
    @mutable
    class Counter:
        count: int = 0

    counter = Counter()
    counter.count += 1
    assert counter == Counter(1)
    assert repr(counter).endswith("Counter(count=1)")
    with pytest.raises(TypeError, match="unhashable"):
        hash(counter)


def test_constructors_are_compiled_when_first_called_or_all_at_once():
    @record
    class Late:
        x: int

    assert not inspect.isfunction(vars(Late)["__init__"])
    compile_constructors()
    assert inspect.isfunction(vars(Late)["__init__"])
    assert Late(1).x == 1


def test_the_signature_is_not_needed_for_a_docstring(monkeypatch):
    """Reading it would slow down the import of every class."""
    monkeypatch.setattr(inspect, "signature", None)

    @record
    class Bare:
        x: int

    assert Bare.__doc__ == "Bare"
