"""``own += self.items`` changes ``own`` as in plain Python, or fails the call that would store the stale ``own``."""

from collections import deque
from dataclasses import dataclass, field

import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.objects import Events, Replicated, command, query
from paxos_rsm.objects.state import operands
from tests.unit.objects.rounds import call, with_effects


@dataclass
class Order:
    lines: list[int] = field(default_factory=list)
    tags: set[int] = field(default_factory=lambda: {1, 5})


class Shop(Replicated):
    cart: list[int] = [1]  # noqa: RUF012
    tags: set[int] = {1, 2}  # noqa: RUF012
    empty: list[int]
    last: deque[int]
    frozen: tuple[int, ...] = ()
    orders: list[Order]
    sold: Events[list[int]] = Events()

    @command
    def run(self, body: str, lines: list[int] = [], tags: set[int] = set()) -> list[int] | None:  # noqa: B006
        names = globals() | {"self": self, "lines": lines, "tags": tags, "order": Order()}
        exec(body, names)
        return names.get("result")

    @query
    def look(self, body: str) -> list[int]:
        exec(body, names := {"self": self})
        return names["result"]


def run(body, *arguments):
    machine = with_effects(Shop)
    return call(machine, "run", body, *arguments), machine.object


@pytest.mark.parametrize(
    "use",
    [
        "self.orders.append(order)",
        "self.empty = own",
        "self.empty += own",
        "self.last.extendleft(own)",
        "self.tags.update(own)",
        "self.frozen = own",
        "self.sold.send(own)",
        "self.after(1, self.run, '', own)",
        "self.after(1, self.run, '', lines=own)",
        "result = own",
    ],
)
def test_a_command_that_uses_the_stale_list_fails(use):
    with pytest.raises(CommandFailed, match="extend"):
        run(f"own = alias = order.lines; alias += self.cart; alias += self.cart; {use}")


@pytest.mark.parametrize(
    ("body", "remedy"),
    [
        ("self.orders.append(order); own = order.lines; own += self.cart", "extend"),
        ("own = order.lines; own += self.cart; self.orders.append(order); result = own", "extend"),
        ("own = self.empty = []; own += self.cart", "extend"),
        ("self.last.append(1); own = alias = deque(); alias += self.last; self.last = own", "extend"),
        ("own = order.tags; own |= self.tags; len(own); self.orders.append(order)", "own.update"),
        ("own = order.tags; own |= self.tags - {1}; self.orders.append(order)", "own.update"),
        ("own = order.tags; own &= self.tags; self.orders.append(order)", "intersection_update"),
        ("own = order.tags; own -= self.tags; self.orders.append(order)", "own.difference_update"),
        ("own = order.tags; own ^= self.tags; self.orders.append(order)", "symmetric_difference_update"),
    ],
)
def test_other_orders_collections_and_operators_fail(body, remedy):
    with pytest.raises(CommandFailed, match=remedy):
        run(body)


def test_a_query_that_returns_the_stale_list_fails():
    machine = with_effects(Shop)
    assert call(machine, "look", "result = [0]; result += self.cart") == [0, 1]
    with pytest.raises(CommandFailed, match="extend"):
        call(machine, "look", "result = alias = [0]; alias += self.cart")


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("self.cart = [0] + self.cart; result = self.cart", [0, 1]),
        ("own = [0]; self.empty = own + self.cart; result = own + self.empty", [0, 0, 1]),
        ("result = [0]; self.cart = result + self.cart", [0]),
        ("new = [0]; self.cart = new + self.cart; self.sold.send(new); result = self.cart", [0, 1]),
        ("own = [0]; self.empty = own; result = own + self.cart", [0, 1]),
        ("own = {3}; self.tags = own | self.tags; self.empty += own; result = sorted(self.tags)", [1, 2, 3]),
        ("own = [0]; own += self.cart; self.empty = own; result = own", [0, 1]),
        ("order.lines += self.cart; self.orders.append(order); result = order.lines", [1]),
        ("order.lines.extend(self.cart); self.orders.append(order); result = order.lines", [1]),
        ("result = alias = [0]; alias += self.empty", [0]),
        ("result = sum([self.cart] * 3, [])", [1, 1, 1]),
        ("own = {2, 3}; added = own - self.tags; self.tags = own; result = sorted(added)", [3]),
        ("own = {3}; result = sorted((own | self.tags) & (own | self.tags))", [1, 2, 3]),
        ("alias = lines; alias += self.cart; self.empty = result = lines", [7, 1]),
        ("result = lines + self.cart; self.empty = lines", [7, 1]),
        ("alias = tags; alias |= self.tags; result = sorted(tags)", [1, 2, 7]),
        ("unused = tags - self.tags; self.tags = tags; result = sorted(tags)", [7]),
    ],
)
def test_other_commands_work_as_in_plain_python(body, expected):
    assert run(body, [7], {7})[0] == expected


def test_a_long_sum_keeps_only_its_first_operands(monkeypatch):
    monkeypatch.setattr(operands, "ELEMENTS_MAX", 10)
    body = "sum([self.cart] * 100, []); result = [len(operands._OF_CALL.get().operands)]"
    assert run(body)[0] == [3]
