"""Measures a read, an edit and a rename in the state of three members. It needs Linux.

    python -m benchmarks.state_edits [--records 100000] [--calls 200] [--rounds 3]

A member's figures are those of the busiest one. A start lasts until the cluster has executed a command. A load alone
runs in a new process, with the garbage collector's settings of a server, and the quickest round counts.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from benchmarks.state_command import COMMAND, PROTO, RECORDS_PER_CALL, TIMEOUT_S, Writer, measure
from paxos_rsm.services.messages.calls import response_of
from paxos_rsm.services.messages.edits import ANY_TAG, EditRequest, encode_edit
from paxos_rsm.testing import LocalCluster

SERVICE = """
from dataclasses import dataclass

from paxos_rsm.grpcio import ServiceMachine
from stock_pb2_grpc import StockServicer


@dataclass
class Job:
    team: str
    {field}: str
    priority: int
    attempts: int
    weight: float
    labels: list[str]


class Stock(ServiceMachine, StockServicer):
    {migrations}
    jobs: dict[str, Job] = dict()

    def Add(self, request, context):
        for n in range(len(self.jobs), len(self.jobs) + request.value):
            self.jobs[f"j{{n}}"] = Job("web", f"make {{n}}", n % 50, 0, n % 64 / 8, ["arm"])
        return request
"""
RELEASES = {
    "the same code": SERVICE.format(field="command", migrations=""),
    "a rename": SERVICE.format(field="script", migrations='migrations = {2: {"Job.command": "script"}}'),
}
TIME_LOAD = """
import gc, resource, time
from pathlib import Path
from paxos_rsm.services.machine.snapshots import snapshot_of_dump
from stock import Stock

machine, snapshot = Stock(), snapshot_of_dump(Path("dump.json").read_bytes(), version=1, time_ms=0)
gc.set_threshold(20_000, 10, 100_000)
began_s = time.process_time()
machine.restore(snapshot)
print(time.process_time() - began_s, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10)
"""


def cpu_s(cluster: LocalCluster) -> list[float]:
    """Returns the CPU time of each member's main thread."""
    return [int(Path(f"/proc/{each.pid}/schedstat").read_text().split()[0]) / 1e9 for each in cluster]


def memory_mib(cluster: LocalCluster, field: str) -> float:
    statuses = [Path(f"/proc/{each.pid}/status").read_text() for each in cluster]
    return max(int(status.partition(f"{field}:")[2].split()[0]) for status in statuses) / 1024


def time_calls(label: str, cluster: LocalCluster, count: int, send: Callable[[int], bytes]) -> None:
    cpu_before, memory_before = cpu_s(cluster), memory_mib(cluster, "VmRSS")
    latencies_ms = []
    for number in range(count):
        began_at = time.perf_counter()
        response_of(send(number))
        latencies_ms.append(1000 * (time.perf_counter() - began_at))
    cpu_ms = (
        1000 * max(after - before for before, after in zip(cpu_before, cpu_s(cluster), strict=True)) / count
    )
    growth_mib = memory_mib(cluster, "VmRSS") - memory_before
    latency = f"{statistics.median(latencies_ms):.1f} ms ({max(latencies_ms):.1f})"
    print(f"| {label} | {latency} | {cpu_ms:.1f} ms | {growth_mib:.1f} MiB |", flush=True)


def measure_edits(cluster: LocalCluster, records: int, count: int, folder: Path) -> None:
    def path(number: int) -> list[str]:
        return ["jobs", f"j{number * 7919 % records}"]

    def edit(number: int) -> bytes:
        return encode_edit(EditRequest(path(number), sets=True, value={"priority": -1 - number}, tag=ANY_TAG))

    with closing(cluster.client(timeout_s=TIMEOUT_S)) as client:
        client.submit(edit(count))  # opens the session
        print("| | Median latency (longest) | CPU time of a member | Its growth in all |\n|---|---|---|---|")
        time_calls(
            "a read", cluster, count, lambda number: client.query(encode_edit(EditRequest(path(number))))
        )
        time_calls("a dry run", cluster, count, lambda number: client.query(edit(number)))
        time_calls("an edit", cluster, count, lambda number: client.submit(edit(number)))
    print("\n| `paxos-rsm state` | Time | CPU time | Peak memory |\n|---|---|---|---|")
    at = ["--endpoints", ",".join(cluster.endpoints), "--at", "jobs.j1"]
    measure("--at", at, folder)
    measure("--at --set", [*at, "--set", json.dumps({"priority": 7}), "--if", ANY_TAG], folder)


def measure_release(label: str, cluster: LocalCluster, rounds: int, folder: Path) -> float:
    """Restarts all members with a release. Returns the CPU time of its load."""
    cluster.terminate(TIMEOUT_S)
    (folder / "stock.py").write_text(RELEASES[label])
    line = [sys.executable, "-B", "-c", TIME_LOAD]
    loads = [subprocess.check_output(line, cwd=folder, text=True).split() for _ in range(rounds)]
    load_s, load_mib = min((float(seconds), mib) for seconds, mib in loads)
    began_at = time.perf_counter()
    cluster.start(timeout_s=TIMEOUT_S)
    with closing(Writer(cluster)) as writer:
        writer.add(0)
    start = f"{time.perf_counter() - began_at:.1f} s"
    member = f"{max(cpu_s(cluster)):.1f} s, {memory_mib(cluster, 'VmHWM'):.0f} MiB"
    print(f"| {label} | {load_s:.2f} s, {load_mib} MiB | {start} | {member} |", flush=True)
    return load_s


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures reads, edits and renames of a declared state.")
    parser.add_argument("--records", type=int, default=100_000)
    parser.add_argument("--calls", type=int, default=200, help="number of reads and of edits")
    parser.add_argument("--rounds", type=int, default=3, help="number of loads with each release")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "stock.proto").write_text(PROTO)
        (folder / "stock.py").write_text(RELEASES["the same code"])
        protoc = ["-m", "grpc_tools.protoc", "-I.", "--python_out=.", "--grpc_python_out=.", "stock.proto"]
        subprocess.run([sys.executable, *protoc], cwd=folder, check=True)
        environment = {"PYTHONPATH": os.pathsep.join([name, *sys.path])}
        with LocalCluster(3, machine="stock:Stock", environment=environment) as cluster:
            with closing(Writer(cluster)) as writer:
                for done in range(0, given.records, RECORDS_PER_CALL):
                    writer.add(min(RECORDS_PER_CALL, given.records - done))
            fetch = [*COMMAND, "state", "--endpoints", ",".join(cluster.endpoints)]
            dump = subprocess.run(fetch, capture_output=True, check=True).stdout
            (folder / "dump.json").write_bytes(dump)
            print(f"{given.records:,} records, {len(dump) / 1e6:.1f} MB\n")
            measure_edits(cluster, given.records, given.calls, folder)
            print("\n| | A load alone | Start of the cluster | A member in that start |\n|---|---|---|---|")
            plain_s, renamed_s = (measure_release(label, cluster, given.rounds, folder) for label in RELEASES)
            cluster.kill()  # a last snapshot would only take time
    print(f"\na rename takes {renamed_s / plain_s:.2f} plain loads")


if __name__ == "__main__":
    main()
