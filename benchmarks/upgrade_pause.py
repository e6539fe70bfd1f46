"""Measures the longest wait of steady keyed callers while a rolling restart deploys incompatible code.

    python -m benchmarks.upgrade_pause [--megabytes 0 50] [--rounds 3]

Three members run a service with a declared state, which each new version migrates. A member is stopped with SIGTERM
and started as a new process, and the next one follows as soon as it is ready. Four threads call a command through a
FailoverChannel, which gives each call an idempotency key.
"""

import argparse
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from importlib import import_module
from pathlib import Path
from typing import Any

import grpc

from paxos_rsm.grpcio import FailoverChannel
from paxos_rsm.testing.local.cluster import LocalCluster, LocalServer, server_command

CALLERS = 4
THINK_S = 0.01
"""Seconds between two calls of one caller."""
STEADY_CALLS = 100
"""Calls that show that the service runs, before and after an upgrade."""
TIMEOUT_S = 300
RECORD_BYTES = 1000
FILL_RECORDS = 1000
"""Records that one command adds."""
SERVING = b"\x08\x01"
OPTIONS = [
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 200),
]
PROTO = """
syntax = "proto3";
package tally;
service Tally {
  rpc Fill(Number) returns (Number);
  rpc Count(Number) returns (Number);
}
message Number { uint64 value = 1; uint32 version = 2; }
"""
CODE = f"""
import os
from paxos_rsm.grpcio import ServiceMachine
from tally_pb2 import Number
from tally_pb2_grpc import TallyServicer

VERSION = int(os.environ["TALLY_VERSION"])

def swap_case(state):
    state["records"] = {{key: text.swapcase() for key, text in state["records"].items()}}
    return state

class Tally(ServiceMachine, TallyServicer):
    code_version = oldest_compatible_version = VERSION
    if VERSION > 1:
        migrations = {{VERSION: swap_case}}
    records: dict[str, str] = {{}}
    count: int = 0

    def Fill(self, request, context):
        for number in range(len(self.records), len(self.records) + request.value):
            self.records[str(number)] = str(number).ljust({RECORD_BYTES}, "x")
        return Number()

    def Count(self, request, context):
        self.count += 1
        return Number(value=self.count, version=VERSION)
"""


class Callers:
    """Calls the command from several threads until :meth:`stop`, and records each outcome."""

    def __init__(self, stub: Any, request: Any) -> None:
        self.answers: list[Any] = []
        self.waits_s: list[float] = []
        self.errors: list[grpc.RpcError] = []
        self._stopped = threading.Event()
        self._threads = [threading.Thread(target=self._call, args=(stub, request)) for _ in range(CALLERS)]
        for thread in self._threads:
            thread.start()

    def _call(self, stub: Any, request: Any) -> None:
        while not self._stopped.wait(THINK_S):
            began = time.monotonic()
            try:
                self.answers.append(stub.Count(request, timeout=TIMEOUT_S))
            except grpc.RpcError as error:
                self.errors.append(error)
            self.waits_s.append(time.monotonic() - began)

    def has_steady_answers(self, version: int) -> bool:
        latest = self.answers[-STEADY_CALLS:]
        return len(latest) == STEADY_CALLS and all(each.version == version for each in latest)

    def stop(self) -> None:
        self._stopped.set()
        for thread in self._threads:
            thread.join()


def is_ready(server: LocalServer) -> bool:
    with grpc.insecure_channel(server.endpoint, OPTIONS) as channel, suppress(grpc.RpcError):
        check: Any = channel.unary_unary("/grpc.health.v1.Health/Check")
        return bool(check(b"", timeout=5) == SERVING)
    return False


def upgrade(cluster: LocalCluster, callers: Callers, version: int) -> float:
    """Deploys a version. Returns the longest wait of a call, in seconds."""
    cluster.wait_until(lambda: callers.has_steady_answers(version - 1), "steady calls", TIMEOUT_S)
    first = len(callers.waits_s)
    for server in cluster:
        server.terminate(TIMEOUT_S)
        server.environment["TALLY_VERSION"] = str(version)
        server.start()
        while not is_ready(server):
            if not server.running:
                sys.exit(f"{server.name} has stopped:\n{server.log()[-2000:]}")
            time.sleep(0.05)
    cluster.wait_until(lambda: callers.has_steady_answers(version), "calls of the new code", TIMEOUT_S)
    return max(callers.waits_s[first:])


def measure(megabytes: float, rounds: int) -> str:
    number = import_module("tally_pb2").Number
    cluster = LocalCluster(
        3, machine="tally:Tally", command=server_command(), environment={"TALLY_VERSION": "1"}
    )
    with cluster, ExitStack() as stack:
        channels = [stack.enter_context(grpc.insecure_channel(each.endpoint, OPTIONS)) for each in cluster]
        stub = import_module("tally_pb2_grpc").TallyStub(FailoverChannel(channels))
        records = int(megabytes * 1e6 / RECORD_BYTES)
        for filled in range(0, records, FILL_RECORDS):
            stub.Fill(number(value=min(FILL_RECORDS, records - filled)), timeout=TIMEOUT_S)
        callers = Callers(stub, number())
        try:
            waits_s = [upgrade(cluster, callers, version) for version in range(2, 2 + rounds)]
        finally:
            callers.stop()
    counts = sorted(each.value for each in callers.answers)
    if not callers.errors and counts != list(range(1, len(counts) + 1)):
        sys.exit("a command was lost or executed twice")
    return (
        f"{megabytes:g} MB: longest wait {max(waits_s):.1f} s, median round {statistics.median(waits_s):.1f} s, "
        f"{len(counts)} calls, {len(callers.errors)} errors"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the pause of a rolling upgrade.")
    parser.add_argument("--megabytes", type=float, nargs="+", default=[0, 50], help="sizes of the state")
    parser.add_argument("--rounds", type=int, default=3, help="upgrades for each size")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "tally.proto").write_text(PROTO)
        Path(folder, "tally.py").write_text(CODE)
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", "--grpc_python_out=."]
        subprocess.run([*protoc, "tally.proto"], cwd=folder, check=True)
        sys.path.insert(0, folder)
        for megabytes in given.megabytes:
            print(measure(megabytes, given.rounds), flush=True)


if __name__ == "__main__":
    main()
