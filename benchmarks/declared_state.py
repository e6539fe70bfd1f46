"""Compares the dump and the load of a declared state with hand-written JSON, in CPU time and memory.

python -m benchmarks.declared_state [--records 100000] [--runs 3] [--memory] [--migration]
"""

import argparse
import gc
import json
import time
import tracemalloc
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.services.state.declared.declaration import StateDeclaration
from paxos_rsm.services.state.declared.dumps import dump_state, load_state


@dataclass
class Product:
    name: str
    cents: int
    on_hand: int
    weight: float
    is_listed: bool


class Stock:
    code_version = 1
    oldest_compatible_version = 1
    products: dict[str, Product]


class MigratedStock(Stock):
    code_version = 2
    oldest_compatible_version = 2
    migrations = {2: lambda state: state}  # noqa: RUF012


def dump_by_hand(stock: Stock) -> bytes:
    """It uses ``vars``, which is several times faster than ``dataclasses.asdict``."""
    return json.dumps({key: vars(product) for key, product in stock.products.items()}).encode()


def load_by_hand(dump: bytes) -> None:
    Stock().products = {key: Product(**fields) for key, fields in json.loads(dump).items()}


def load_declared(cls: Any, dump: bytes) -> None:
    load_state(StateDeclaration(cls, ServiceMachine), cls(), dump, 1, lambda conversion: conversion())


def cpu_seconds(work: Callable[[], object], runs: int) -> float:
    """Returns the time of the quickest run."""
    times = []
    for _ in range(runs):
        gc.collect()
        start = time.process_time()
        work()
        times.append(time.process_time() - start)
    return min(times)


def peak_mib(work: Callable[[], object]) -> float:
    tracemalloc.start()
    work()
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    return peak_bytes / (1 << 20)


def main() -> None:
    parser = argparse.ArgumentParser(description="Compares a declared state with hand-written JSON.")
    parser.add_argument("--records", type=int, default=100_000)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--memory", action="store_true", help="also trace the peak memory, which is slow")
    parser.add_argument("--migration", action="store_true", help="also time a migration")
    given = parser.parse_args()

    stock = Stock()
    stock.products = {
        f"sku-{n}": Product(f"product {n}", n * 7, n % 50, n / 8, True) for n in range(given.records)
    }
    declaration = StateDeclaration(Stock, ServiceMachine)
    declared = dump_state(declaration, stock)
    by_hand = dump_by_hand(stock)
    print(
        f"{given.records} records; the dump has {len(declared) / 1e6:.1f} MB, by hand {len(by_hand) / 1e6:.1f} MB"
    )

    jobs: dict[str, tuple[Callable[[], object], Callable[[], object]]] = {
        "dump": (lambda: dump_state(declaration, stock), lambda: dump_by_hand(stock)),
        "load": (lambda: load_declared(Stock, declared), lambda: load_by_hand(by_hand)),
    }
    for name, (ours, theirs) in jobs.items():
        ours_s = cpu_seconds(ours, given.runs)
        theirs_s = cpu_seconds(theirs, given.runs)
        print(f"{name}: {ours_s:.2f} s of CPU time, by hand {theirs_s:.2f} s, ratio {ours_s / theirs_s:.1f}")
        if given.memory:
            print(f"{name}: {peak_mib(ours):.0f} MiB at the peak, by hand {peak_mib(theirs):.0f} MiB")
    if given.migration:
        print(
            f"migration: {cpu_seconds(lambda: load_declared(MigratedStock, declared), 1):.2f} s of CPU time"
        )


if __name__ == "__main__":
    main()
