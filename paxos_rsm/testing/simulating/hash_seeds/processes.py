"""Starts processes with a given hash seed and date, and runs jobs in them."""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from typing import IO, cast

from paxos_rsm.errors import ConfigError
from paxos_rsm.testing.engine.another_day import OFFSET_S
from paxos_rsm.testing.engine.runner import cores
from paxos_rsm.testing.simulating.hash_seeds import worker
from paxos_rsm.testing.simulating.hash_seeds.job import Replay, ReplayReply
from paxos_rsm.util.interpreter import import_path, python

ERROR_LINES = 12
"""Number of lines at the end of a failed process's output that the error shows."""
HASH_SEEDS = 2**32
"""Number of values that PYTHONHASHSEED can have."""
HASH_SEEDS_TRIED = 4
"""Number of other hash seeds that :func:`find_cause` tries. Each reorders a set of two with a chance of one half."""


@dataclass(frozen=True)
class OtherProcess:
    """The settings in which another process may differ from this one."""

    hash_seed: int
    clock_offset_s: int = 0


def run_processes(job: Replay, processes: Sequence[OtherProcess]) -> list[ReplayReply]:
    """Runs a job in new processes, at most one per core at a time. Raises ConfigError if a process fails."""
    replies: list[ReplayReply] = []
    at_once = cores()
    for start in range(0, len(processes), at_once):
        with workers(processes[start : start + at_once]) as run:
            replies += run(job)
    return replies


@contextmanager
def workers(processes: Sequence[OtherProcess]) -> Iterator[Callable[[Replay], list[ReplayReply]]]:
    """Starts processes, and yields a function that runs a job in all of them at once and returns their replies.

    The function can be called repeatedly. It raises ConfigError if a process fails.
    """
    with ExitStack() as stack:
        running: list[_WorkerProcess] = []
        for settings in processes:
            output = stack.enter_context(tempfile.TemporaryFile("w+", encoding="utf-8", errors="replace"))
            running.append(stack.enter_context(closing(_WorkerProcess(settings, output))))

        def run(job: Replay) -> list[ReplayReply]:
            line = job.text()
            for process in running:
                process.send(line)
            return [process.receive(job) for process in running]

        yield run


def find_cause(
    run: Callable[[Sequence[OtherProcess]], Sequence[object]], hash_seed: int
) -> tuple[OtherProcess, OtherProcess] | None:
    """Returns two processes that differ in their outcome and in only one setting, which is therefore the cause.

    ``run`` returns the outcome of each given process. The result is None if no setting explains a difference.
    """
    base = OtherProcess(hash_seed)
    on_another_day = OtherProcess(hash_seed, OFFSET_S)
    reseeded = [OtherProcess((hash_seed + n) % HASH_SEEDS) for n in range(1, 1 + HASH_SEEDS_TRIED)]
    of_base, of_twin, of_another_day, *of_reseeded = run([base, base, on_another_day, *reseeded])
    if of_base != of_twin:
        return None  # even equal settings give different outcomes
    for process, outcome in zip(reseeded, of_reseeded, strict=True):
        if outcome != of_base:
            return base, process
    if of_another_day != of_base:
        return base, on_another_day
    return None


class _WorkerProcess:
    """A process that runs ``worker.main``. It answers each line that it gets with one line, unless it has ended."""

    def __init__(self, settings: OtherProcess, output: IO[str]) -> None:
        """``output`` is a file for everything that the process prints."""
        self._output = output
        # With -P, a file in the working directory cannot shadow a module that the worker imports. The user's code
        # then gets the import path of this process.
        path = [os.path.abspath(each) for each in sys.path]
        code = (
            f"import sys; from {worker.__name__} import main; "
            f"sys.path[:] = {path!a}; main({settings.clock_offset_s})"
        )
        self._process = subprocess.Popen(
            [python(), "-P", "-c", code],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=output,
            encoding="utf-8",
            env={**os.environ, "PYTHONHASHSEED": str(settings.hash_seed), "PYTHONPATH": import_path()},
        )
        self._jobs = cast("IO[str]", self._process.stdin)
        self._replies = cast("IO[str]", self._process.stdout)

    def send(self, line: str) -> None:
        with suppress(BrokenPipeError):  # the process has ended, and receive reports why
            self._jobs.write(f"{line}\n")
            self._jobs.flush()

    def receive(self, job: Replay) -> ReplayReply:
        """Waits for the reply to a job. If the process has ended, raises ConfigError with its last output."""
        line = self._replies.readline()
        if not line:
            raise self._exit_error(job)
        reply: ReplayReply = json.loads(line)
        return reply

    def _exit_error(self, job: Replay) -> ConfigError:
        exit_code = self._process.wait()
        self._output.seek(0)
        last_lines = self._output.read().splitlines()[-ERROR_LINES:]
        output = "\n".join(f"  {line}" for line in last_lines)
        return ConfigError(
            f"a new process could not run {job.machine.module}:{job.machine.qualname} with "
            f"{job.workload.module}:{job.workload.qualname} (exit code {exit_code}); make sure that it can import "
            f"both, or skip this check with hash_seeds=():\n{output}"
        )

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        for pipe in (self._jobs, self._replies):
            with suppress(OSError):
                pipe.close()
