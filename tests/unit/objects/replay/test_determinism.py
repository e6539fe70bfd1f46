"""What would differ between servers is found in the source of commands, before a server starts."""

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

from examples.inventory import Inventory
from examples.jobs import Jobs
from paxos_rsm.errors import ConfigError
from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.recipes import Barrier, Counter, RateLimiter, Schedule, Semaphore
from paxos_rsm.server.bootstrap.machine_loading import check_source
from tests.raised import raised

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


def with_command(function: Callable) -> type[State]:
    return type("Shop", (State,), {"run": command(function), "__module__": __name__})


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


@pytest.mark.parametrize(
    ("function", "what"),
    [
        (a_clock, "time.time, which differs between servers: use self.now"),
        (another_name_of_a_clock, "time.time"),
        (the_date_of_a_server, "datetime.now"),
        (a_clock_that_decides, "datetime.now"),
        (a_clock_in_a_loop, "time.monotonic"),
        (chance, "random.choice, which differs between servers: use self.random"),
        (a_generator_without_seed, "random.Random()"),
        (an_id_from_a_function, "uuid.uuid4, which differs between servers: let the caller pass it"),
        (an_id_in_a_dataclass, "uuid.uuid4"),
        (a_secret_in_an_alias, "secrets.token_hex"),
        (a_secret_that_a_timer_gets, "os.urandom"),
        (a_text_in_the_order_of_a_set, "the order of a set, which differs between servers: sort the set"),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_what_surely_differs_is_refused_with_its_line(function, what):
    refusal = raised(ConfigError, check_source, [with_command(function)], is_alone=False)
    assert f" uses {what}" in refusal
    assert f"({__file__}:" in refusal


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


@pytest.mark.parametrize(
    ("function", "whats"),
    [
        (a_duration_in_the_log, ["time.monotonic", "time.monotonic"]),
        (a_variable, ["os.environ"]),
        (files, ["open", "read_text"]),
        (a_dict_in_the_order_of_a_set, ["the order of a set"]),
        (a_text_with_a_set, ["the order of a set"]),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_what_may_be_right_is_only_logged(function, whats, caplog):
    check_source([with_command(function)], is_alone=False)
    [message] = caplog.messages
    message = message.removesuffix("If a line is right, write `# paxos_rsm: ignore` at its end")
    assert [part.partition(" uses ")[2].partition(",")[0] for part in message.split("; ")] == whats


def test_a_single_server_may_do_what_it_likes(caplog):
    check_source([with_command(a_clock)], is_alone=True)
    assert "time.time" in caplog.text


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
    "cls",
    [
        *map(with_command, (the_means_of_the_object, sets_whose_order_does_not_matter, a_line_that_is_right)),
        *(Inventory, Jobs, Barrier, Counter, RateLimiter, Schedule, Semaphore),
    ],
)
def test_right_classes_are_accepted_in_silence(cls, caplog):
    check_source([cls], is_alone=False)
    assert not caplog.messages
