"""Simulates runs in forked processes, and returns their results in order.

A run of a program replaces functions in all modules, so it needs a process for itself. Runs of members can share one.
"""

import gc
import json
import os
import select
import signal
import sys
import time
import traceback
import warnings
from collections import Counter, deque
from collections.abc import Callable, Generator, Iterable, Sequence
from dataclasses import asdict, fields
from itertools import islice
from math import inf
from typing import Any, Generic, NoReturn, Protocol, TypeVar

from paxos_rsm.errors import ConfigError
from paxos_rsm.testing.engine.failure import SimFailure, SimResult

READ_BYTES = 1 << 16


class Seeded(Protocol):
    @property
    def seed(self) -> int: ...


R = TypeVar("R", bound=Seeded)
Simulate = Callable[[R], SimResult]


def cores() -> int:
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def results(
    simulate: Simulate[R], runs: Iterable[R], *, jobs: int, per_process: int = 1, deadline: float = inf
) -> Generator[tuple[R, SimResult]]:
    """Yields each run with its result, until ``time.monotonic()`` reaches the deadline.

    Up to ``jobs`` processes work at once. Closing the generator kills them. A run has failed if its process dies or
    ``simulate`` raises, except for ConfigError, which is raised here. Without ``fork``, this process does the work.
    """
    waiting = iter(runs)
    if not hasattr(os, "fork"):
        yield from ((run, simulate(run)) for run in waiting if time.monotonic() < deadline)
        return
    children: deque[_Child[R]] = deque()
    try:
        while (left_s := deadline - time.monotonic()) > 0:
            if children and children[0].has_ended:
                yield from children.popleft().results()
                continue
            busy = [child for child in children if not child.has_ended]
            if len(busy) < jobs and (batch := list(islice(waiting, per_process))):
                children.append(_Child(simulate, batch))
            elif busy:
                for child in select.select(busy, [], [], None if left_s == inf else left_s)[0]:
                    child.read()
            else:
                return
    finally:
        for child in children:
            child.kill()


class _Child(Generic[R]):
    """A forked process that simulates some runs, and writes each result to a pipe as a line of JSON."""

    def __init__(self, simulate: Simulate[R], runs: Sequence[R]) -> None:
        self._runs = runs
        self._written = bytearray()
        self._exit_code: int | None = None
        self._pipe, write_end = os.pipe()
        self._pid = _fork()
        if not self._pid:
            os.close(self._pipe)
            _simulate_and_exit(simulate, runs, write_end)
        os.close(write_end)

    @property
    def has_ended(self) -> bool:
        return self._exit_code is not None

    def fileno(self) -> int:
        return self._pipe

    def read(self) -> None:
        data = os.read(self._pipe, READ_BYTES)
        self._written += data
        if not data:
            self._reap()

    def kill(self) -> None:
        if not self.has_ended:
            os.kill(self._pid, signal.SIGKILL)
            self._reap()

    def _reap(self) -> None:
        self._exit_code = os.waitstatus_to_exitcode(os.waitpid(self._pid, 0)[1])
        os.close(self._pipe)

    def results(self) -> Generator[tuple[R, SimResult]]:
        """Yields each run with its result. Runs for which the ended process wrote nothing have failed."""
        lines = self._written.split(b"\n")[:-1]
        for run, line in zip(self._runs, lines, strict=False):
            yield run, _from_json(json.loads(line))
        for run in self._runs[len(lines) :]:
            code = self._exit_code
            yield run, _failed(run, f"exit {code}", f"its process ended with exit code {code}")


def _fork() -> int:
    """Forks a child in which automatic garbage collection is disabled. Returns the result of ``os.fork``.

    Garbage from before the fork may wait for a thread that the child lacks. Besides, a run of members makes few
    reference cycles, and the collector would take a tenth of its time.
    """
    sys.stdout.flush()
    sys.stderr.flush()
    was_enabled, pid = gc.isenabled(), -1
    gc.disable()
    try:
        with warnings.catch_warnings():
            # Python warns because the child lacks the parent's threads. It uses nothing that they may have locked.
            warnings.simplefilter("ignore", DeprecationWarning)
            pid = os.fork()
    finally:
        if pid and was_enabled:
            gc.enable()
    return pid


def _simulate_and_exit(simulate: Simulate[R], runs: Sequence[R], pipe: int) -> NoReturn:
    """The main function of a child: writes the result or the error of each run to the pipe, and exits."""
    code = 1
    try:
        with open(pipe, "w", buffering=1, encoding="utf-8") as file:
            for run in runs:
                try:
                    content = _to_json(simulate(run))
                except ConfigError as error:
                    content = {"refused": str(error)}
                except BaseException as error:
                    lines = "".join(traceback.format_exception(error))
                    content = _to_json(_failed(run, type(error).__name__, f"{error!r}\n{lines}"))
                file.write(json.dumps(content) + "\n")
        sys.stdout.flush()
        sys.stderr.flush()
        code = 0
    finally:
        os._exit(code)


def _failed(run: Seeded, rule: str, why: str) -> SimResult:
    return SimResult(run.seed, failure=SimFailure(rule, f"failed: {why}"))


def _to_json(result: SimResult) -> dict[str, Any]:
    content = {each.name: getattr(result, each.name) for each in fields(result)}
    return content | {"failure": result.failure and asdict(result.failure)}


def _from_json(content: dict[str, Any]) -> SimResult:
    if "refused" in content:
        raise ConfigError(content["refused"])
    content["failure"] = content["failure"] and SimFailure(**content["failure"])
    content["fired"] = Counter(content["fired"])
    return SimResult(**content)
