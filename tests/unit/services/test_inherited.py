"""What the methods of a service inherit from their process is the same on every member."""

import asyncio
import contextvars
import decimal
import io
import logging
import time
from decimal import Decimal

from google.protobuf.any_pb2 import Any
from google.protobuf.struct_pb2 import Struct

from paxos_rsm.grpcio import ServiceChannel
from paxos_rsm.server.app import Server
from paxos_rsm.testing import ServiceTester
from paxos_rsm.util.logging import Formatter
from tests.stage import simulated, staged
from tests.support.till import GET, Entry, Till, add, call_of, noticed, raising, stubs

CURRENCY = contextvars.ContextVar("currency", default="none")


def observed():
    return str(Decimal(1) / 3), CURRENCY.get()


@simulated
async def test_a_turn_has_the_context_of_the_start_whoever_requests_it(monkeypatch):
    start = Server.start

    async def import_and_start(server):
        decimal.getcontext().prec = 4
        CURRENCY.set("EUR")
        await start(server)

    monkeypatch.setattr(Server, "start", import_and_start)
    seen = []
    async with staged(Till(lambda _: seen.append(observed()))) as stage:
        stage.hold()
        adding = asyncio.ensure_future(stubs.TillStub(ServiceChannel(stage.server)).Add(Entry()))
        await asyncio.sleep(0.01)
        contextvars.Context().run(stage.release)  # as the storage thread does
        await adding
    assert seen == [("0.3333", "EUR")]


def test_a_call_leaves_no_context_to_later_ones():
    before = observed()
    seen = []

    def observe_and_change(context):
        seen.append(observed())
        decimal.getcontext().prec = 2
        CURRENCY.set("USD")

    till = ServiceTester(lambda: Till(observe_and_change), compare=False)
    stub = stubs.TillStub(till.channel())
    for method in (stub.Get, stub.Add, stub.Add):
        method(Entry())
    assert seen == [before] * 3


def test_any_packs_a_map_in_one_order():
    details = Struct()
    details.update({f"key {number}": number for number in range(20)})
    packed = Any()
    packed.Pack(details)
    assert packed.value == details.SerializeToString(deterministic=True)
    assert packed.Is(Struct.DESCRIPTOR)


def lines_of(machine, time_ms):
    """Returns the log of a server that starts now, executes a command of that time, and then a query."""
    lines = io.StringIO()
    handler = logging.StreamHandler(lines)
    handler.setFormatter(Formatter(as_json=False))
    logging.getLogger().addHandler(handler)
    try:
        add(noticed(machine, time_ms=time_ms))
        machine.query(call_of(GET))
    finally:
        logging.getLogger().removeHandler(handler)
    return lines.getvalue().splitlines()


def test_only_the_lines_of_commands_from_before_the_start_are_marked():
    def marks(then, time_ms):
        return ["replayed=true" in line for line in lines_of(Till(then), time_ms)]

    def pay(context):
        logging.getLogger("shop").warning("paid")

    now_ms = int(1000 * time.time())
    assert marks(pay, now_ms - 60_000) == [True, False]
    assert marks(pay, now_ms + 3_600_000) == [False, False]
    assert marks(raising(KeyError()), now_ms - 60_000) == [True, False]
