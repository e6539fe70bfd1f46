"""In ``Edition.EFFECTS``, no hook, validator or factory changes a stored field of a frozen record."""

import re
from dataclasses import InitVar, dataclass, field, make_dataclass
from datetime import date
from itertools import count
from typing import NamedTuple
from uuid import UUID, uuid4

import attrs
import msgspec
import pydantic
import pytest

from paxos_rsm.machines.base import Timeout
from paxos_rsm.objects import Events, Replicated, command
from paxos_rsm.objects.codec.instances import default_of
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.replay.old_shapes import old_shape
from paxos_rsm.objects.state.editions import Edition
from paxos_rsm.objects.state.journal import Journal
from tests.support.raised import raised
from tests.unit.objects.places import AT, call, shape_of
from tests.unit.objects.rounds import begun, recorded

force_set = object.__setattr__
TICKS = count()


@dataclass(frozen=True)
class Money:
    cents: float
    id: UUID = field(default_factory=uuid4)
    at: int = field(init=False, default=0)

    def __post_init__(self):
        if self.cents > 100:
            raise ValueError("too much")
        force_set(self, "cents", self.cents * 100)
        force_set(self, "at", next(TICKS))


@attrs.frozen
class Doubled:
    number: int = attrs.field(converter=lambda number: number * 2, validator=attrs.validators.lt(20))

    def __attrs_post_init__(self):
        force_set(self, "number", self.number + 10)


class Tagged(msgspec.Struct, frozen=True, tag=True, rename="camel"):
    the_number: int

    def __post_init__(self):
        msgspec.structs.force_setattr(self, "the_number", self.the_number + 1)


class Other(Tagged):
    pass


class Listed(Tagged, array_like=True):
    pass


class Model(pydantic.BaseModel, frozen=True):
    number: int
    id: UUID = pydantic.Field(default_factory=uuid4)

    def model_post_init(self, _context):
        force_set(self, "number", self.number * 2)


@pydantic.dataclasses.dataclass(frozen=True)
class Tip:
    cents: int = pydantic.Field(gt=0)

    def __post_init__(self):
        force_set(self, "cents", self.cents * 100)


class Pair(NamedTuple):
    money: Money
    more: tuple[Money, ...] = ()


@dataclass(frozen=True)
class Login:
    password: InitVar[str]
    length: int = field(init=False)

    def __post_init__(self, password):
        force_set(self, "length", len(password))


@dataclass(frozen=True)
class Rule:
    text: str
    weight: float = 1

    def __post_init__(self):
        force_set(self, "pattern", re.compile(self.text))


def journal(edition=Edition.EFFECTS):
    """Returns a journal for this edition."""
    result = Journal()
    result.edition = edition
    return result


def restored(annotation, value, read_as=None, edition=Edition.EFFECTS):
    """Returns a value after it was stored as ``annotation``, saved in a snapshot, and read back (as ``read_as``)."""
    shape, later = (old_shape(each, "x") for each in (annotation, read_as or annotation))
    return later.read(shape.parts(shape.store(value, journal(edition))), journal(edition))


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Money, Money(1.0)),
        (Money | None, Money(2.0)),
        (Money | Doubled | int, Doubled(3)),
        (Tagged | Other | Listed | None, Other(1)),
        (tuple[Tagged | Listed, int], (Listed(1), 2)),
        (Model | None, Model(number=1)),
        (Tip, Tip(1)),
        (Pair, Pair(Money(1.0), (Money(2.0),))),
        (frozenset[Money], frozenset([Money(1.0)])),
        (Login, Login("secret")),
        (dict[Money, list[Money]], {Money(1.0): [Money(2.0)]}),
        (set[Model], {Model(number=1)}),
    ],
)
def test_a_value_comes_back_as_it_was_stored_also_after_the_upgrade(annotation, value):
    found = restored(annotation, value)
    upgraded = shape_of(annotation, "x").adopt(found, old_shape(annotation, "x"), Journal())
    assert (found, repr(found)) == (upgraded, repr(upgraded)) == (value, repr(value))


def test_a_model_keeps_its_unset_fields():
    """``id`` stays unset, and the hook that doubles ``number`` runs only once."""
    assert restored(Model, Model(number=1)).model_dump(exclude_unset=True) == {"number": 2}


def test_earlier_editions_run_the_hooks_for_each_copy():
    """The hook adds 1 when the value is created, when it is stored, and when it is restored."""
    assert restored(Tagged, Tagged(0), edition=Edition.PLAIN_PYTHON).the_number == 3


def test_a_value_of_an_earlier_edition_is_restored_with_the_same_encoding():
    earlier = make_dataclass("Count", [("number", int)], frozen=True)
    hook = {"__post_init__": lambda self: force_set(self, "number", self.number + 1)}
    later = make_dataclass("Count", [("number", int), ("new", int, 1)], frozen=True, namespace=hook)
    shape = old_shape(later, "x")
    parts = shape.parts(restored(earlier, earlier(1), later, Edition.PLAIN_PYTHON))
    assert shape.parts(shape.read(parts, journal())) == parts


