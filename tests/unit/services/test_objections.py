"""A server refuses new code whose commands use a counter, a generator or a time of their own process."""

import re
import sys
from importlib import import_module, invalidate_caches
from itertools import count

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.services.port import objections
from tests.stage import simulated, staged, until
from tests.support.rollouts import call, running
from tests.support.till import ADD, Till

MODULE = """
import functools, itertools, random, time
from dataclasses import dataclass, field
from datetime import UTC, datetime
import pydantic
from paxos_rsm.grpcio import ServiceMachine, scheduled, task
from tests.support.till import stubs

{top}

class Base(ServiceMachine, stubs.TillServicer):
    notes: list[str] = []
    def Add(self, request, context):
        return self.helper()

class Shop(Base):
    def helper(self):
        {command}
    {rest}
"""
HELPERS = """
import itertools
ids = itertools.count()
def next_id():
    return next(ids)
"""
NUMBERS = count()


@pytest.fixture
def objections_to(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "shop_helpers.py").write_text(HELPERS)

    def find(top, command, rest=""):
        name = f"objected_{next(NUMBERS)}"
        (tmp_path / f"{name}.py").write_text(MODULE.format(top=top, command=command, rest=rest))
        invalidate_caches()
        return objections.objections_to(import_module(name).Shop())

    yield find
    sys.modules.pop("shop_helpers", None)


COUNTER = "ids = itertools.count()"
ORDERS = "orders: list[Order] = []"


@pytest.mark.parametrize(
    ("top", "command", "rest", "message"),
    [
        (COUNTER, "next(ids)", "", r"Shop.helper \(.*py:18\) uses ids, which counts"),
        (COUNTER, "[next(ids) for _ in 'ab']", "", "uses ids, which counts"),
        ("last = 0", "global last; last += 1", "", "uses last, which counts"),
        ("new_id = itertools.count().__next__", "new_id()", "", "uses new_id, which counts"),
        ("new_id = functools.partial(next, itertools.count())", "new_id()", "", "uses new_id, which counts"),
        ("import shop_helpers", "shop_helpers.next_id()", "", r"next_id \(.*\) uses ids"),
        ("", "next(self.IDS)", "IDS = itertools.count()", "uses self.IDS"),
        (COUNTER, "pass", "@scheduled\n    def later(self): next(ids)", "Shop.later"),
        (COUNTER, "self.number", "@property\n    def number(self): return next(ids)", "Shop.number"),
        (f"{COUNTER}\n@functools.cache\ndef id_of(name): return next(ids)", "id_of('')", "", "id_of"),
        ("dice = random.Random()", "dice.random()", "", "uses dice, a Random"),
        ("dice = random.Random(1)", "random.seed(1), dice.random()", "", "uses dice, a Random"),
        ("draw = random.random.__wrapped__", "draw()", "", "uses draw, .* Import paxos_rsm.grpcio"),
        ("START = time.time()", "START", "", "uses START, which is the time"),
        ("START = int(time.time() * 1000)", "START", "", "uses START, which is the time"),
        ("def stamp(at=datetime.now()): pass", "stamp()", "", "stamp .* default of a parameter"),
        ("@dataclass\nclass Order:\n    made: datetime = datetime.now(UTC)", "pass", ORDERS, "Order.made"),
        ("class Order(pydantic.BaseModel):\n    made: float = time.time()", "pass", ORDERS, "Order.made"),
        (
            f"{COUNTER}\n@dataclass\nclass Order:\n    id: int = field(default_factory=lambda: next(ids))",
            "pass",
            ORDERS,
            "uses ids",
        ),
        (
            f"{COUNTER}\nclass Order:\n    id: int\n    def renumber(self): self.id = next(ids)",
            "self.orders[0].renumber()",
            ORDERS,
            "Order.renumber",
        ),
    ],
)
def test_a_value_of_the_process_is_named(objections_to, top, command, rest, message):
    (objection,) = objections_to(top, command, rest)
    assert re.search(message, objection)


@pytest.mark.parametrize(
    ("top", "command", "rest"),
    [
        (COUNTER, "pass", "def Get(self, request, context): next(ids)"),
        (COUNTER, "self.send.schedule()", "@task(timeout=1)\n    def send(self, call): next(ids)"),
        (COUNTER, "self.notes.count('')", "def count(self): next(ids)"),
        ("dice = random.Random()", "dice.seed(1), dice.random()", ""),
        ("dice = random.SystemRandom()", "dice.random()", ""),
        ("draw = functools.partial(random.randint, 1, 6)", "draw()", ""),
        ("table = None", "global table; table = table or [1]", ""),
        ("LAUNCH, HUGE = datetime(2020, 1, 1), 10**400", "LAUNCH, HUGE, datetime.max", ""),
        ("", "self.founded", "founded: datetime = datetime.now()"),
        (
            "import shop_helpers",
            "shop_helpers.next_id(), shop_helpers.ids",
            "local_modules = ['shop_helpers']",
        ),
        ("from shop_helpers import ids", "next(ids)", "local_modules = ['shop_helpers']"),
    ],
)
def test_a_correct_service_is_accepted(objections_to, top, command, rest):
    assert objections_to(top, command, rest) == []


# ---- which code a server refuses ---------------------------------------------------------------------------------


class Counting(Till):
    def Add(self, request, context):
        next(NUMBERS)
        return super().Add(request, context)


class Fixed(Till):
    pass


@simulated
async def test_a_new_cluster_is_refused():
    with pytest.raises(ConfigError, match="uses NUMBERS"):
        async with staged(Counting()):
            pass


@pytest.mark.slow
@simulated
@pytest.mark.parametrize("is_killed", [False, True])
async def test_a_deployment_is_refused_and_the_earlier_code_starts_again(is_killed):
    async with running(Fixed, size=1) as members:
        await (members.kill(0) if is_killed else members[0].server.stop())
        for _ in range(2):
            with pytest.raises(ConfigError, match="uses NUMBERS"):
                await members.start(0, Counting)
        assert await call(await members.start(0, Fixed), ADD, 1) == 6


@pytest.mark.slow
@simulated
async def test_code_that_the_cluster_runs_starts_also_after_other_code(monkeypatch, caplog):
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr("paxos_rsm.services.port.hosting.objections_to", lambda _: [])
        async with running(Counting) as members:
            earlier_release.undo()
            await members.deploy(2, Counting)
            assert "uses NUMBERS" in caplog.text
            await members.deploy(2, Fixed)
            await members.deploy(2, Counting)
            await until(lambda: members[2].machine.cents == 5)
