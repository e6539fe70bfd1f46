"""``simulate(Inventory)`` finds mistakes without a workload."""

import datetime
import enum
import operator
import time
from collections import deque
from dataclasses import dataclass
from random import Random, random
from typing import Annotated, Literal

import msgspec
import pytest

from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.testing import SimulationFailed, simulate
from paxos_rsm.testing.simulating.drawn_calls import DrawnCalls, _draw_float, _draw_integer


class Colour(enum.Enum):
    RED = "red"


@dataclass(frozen=True)
class Tree:
    colour: Colour
    parts: "tuple[Tree, ...] | None"


class Everything(Replicated):
    @command
    def take(
        self,
        tree: Tree,
        mode: Literal["a", "b"],
        when: datetime.datetime | None,
        numbers: dict[str, set[int]],
        pair: tuple[float, bytes],
        mixed: tuple[bytes | str, ...] | deque[bytes | str] | None,
    ) -> None: ...


def test_arguments_are_drawn_for_all_types():
    """Each drawn call is the method's name, a zero byte and the arguments. Running it must not raise."""
    workload = DrawnCalls(Everything)
    method = definition_of(Everything).methods["take"]
    calls = {workload.command(Random(seed), 1, 1) for seed in range(50)}
    assert len(calls) > 40
    for call in calls:
        workload.answered(call, method.run(Everything(), call.partition(b"\0")[2]))


class Agenda(Replicated):
    days: dict[str, datetime.datetime | None]

    @command
    def enter(self, name: str, day: datetime.datetime | None) -> datetime.datetime:
        self.days[name] = day
        return day or self.now


def test_dates_can_be_simulated():
    simulate(Agenda, seeds=1, events=300)


class Till(Replicated):
    coins: dict[str, int]

    @command
    def pay(self, name: str) -> int:
        self.coins[name] -= 1
        return self.coins[name]


class Visit(Replicated):
    pages: int = 0

    @command
    def look(self) -> None:
        self.pages += 1

    @command
    def leave(self) -> None:
        self.delete_object()


def test_a_class_whose_objects_delete_themselves_can_be_simulated():
    simulate(Visit, seeds=1, hash_seeds=())


def test_an_exception_that_a_method_does_not_declare_is_found():
    with pytest.raises(SimulationFailed, match=r"Till.pay raised KeyError"):
        simulate(Till, seeds=1, hash_seeds=())


class EmptyTill(Replicated):
    coins: dict[str, int]

    @command(raises=KeyError)
    def pay(self, name: str) -> None:
        self.coins[name] -= 1


class Echo(Replicated):
    @command
    def say(self, word: str) -> str:
        return word


@pytest.mark.parametrize("cls", [EmptyTill, Echo])
def test_a_class_whose_commands_change_nothing_passes(cls):
    assert simulate(cls, seeds=1, events=300, hash_seeds=()).counts["commands"] > 0


class Dice(Replicated):
    """Only the leader runs its commands, so they may use the clock, randomness and the order of a set."""

    thrown: dict[str, float]
    first: float

    def __init__(self) -> None:
        self.first = random()

    @command
    def throw(self, name: str) -> float:
        self.thrown[next(iter({name, "x"}))] = random() + time.time()
        self.after(1, self._forget, name)
        return sum(self.thrown.values())

    @command
    def _forget(self, name: str) -> None:
        self.thrown.pop(name, None)

    @query
    def guess(self) -> float:
        return random()


def test_an_object_need_not_be_deterministic():
    report = simulate(Dice, seeds=2, events=600)
    assert report.counts["commands"] > 0
    assert report.counts["effects checked"] == report.counts["commands checked alone"]
    assert report.hash_seeds == ()


def drawn(draw, bounds):
    return {draw(Random(seed), bounds) for seed in range(200)}


@pytest.mark.parametrize("draw", [_draw_integer, _draw_float])
@pytest.mark.parametrize(
    "bounds",
    [
        {"le": -10},
        {"lt": -5},
        {"gt": 0.5, "lt": 2.5},
        {"ge": 0, "gt": 5},
        {"le": 5, "lt": 0},
        {"gt": 1e300},
        {"lt": -1e300},
    ],
    ids=str,
)
def test_a_number_is_drawn_within_its_bounds(draw, bounds):
    for number in drawn(draw, bounds):
        assert all(getattr(operator, name)(number, bound) for name, bound in bounds.items())


def test_usual_numbers_are_drawn_where_the_bounds_allow_them():
    assert drawn(_draw_integer, {}) == set(range(-5, 6))
    assert drawn(_draw_integer, {"le": -5}) == {-5}
    assert drawn(_draw_integer, {"gt": 0}) == set(range(1, 12))
    assert drawn(_draw_float, {"ge": 0, "lt": 60}) == {0, 1}


@pytest.mark.parametrize("draw", [_draw_integer, _draw_float])
def test_bounds_that_allow_no_number_are_refused(draw):
    with pytest.raises(TypeError, match="workload"):
        draw(Random(0), {"gt": 1, "lt": 1})


class Bounded(Replicated):
    @command
    def weigh(
        self, share: Annotated[float, msgspec.Meta(gt=0, lt=1)], debt: Annotated[int, msgspec.Meta(le=-10)]
    ) -> None:
        assert 0 < share < 1
        assert debt <= -10


def test_a_class_whose_bounds_exclude_the_usual_numbers_is_simulated():
    simulate(Bounded, seeds=1)  # raises if a call fails
