"""Additions to a collection after it was stored are found in the source, and nothing else is."""

from collections import deque

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.objects import Replicated, command
from paxos_rsm.objects.analysis.lost_changes import lost_changes
from paxos_rsm.server.bootstrap.machine_loading import check_source
from tests.raised import raised


class Rows(Replicated):
    rows: dict[str, list[int]]
    last: list[int]
    queue: list[deque[int]]


def with_method(function):
    return type("Shop", (Rows,), {"run": command(function), "__module__": __name__})


def append_to_the_stored(self) -> None:
    row = self.rows["a"] = []
    row.append(1)


def add_in_a_loop(self, numbers: list[int]) -> None:
    row = {}
    self.rows["a"] = row
    for number in numbers:
        row[number] = 1


def add_to_a_list(self) -> None:
    row = list()  # noqa: C408
    self.queue.append(row)
    row += [1]


@pytest.mark.parametrize("function", [append_to_the_stored, add_in_a_loop, add_to_a_list])
def test_an_addition_without_any_effect_is_refused(function):
    refusal = raised(ConfigError, check_source, [with_method(function)], is_alone=True)
    assert refusal.startswith(f"{function.__name__} adds to `row` after it was stored: the state has a copy.")
    assert f"({__file__}:" in refusal


def use_it_otherwise(self) -> list[int]:
    row = []
    self.last = row
    row.append(1)
    return row


def test_an_addition_that_may_be_wanted_is_logged(caplog):
    check_source([with_method(use_it_otherwise)], is_alone=False)
    assert "use_it_otherwise adds to `row` after it was stored" in caplog.text


def change_what_is_in_the_state(self) -> None:
    self.rows["a"] = []
    row = self.rows["a"]
    row.append(1)


def store_it_again(self, numbers: list[int]) -> None:
    path = []
    for number in numbers:
        path.append(number)
        self.rows[str(number)] = path


def begin_a_new_one(self, numbers: list[int]) -> None:
    batch = []
    for number in numbers:
        batch.append(number)
        if len(batch) == 10:
            self.queue.append(batch)
            batch = []
    self.last = batch


def use_it_again(self, numbers: list[int]) -> None:
    batch = []
    for number in numbers:
        batch.append(number)
        self.queue.append(batch)
        batch.clear()


def store_only_sometimes(self, numbers: list[int]) -> list[int]:
    found = []
    if not numbers:
        self.last = found
        return found
    found.append(1)
    return found


def store_the_elements(self) -> None:
    some = [1]
    self.last.extend(some)
    some.append(2)


def know_better(self) -> None:
    row = self.rows["a"] = []
    row.append(1)  # paxos_rsm: ignore


@pytest.mark.parametrize(
    "function",
    [
        *(change_what_is_in_the_state, store_it_again, begin_a_new_one, use_it_again),
        *(store_only_sometimes, store_the_elements, know_better),
    ],
)
def test_right_methods_are_accepted(function):
    assert not list(lost_changes(with_method(function)))
