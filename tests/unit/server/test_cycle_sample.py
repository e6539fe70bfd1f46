"""Which states count as having reference cycles."""

import logging
import weakref
from collections import OrderedDict, defaultdict, deque
from functools import partial
from types import SimpleNamespace

import pytest

from paxos_rsm.server import cycle_sample
from paxos_rsm.server.cycle_sample import has_cycles

COUNT = 300


class Order:
    def __init__(self, link=lambda order: order):
        self.lines = [SimpleNamespace(order=link(self)) for _ in range(3)]

    def close(self):
        pass


def refuse(*_):
    raise AssertionError("the sample has run the user's code")


class Table(list):
    __iter__ = __reversed__ = __len__ = __getattribute__ = refuse


class Index(dict):
    __iter__ = __len__ = keys = values = __getattribute__ = refuse


def orders(*link):
    return [Order(*link) for _ in range(COUNT)]


def indexed_twice():
    """Each partner is in its own table, so neither is first reached through the other."""
    users, accounts = [{} for _ in range(COUNT)], [{} for _ in range(COUNT)]
    for user, account in zip(users, accounts, strict=True):
        user["account"], account["user"] = account, user
    return users, accounts


def rows_of_one_table():
    table = []
    table += ([table, number] for number in range(COUNT))
    return table


def chain():
    link = None
    for _ in range(5000):
        link = [link]
    return link


CYCLIC = {
    **{
        kind.__name__: lambda kind=kind: kind(orders())
        for kind in (list, tuple, deque, set, frozenset, Table)
    },
    "values": lambda: Index(enumerate(orders())),
    "keys": lambda: OrderedDict.fromkeys(orders()),
    "nested": lambda: defaultdict(list, {number: [{"orders": [Order()]}] for number in range(COUNT)}),
    "after an archive": lambda: [*map(str, range(COUNT)), *orders()],
    "after a wide table": lambda: ([[[[]] * 60 for _ in range(60)] for _ in range(60)], orders()),
    "after a history": lambda: [
        {number: {"history": [[[]] for _ in range(40)], "order": Order()} for number in range(10)}
        for _ in range(100)
    ],
    "indexed twice": indexed_twice,
    "method": lambda: orders(lambda order: order.close),
    "partial": lambda: orders(lambda order: partial(Order.close, order)),
    "closure": lambda: orders(lambda order: lambda: order),
}
ACYCLIC = {
    "keys": lambda: orders(id),
    "proxies": lambda: orders(weakref.proxy),
    "dead proxies": lambda: [weakref.proxy(Order.close.__get__(1)) for _ in range(COUNT)],
    "shared": lambda: [[[]]] * COUNT,
    "one table": rows_of_one_table,
    "chain": chain,
    "tools": lambda: (logging, logging.Logger, logging.getLogger, logging.getLogger().info),
}


@pytest.mark.parametrize("name", CYCLIC)
def test_cycles_are_found(name):
    assert has_cycles(SimpleNamespace(state=CYCLIC[name]()))


@pytest.mark.parametrize("name", ACYCLIC)
def test_other_states_have_none(name):
    assert not has_cycles(SimpleNamespace(state=ACYCLIC[name]()))


def test_a_logger_does_not_count():
    for number in range(COUNT):
        logging.getLogger(f"{__name__}.{number % 20}.{number}")
    assert not has_cycles(SimpleNamespace(log=logging.getLogger(__name__)))


def test_the_work_is_bounded(monkeypatch):
    def parts_of(owner, real=cycle_sample._parts_of):
        sizes.append(len(parts := real(owner)))
        return parts

    sizes = []
    monkeypatch.setattr(cycle_sample, "_parts_of", parts_of)
    monkeypatch.setattr(cycle_sample, "REFERENCES_MAX", 1000)
    monkeypatch.setattr(cycle_sample, "EXTRA_OBJECTS_MAX", 200)
    has_cycles([[0] * 100_000, [[[[] for _ in range(20)] for _ in range(20)] for _ in range(20)]])
    assert 500 <= sum(sizes) + len(sizes) < 2000
