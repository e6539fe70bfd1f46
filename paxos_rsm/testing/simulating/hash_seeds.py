"""Executes the same commands in other processes, with other values of PYTHONHASHSEED and on other days.

The iteration order of a set depends on the hashes of its strings and bytes, which each process seeds differently. Tests
in one process cannot find a machine that depends on it. So new processes import the machine by name and execute the
commands of every seed. They also simulate the first seeds completely, which shows whether the workload is
deterministic.
"""

import base64
import contextlib
import importlib
import importlib.util
import io
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import IO, Any

from paxos_rsm.errors import ConfigError
from paxos_rsm.lab.engine.another_day import OFFSET_S, another_day
from paxos_rsm.lab.engine.runner import cores
from paxos_rsm.machines.base import Position
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.server.bootstrap.machine_loading import as_machine
from paxos_rsm.testing.breach import short
from paxos_rsm.testing.simulating.contract import LoggedCommand, with_notice
from paxos_rsm.testing.simulating.optional_checks import DrivenMachine, expire_all
from paxos_rsm.util.interpreter import import_path, python

ERROR_LINES = 12
HASH_SEEDS = 2**32
HASH_SEEDS_TRIED = 4
"""Number of other hash seeds tried to find the cause. In half of them, two elements of a set have the same order."""


@dataclass(frozen=True)
class Reference:
    """The name by which another process can import a class or function."""

    module: str
    file: str
    qualname: str

    @classmethod
    def of(cls, target: Any, what: str) -> "Reference":
        """Returns the reference of an object. Raises ConfigError if a new process could not import it."""
        module = getattr(target, "__module__", None)
        qualname = getattr(target, "__qualname__", None)
        why = ""
        if not isinstance(module, str) or not isinstance(qualname, str):
            why = f"it is {short(target)}, an object that exists only in this process"
        elif module == "__main__":
            why = f"{qualname} is defined in __main__, the program that was started"
        elif "<" in qualname:
            why = f"{qualname} is defined inside a function, or is a lambda"
        elif cls._find(sys.modules.get(module), qualname) is not target:
            why = f"{module}:{qualname} is another object"
        if why:
            raise ConfigError(
                f"the {what} cannot be run under another PYTHONHASHSEED: {why}. The simulation would miss errors that "
                "depend on the order of sets. Define it as a class or function at the top level of a module that a "
                "new process can import, or skip this check with hash_seeds=()"
            )
        return cls(str(module), getattr(sys.modules[str(module)], "__file__", None) or "", str(qualname))

    @staticmethod
    def _find(module: Any, qualname: str) -> Any:
        value = module
        for name in qualname.split("."):
            value = getattr(value, name, None)
        return value

    def load(self) -> Any:
        """Imports the object, by file if its module cannot be imported by name."""
        try:
            module = importlib.import_module(self.module)
        except ModuleNotFoundError:
            spec = importlib.util.spec_from_file_location(self.module, self.file) if self.file else None
            if spec is None or spec.loader is None:
                raise
            module = importlib.util.module_from_spec(spec)
            sys.modules[self.module] = module
            spec.loader.exec_module(module)
        return self._find(module, self.qualname)


Answer = list[str]
"""The answer to a command, as text and as a hash, and the digest after it."""
ANSWER_TEXT_MAX = 5_000
"""Maximum characters of that text. A report shows the part where two of them differ."""


def answer(result: bytes, digest: bytes, command: bytes = b"") -> Answer:
    return [
        short(result, command, ANSWER_TEXT_MAX),
        blake2b(result, digest_size=16).hexdigest(),
        digest.hex(),
    ]


@dataclass(frozen=True)
class ExecutedCommands:
    """The commands of a seed in the order of the log, with the answers in this process."""

    seed: int
    commands: Sequence[LoggedCommand]
    answers: Sequence[Answer]
    trace_hash: str = ""
    """Hash of everything that happened in the simulation. Empty if the commands were not simulated."""

    @property
    def is_simulated(self) -> bool:
        """Whether a simulated cluster executed the commands. If not, they were drawn for single machines."""
        return bool(self.trace_hash)


@dataclass(frozen=True)
class OtherProcess:
    hash_seed: int
    clock_offset_s: int = 0


