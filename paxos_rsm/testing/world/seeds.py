"""Runs each seed in a separate operating-system process, as many at a time as there are processors.

So seeds share nothing, neither global variables nor resources that killed processes have not released.
"""

import gc
import json
import os
import select
import sys
import time
import traceback
import warnings
from collections import deque
from collections.abc import Callable, Generator, Iterable, Mapping
from contextlib import closing
from dataclasses import asdict, field, replace
from math import ceil, inf

from paxos_rsm.errors import ConfigError, PaxosRsmError
from paxos_rsm.ground.structs import frozen

TIMEOUT_S = 3_600.0


class ProgramFailed(PaxosRsmError, AssertionError):
    """A simulated program has failed. The message has the seed, the reason, and the events before the failure."""


@frozen
class Run:
    """The parameters that determine everything in a run."""

    seed: int
    faults: tuple[str, ...] = ()
    """The kinds of faults that may happen."""
    faults_end_s: float = inf
    """Simulated seconds after which no fault starts."""
    timeout_s: float = TIMEOUT_S
    """Maximum simulated seconds for the program."""
    program: str = "program"
    """The name of the program, for messages."""

    def before(self, failure: "Failure") -> "Run":
        """Returns the same run up to its failure, without faults that had not happened by then."""
        last_s = max(failure.faults.values(), default=0.0)
        return replace(
            self,
            faults=tuple(kind for kind in self.faults if kind in failure.faults),
            faults_end_s=min(self.faults_end_s, ceil(10 * last_s) / 10) if self.faults_end_s < inf else inf,
        )


@frozen
class Failure:
    error: str
    """Identifies the kind of failure. Runs that fail in the same way have the same one."""
    message: str
    faults: Mapping[str, float] = field(default_factory=dict)
    """The kinds of faults that happened, with the simulated time of their last start."""


Play = Callable[[Run], Failure | None]


def first_failure(
    play: Play, runs: Iterable[Run], *, error: str = "", deadline: float = inf
) -> tuple[Run, Failure] | None:
    """Returns the first run, in order, that fails. With ``error``, only failures of that kind count.

    Returns None if there is none, or if ``time.monotonic()`` reaches the deadline.
    """
    with closing(_outcomes(play, runs, deadline)) as outcomes:
        for run, failure in outcomes:
            if failure is not None and error in ("", failure.error):
                return run, failure
    return None


def _outcomes(play: Play, runs: Iterable[Run], deadline: float) -> Generator[tuple[Run, Failure | None]]:
    if not hasattr(os, "fork"):
        raise ConfigError("programs can only be simulated on Linux and macOS: this system has no fork")
    at_once = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    running: deque[tuple[Run, int, int]] = deque()
    waiting = deque(runs)
    try:
        while (running or waiting) and time.monotonic() < deadline:
            while waiting and len(running) < at_once:
                running.append(_start(play, waiting.popleft()))
            run, pid, pipe = running[0]
            left_s = None if deadline == inf else max(0.0, deadline - time.monotonic())
            if not select.select([pipe], [], [], left_s)[0]:
                return
            with open(pipe, encoding="utf-8", closefd=False) as file:
                said = file.read()
            running.popleft()
            os.close(pipe)
            code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
            if code:
                yield (
                    run,
                    Failure(f"exit {code}", f"seed {run.seed}: its process ended with exit code {code}"),
                )
            else:
                yield run, Failure(**json.loads(said)) if said else None
    finally:
        for _, pid, pipe in running:
            os.close(pipe)
            os.kill(pid, 9)
            os.waitpid(pid, 0)


def _start(play: Play, run: Run) -> tuple[Run, int, int]:
    pipe, ours = os.pipe()
    sys.stdout.flush()
    sys.stderr.flush()
    with warnings.catch_warnings():
        # Python warns because the child lacks the parent's threads. It uses nothing that they may have locked.
        warnings.simplefilter("ignore", DeprecationWarning)
        collects, pid = gc.isenabled(), -1
        gc.disable()  # also in the child, which must not collect garbage from before the fork
        try:
            pid = os.fork()
        finally:
            if pid and collects:
                gc.enable()
    if pid:
        os.close(ours)
        return run, pid, pipe
    code = 1
    try:
        os.close(pipe)
        with open(ours, "w", encoding="utf-8") as file:
            try:
                failure = play(run)
            except BaseException as error:
                failure = Failure(type(error).__name__, "".join(traceback.format_exception(error)))
            if failure is not None:
                json.dump(asdict(failure), file)
        sys.stdout.flush()
        sys.stderr.flush()
        code = 0
    finally:
        os._exit(code)