def test_a_dict_becomes_a_record_once_and_limits_still_hold():
    """The hook of Money multiplies by 100, and refuses more than 100."""
    assert restored(Money, {"cents": 1}).cents == 100
    assert "too much" in raised(TypeError, restored, Money, {"cents": 101})
    force_set(tip := Tip(1), "cents", 0)
    assert "greater than 0" in raised(TypeError, restored, Tip, tip)


class Private(pydantic.BaseModel, frozen=True):
    _key: int = 0


@attrs.frozen
class Hidden:
    _key: int = 0


def test_an_attribute_that_is_no_field_is_derived_again_or_refused():
    assert restored(Rule, Rule("a+")).pattern.fullmatch("aa")

    # A value that a restore would not derive again is refused.
    rule, private = Rule("a+"), Private()
    assert restored(Private, private) == private
    force_set(rule, "pattern", re.compile("b"))
    private._key = 1
    assert "Rule.pattern would be lost" in raised(TypeError, restored, Rule, rule)
    assert "Private._key would be lost" in raised(TypeError, restored, Private, private)
    assert "Hidden._key would be lost" in raised(TypeError, restored, Hidden, Hidden(1))


def with_fields(kind, **factories):
    """Returns a frozen class. Each field has a default factory."""
    if kind == "dataclass":
        fields = [(name, tuple[int, ...], field(default_factory=each)) for name, each in factories.items()]
        return make_dataclass("Job", [("id", int), *fields], frozen=True)
    if kind == "attrs":
        named = {name: attrs.field(type=tuple[int, ...], factory=each) for name, each in factories.items()}
        result = attrs.make_class("Job", {"id": attrs.field(type=int), **named}, frozen=True)
        result.__annotations__ = {each.name: each.type for each in attrs.fields(result)}
        return result
    if kind == "struct":
        fields = [(name, tuple[int, ...], msgspec.field(default_factory=f)) for name, f in factories.items()]
        return msgspec.defstruct("Job", [("id", int), *fields], frozen=True)
    named = {name: (tuple[int, ...], pydantic.Field(default_factory=f)) for name, f in factories.items()}
    return pydantic.create_model("Job", __config__={"frozen": True}, id=int, **named)


@pytest.mark.parametrize("kind", ["dataclass", "attrs", "struct", "model"])
def test_a_new_field_needs_a_constant_default_and_a_retired_one_is_dropped(kind):
    first, constant = with_fields(kind), with_fields(kind, tags=tuple)
    drawn = with_fields(kind, tags=lambda: (date.today().day,))
    assert restored(first, first(id=1), constant) == constant(id=1)
    assert "Job.tags is new" in raised(TypeError, restored, first, first(id=1), drawn)
    assert "Job.id is new" in raised(TypeError, default_of, first, "id")
    assert restored(constant, constant(id=1), first) == first(id=1)


class Till(Replicated):
    last: Money | None = None
    counts: dict[Money, list[int]]
    seen: set[Money]
    paid: Events[Money] = Events()

    @command
    def pay(self, euros: float) -> str:
        self.last = money = Money(euros)
        self.counts[money] = []
        self.seen.add(money)
        self.paid.send(money)
        return repr(money)

    @command
    def count(self) -> None:
        self.counts[self.last].append(1)


def test_an_effect_stores_a_record_without_running_its_hooks_again():
    """Money has a random ID and a hook that changes it. All four stored copies must equal the command's."""
    leader, follower = begun(ObjectMachine(Till()), ObjectMachine(Till()))
    methods = definition_of(Till).methods
    effects = recorded(leader, [methods["pay"].call((2.0,), {}), methods["count"].call((), {})], 1)
    answer, _ = (follower.apply_effect(each.encoded(), AT) for each in effects)
    till = follower.object
    assert (
        list(map(repr, [till.last, *till.counts, *till.seen, *till.paid]))
        == [methods["pay"].result(answer)] * 4
    )
    assert till.counts[till.last] == [1]


class Relay(Replicated):
    kept: list[Tagged]

    @command
    def keep(self, values: list[Tagged]) -> list[Tagged]:
        self.kept += values
        return list(self.kept)

    @command
    def later(self) -> int:
        return self.after(1, self.keep, [Tagged(30)])


def test_the_hooks_of_arguments_and_results_run_once():
    """The hook of Tagged adds 1, so a second run would make the values unequal."""
    machine = ObjectMachine(Relay())
    machine.object._own_journal().edition = Edition.EFFECTS
    call(machine, "keep", [Tagged(10)])
    call(machine, "keep", [{"type": "Tagged", "theNumber": 20}])
    timer = call(machine, "later")
    machine.time_out([Timeout(timer, timer)], AT)
    assert call(machine, "keep", []) == [Tagged(10), Tagged(20), Tagged(30)]
