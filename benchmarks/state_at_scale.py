"""Measures the upgrades and the snapshots of a large declared state, beside an earlier release.

    python -m benchmarks.state_at_scale [--earlier CHECKOUT] [--records 100000] [--rounds 2]

Each figure is that of the quickest round. A load runs in a new process, with the garbage collector's settings of a
server. Its time is the CPU time of ``restore``, and its memory is the peak of that process. The stall is the longest
wait of a caller while a server saves a backup.
"""

import argparse
import tempfile
from collections.abc import Sequence
from pathlib import Path

from benchmarks.tools_at_scale import THIS_TREE, Checkout, print_row

SERVICES = """
from dataclasses import dataclass
from decimal import Decimal

from paxos_rsm.grpcio import ServiceMachine
from stock_pb2_grpc import StockServicer


@dataclass
class Order:
    customer: str
    price: Decimal
    tags: list[str]
    {field}


def count_once(state):
    for order in state["orders"].values():
        order["count"] = 1
    return state


class Shop(ServiceMachine, StockServicer):
    code_version = oldest_compatible_version = {version}
    {migrations}
    orders: dict[str, Order] = dict()

    def Add(self, request, context):
        for n in range(len(self.orders), len(self.orders) + request.value):
            self.orders[f"order-{{n}}"] = Order(f"customer-{{n}}", Decimal(n), ["new"])
        return request
"""
MODULES = {
    "shop": SERVICES.format(version=1, field="", migrations=""),
    "grown_shop": SERVICES.format(version=2, field="count: int = 1", migrations=""),
    "migrated_shop": SERVICES.format(
        version=2, field="count: int", migrations="migrations = {2: count_once}"
    ),
}
LOADS = {"a plain load": "shop", "adding a field": "grown_shop", "a migration function": "migrated_shop"}

SAVE_SNAPSHOT = """
import sys
from pathlib import Path
from paxos_rsm.testing import ServiceTester
from shop import Shop
from stock_pb2 import Count
from stock_pb2_grpc import StockStub

tester = ServiceTester(Shop, compare=False)
StockStub(tester.channel()).Add(Count(value=int(sys.argv[1])))
Path("snapshot").write_bytes(b"".join(tester.machine.snapshot()))
"""
TIME_LOAD = """
import gc, importlib, sys, time
from pathlib import Path

machine = importlib.import_module(sys.argv[1]).Shop()
snapshot = Path("snapshot").read_bytes()
gc.set_threshold(20_000, 10, 100_000)
began_s = time.process_time()
machine.restore([snapshot])
print(time.process_time() - began_s)
if len(machine.orders) != int(sys.argv[2]):
    sys.exit("orders are missing")
"""
TIME_STALLS = """
import subprocess, sys, time
import grpc
from paxos_rsm.testing import LocalCluster
from stock_pb2 import Count
from stock_pb2_grpc import StockStub

records, rounds = map(int, sys.argv[1:])
with LocalCluster(1, machine="shop:Shop") as cluster:
    (endpoint,) = cluster.endpoints
    with grpc.insecure_channel(endpoint, [("grpc.enable_http_proxy", 0)]) as channel:
        add = StockStub(channel).Add
        add(Count(value=records), timeout=120)
        for _ in range(rounds):
            save = ["snapshot", "save", "backup.db", "--endpoints", endpoint, "--command-timeout", "2m"]
            saving = subprocess.Popen([sys.executable, "-m", "paxos_rsm", *save], stdout=subprocess.DEVNULL)
            longest_s = 0
            while saving.poll() is None:
                began_s = time.perf_counter()
                add(Count(), timeout=120)
                longest_s = max(longest_s, time.perf_counter() - began_s)
                time.sleep(0.005)
            if saving.returncode:
                sys.exit("the backup has failed")
            print(longest_s)
    cluster.kill()
"""


def time_load(checkout: Checkout, module: str, records: int, rounds: int) -> str:
    costs = [checkout.run("-c", TIME_LOAD, module, str(records)) for _ in range(rounds)]
    best = min(costs, key=lambda cost: float(cost.output))
    return f"{float(best.output):.2f} s, {best.peak_mib} MiB"


def time_stall(checkout: Checkout, records: int, rounds: int) -> str:
    stalls = checkout.run("-c", TIME_STALLS, str(records), str(rounds)).output.split()
    return f"{min(map(float, stalls)):.2f} s"


def measure(checkouts: Sequence[Checkout], records: int, rounds: int) -> None:
    for each in checkouts:
        each.run("-c", SAVE_SNAPSHOT, str(records))
    for label, module in LOADS.items():
        print_row(label, *(time_load(each, module, records, rounds) for each in checkouts))
    print_row("the stall of a snapshot", *(time_stall(each, records, rounds) for each in checkouts))


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the upgrades and snapshots of a large state.")
    parser.add_argument("--earlier", type=Path, help="a checkout of the release to compare with")
    parser.add_argument("--records", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=2)
    given = parser.parse_args()
    trees = {"This tree": THIS_TREE}
    if given.earlier is not None:
        trees = {"Earlier release": given.earlier.resolve(), **trees}

    print_row(f"{given.records:,} records", *trees)
    print("|---" * (1 + len(trees)) + "|")
    with tempfile.TemporaryDirectory() as parent:
        checkouts = []
        for number, tree in enumerate(trees.values()):
            folder = Path(parent, str(number))
            checkouts.append(Checkout(tree, folder, given.rounds))
            for module, source in MODULES.items():
                (folder / f"{module}.py").write_text(source)
        measure(checkouts, given.records, given.rounds)


if __name__ == "__main__":
    main()
