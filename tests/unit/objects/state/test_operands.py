"""An operator with a stored collection on its right works as in plain Python, or fails and names the remedy."""

from collections import Counter, OrderedDict, UserList, deque  # noqa: F401
from copy import deepcopy
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Annotated

import pytest
from pydantic import Field

from paxos_rsm.errors import CommandFailed
from paxos_rsm.machines.base import Timeout
from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from tests.unit.objects.rounds import as_released, begun, call, time_out, with_effects


class Row(list): ...


@dataclass
class Order:
    lines: list[int] = field(default_factory=lambda: [5])
    tags: set[int] = field(default_factory=lambda: {1, 5})


def result_of(body, **names):
    names |= globals()
    exec(body, names)
    return [int(each) for each in names.get("result", ())]


class Shop(Replicated):
    cart: list[int] = [1]  # noqa: RUF012
    tags: set[int] = {1, 2}  # noqa: RUF012
    last: deque[int] = deque([3])  # noqa: RUF012
    counts: Counter[int] = Counter([1, 2])  # noqa: RUF012
    orders: list[Order] = [Order()]  # noqa: RUF012
    saved: list[int] | None = None

    @command
    def run(self, body: str) -> list[int]:
        return result_of(body, self=self)

    @query
    def look(self, body: str) -> list[int]:
        return result_of(body, self=self)

    @command
    def run_with(self, body: str, new: list[int] = [7], wanted: set[int] = {1, 7}) -> list[int]:  # noqa: B006
        return result_of(body, self=self, new=new, wanted=wanted)

    @query
    def look_with(
        self, body: str, new: Annotated[list[int], Field(max_length=9)], wanted: set[int]
    ) -> list[int]:
        return result_of(body, self=self, new=new, wanted=wanted)


def in_plain_python(body, **names):
    state = {name: deepcopy(getattr(Shop, name)) for name in Shop.__annotations__}
    return result_of(body, self=SimpleNamespace(**state), **names)


EXACT = [
    "result = alias = [0]; alias += self.cart",
    "result = alias = Row([0]); alias += self.cart",
    "result = alias = UserList([0]); alias += self.cart",
    "result = alias = [0]; alias += self.last",
    "result = alias = deque([0], 2); alias += self.last; alias += self.cart",
    "own = alias = []; alias += self.orders; result = own[0].lines",
    "result = deque([0]) + self.last",
    "result = self.cart + [0] + self.cart + self.cart",
    "result = alias = self.cart + self.cart; alias += self.cart",
    "result = alias = 2 * self.cart; alias *= 2; alias += self.cart",
    "result = self.orders[0].lines + self.cart",
    "result = sorted(self.orders[0].tags - self.tags)",
    "result = sorted(frozenset({1, 3}) ^ self.tags)",
    "result = sorted({3: 0}.keys() | self.tags)",
    "result = sorted((self.tags | {3}) - self.tags)",
    "own = alias = self.tags | {3}; alias -= self.tags; result = sorted(own)",
    "result = sorted({1, 3} - self.counts.keys())",
    "own = alias = {3}; alias |= self.counts.keys(); result = [*own, *sorted(alias)]",
    "own = alias = {(1, 1), 3}; alias -= self.counts.items(); result = [len(own), *alias]",
    "result = alias = {3: 1}; alias |= self.counts",
    "result = alias = OrderedDict({3: 1}); alias |= self.counts",
    *(
        f"own = alias = Counter([1, 1, 3]); alias {sign}= self.counts; result = own.elements()"
        for sign in "+-|&"
    ),
]
REFUSED = {
    "result = [0] + self.cart": r"\[\*own, \*stored\]",
    "[] + self.orders": r"\[\*own, \*stored\]",
    "result = sum([self.cart], [])": r"list\(stored\)",
    "own = {3}; own |= self.tags": "own.update",
    "own = {3}; own &= self.tags": "own.intersection_update",
    "own = {3}; own -= self.tags": "own.difference_update",
    "own = {3}; own ^= self.tags": "own.symmetric_difference_update",
    "{3} - self.tags": r"set\(stored\)",
    "own = {3}; own |= self.tags.copy()": "own.update",
    "own = {3}; own |= (self.tags - {1}) ^ {4}": "own.update",
    "own = {3}; own |= self.counts.keys() - {1}": "own.update",
    "own = {3}; own |= self.counts.items() - {1}": "own.update",
}


@pytest.mark.parametrize("name", ["run", "look"])
@pytest.mark.parametrize("body", EXACT)
def test_the_result_is_that_of_plain_python_with_and_without_a_server(name, body):
    shop = Shop()
    shop.run("")  # until a command ends, `orders` has the record that this module has made
    assert call(with_effects(Shop), name, body) == getattr(shop, name)(body) == in_plain_python(body)


@pytest.mark.parametrize("name", ["run", "look"])
@pytest.mark.parametrize(("body", "remedy"), REFUSED.items())
def test_a_call_fails_with_and_without_a_server(name, body, remedy):
    with pytest.raises(CommandFailed, match=remedy):
        call(with_effects(Shop), name, body)
    with pytest.raises(TypeError, match=r"concatenate|stored"):
        getattr(Shop(), name)(body)


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("out = alias = [2]; alias += self.cart; self.saved = sorted(out)", [1, 2]),
        ("self.saved = []; self.saved += self.cart", [1]),
        ("order = Order(); lines = order.lines; lines += self.cart; self.saved = order.lines[:]", [5, 1]),
    ],
)
def test_a_command_stores_the_added_items(body, expected):
    machine = with_effects(Shop)
    call(machine, "run", body)
    assert call(machine, "look", "result = self.saved") == expected


def test_a_query_cannot_extend_the_list_of_a_stored_record():
    with pytest.raises(CommandFailed, match="only a command"):
        call(with_effects(Shop), "look", "lines = self.orders[0].lines; lines += self.cart")


@pytest.mark.parametrize(
    "body",
    [
        "result = new + self.cart + self.cart + new",
        "result = alias = new; alias += self.cart",
        "result = sorted(wanted - self.tags) + sorted(wanted)",
        "alias = wanted; alias |= self.tags; result = sorted(wanted)",
    ],
)
def test_arguments_take_both_forms(body):
    expected = in_plain_python(body, new=[7], wanted={1, 7})
    assert call(with_effects(Shop), "run_with", body, [7], {1, 7}) == expected
    assert call(with_effects(Shop), "run_with", body) == expected
    assert call(with_effects(Shop), "look_with", body, [7], {1, 7}) == expected
    assert Shop().run_with(body, [7], wanted={1, 7}) == expected


def test_the_log_names_the_remedy_for_a_timer(caplog):
    machine = with_effects(Shop)
    call(machine, "run", "self.after(1, self.run, '[0] + self.cart')")
    time_out(machine, [Timeout(1, 1)])
    assert "[*own, *stored]" in caplog.text


class Old(Replicated):
    cart: list[int] = [1]  # noqa: RUF012
    tags: set[int] = {1, 2}  # noqa: RUF012

    @command
    def mix(self) -> list[int]:
        own = alias = [0]
        alias += self.cart
        others = sorted({1, 3} - self.tags) + sorted({4} | (self.tags - {1}))
        return own + self.cart + others


def test_a_command_of_an_old_log_still_creates_new_collections():
    [machine] = begun(as_released(ObjectMachine(Old())))
    assert call(machine, "mix") == [0, 1, 3, 2, 4]