@dataclass
class Replay:
    """Work for every process: execute the commands of ``executed``, and simulate the seeds in ``whole`` again."""

    machine: Reference
    workload: Reference
    events: int
    changes: Mapping[str, Any]
    executed: Sequence[ExecutedCommands]
    whole: Sequence[int] = ()
    examples: Sequence[str] = ()

    def text(self) -> str:
        """Returns the job as JSON. Raises ConfigError if JSON cannot represent the changes."""
        document = {
            "machine": vars(self.machine),
            "workload": vars(self.workload),
            "events": self.events,
            "changes": dict(self.changes),
            "whole": list(self.whole),
            "examples": list(self.examples),
            "executed": [[command_to_json(command) for command in each.commands] for each in self.executed],
        }
        try:
            return json.dumps(document)
        except TypeError as error:
            raise ConfigError(
                f"the argument `changes` or the workload has a value that other processes cannot get ({error}): use "
                "numbers, strings and lists, or skip this check with hash_seeds=()"
            ) from None


def command_to_json(command: LoggedCommand) -> list[Any]:
    return [command.at.slot, command.at.index, base64.b64encode(command.data).decode("ascii")]


def command_from_json(row: list[Any]) -> LoggedCommand:
    return LoggedCommand(Position(row[0], row[1]), base64.b64decode(row[2]))


def run_processes(job: Replay, processes: Sequence[OtherProcess]) -> list[dict[str, Any]]:
    """Runs a job in new processes, one at a time for each core. Raises ConfigError like :func:`workers`."""
    results: list[dict[str, Any]] = []
    at_once = cores()
    for start in range(0, len(processes), at_once):
        with workers(processes[start : start + at_once]) as run:
            results += run(job)
    return results


@contextlib.contextmanager
def workers(processes: Sequence[OtherProcess]) -> Iterator[Callable[[Replay], list[dict[str, Any]]]]:
    """Starts processes, and yields a function that runs a job in each of them and returns the results of :func:`_work`.

    It can be called repeatedly, and raises ConfigError if a process fails.
    """
    with contextlib.ExitStack() as stack:
        started = [stack.enter_context(_started(each)) for each in processes]

        def run(job: Replay) -> list[dict[str, Any]]:
            text = job.text()
            for process, _ in started:
                if process.stdin is not None:
                    with contextlib.suppress(BrokenPipeError):  # the process has ended: _result reports why
                        process.stdin.write(f"{text}\n")
                        process.stdin.flush()
            return [_result(job, *each) for each in started]

        yield run


@contextlib.contextmanager
def _started(process: OtherProcess) -> Iterator[tuple[subprocess.Popen[str], IO[str]]]:
    """Yields a new process and the file with its error messages."""
    with tempfile.TemporaryFile("w+", encoding="utf-8", errors="replace") as errors:
        # The working directory gets its place in the path only after our own imports.
        path = list(map(os.path.abspath, sys.path))
        code = (
            f"import sys; from {__name__} import main; sys.path[:] = {path!a}; main({process.clock_offset_s})"
        )
        started = subprocess.Popen(
            [python(), "-P", "-c", code],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=errors,
            encoding="utf-8",
            env={**os.environ, "PYTHONHASHSEED": str(process.hash_seed), "PYTHONPATH": import_path()},
        )
        try:
            yield started, errors
        finally:
            started.kill()
            started.wait()
            for pipe in (started.stdin, started.stdout):
                if pipe is not None:
                    with contextlib.suppress(OSError):
                        pipe.close()


def _result(job: Replay, process: subprocess.Popen[str], errors: IO[str]) -> dict[str, Any]:
    """Reads the result of a job from a process. If the process has ended, raises ConfigError with its last output."""
    reply = process.stdout.readline() if process.stdout is not None else ""
    if not reply:
        code = process.wait()
        errors.seek(0)
        lines = errors.read().splitlines()[-ERROR_LINES:]
        raise ConfigError(
            f"a new process could not run {job.machine.module}:{job.machine.qualname} with "
            f"{job.workload.module}:{job.workload.qualname} (exit code {code}); make sure that it can import both, "
            "or skip this check with hash_seeds=():\n" + "\n".join(f"  {line}" for line in lines)
        )
    result: dict[str, Any] = json.loads(reply)
    return result


