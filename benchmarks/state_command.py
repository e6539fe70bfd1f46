"""Measures the time and the peak memory of ``paxos-rsm state``, and counts the elections that it causes.

python -m benchmarks.state_command [--megabytes 10 100]

Three members run a service with a declared state and ``dump_in_child``. One client writes while they send their state.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import grpc
from google.protobuf.wrappers_pb2 import UInt32Value

from paxos_rsm.grpcio import FailoverChannel
from paxos_rsm.testing import LocalCluster

PROTO = """
syntax = "proto3";
service Stock { rpc Add(Count) returns (Count); }
message Count { uint32 value = 1; }
"""
SERVICE = """
from dataclasses import dataclass

from paxos_rsm.grpcio import ServiceMachine
from stock_pb2_grpc import StockServicer


@dataclass
class Product:
    name: str
    cents: int
    {field}: int
    weight: float


def rename(state):
    for product in state["products"].values():
        product["held"] = product.pop("reserved")
    return state


class Stock(ServiceMachine, StockServicer):
    code_version = oldest_compatible_version = {version}
    {migrations}
    dump_in_child = True
    products: dict[str, Product] = dict()

    def Add(self, request, context):
        for n in range(len(self.products), len(self.products) + request.value):
            self.products[f"sku-{{n:07}}"] = Product(f"product {{n:07}}", n % 9973, n % 50, n % 64 / 8)
        return request
"""
RECORD_BYTES = 95
"""The approximate size of one product in the dump."""
RECORDS_PER_CALL = 5000
TIMEOUT_S = 120
COMMAND = (sys.executable, "-m", "paxos_rsm")
CHANNEL_OPTIONS = [("grpc.enable_http_proxy", 0)]

OF_FILES = {
    "dump of a backup": "old.db",
    "--show TEXT": "old.db --machine stock:Stock --show sku-0000007",
    "--show EXPRESSION": "old.db --machine stock:Stock --show len(self.products)",
    "--diff of two backups": "--diff old.db new.db",
    "--diff with the same code": "old.db --diff --machine stock:Stock",
    "--diff with a migration": "old.db --diff --machine stock2:Stock",
}
"""The arguments of each measured command that needs no cluster."""


def write_service(folder: Path) -> None:
    (folder / "stock.proto").write_text(PROTO)
    (folder / "stock.py").write_text(SERVICE.format(version=1, field="reserved", migrations=""))
    (folder / "stock2.py").write_text(
        SERVICE.format(version=2, field="held", migrations="migrations = {2: rename}")
    )
    protoc = ["-m", "grpc_tools.protoc", "-I.", "--python_out=.", "--grpc_python_out=.", "stock.proto"]
    subprocess.run([sys.executable, *protoc], cwd=folder, check=True)


def measure(label: str, arguments: Sequence[str], folder: Path) -> None:
    """Runs ``paxos-rsm state`` once, and prints a row of the table."""
    began_at = time.perf_counter()
    with tempfile.TemporaryFile("w+") as errors:
        line = [*COMMAND, "state", *arguments]
        process = subprocess.Popen(line, cwd=folder, stdout=subprocess.DEVNULL, stderr=errors)
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        elapsed_s = time.perf_counter() - began_at
        if process.returncode not in (0, 6):
            errors.seek(0)
            sys.exit(f"{label} has exited with {process.returncode}: {errors.read()}")
    peak_bytes = usage.ru_maxrss if sys.platform == "darwin" else usage.ru_maxrss * 1024
    cpu_s = usage.ru_utime + usage.ru_stime
    print(f"| {label} | {elapsed_s:.1f} s | {cpu_s:.1f} s | {peak_bytes >> 20} MiB |", flush=True)


class Writer:
    """Calls the service through any member."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._channels = [grpc.insecure_channel(each, CHANNEL_OPTIONS) for each in cluster.endpoints]
        failover = FailoverChannel(self._channels)
        self._add = failover.unary_unary("/Stock/Add", UInt32Value.SerializeToString, UInt32Value.FromString)
        self.slowest_s = 0.0

    def close(self) -> None:
        for channel in self._channels:
            channel.close()

    def add(self, records: int) -> None:
        self._add(UInt32Value(value=records), timeout=TIMEOUT_S)

    @contextmanager
    def timing_calls(self) -> Iterator[None]:
        """Sends 50 empty commands a second in this block, and notes the slowest one."""
        finished = threading.Event()

        def write() -> None:
            while not finished.wait(0.02):
                began_at = time.perf_counter()
                self.add(0)
                self.slowest_s = max(self.slowest_s, time.perf_counter() - began_at)

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            finished.set()
            thread.join()


def highest_round(cluster: LocalCluster) -> int:
    """Each election raises the round of the ballot by at least 1."""
    return max(status.ballot.round for status in cluster.statuses().values())


def measure_size(megabytes: float, folder: Path) -> None:
    environment = {"PYTHONPATH": os.pathsep.join([str(folder), *sys.path])}
    with LocalCluster(3, machine="stock:Stock", environment=environment) as cluster:
        endpoints = ["--endpoints", ",".join(cluster.endpoints)]
        writer = Writer(cluster)

        def save(name: str) -> None:
            line = [*COMMAND, "snapshot", "save", name, *endpoints]
            subprocess.run(line, cwd=folder, stdout=subprocess.DEVNULL, check=True)

        records = round(megabytes * 1e6 / RECORD_BYTES)
        for done in range(0, records, RECORDS_PER_CALL):
            writer.add(min(RECORDS_PER_CALL, records - done))
        save("old.db")
        writer.add(1)
        save("new.db")

        print(f"\n{records:,} records, {(folder / 'old.db').stat().st_size / 1e6:.1f} MB\n")
        print("| `paxos-rsm state` | Time | CPU time | Peak memory |\n|---|---|---|---|")
        round_before = highest_round(cluster)
        with writer.timing_calls():
            measure("dump of the cluster", endpoints, folder)
        elections = highest_round(cluster) - round_before
        slowest_s = writer.slowest_s
        measure("--diff of three members", ["--diff", *endpoints], folder)
        writer.close()
        cluster.kill()  # a last snapshot would only take time
    for label, arguments in OF_FILES.items():
        measure(label, arguments.split(), folder)
    print(f"\nduring the dump of the cluster: {elections} elections, slowest call {slowest_s * 1000:.0f} ms")


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures paxos-rsm state on large states.")
    parser.add_argument("--megabytes", type=float, nargs="+", default=[10, 100], help="sizes of the dump")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        write_service(Path(folder))
        for megabytes in given.megabytes:
            measure_size(megabytes, Path(folder))


if __name__ == "__main__":
    main()
