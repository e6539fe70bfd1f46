"""Measures what the undo of a declared state costs. Only for Linux.

    python -m benchmarks.undo [--records 1000 10000 100000] [--seconds 20]

The first table comes from one machine in this process. An undo is quickest just after a dump. It is slowest, and its
log is largest, just before the next one.

For the second table, three members with the default timeouts get ten calls per second that raise KeyError. Each call
begins on time, even if earlier ones are waiting, and the calls go to all members in turn. Meanwhile, other callers use
another command, a query, and the failing method with valid requests. A call that fails counts with its whole wait.
"""

import argparse
import asyncio
import gc
import logging
import os
import subprocess
import sys
import tempfile
import time
import tracemalloc
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from importlib import import_module
from itertools import count, cycle
from pathlib import Path
from typing import Any

import grpc

from benchmarks.peers.stores import ROOT
from benchmarks.peers.table import significant
from benchmarks.service_load import CHANNEL_OPTIONS, TIMEOUT_S, Figures, Latencies, ShopRun
from paxos_rsm.machines.base import CLOCK, Position, Timeout
from paxos_rsm.services.machine.service_machine import parts_of
from paxos_rsm.services.messages.calls import encode_call
from paxos_rsm.testing.chaos.gaps import percentile
from paxos_rsm.testing.local.cluster import LocalCluster

FAILURES_PER_S = 10
OTHER_CALLS_PER_S = 20
"""Of each of the three kinds."""
DEADLINE_S = 5
"""The deadline of the failing method's calls. That of the others is long enough to show any wait."""
FILL_RECORDS = 10_000
"""Records that one command adds."""
UNKNOWN = "no such product"

PROTO = """
syntax = "proto3";
package stock;
service Stock {
  rpc Fill(Order) returns (Order);
  rpc Buy(Order) returns (Order);
  rpc Sell(Order) returns (Order);
  rpc Count(Order) returns (Order) { option idempotency_level = NO_SIDE_EFFECTS; }
}
message Order { string sku = 1; int64 count = 2; }
"""
CODE = """
from dataclasses import dataclass
from paxos_rsm.grpcio import ServiceMachine
from stock_pb2 import Order
from stock_pb2_grpc import StockServicer

@dataclass
class Product:
    name: str
    cents: int
    on_hand: int
    weight: float
    is_listed: bool

class Stock(ServiceMachine, StockServicer):
    products: dict[str, Product] = {}
    sales: int = 0

    def Fill(self, request, context):
        for number in range(len(self.products), request.count):
            self.products[f"sku-{number}"] = Product(f"product {number}", number * 7, 50, number / 8, True)
        return request

    def Buy(self, request, context):
        self.products[request.sku].on_hand += 1
        return request

    def Sell(self, request, context):
        self.sales += 1
        self.products[request.sku].on_hand -= 1
        return request

    def Count(self, request, context):
        return Order(count=self.sales + self.products[request.sku].on_hand)
"""
FIRST_COUNT = 50
"""The answer of ``Count``, which only ``Buy`` raises. A failed ``Sell`` that is not undone would raise it too."""


def order(**fields: object) -> Any:
    return import_module("stock_pb2").Order(**fields)


class LoneMachine:
    """A filled machine without a server, whose undo has just dumped it."""

    def __init__(self, records: int) -> None:
        self._slots = count(1)
        self._machine = machine = import_module("stock").Stock()
        notice = [Timeout(CLOCK, round(1000 * time.time())), *machine.announcements(machine.versions, None)]
        machine.time_out(notice, Position(next(self._slots), 0))
        self.call("Fill", count=records)
        machine.restore(list(machine.snapshot()))
        self.undo_log: Any = parts_of(machine).steps.undo_log

    def call(self, method: str, **fields: object) -> None:
        command = encode_call(f"/stock.Stock/{method}", order(**fields).SerializeToString())
        self._machine.apply(command, Position(next(self._slots), 0))

    def count_steps_per_dump(self) -> int:
        steps = 0
        while steps == len(self.undo_log.steps):
            self.call("Buy", sku="sku-0")
            steps += 1
        return steps - 1

    def undo_ms(self) -> float:
        began = time.process_time()
        self.call("Sell", sku=UNKNOWN)
        return 1000 * (time.process_time() - began)


def measure_alone(records: int) -> Figures:
    machine = LoneMachine(records)
    quickest_ms = machine.undo_ms()
    steps = machine.count_steps_per_dump()
    tracemalloc.start()
    while len(machine.undo_log.steps) < steps - 1:
        machine.call("Buy", sku="sku-0")
    steps_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    dump_bytes = len(machine.undo_log.dump)
    return {
        "quickest undo, ms": quickest_ms,
        "slowest undo, ms": machine.undo_ms(),
        "commands per dump": steps,
        "dump, MB": dump_bytes / 1e6,
        "dump and steps, MB": (dump_bytes + steps_bytes) / 1e6,
    }


