"""What mypy knows of calls, and which mistakes it finds."""

import re
import subprocess
import sys
from pathlib import Path

from tests.support.forms import long_only

ROOT = Path(__file__).resolve().parents[3]

PROGRAM = """
from dataclasses import dataclass
from decimal import Decimal
from typing import assert_type

from paxos_rsm import AsyncClient, Client, Events, Leased, Op, Replicated, Server, command, query
from paxos_rsm.objects import AsyncStub
from paxos_rsm.recipes import Queue
from paxos_rsm.recipes.queue import Taken


@dataclass(frozen=True)
class Order:
    item: str
    price: Decimal = Decimal(1)


class Orders(Queue[Order]):
    prices: dict[str, Decimal]
    repriced: Events[Order] = Events()

    @command
    def reserve(self, item: str) -> Leased:
        self.repriced.send(Order(item))
        self.repriced.send(item)  # wrong: no Order
        return self.lease(5, self.reprice, item)

    @command
    def pack(self, order: Order) -> Leased[Order]:
        self.lease(5, self.reprice, 3, value=order)  # wrong: no str
        return self.lease(5, self.reprice, order.item, value=order)

    @command(raises=KeyError)
    def reprice(self, item: str, *, price: Decimal = Decimal(2)) -> Decimal:
        assert_type(self.put(Order(item)), int)
        self.after(5, self.reprice, item, price=price)
        self.at(self.now, self.reprice, item, price=price)
        return self.prices[item]

    @query
    def size(self) -> int:
        return super().size() + len(self.prices)


class AsyncOrders(Orders, AsyncStub):
    pass


async def awaited(client: AsyncClient, server: Server) -> None:
    orders = client.object(AsyncOrders, "orders").methods
    assert_type(await orders.reprice("bolt", price=Decimal(3)), Decimal)
    assert_type(await orders.put(Order("bolt")), int)
    assert_type(await orders.take(seconds=3), Taken[Order] | None)
    assert_type(await server.object(AsyncOrders).methods.size(), int)
    await orders.reprice("bolt", Decimal(3))  # wrong: only by name
    await orders.put("bolt")  # wrong: no Order
    await orders.put()  # wrong: an argument is missing
    await orders.get(1)  # wrong: no method
    orders.size() + 1  # wrong: not awaited


async def called(client: AsyncClient) -> None:
    orders = client.object(AsyncOrders, "orders")
    assert_type(await orders.call(Orders.put, Order("bolt")), int)
    await orders.call(Orders.put, "bolt")  # wrong: no Order
    assert_type(await orders.wait_for(Orders.has_waiting), bool)
    assert_type((await orders.read(Orders.size)).value, int)
    assert_type(await orders.watch(Orders.repriced).next(), Order)
    async with orders.lease(Orders.reserve, "bolt") as lease:
        assert_type(await lease.guard(orders.call(Orders.size)), int)
        assert_type(lease.value, None)
    async with orders.lease(Orders.pack, Order("bolt")) as packed:
        assert_type(packed.value, Order)
    orders.lease(Orders.reserve, 5)  # wrong: no str
    orders.lease(Orders.size)  # wrong: it grants no lease
    await client.txn([], [Op.call(orders, Orders.reprice, "bolt")])


def blocking(client: Client) -> None:
    orders = client.object(Orders).methods
    assert_type(orders.take(3), Taken[Order] | None)
    orders.put("bolt")  # wrong: no Order


def blocking_events(client: Client) -> None:
    for order in client.object(Orders).watch(Orders.repriced, after=3):
        assert_type(order, Order)
    with client.object(Orders).lease(Orders.reserve, "bolt") as lease:
        lease.check()
    with client.object(Orders).lease(Orders.pack, Order("bolt")) as packed:
        assert_type(packed.value, Order)
    assert_type(client.object(Orders, serializable=True).read(Orders.size).value, int)
    assert_type(next(client.object(Orders).watch(Orders.repriced)), Order)


def inside() -> None:
    orders = Orders()
    assert_type(orders.put(Order("bolt"), priority=2), int)
    orders.put("bolt")  # wrong: no Order
"""


@long_only
def test_mypy_finds_exactly_the_wrong_calls(tmp_path):
    program = tmp_path / "program.py"
    program.write_text(PROGRAM)
    command = [sys.executable, "-m", "mypy", "--strict", str(program)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    found = [int(line) for line in re.findall(r"program\.py:(\d+): error", done.stdout)]
    wrong = [number for number, line in enumerate(PROGRAM.splitlines(), 1) if "# wrong" in line]
    assert found == wrong, done.stdout + done.stderr
