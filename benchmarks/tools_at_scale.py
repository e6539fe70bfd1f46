"""Measures the CPU time of the tools on large states, beside an earlier release.

    python -m benchmarks.tools_at_scale [--earlier CHECKOUT] [--scale 1] [--rounds 3]

Each figure is that of the quickest round. A command's time includes its start. Each release reads a backup that it has
written itself. Both read the same keys from one server, whose time does not count.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks.key_commands import fill
from benchmarks.state_command import write_service
from paxos_rsm.testing import LocalCluster

THIS_TREE = Path(__file__).resolve().parent.parent
SEARCHED_RECORDS = 100_000
TESTED_RECORDS = 10_000
KEYS = 20_000

SAVE_BACKUPS = """
import subprocess, sys
import grpc
from paxos_rsm.testing import LocalCluster
from stock_pb2 import Count
from stock_pb2_grpc import StockStub

tested, searched = map(int, sys.argv[1:])
with LocalCluster(1, machine="stock:Stock") as cluster:
    (endpoint,) = cluster.endpoints
    with grpc.insecure_channel(endpoint, [("grpc.enable_http_proxy", 0)]) as channel:
        for name, added in (("tested.db", tested), ("searched.db", searched - tested)):
            StockStub(channel).Add(Count(value=added), timeout=120)
            save = ["snapshot", "save", name, "--endpoints", endpoint, "--command-timeout", "2m"]
            subprocess.run([sys.executable, "-m", "paxos_rsm", *save], check=True)
    cluster.kill()
"""
TIME_COMMANDS = """
import os
from paxos_rsm.testing import ServiceTester
from stock import Stock
from stock_pb2 import Count
from stock_pb2_grpc import StockStub

stub = StockStub(ServiceTester(Stock, backup="tested.db").channel())
stub.Add(Count(value=1))  # the channel first tries it as a query
began_s = sum(os.times()[:4])  # with any child that dumps
for _ in range(3):
    stub.Add(Count(value=1))
print((sum(os.times()[:4]) - began_s) / 3)
"""


class ProcessCost(NamedTuple):
    cpu_s: float
    peak_mib: int
    output: bytes


class Checkout:
    """Runs Python with one release of the package, in a folder with the service."""

    def __init__(self, tree: Path, folder: Path, rounds: int) -> None:
        folder.mkdir()
        write_service(folder)
        self._folder = folder
        self._rounds = rounds
        self._environment = {
            **os.environ,
            "PYTHONPATH": os.pathsep.join([str(folder), str(tree)]),
            "PYTHONPYCACHEPREFIX": str(folder.parent / "bytecode"),  # a checkout may be read-only
            "PYTHONDONTWRITEBYTECODE": "",
        }

    def run(self, *arguments: str) -> ProcessCost:
        with tempfile.TemporaryFile() as output, tempfile.TemporaryFile("w+") as errors:
            line = [sys.executable, *arguments]
            process = subprocess.Popen(
                line, cwd=self._folder, env=self._environment, stdout=output, stderr=errors
            )
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
            output.seek(0)
            errors.seek(0)
            if process.returncode:
                sys.exit(f"{arguments} has exited with {process.returncode}: {errors.read()}")
            peak_bytes = usage.ru_maxrss if sys.platform == "darwin" else usage.ru_maxrss * 1024
            return ProcessCost(usage.ru_utime + usage.ru_stime, peak_bytes >> 20, output.read())

    def time_command_line(self, arguments: Sequence[str], expected: bytes) -> str:
        best = min(self.run("-m", "paxos_rsm", *arguments) for _ in range(self._rounds))
        if expected not in best.output:
            sys.exit(f"the output of {arguments} lacks {expected!r}")
        return f"{best.cpu_s:.2f} s, {best.peak_mib} MiB"

    def time_tester(self) -> str:
        best_s = min(float(self.run("-c", TIME_COMMANDS).output) for _ in range(self._rounds))
        return f"{best_s:.2f} s"


def print_row(*cells: str) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)


def measure_services(checkouts: Sequence[Checkout], scale: float) -> None:
    searched = round(SEARCHED_RECORDS * scale)
    tested = round(TESTED_RECORDS * scale)
    for each in checkouts:
        each.run("-c", SAVE_BACKUPS, str(tested), str(searched))
    search = ["state", "searched.db", "--machine", "stock:Stock", "--show", "product 0000007"]
    cells = [each.time_command_line(search, b"sku-0000007") for each in checkouts]
    print_row(f"`state --show TEXT`, {searched:,} records", *cells)
    cells = [each.time_tester() for each in checkouts]
    print_row(f"`ServiceTester(backup=)`, each command at {tested:,} records", *cells)


def measure_store(checkouts: Sequence[Checkout], scale: float) -> None:
    keys = round(KEYS * scale)
    with LocalCluster(1) as cluster:
        last_key = max(fill(cluster, b"app/", keys))
        get = ["get", "--prefix", "app/", "--endpoints", cluster.endpoints[0], "--command-timeout", "2m"]
        for output_format in ("table", "json"):
            cells = [each.time_command_line([*get, "-w", output_format], last_key) for each in checkouts]
            print_row(f"`get -w {output_format}`, {keys:,} keys", *cells)


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the tools on large states.")
    parser.add_argument("--earlier", type=Path, help="a checkout of the release to compare with")
    parser.add_argument("--scale", type=float, default=1, help="a factor for the numbers of records and keys")
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    trees = {"This tree": THIS_TREE}
    if given.earlier is not None:
        trees = {"Earlier release": given.earlier.resolve(), **trees}

    print_row("CPU time, peak memory", *trees)
    print("|---" * (1 + len(trees)) + "|")
    with tempfile.TemporaryDirectory() as folder:
        checkouts = [
            Checkout(tree, Path(folder, str(number)), given.rounds)
            for number, tree in enumerate(trees.values())
        ]
        measure_services(checkouts, given.scale)
        measure_store(checkouts, given.scale)


if __name__ == "__main__":
    main()
