"""For an old log, the verdicts of 0.2.0 decide which setters and decorators run."""

import datetime as dt
import logging
import os
import random
import secrets
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from time import time as seconds

import pytest

from paxos_rsm.objects import Replicated, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.replay.determinism import leave_out_differences

log = logging.getLogger(__name__)
clock = time.time


@dataclass(frozen=True)
class Job:
    name: str
    id: str = field(default_factory=lambda: uuid.uuid4().hex)


@dataclass(frozen=True)
class Bag:
    names: set[str]
    size: int = 0


def new_id() -> str:
    return uuid.uuid4().hex


class State(Replicated):
    at: float = 0
    job: Job | None = None
    names: dict[str, str]
    rows: dict[str, list[str]]

    def note(self, at: float) -> None:
        self.at = at

    @query
    def age(self) -> float:
        return time.time() - self.at


def is_left_out(function: Callable) -> bool:
    """Returns whether the replay of an old log skips ``function`` if it is a property's setter."""
    definition = definition_of(
        type("Shop", (State,), {"run": property(fset=function), "__module__": __name__})
    )
    return "run" in leave_out_differences(definition)


# ---- surely wrong --------------------------------------------------------------------------------------------


def a_clock(self) -> None:
    self.at = seconds()


def another_name_of_a_clock(self) -> None:
    self.note(clock())


def the_date_of_a_server(self) -> float:
    now = dt.datetime.now(dt.UTC)
    return now.timestamp()


def a_clock_that_decides(self) -> None:
    if datetime.now().timestamp() > self.at:
        self.names.clear()


def a_clock_in_a_loop(self) -> None:
    last = 0.0
    for name in self.names:
        self.names[name] = str(last)
        last = time.monotonic()


def chance(self) -> None:
    import random as chance

    self.rows["a"].append(chance.choice("ab"))


def a_generator_without_seed(self) -> float:
    return random.Random().random()


def an_id_from_a_function(self) -> None:
    self.names[new_id()] = "a"


def an_id_in_a_dataclass(self) -> None:
    self.job = Job("a")


def a_secret_in_an_alias(self) -> None:
    row = self.rows.setdefault("a", [])
    row.insert(0, secrets.token_hex())


def a_secret_that_a_timer_gets(self) -> None:
    self.after(5, self.note, os.urandom(1)[0])


def a_text_in_the_order_of_a_set(self, names: list[str]) -> str:
    return ",".join(set(names))


# ---- perhaps wrong -------------------------------------------------------------------------------------------


def a_duration_in_the_log(self) -> None:
    began = time.monotonic()
    self.at += 1
    log.debug("took %s", time.monotonic() - began)


def a_variable(self) -> str:
    return os.environ["REGION"]


def files(self) -> str:
    return open("a").read() + Path("b").read_text()


def a_dict_in_the_order_of_a_set(self, names: set[str]) -> None:
    for name in names:
        self.names[name] = "a"


def a_text_with_a_set(self, names: list[str]) -> str:
    return f"{set(names)} {set(names)!r}" + str(set(names))


# ---- right ---------------------------------------------------------------------------------------------------


def the_means_of_the_object(self, names: set[str]) -> str:
    self.at = self.now.timestamp() + self.random.random() + random.Random(5).random()
    self.rows["a"] = sorted(names)
    self.rows["a"].extend(names)
    return "".join(sorted(set(names) | {"a"}))


def sets_whose_order_does_not_matter(self, names: set[str]) -> int:
    self.at = Bag(names).size
    for name in names:
        self.names.pop(name, None)
        del self.rows[name]
    self.at += sum(len(name) for name in names)
    return len([name for name in names if name in self.names])


def a_line_that_is_right(self) -> None:
    self.at = time.time() * 0  # paxos_rsm: ignore


@pytest.mark.parametrize(
    "function",
    [
        a_clock,
        another_name_of_a_clock,
        the_date_of_a_server,
        a_clock_that_decides,
        a_clock_in_a_loop,
        chance,
        a_generator_without_seed,
        an_id_from_a_function,
        an_id_in_a_dataclass,
        a_secret_in_an_alias,
        a_secret_that_a_timer_gets,
        a_text_in_the_order_of_a_set,
    ],
)
def test_a_setter_that_is_certainly_nondeterministic_is_skipped(function):
    assert is_left_out(function)


@pytest.mark.parametrize(
    "function",
    [
        a_duration_in_the_log,
        a_variable,
        files,
        a_dict_in_the_order_of_a_set,
        a_text_with_a_set,
        the_means_of_the_object,
        sets_whose_order_does_not_matter,
        a_line_that_is_right,
    ],
)
def test_a_setter_that_may_be_deterministic_runs(function):
    assert not is_left_out(function)
