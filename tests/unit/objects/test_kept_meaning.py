"""A conversion or a copy never changes what a command means. Old logs and initial values keep their results."""

from collections import UserList, defaultdict, deque  # noqa: F401
from copy import deepcopy  # noqa: F401
from dataclasses import asdict, dataclass, field, make_dataclass  # noqa: F401
from enum import Enum
from uuid import UUID

import pytest

from paxos_rsm.errors import CommandFailed, InvalidArgument
from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.codec.node import FOR_CALL, WrongValue
from paxos_rsm.objects.codec.reader import TypeReader
from tests.unit.objects.rounds import call, with_effects
from tests.unit.objects.samples import ID

Status = Enum("Status", {"NEW": 1, "PAID": 2, "SETTLED": 2})
Other = Enum("Other", {"LOW": 1, "SETTLED": 2})
Placed = make_dataclass("Placed", [("order", int)], frozen=True)
Paid, Refunded, OtherPaid = (
    make_dataclass(name, [("cents", int)], frozen=True) for name in ("Paid", "Refunded", "Paid")
)


class Size(Enum):
    BIG = "big"

    @classmethod
    def _missing_(cls, value):
        return cls.__members__.get(value.upper())


@dataclass
class Order:
    status: Status = Status.NEW
    lines: list[int] = field(default_factory=list)
    tags: set[str] = field(default_factory=lambda: {str(ID)})
    last: deque[int] = field(default_factory=lambda: deque(maxlen=2))


class Books(Replicated):
    status: Status = Other.LOW
    either: Status | bytes = b""
    journal: list[Placed | Paid]
    sizes: set[Size]
    payment: Paid | int = 0
    orders: dict[str, Order] = {str(ID): Order()}  # noqa: RUF012
    groups: dict[str, list[int]] | None = defaultdict(list)  # noqa: RUF012
    cart: list[int] = [1]  # noqa: RUF012

    @command
    def run(self, body: str) -> None:
        exec(body, globals() | {"self": self, "order": self.orders[ID]})

    @command
    def fill(self, order: Order) -> Order:
        lines = order.lines
        lines += self.cart
        return order

    @command
    def record(self, entry: Placed | Paid) -> None:
        self.journal.append(entry)

    @query
    def preview(self, order: UUID) -> list[int]:
        return self.orders[order].lines + self.cart


@pytest.mark.parametrize(
    ("body", "word"),
    [
        ("self.status = Other.LOW", "Other"),
        ("self.either = Other.LOW", "Other"),
        ("order.status = Other.LOW", "Other"),
        ("self.journal.append(Refunded(1))", "Refunded"),
        ("order.tags.add(ID)", "two keys"),
        ("self.orders = dict(self.orders) | {ID: Order()}", "two keys"),
        ("self.cart = mine = UserList(); mine.append(2)", "changed after"),
    ],
)
def test_a_command_fails_with_and_without_a_server(body, word):
    with pytest.raises(CommandFailed, match=word):
        call(with_effects(Books), "run", body)
    with pytest.raises(TypeError, match=word):
        Books().run(body)


@pytest.mark.parametrize(
    ("body", "check"),
    [
        ("pass", "self.status is Status.NEW"),
        ("self.status = Other.SETTLED", "self.status is Status.PAID"),
        ("self.journal += [OtherPaid(1), {'cents': 2}]", "self.journal == [Paid(1), Paid(2)]"),
        ("self.payment = Refunded(1)", "self.payment == Paid(1)"),
        ("self.sizes.add('Big')", "'BIG' in self.sizes and None not in self.sizes"),
        ("self.orders = {ID: Order(Status.PAID)}", "order.status is Status.PAID"),
        ("order.tags = [ID, ID]", "order.tags == {str(ID)}"),
        ("new = self.groups['a']; new += self.cart", "self.groups == {'a': [1]}"),
        ("pass", "None not in self.orders and 2**70 not in self.orders and object() not in self.orders"),
        ("pass", "repr(order) == repr(deepcopy(order)) == repr(Order())"),
        ("pass", "[*map(type, asdict(order).values())] == [Status, list, set, deque]"),
    ],
)
def test_other_commands_work(body, check):
    machine = with_effects(Books)
    call(machine, "run", body)
    call(machine, "run", f"assert {check}")


def test_an_unrelated_argument_is_refused_by_the_client_or_else_by_the_server():
    with pytest.raises(InvalidArgument, match="Refunded"):
        call(with_effects(Books), "record", Refunded(1))
    read = TypeReader().read
    with pytest.raises(WrongValue):
        read(Placed | Paid).load(read(Refunded).dump(Refunded(1), FOR_CALL))


def test_the_list_of_a_record_in_an_argument_grows_in_place_and_returns_as_a_plain_list():
    lines = call(with_effects(Books), "fill", Order()).lines
    assert (type(lines), lines) == (list, [1])


def test_a_query_converts_keys_and_adds_to_the_list_of_a_record():
    assert call(with_effects(Books), "preview", ID) == [1]


def test_a_constructor_gives_the_initial_values_on_which_old_logs_build():
    class Seeded(Books):
        totals: dict[str, int]

        def __init__(self):
            for _ in range(2):
                self.totals[ID] = self.totals.get(ID, 0) + 5
            lines = self.orders[str(ID)].lines
            lines += self.cart

    seeded = Seeded()
    assert (seeded.totals, seeded.orders[str(ID)].lines) == ({str(ID): 5}, [])
    seeded.run("self.totals[ID] += 5")
    assert seeded.totals[ID] == 10
