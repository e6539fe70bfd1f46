"""Compares the tasks of a service on three members with those of Celery on one Redis. Needs ``redis-server``.

    python -m benchmarks.tasks [--tasks 5000] [--rounds 3] [--pending 100 200000] [--failing 20000]

A task only appends its delay to a file, so the figures show the overhead of each system. Each runs with its default
concurrency, and with 32. Celery's default is one process per core, and it also runs with threads. It acknowledges a
task after its run, as we do, but its Redis writes nothing to disk.

- A *backlog* is scheduled beforehand, and the rate counts from the first task to the last.
- A task *with a result* schedules a command, or stores a value in Celery's backend.
- *Sent and run* includes one request for each task, from one Python client. Celery's client waits for each.
- The *delay* runs from before the request to the start of the task, with one task at a time.

The next table is the rate of commands that each move one pending call, with 64 in flight. The last one is the memory
of the members over tasks that leave 100 kB in a reference cycle. Every second one fails in its first attempt.
"""

import argparse
import asyncio
import os
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from importlib import import_module
from pathlib import Path
from random import Random
from statistics import median
from typing import Any, Protocol

from benchmarks.peers.stores import ROOT
from benchmarks.peers.table import significant
from benchmarks.run import cpu_s
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.testing import PortHolder
from paxos_rsm.testing.local.cluster import LocalCluster

IN_FLIGHT = 64
MEMORY_SAMPLES = 10
FILL_CALLS = 5000
"""Calls that one command schedules."""
DELAYS = 100
LINE_BYTES = 12
TIMEOUT_S = 300

PROTO = """
syntax = "proto3";
package jobs;
service Jobs {
  rpc Send(Job) returns (Job);
  rpc Postpone(Job) returns (Job);
  rpc Download(Job) returns (Job);
}
message Job { double sent = 1; int32 first = 2; int32 count = 3; bool has_result = 4; double at = 5; }
"""
WORK = """
import os, time
FILE = os.open(os.path.join(os.path.dirname(__file__), "done"), os.O_WRONLY | os.O_APPEND | os.O_CREAT)

def work(sent):
    os.write(FILE, b"%11.6f\\n" % (time.time() - sent))
"""
SERVICE = """
import os, time
from jobs_pb2_grpc import JobsServicer
from paxos_rsm.grpcio import ServiceMachine, TaskCall, scheduled, task
from work import work

class Jobs(ServiceMachine, JobsServicer):
    results: int = 0

    def Send(self, job, context):
        for _ in range(job.count):
            self.run.schedule(job.sent, job.has_result, after=job.at - time.time())
        return job

    def Postpone(self, job, context):
        for number in range(job.first, job.first + job.count):
            self.record.schedule(number, after=3600, key=number)
        return job

    def Download(self, job, context):
        for number in range(job.count):
            self.download.schedule(job.sent, number)
        return job

    @task(timeout=60, backoff=[0.01])
    def download(self, call: TaskCall, sent: float, number: int):
        response = {"body": b"x" * 100_000}
        response["request"] = response
        if number % 2 and call.attempt == 1:
            raise (ConnectionError if number % 4 == 1 else TypeError)("it has failed")
        work(sent)

    @task(timeout=60, concurrency=int(os.environ["CONCURRENCY"]))
    def run(self, call: TaskCall, sent: float, has_result: bool):
        work(sent)
        if has_result:
            self.record.schedule(1)

    @scheduled
    def record(self, result: int):
        self.results += result
"""
CELERY_APP = """
import os
from celery import Celery
from work import work

app = Celery(broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])
app.conf.task_acks_late = True

@app.task(name="plain", ignore_result=True)
def plain(sent):
    work(sent)

@app.task(name="with_result")
def with_result(sent):
    work(sent)
    return 1
"""


class TaskSystem(Protocol):
    def send(self, count: int) -> None:
        """Sends one request for each task."""

    def backlog(self, count: int, has_result: bool) -> None:
        """No task begins until all are stored."""


