"""Measures how soon ``paxos-rsm dev`` answers a call after its start, and after a save.

    python -m benchmarks.dev_reload [--commands 5000] [--rounds 5]

Each start is in a new folder, so it includes generating the stubs. A save counts until the new code has answered.
"""

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

from paxos_rsm.testing import PortHolder

PROTO = """
syntax = "proto3";
service Seats { rpc Hold(Seat) returns (Seat); rpc Edition(Seat) returns (Seat); }
message Seat { int32 number = 1; }
"""
SERVICER = """
import json
from paxos_rsm.grpcio import ServiceMachine, new_uuid, no_side_effects
from seats_pb2 import Seat
from seats_pb2_grpc import SeatsServicer

class Seats(ServiceMachine, SeatsServicer):
    def __init__(self):
        self.held = {}
    def Hold(self, request, context):
        self.held[str(new_uuid(context))] = request.number
        return Seat(number=len(self.held))
    @no_side_effects
    def Edition(self, request, context):
        return Seat(number=EDITION)
    def dump(self):
        return json.dumps(self.held).encode()
    def load(self, state):
        self.held = json.loads(state)
"""
PAUSE_S = 1.0
"""Seconds before each save. A person needs longer, and the next process imports the server meanwhile."""


def call(port: int, method: str) -> int:
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("POST", f"/Seats/{method}", "{}", {"content-type": "application/json"})
        return int(json.load(connection.getresponse()).get("number", 0))


def wait_for(port: int, edition: int, began: float) -> float:
    """Returns the seconds from ``began`` until that edition of the code has answered."""
    while time.monotonic() < began + 60:
        with suppress(OSError):
            if call(port, "Edition") == edition:
                return time.monotonic() - began
        time.sleep(0.01)
    raise SystemExit("`paxos-rsm dev` does not answer")


def measure(folder: Path, port: int, commands: int) -> list[float]:
    """Returns the seconds for the start, for a save, and for a save after the commands."""

    def save(edition: int) -> float:
        (folder / "seats.py").write_text(SERVICER.replace("EDITION", str(edition)))
        return time.monotonic()

    (folder / "seats.proto").write_text(PROTO)
    began, command = save(1), [sys.executable, "-m", "paxos_rsm", "dev", "seats:Seats", f"--port={port}"]
    with subprocess.Popen(command, cwd=folder, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as dev:
        try:
            times_s = [wait_for(port, 1, began)]
            for edition, count in ((2, 0), (3, commands)):
                for _ in range(count):  # one at a time, so each has its own slot, as the calls of a person do
                    call(port, "Hold")
                time.sleep(PAUSE_S)
                times_s.append(wait_for(port, edition, save(edition)))
            if call(port, "Hold") != commands + 1:
                raise SystemExit("the reload has lost commands")
            return times_s
        finally:
            dev.terminate()


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the start and the reloads of `paxos-rsm dev`.")
    parser.add_argument("--commands", type=int, default=5000)
    parser.add_argument("--rounds", type=int, default=5)
    given, rounds = parser.parse_args(), []
    for _ in range(given.rounds):
        with tempfile.TemporaryDirectory() as folder, PortHolder() as ports:
            rounds.append(measure(Path(folder), ports.take(1)[0], given.commands))
    titles = "the start", "a save", f"a save with {given.commands:,} earlier commands"
    for title, times_s in zip(titles, zip(*rounds, strict=True), strict=True):
        print(
            f"first answer after {title}: median {statistics.median(times_s):.2f} s, longest {max(times_s):.2f} s"
        )


if __name__ == "__main__":
    main()
