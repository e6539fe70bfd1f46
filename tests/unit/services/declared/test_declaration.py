"""Which attributes are the state, and which classes are refused when they are created."""

# ruff: noqa: RUF012

import itertools
import logging
import threading
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field, make_dataclass
from datetime import date
from fractions import Fraction
from functools import cached_property
from typing import Any, ClassVar, Final, NamedTuple, Self
from zoneinfo import ZoneInfo

import attrs
import pydantic
import pytest

from paxos_rsm.services.state.declared.dumps import load_state
from tests.support.declared_states import Box, Link, Versioned, create, declared, dump, load


def service(annotations, **body):
    return type("Service", (Versioned,), {"__annotations__": annotations, "__module__": __name__, **body})


class Locked:
    unsaved_attributes = ["lock"]
    lock: "OnlyForTheTypeChecker"  # noqa: F821
    inherited: int = 0


class Shop(Versioned, Locked):
    unsaved_attributes = ["counter"]
    code_version: int = 1
    LIMITS: dict[str, int] = {"orders": 9}
    table: ClassVar[dict[str, int]] = {}
    log = logging.getLogger("shop")
    zone = ZoneInfo("Europe/Berlin")
    counter = itertools.count()
    items: Final = []
    late: int

    @cached_property
    def total(self):
        return sum(self.items)


def test_the_state_is_the_annotated_attributes_of_all_bases():
    assert declared(Shop).attributes == ("inherited", "items", "late")


def test_an_attribute_may_have_the_name_of_a_method_of_the_metaclass():
    assert declared(service({"register": int, "mro": list}, register=0)).attributes == ("mro", "register")


@attrs.define
class WithAttrs:
    items: list[int] = attrs.Factory(list)


@pydantic.dataclasses.dataclass
class Validated:
    items: list[int] = pydantic.Field(default_factory=list)


@pytest.mark.parametrize("value", [WithAttrs([1]), Validated([1]), pydantic.RootModel[list[int]]([1])])
def test_the_classes_of_libraries_can_be_state(value):
    cls = service({"value": type(value)}, value=value)
    empty = service({"value": type(value)})
    assert load(empty, dump(create(cls), is_strict=True)).value == value


def test_a_method_hides_no_built_in_class_from_an_annotation():
    cls = service({"tags": "set[str]"}, set=lambda self: None)
    assert declared(cls).classes.shape["self"] == {"tags": "set[str]"}


def test_an_empty_container_in_upper_case_may_be_listed_or_immutable():
    assert declared(service({"n": int}, CACHE={}, NONE=(), unsaved_attributes=["CACHE"])).attributes == ("n",)


@dataclass
class Bid:
    cents: int


def test_a_method_or_a_later_default_hides_no_class_from_an_annotation():
    """Python 3.14 evaluates annotations after the body of the class."""

    @dataclass
    class Lot:
        best: Bid | None
        opened: date
        date: list[str] = field(default_factory=list)

        @property
        def Bid(self):
            return self.best

    class Auction(Versioned):
        Lots = list[Lot]
        bids: list[Bid] = []
        lots: Lots = []

        def Bid(self):
            pass

    shape = declared(Auction).classes.shape
    assert shape["self"] == {"bids": "list[Bid]", "lots": "list[Lot]"}
    assert shape["Lot"] == {"$": "object", "best": "Bid | None", "opened": "date", "date": "list[str]"}


def test_each_instance_has_its_own_defaults():
    create(Shop).items.append(1)
    assert create(Shop).items == []


def test_only_state_and_exempt_attributes_can_be_assigned():
    for name in ("items", "late", "lock", "counter", "total", "cluster_version"):
        declared(Shop).check_assignment(name, 1)
    for name in ("typo", "LIMITS", "table", "log"):
        with pytest.raises(AttributeError, match=f"self.{name} would not be saved"):
            declared(Shop).check_assignment(name, 1)