class DoneTasks:
    """Reads the file to which each task appends its delay."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / "done"
        self._path.write_bytes(b"")

    def wait_for(self, count: int) -> float:
        """Returns the time at which the file had that many lines."""
        end = time.monotonic() + TIMEOUT_S
        while self._path.stat().st_size < count * LINE_BYTES:
            if time.monotonic() > end:
                raise RuntimeError(f"fewer than {count} tasks have run")
            time.sleep(0.002)
        return time.monotonic()

    def delays_s(self) -> list[float]:
        return [float(line) for line in self._path.read_text().split()]


class OurTasks:
    def __init__(self, cluster: LocalCluster, runner: asyncio.Runner) -> None:
        self.cluster = cluster
        self._runner = runner
        self._channel = runner.run(
            self._connect(str(cluster[cluster.wait_for_leader(everyone=True)].endpoint))
        )

    async def _connect(self, endpoint: str) -> Channel:
        return Channel(endpoint)

    def call_all(self, method: str, jobs: Iterable[dict[str, Any]], in_flight: int = IN_FLIGHT) -> None:
        new_job, waiting = import_module("jobs_pb2").Job, iter(jobs)

        async def call_each() -> None:
            for fields in waiting:
                request = new_job(sent=time.time(), **fields).SerializeToString()
                await self._channel.unary(f"/jobs.Jobs/{method}", request, timeout_s=TIMEOUT_S)

        async def call_together() -> None:
            await asyncio.gather(*(call_each() for _ in range(in_flight)))

        self._runner.run(call_together())

    def send(self, count: int) -> None:
        self.call_all("Send", [{"count": 1}] * count, min(count, IN_FLIGHT))

    def backlog(self, count: int, has_result: bool) -> None:
        at = time.time() + 0.5 + count / 10_000
        self.call_all("Send", [{"count": count, "has_result": has_result, "at": at}])

    def close(self) -> None:
        self._runner.run(self._channel.close())


@contextmanager
def our_tasks(folder: Path, concurrency: int = 8, **options: Any) -> Iterator[OurTasks]:
    environment = {"PYTHONPATH": os.pathsep.join(map(str, [folder, ROOT])), "CONCURRENCY": str(concurrency)}
    with (
        LocalCluster(3, machine="jobs:Jobs", environment=environment, **options) as cluster,
        asyncio.Runner() as runner,
    ):
        ours = OurTasks(cluster, runner)
        yield ours
        ours.close()


class CeleryTasks:
    def __init__(self, app: Any) -> None:
        self._app = app

    def send(self, count: int, name: str = "plain") -> None:
        for _ in range(count):
            self._app.send_task(name, [time.time()], ignore_result=name == "plain")

    def backlog(self, count: int, has_result: bool) -> None:
        self._app.control.cancel_consumer("celery", reply=True, limit=1, timeout=TIMEOUT_S)
        self.send(count, "with_result" if has_result else "plain")
        self._app.control.add_consumer("celery")


@contextmanager
def running(command: list[str], **options: Any) -> Iterator[None]:
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, **options) as process:
        try:
            yield
        finally:
            process.terminate()


@contextmanager
def celery_tasks(folder: Path, pool_flags: list[str]) -> Iterator[CeleryTasks]:
    with PortHolder() as ports, ExitStack() as stack:
        (port,) = ports.take(1)
        url = f"redis://127.0.0.1:{port}"
        stack.enter_context(
            running(["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""])
        )
        worker = [
            sys.executable,
            "-m",
            "celery",
            "-A",
            "celery_app",
            "worker",
            "--without-mingle",
            *pool_flags,
        ]
        stack.enter_context(running(worker, cwd=folder, env=os.environ | {"REDIS_URL": url}))
        app = stack.enter_context(import_module("celery").Celery(broker=url, backend=url))
        yield CeleryTasks(app)


def backlog_rate(system: TaskSystem, done: DoneTasks, count: int, has_result: bool) -> float:
    system.backlog(count, has_result)
    began = done.wait_for(1)
    return count / (done.wait_for(count) - began)


def sending_rate(system: TaskSystem, done: DoneTasks, count: int) -> float:
    began = time.monotonic()
    system.send(count)
    return count / (done.wait_for(count) - began)


def median_delay_ms(system: TaskSystem, done: DoneTasks, count: int) -> float:
    for number in range(min(count, DELAYS)):
        system.send(1)
        done.wait_for(number + 1)
        time.sleep(0.01)
    return 1000 * median(done.delays_s())


LOADS: dict[str, Callable[[TaskSystem, DoneTasks, int], float]] = {
    "a backlog, tasks/s": partial(backlog_rate, has_result=False),
    "a backlog with results, tasks/s": partial(backlog_rate, has_result=True),
    "sent and run, tasks/s": sending_rate,
    "median delay, ms": median_delay_ms,
}
SYSTEMS: dict[str, Callable[[Path], AbstractContextManager[TaskSystem]]] = {
    "three members, default": our_tasks,
    "three members, 32": partial(our_tasks, concurrency=32),
    "Celery, default": partial(celery_tasks, pool_flags=[]),
    "Celery, 32 processes": partial(celery_tasks, pool_flags=["--concurrency", "32"]),
    "Celery, 8 threads": partial(celery_tasks, pool_flags=["--pool", "threads", "--concurrency", "8"]),
    "Celery, 32 threads": partial(celery_tasks, pool_flags=["--pool", "threads", "--concurrency", "32"]),
}


def compare(folder: Path, count: int, rounds: int, names: list[str]) -> None:
    figures: defaultdict[tuple[str, str], list[float]] = defaultdict(list)
    for _ in range(rounds):
        for name in names:
            with SYSTEMS[name](folder) as system:
                sending_rate(system, DoneTasks(folder), min(count, DELAYS))  # until all has started
                for load, measure in LOADS.items():
                    figures[load, name].append(measure(system, DoneTasks(folder), count))
    print(f"| | {' | '.join(names)} |\n|{'---|' * (len(names) + 1)}")
    for load in LOADS:
        print(f"| {load} | {' | '.join(significant(median(figures[load, name])) for name in names)} |")


def print_command_cost(folder: Path, pending: int, count: int) -> None:
    with our_tasks(folder) as ours:
        fills = [
            {"first": first, "count": min(FILL_CALLS, pending - first)}
            for first in range(0, pending, FILL_CALLS)
        ]
        ours.call_all("Postpone", fills, in_flight=1)
        rnd, rates, costs_us = Random(1), [], []
        for _ in range(5):
            began, began_cpu_s = time.monotonic(), sum(cpu_s(each.pid) for each in ours.cluster)
            ours.call_all("Postpone", ({"first": rnd.randrange(pending), "count": 1} for _ in range(count)))
            rates.append(count / (time.monotonic() - began))
            costs_us.append(1e6 * (sum(cpu_s(each.pid) for each in ours.cluster) - began_cpu_s) / count)
    print(f"| {pending:,} | {significant(median(rates))} | {significant(median(costs_us))} |", flush=True)


def print_memory(folder: Path, count: int) -> None:
    done, step = DoneTasks(folder), count // MEMORY_SAMPLES
    print("\n| tasks, of which half fail | MB of the leader | MB of a follower |\n|---|---|---|")
    # A member keeps the log in memory until a snapshot. With the default of 64 MiB, that would look like a leak.
    with our_tasks(folder, options={"snapshot-log-bytes": 1 << 20}) as ours:
        leader = ours.cluster[ours.cluster.wait_for_leader()]
        follower = next(each for each in ours.cluster if each is not leader)
        for total in range(step, count + 1, step):
            ours.call_all("Download", [{"count": step}])
            done.wait_for(total)
            print(f"| {total:,} | {memory_mb(leader.pid)} | {memory_mb(follower.pid)} |", flush=True)


def memory_mb(pid: int | None) -> int:
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") // 10**6


def generate(folder: Path) -> None:
    for name, text in {
        "jobs.proto": PROTO,
        "work.py": WORK,
        "jobs.py": SERVICE,
        "celery_app.py": CELERY_APP,
    }.items():
        (folder / name).write_text(text)
    flags = ["-I.", "--python_out=.", "--grpc_python_out=."]
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *flags, "jobs.proto"], cwd=folder, check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--tasks", type=int, default=5000, help="tasks or commands in each measurement")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--pending", type=int, nargs="*", default=[100, 200_000])
    parser.add_argument("--failing", type=int, default=20_000, help="tasks for the memory, or 0")
    parser.add_argument("--systems", nargs="*", choices=SYSTEMS, default=list(SYSTEMS))
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        generate(folder)
        sys.path.insert(0, name)
        if options.systems:
            compare(folder, options.tasks, options.rounds, options.systems)
        if options.pending:
            print("\n| pending calls | commands/s | CPU µs of all members per command |\n|---|---|---|")
        for pending in options.pending:
            print_command_cost(folder, pending, options.tasks)
        if options.failing:
            print_memory(folder, options.failing)


if __name__ == "__main__":
    main()