async def call_on_time(
    stubs: Sequence[Any], call: Callable[[Any], Awaitable[object]], per_s: float, seconds: float
) -> Latencies:
    latencies, began = Latencies(), time.monotonic()
    async with asyncio.TaskGroup() as group:
        for number, stub in zip(range(max(1, round(per_s * seconds))), cycle(stubs)):
            due = began + number / per_s
            await asyncio.sleep(due - time.monotonic())
            group.create_task(latencies.time(call(stub), due))
    return latencies


def p99_ms(latencies: Latencies) -> float:
    return 1000 * percentile(sorted(latencies.seconds), 99)


async def fail_beside_others(run: ShopRun, records: int) -> Figures:
    valid, unknown = order(sku="sku-0"), order(sku=UNKNOWN)
    async with AsyncExitStack() as stack:
        stubs = []
        for server in run.cluster:
            channel = await stack.enter_async_context(
                grpc.aio.insecure_channel(str(server.endpoint), CHANNEL_OPTIONS)
            )
            stubs.append(import_module("stock_pb2_grpc").StockStub(channel))
        for filled in [*range(FILL_RECORDS, records, FILL_RECORDS), records]:
            await stubs[0].Fill(order(count=filled), timeout=TIMEOUT_S)
        for stub in stubs:
            await stub.Count(valid, timeout=TIMEOUT_S)
        earlier = run.changes_since(0)  # the growth may have caused a hand-over
        before_mb, seconds = run.reset_peak_mb(), run.seconds
        _, commands, queries, sales = await asyncio.gather(
            call_on_time(stubs, lambda stub: stub.Sell(unknown, timeout=DEADLINE_S), FAILURES_PER_S, seconds),
            call_on_time(stubs, lambda stub: stub.Buy(valid, timeout=TIMEOUT_S), OTHER_CALLS_PER_S, seconds),
            call_on_time(
                stubs, lambda stub: stub.Count(valid, timeout=TIMEOUT_S), OTHER_CALLS_PER_S, seconds
            ),
            call_on_time(
                stubs, lambda stub: stub.Sell(valid, timeout=DEADLINE_S), OTHER_CALLS_PER_S, seconds
            ),
        )
        answer = await stubs[0].Count(valid, timeout=TIMEOUT_S)
    if not commands.failures and answer.count != FIRST_COUNT + len(commands.seconds):
        raise RuntimeError("a failed call has changed the state, or an undo has lost a command")
    return {
        "other commands, p99 ms": p99_ms(commands),
        "queries, p99 ms": p99_ms(queries),
        "of these, failed": commands.failures + queries.failures,
        "the same method, p99 ms": p99_ms(sales),
        "of these, failed %": 100 * sales.failures / len(sales.seconds),
        "undos": max(run.logged("undoing /stock.Stock/Sell")),
        "memory before, MB": before_mb,
        "peak memory, MB": run.peak_mb(),
    } | {name: total - earlier[name] for name, total in run.changes_since(0).items()}


def measure_cluster(records: int, folder: Path, seconds: float) -> Figures:
    environment = {"PYTHONPATH": os.pathsep.join(map(str, [folder, ROOT]))}
    with LocalCluster(3, machine="stock:Stock", environment=environment) as cluster:
        leader = cluster[cluster.wait_for_leader(everyone=True)]
        return asyncio.run(fail_beside_others(ShopRun(cluster, leader, 1, seconds), records))


def _text(figure: float) -> str:
    return f"{figure:,}" if type(figure) is int else significant(figure)


def print_rows(sizes: Sequence[int], measure: Callable[[int], Figures]) -> None:
    for index, records in enumerate(sizes):
        figures = measure(records)
        if index == 0:
            print(f"\n| records | {' | '.join(figures)} |\n|{'---|' * (len(figures) + 1)}")
        print(f"| {records:,} | {' | '.join(_text(each) for each in figures.values())} |", flush=True)


def generate(folder: Path) -> None:
    (folder / "stock.proto").write_text(PROTO)
    (folder / "stock.py").write_text(CODE)
    flags = ["-I.", "--python_out=.", "--grpc_python_out=."]
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *flags, "stock.proto"], cwd=folder, check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--records", type=int, nargs="+", default=[1000, 10_000, 100_000])
    parser.add_argument(
        "--seconds", type=float, default=20, help="duration of the failing calls at each size"
    )
    options = parser.parse_args()
    logging.disable()  # of the lone machine's exceptions
    gc.set_threshold(20_000, 10, 100_000)  # as in a server
    with tempfile.TemporaryDirectory() as folder:
        generate(Path(folder))
        sys.path.insert(0, folder)
        print_rows(options.records, measure_alone)
        print_rows(options.records, lambda records: measure_cluster(records, Path(folder), options.seconds))


if __name__ == "__main__":
    main()
