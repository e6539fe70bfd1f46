"""What saved instances get for a new field, and which defaults need a migration."""

import enum
import itertools
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from typing import Annotated, Any

import attrs
import pydantic
import pytest

from paxos_rsm.errors import MachineFailed
from tests.support.declared_states import dump, dump_of, holding, load, migrated, results_of_run, version

Order = make_dataclass("Order", [("cents", int)])
Model = pydantic.create_model("Order", cents=int)
ORDERS = dump_of(list[Order], [Order(250), Order(300)])
MODELS = dump_of(list[Model], [Model(cents=250), Model(cents=300)])
Plan = enum.Enum("Plan", "FREE")


def with_field(default, annotation=Any, **options):
    return make_dataclass("Order", [("cents", int), ("added", annotation, default)], **options)


def upgraded(cls):
    """Loads the two orders as instances of this class."""
    cls.__name__ = "Order"
    return migrated(MODELS if issubclass(cls, pydantic.BaseModel) else ORDERS, list[cls])


def test_each_instance_gets_its_own_copy_of_a_constant_default():
    first, second = upgraded(with_field(field(default_factory=lambda: {"tags": []})))
    first.added["tags"].append("new")
    assert second.added == {"tags": []}


def test_instances_share_a_default_that_its_factory_shares():
    shared = []
    first, second = upgraded(with_field(field(default_factory=lambda: shared)))
    assert first.added is second.added


def test_members_can_compare_a_constant_default():
    def compared(default):
        return results_of_run(version(1, {"value": list[with_field(default)]}), ORDERS)[-1]

    assert compared("north") == compared("north")
    assert compared("north") != compared("south")


def test_a_default_that_differs_each_time_is_refused():
    with pytest.raises(MachineFailed, match="differently"):
        upgraded(with_field(field(default_factory=itertools.count().__next__)))


def test_a_new_field_does_not_adopt_an_undeclared_value_unchecked():
    order = Order(250)
    order.added = "text"
    with pytest.raises(MachineFailed, match="is declared as int"):
        migrated(dump_of(list[Order], [order]), list[with_field(0, int)])


def test_a_member_of_a_set_cannot_gain_a_mutable_default():
    old = make_dataclass("Order", [("cents", int)], frozen=True)
    new = with_field(field(default_factory=list, compare=False), frozen=True)
    with pytest.raises(MachineFailed, match="set"):
        migrated(dump_of(set[old], {old(250)}), set[new])


def test_an_attribute_without_a_value_stays_unset():
    data = dump(holding([], version(1, {"value": list[Order], "late": int})))
    grown = version(1, {"value": list[Order], "late": int, "visits": int}, visits=0)
    assert vars(load(grown, data)) == {"value": [], "visits": 0}


def test_the_defaults_of_attrs_count():
    @attrs.define
    class WithAttrs:
        cents: int
        count: int = 1
        tags: list[str] = attrs.Factory(list)
        fee: Decimal = attrs.field(default="0.30", converter=Decimal)

    first, second = upgraded(WithAttrs)
    assert (first, second) == (WithAttrs(250), WithAttrs(300))
    assert first.tags is not second.tags


def test_a_default_of_attrs_that_needs_the_instance_does_not_count():
    @attrs.define
    class WithAttrs:
        cents: int
        tax: int = attrs.Factory(lambda self: self.cents // 5, takes_self=True)

    with pytest.raises(MachineFailed, match="no default"):
        upgraded(WithAttrs)


@dataclass
class Assigned:
    cents: int
    added: int = 0

    def __post_init__(self):
        self.added = self.cents // 5


@dataclass
class AssignedByHelper:
    cents: int
    added: int = 0

    def __post_init__(self):
        self._update()

    def _update(self):
        self.added = self.cents // 5


@dataclass(frozen=True)
class AssignedWhileFrozen:
    cents: int
    added: int = 0

    def __post_init__(self):
        object.__setattr__(self, "added", self.cents // 5)


@dataclass
class Hooked:
    cents: int

    def __post_init__(self):
        pass


@dataclass
class NotInConstructor(Hooked):
    added: int = field(init=False, default=0)


@dataclass
class Misfit(Hooked):
    added: list[str] = None


@dataclass
class Filled:
    cents: int
    added: list[int] = field(init=False, default_factory=list)

    def __post_init__(self):
        self.added.append(self.cents)


class Plain:
    cents: int
    added: list[str] = None

    def __init__(self):
        self.added = []


@attrs.define
class AssignedInAttrs:
    cents: int
    added: int = 0

    def __attrs_post_init__(self):
        self.added = self.cents // 5


class Coerced(Model):
    added: Decimal = pydantic.Field("0.30", validate_default=True)


class Validated(Model, validate_default=True):
    added: str = ""

    @pydantic.field_validator("added")
    @classmethod
    def fill(cls, value):
        return value or "none"


class ValidatedByAnnotation(Model, validate_default=True):
    added: Annotated[str, pydantic.AfterValidator(str.upper)] = "a"


class SetBefore(Model):
    added: int = 0

    @pydantic.model_validator(mode="before")
    @classmethod
    def fill(cls, data):
        return dict(data, added=1)


class SetAfter(Model):
    added: int = 0

    @pydantic.model_validator(mode="after")
    def fill(self):
        self.added = self.cents // 5
        return self


class SetPrivately(Model):
    _added: int = 0

    def model_post_init(self, context):
        self._added = self.cents // 5


class MemberBecomesValue(Model, use_enum_values=True, validate_default=True):
    added: Plan = Plan.FREE


@pydantic.dataclasses.dataclass
class CoercedInDataclass:
    cents: int
    added: Decimal = pydantic.Field("0.30", validate_default=True)


@pytest.mark.parametrize(
    "cls",
    [
        *(Assigned, AssignedByHelper, AssignedWhileFrozen, NotInConstructor, Misfit, Filled, Plain),
        *(AssignedInAttrs, Coerced, Validated, ValidatedByAnnotation, SetBefore, SetAfter, SetPrivately),
        *(MemberBecomesValue, CoercedInDataclass),
    ],
)
def test_a_placeholder_is_no_default(cls):
    with pytest.raises(MachineFailed, match=r"added is new.*validator"):
        upgraded(cls)


def test_a_migration_can_compute_the_field():
    def compute(orders):
        for order in orders:
            order["added"] = order["cents"] // 5

    Assigned.__name__ = "Order"
    assert migrated(ORDERS, list[Assigned], compute) == [Assigned(250), Assigned(300)]


@dataclass
class OnlyChecked:
    cents: int
    added: int = 1

    def __post_init__(self):
        assert self.added > 0


@dataclass
class Untouched(Hooked):
    added: list[int] = field(init=False, default_factory=list)


class PlainWithEqualDefault:
    cents: int
    added: int = 0

    def __init__(self):
        self.added = 0


class ValidatedOnlyIfGiven(Model):
    added: str = ""
    _reads: int = 0

    @pydantic.field_validator("added")
    @classmethod
    def fill(cls, value):
        return value or "none"


class FitsValidation(Model, validate_default=True):
    added: int = 1


@pytest.mark.parametrize(
    ("cls", "expected"),
    [
        (OnlyChecked, 1),
        (Untouched, []),
        (PlainWithEqualDefault, 0),
        (ValidatedOnlyIfGiven, ""),
        (FitsValidation, 1),
        (with_field(None, str), None),
        (with_field(field(init=False, default=3)), 3),
    ],
)
def test_a_default_that_new_instances_keep_needs_no_migration(cls, expected):
    assert [each.added for each in upgraded(cls)] == [expected, expected]