def find_cause(
    run: Callable[[Sequence[OtherProcess]], Sequence[Any]], hash_seed: int
) -> tuple[OtherProcess, OtherProcess] | None:
    """Looks for two processes with different outcomes and only one different setting, which is the cause.

    ``run`` returns the outcome of each given process.
    """
    base, moved = OtherProcess(hash_seed), OtherProcess(hash_seed, OFFSET_S)
    others = [OtherProcess((hash_seed + n) % HASH_SEEDS) for n in range(1, 1 + HASH_SEEDS_TRIED)]
    first, again, on_another_day, *hashed = run([base, base, moved, *others])
    if first == again:
        for other, outcome in zip(others, hashed, strict=True):
            if outcome != first:
                return base, other
        if on_another_day != first:
            return base, moved
    return None


def first_difference(one: Sequence[Answer], other: Sequence[Answer]) -> int | None:
    """Returns the number of the first command with different answers or digests, or None."""
    for number in range(max(len(one), len(other))):
        if number >= min(len(one), len(other)) or one[number][1:] != other[number][1:]:
            return number
    return None


def main(clock_offset_s: int) -> None:
    """Executes the jobs that arrive on standard input, and writes their results to standard output.

    The user's code must not disturb this protocol, so it gets an empty input, and its output goes to standard error.
    """
    with (
        os.fdopen(os.dup(0), encoding="utf-8") as jobs,
        os.fdopen(os.dup(1), "w", encoding="utf-8") as replies,
    ):
        os.dup2(2, 1)
        sys.stdin = io.StringIO()
        moved: contextlib.AbstractContextManager[None] = contextlib.nullcontext()
        if clock_offset_s:
            moved = another_day(clock_offset_s, all_clocks=True)
        with moved:
            for job in jobs:
                replies.write(json.dumps(_work(json.loads(job))) + "\n")
                replies.flush()


def _work(job: dict[str, Any]) -> dict[str, Any]:
    """Returns the answers to the commands, up to an exception, and the results of simulated seeds."""
    machine = Reference(**job["machine"]).load()
    # The module of a workload usually imports the simulator, which takes longer than the commands.
    workload = Reference(**job["workload"]).load() if job["whole"] else None

    def make() -> Any:
        return as_machine(machine())

    return {
        "answers": [answers_of(make, list(map(command_from_json, rows))) for rows in job["executed"]],
        "whole": [_simulate(make, workload, seed, job) for seed in job["whole"]],
    }


def answers_of(make: Callable[[], Any], commands: Sequence[LoggedCommand]) -> list[Answer]:
    """Applies the commands to a new machine, and returns the answers. An exception is the last answer.

    All timers expire before the last digest.
    """
    machine = with_notice(make())
    answers: list[Answer] = []
    for command in commands:
        try:
            result = machine.apply(command.data, command.at)
            if command is commands[-1] and interfaces_of(machine).timed is not None:
                expire_all([DrivenMachine(machine)], command.at)
            answers.append(answer(result, machine.digest(), command.data))
        except Exception as error:
            answers.append([f"{type(error).__name__}: {error}", "raised", ""])
            break
    return answers


def _simulate(make: Callable[[], Any], workload: Any, seed: int, job: Mapping[str, Any]) -> dict[str, Any]:
    """Simulates a seed with and without a cluster. Returns the commands that were drawn, and the trace hash."""
    # Imported late: most processes do not simulate, and start in a quarter of the time without this.
    from paxos_rsm.lab.sim.simulation import Simulation
    from paxos_rsm.testing.simulating.simulated_machine import Subject, maker_of

    new_workload, events, changes = maker_of(workload, job["examples"]), job["events"], job["changes"]
    subject = Subject(make, new_workload())
    simulation = subject.simulation = Simulation(seed, events=events, changes=changes, workload=subject)
    result = simulation.run()
    drawing = Subject(make, new_workload())
    drawing.draw(seed)
    return {
        "trace_hash": result.trace_hash,
        "commands": [command_to_json(each) for each in subject.commands],
        "drawn": [command_to_json(each) for each in drawing.commands],
    }