def test_loading_replaces_the_state_drops_caches_and_keeps_unsaved_attributes():
    leader, lagging = create(Shop), create(Shop)
    leader.items.append(5)
    lagging.lock, lagging.late = "kept", lagging.total

    load_state(declared(Shop), lagging, dump(leader), 1, None)

    assert (lagging.total, lagging.lock) == (5, "kept")
    assert not hasattr(lagging, "late")


def test_a_default_that_a_fix_has_added_is_copied_and_saved():
    without_value = dump(create(service({"orders": dict})))
    fixed = service({"orders": dict}, orders={})

    restored = load(fixed, without_value)
    restored.orders["bolt"] = 1

    assert fixed.orders == {}
    assert load(fixed, dump(restored)).orders == {"bolt": 1}


class SharedDefault:
    items: list[int] = []


@dataclass
class Unannotated:
    count: int
    items = []


@dataclass(slots=True)
class SharedInSlot:
    link: Link = Link()  # noqa: RUF009


class SharedInModel(pydantic.BaseModel, arbitrary_types_allowed=True):
    link: Link = Link()


class SharedInTuple(NamedTuple):
    items: list[int] = []


@dataclass(frozen=True)
class Commit:
    parents: "tuple[Commit, ...]"


@dataclass(frozen=True)
class Revision:
    parent: Self | None


class Table(dict):
    pass


@pytest.mark.parametrize(
    ("cls", "words"),
    [
        (service({}), "declares no state"),
        (service({"n": int}, __slots__=("n",)), "slots"),
        (service({"n": int}, items={}), "Service.items would not be saved"),
        (service({"n": int, "ORDERS": dict}, ORDERS={}), "Service.ORDERS is empty"),
        (service({"n": int, "ORDERS": ClassVar[list]}, ORDERS=[]), "Service.ORDERS is empty"),
        (service({"n": int}, _BY_ID=defaultdict(list)), "Service._BY_ID is empty"),
        (service({"n": int}, box=Box()), "Service.box would not be saved"),
        (service({"digest": str}), "self.digest must be renamed"),
        (service({"n": "Missing"}), "annotation of self.n"),
        (service({"n": list}, n=field(default_factory=list)), "plain default"),
        (service({"n": Any}, n=defaultdict(lambda: 0)), "self.n is a defaultdict"),
        (service({"n": threading.Event}), "self.n is a Event, which declares no attributes"),
        (service({"n": Fraction}), "declares no attributes"),
        (service({"n": list[Table]}), "self.n is declared as Table"),
        (service({"n": Callable[[], int]}), "cannot be saved"),
        (service({"n": SharedDefault}), "share SharedDefault.items"),
        (service({"n": Unannotated}), "share Unannotated.items"),
        (service({"n": SharedInSlot}), "share SharedInSlot.link"),
        (service({"n": SharedInModel}), "share SharedInModel.link"),
        (service({"n": SharedInTuple}), "share SharedInTuple.items"),
        (service({"n": Commit}), "can contain itself"),
        (service({"n": Revision}), "can contain itself"),
        (service({"n": Callable}, n=create), "self.n is declared as"),
        (service({"n": set[tuple[int, Link]]}), "mutable Link in a set"),
        (service({"n": dict[Box, int]}), "own hash"),
        (service({"a": Box, "b": make_dataclass("Box", [])}), "second class with the name Box"),
        (service({"n": make_dataclass("Counter", [])}), "second class with the name Counter"),
        (service({"n": int}, unsaved_attributes="lock"), "list of names"),
        (service({"n": int}, state_classes=["Box"]), "list of classes"),
        (service({"n": int}, migrations=[print]), "must map versions"),
        (service({"n": int}, migrations={2: print}), "would never run"),
        (service({"n": int}, migrations={1: print}), "would never run"),
    ],
    ids=lambda each: each if type(each) is str else "",
)
def test_a_class_whose_state_would_be_lost_is_refused(cls, words):
    with pytest.raises(TypeError, match=words):
        declared(cls)
