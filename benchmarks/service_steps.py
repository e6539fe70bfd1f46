"""Measures the CPU time of a service's calls within one process, beside another checkout.

    python -m benchmarks.service_steps [--beside ../paxos-0.13.0] [--records 100000] [--rounds 9]

Each checkout has a process with that many records and a set of as many texts. They take turns, and the table has the
least time of each. The processes use only names that 0.13.0 has too.
"""

import argparse
import gc
import json
import logging
import os
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack
from importlib import import_module
from itertools import count
from pathlib import Path

PROTO = """
syntax = "proto3";
package steps;
service Shop {
  rpc Fill(Order) returns (Order);
  rpc Add(Order) returns (Order);
  rpc Transfer(Order) returns (Order);
  rpc Balance(Order) returns (Order) { option idempotency_level = NO_SIDE_EFFECTS; }
  rpc Total(Order) returns (Order) { option idempotency_level = NO_SIDE_EFFECTS; }
  rpc Raise(Order) returns (Order);
  rpc Test(Order) returns (Order);
  rpc Pop(Order) returns (Order);
  rpc Loop(Order) returns (Order);
}
message Order { string source = 1; string target = 2; int64 cents = 3; }
message Call { string path = 101; bytes request = 102; }
"""
CODE = """
from dataclasses import dataclass
import grpc
from paxos_rsm.grpcio import ServiceMachine
from steps_pb2 import Order
from steps_pb2_grpc import ShopServicer

@dataclass
class Account:
    owner: str
    cents: int

class Shop(ServiceMachine, ShopServicer):
    accounts: dict[str, Account] = {}
    names: set[str] = set()
    calls: int = 0

    def Fill(self, request, context):
        self.accounts = {str(number): Account("ann", 10**9) for number in range(request.cents)}
        self.names = set(self.accounts)
        return request

    def Add(self, request, context):
        self.calls += 1
        return request

    def account(self, name, context):
        if name not in self.accounts:
            context.abort(grpc.StatusCode.NOT_FOUND, "no such account")
        return self.accounts[name]

    def Transfer(self, request, context):
        source = self.account(request.source, context)
        if source.cents < request.cents:
            context.abort(grpc.StatusCode.FAILED_PRECONDITION, f"{request.source} has too little money")
        source.cents -= request.cents
        self.account(request.target, context).cents += request.cents
        return Order(source=request.source, cents=source.cents)

    def Balance(self, request, context):
        return Order(cents=self.accounts[request.source].cents)

    def Total(self, request, context):
        return Order(cents=sum(each.cents for each in self.accounts.values()))

    def Raise(self, request, context):
        for each in self.accounts.values():
            each.cents += 1
        return request

    def Test(self, request, context):
        return Order(cents=int(request.source in self.names))

    def Pop(self, request, context):
        self.names.add(self.names.pop())
        return request

    def Loop(self, request, context):
        return Order(cents=sum(len(each) for each in self.names))
"""
QUICK, SLOW = 100, 1
QUICK_ROUNDS = 20
"""A quick case has this many times the rounds. Some short rounds stay undisturbed even on a busy machine."""
CASES = {
    "a command that adds 1": ("Add", "1", "2", QUICK),
    "a transfer": ("Transfer", "1", "2", QUICK),
    "a query of one record": ("Balance", "1", "2", QUICK),
    "a query of all records": ("Total", "1", "2", SLOW),
    "a command that changes all records": ("Raise", "1", "2", SLOW),
    "an abort before a change": ("Transfer", "nobody", "2", QUICK),
    "a test of the set": ("Test", "1", "2", QUICK),
    "a pop from the set": ("Pop", "1", "2", SLOW),
    "a loop over the set": ("Loop", "1", "2", SLOW),
    "an abort after a change": ("Transfer", "1", "nobody", SLOW),
}
"""The method, the source, the target, and the number of calls in a round."""
QUERIES = ("Balance", "Total")


def serve(records: int) -> None:
    """Reads the name of a case from each line, and answers with the microseconds of one call."""
    from paxos_rsm.machines.base import CLOCK, Position, Timeout

    logging.disable()
    gc.set_threshold(20_000, 10, 100_000)  # as in a server
    messages, machine, slots = import_module("steps_pb2"), import_module("steps").Shop(), count(2)

    def command(method: str, **fields: object) -> bytes:
        request = messages.Order(**fields).SerializeToString()
        return bytes(messages.Call(path=f"/steps.Shop/{method}", request=request).SerializeToString())

    notice = [Timeout(CLOCK, round(1000 * time.time())), *machine.announcements(machine.versions, None)]
    machine.time_out(notice, Position(1, 0))
    machine.apply(command("Fill", cents=records), Position(next(slots), 0))
    snapshot = list(machine.snapshot())
    for line in sys.stdin:
        method, source, target, calls = CASES[json.loads(line)]
        if target == "nobody":
            machine.restore(snapshot)  # so that the undo repeats no commands
        call = command(method, source=source, target=target, cents=1)
        places = [Position(next(slots), 0) for _ in range(calls)]
        began = time.thread_time()
        if method in QUERIES:
            for _ in places:
                machine.query(call)
        else:
            for at in places:
                machine.apply(call, at)
        print(1e6 * (time.thread_time() - began) / calls, flush=True)


def compare(checkouts: list[Path], folder: str, records: int, rounds: int) -> None:
    least: dict[str, list[float]] = defaultdict(lambda: [float("inf")] * len(checkouts))
    with ExitStack() as stack:
        workers = []
        for checkout in checkouts:
            environment = os.environ | {"PYTHONPATH": os.pathsep.join([str(checkout), folder])}
            words = [sys.executable, "-P", __file__, "--serve", "--records", str(records)]
            pipe = subprocess.PIPE
            workers.append(
                stack.enter_context(subprocess.Popen(words, env=environment, stdin=pipe, stdout=pipe))
            )
        for case in CASES:
            for _ in range(rounds * QUICK_ROUNDS if CASES[case][-1] == QUICK else rounds):
                for index, worker in enumerate(workers):
                    if worker.stdin is None or worker.stdout is None:
                        raise RuntimeError("a worker has no pipes")
                    worker.stdin.write(json.dumps(case).encode() + b"\n")
                    worker.stdin.flush()
                    least[case][index] = min(least[case][index], float(worker.stdout.readline()))
    print(
        f"| CPU time, µs | {' | '.join(each.name for each in checkouts)} |\n|{'---|' * (len(checkouts) + 1)}"
    )
    for case, figures in least.items():
        print(f"| {case} | {' | '.join(f'{each:,.1f}' for each in figures)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--beside", type=Path, help="another checkout, whose dependencies are installed here")
    parser.add_argument("--records", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--serve", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve:
        serve(options.records)
        return
    checkouts = [Path(__file__).resolve().parents[1]]
    if options.beside:
        checkouts.insert(0, options.beside.resolve())
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "steps.proto").write_text(PROTO)
        Path(folder, "steps.py").write_text(CODE)
        flags = ["-I.", "--python_out=.", "--grpc_python_out=.", "steps.proto"]
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *flags], cwd=folder, check=True)
        compare(checkouts, folder, options.records, options.rounds)


if __name__ == "__main__":
    main()
