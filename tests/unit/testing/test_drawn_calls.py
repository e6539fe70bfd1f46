"""``simulate(Inventory)`` finds mistakes without a workload."""

import datetime
import enum
import time
from collections import deque
from dataclasses import dataclass
from random import Random, random
from typing import Literal

import pytest

from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.testing import SimulationFailed, simulate
from paxos_rsm.testing.simulating.drawn_calls import DrawnCalls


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
