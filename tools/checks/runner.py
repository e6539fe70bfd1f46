"""Runs pieces in their lanes, and judges how each has ended."""

import fcntl
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from tools.checks.observer import VARIABLE as OPENED_FILE
from tools.checks.piece import Lane, Piece
from tools.checks.record import Outcome, Result
from tools.checks.tree import ROOT, Tree
from tools.pythons import Interpreter, installed_pythons, this_python

LOGS = Path("build/checks")
BACKGROUND_PIECES = 2
"""Maximum number of pieces in the background at once."""
STOP_S = 20
"""Seconds that an interrupted piece has to stop its servers."""
TAIL_LINES = 30
NARROWING = re.compile(
    r"MAKE\w+|MFLAGS|\w+_(ARGS|EXAMPLES|SEED)|(PYTEST|PAXOS_RSM|HYPOTHESIS)_\w+|PYTHON(OPTIMIZE|PATH)"
    r"|WORLD_SECONDS|CRASH_IMAGES|ETCD_STORES|ACCESS_CALLS|TEST_PYTHONS"
)
"""Environment variables that could make a piece run only in part. Pieces do not inherit them."""
SKIPPED = re.compile(r"^SKIPPED \[\d+\] (.*)", re.MULTILINE)
"""A line of pytest's summary, with the place of the test and the reason."""
COLOUR = re.compile(r"\x1b\[[\d;]*m")
EXPECTED_SKIPS = re.compile(
    r"test_newer_syntax\.py.*: needs Python 3\."  # `newest` runs them
    r"|: only in the long form"  # CI or `make nightly` runs them
    r"|: RangeStream needs etcd 3\.7"  # a comparison with a release that Debian lacks
    r"|: no seed is pinned"
    r"|: each version of Python has its own bytecode"  # `test` runs it on 3.11
)
NEEDS_CPYTHONS_TESTS = re.compile(r"test_(cpython_protocols|cpython_locks|lookalikes)\.py")
"""Files that a piece with another Python may skip, because conda-forge's builds lack CPython's own tests."""

Report = Callable[[Piece, Result, str], None]
"""Gets a piece when it begins and ends, its result so far, and what the user should know if it has not passed."""


class Job:
    """A running piece. It has its own session, which gives it a priority and lets one signal stop it."""

    def __init__(self, piece: Piece, seed: int, python: Interpreter, logs: Path, lock: int) -> None:
        self.piece, self._seed, self._python = piece, seed, python
        self._log = logs / f"{piece.name.replace('/', '-')}.log"
        self._opened = ROOT / self._log.with_suffix(".opened")
        self._opened.parent.mkdir(parents=True, exist_ok=True)
        self._opened.write_text("")
        variables = {"PYTHON": str(python.path), "VENV": os.path.relpath(sys.prefix, ROOT), "SEED": str(seed)}
        environment = {name: value for name, value in os.environ.items() if not NARROWING.fullmatch(name)}
        environment |= {
            **variables,
            "PYTEST_ARGS": "-p tools.checks.observer",
            OPENED_FILE: str(self._opened),
        }
        self._tree, self._began = Tree(), time.monotonic()
        with (ROOT / self._log).open("w") as log:
            print(*map("=".join, variables.items()), f"\n{piece.command}\n", file=log, flush=True)
            self.process = subprocess.Popen(
                [*(("nice", "-n", "19") if piece.lane == "background" else ()), "sh", "-c", piece.command],
                cwd=ROOT,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                pass_fds=[lock],  # if this program is killed, the next run does not start beside the piece
            )
        if piece.lane == "background":
            _lower_session_priority(self.process.pid)

    def conclude(self, status: int, cpu_s: float) -> tuple[Result, str]:
        """Returns the result of the ended process, and a remark if it is no pass."""
        self.process.returncode = status
        seconds = round(time.monotonic() - self._began)
        outcome, remark = self._judge(status)
        read = self._tree.further_inputs(self.piece, os.fsdecode(self._opened.read_bytes()).splitlines())
        if outcome is Outcome.PASSED and Tree().writes_of(self.piece, read) != self._tree.writes_of(
            self.piece, read
        ):
            outcome, remark = Outcome.OUTDATED, "one of its inputs was written while it ran"
        inputs = self._tree.hash_of(self.piece, read)
        result = Result(outcome, self._seed, self._python.release, seconds, round(cpu_s), inputs, read)
        return result, remark and f"{remark}\nseed {self._seed}; the whole output is in {self._log}"

    def _judge(self, status: int) -> tuple[Outcome, str]:
        output = COLOUR.sub("", (ROOT / self._log).read_text("utf-8", "replace"))
        if status != 0:
            outcome = Outcome.INCOMPLETE if status == self.piece.incomplete_status else Outcome.FAILED
            return outcome, "\n".join(line[:300] for line in output.splitlines()[-TAIL_LINES:])
        skips = [each for each in SKIPPED.findall(output) if not EXPECTED_SKIPS.search(each)]
        if self.piece.python:
            skips = [each for each in skips if not NEEDS_CPYTHONS_TESTS.search(each)]
        if skips:
            return Outcome.INCOMPLETE, "\n".join(f"skipped: {each}" for each in skips)
        return Outcome.PASSED, ""

    def send(self, number: int) -> None:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.process.pid, number)


def _lower_session_priority(pid: int) -> None:
    """Linux shares the cores equally between sessions, and applies ``nice`` only within each. See sched(7)."""
    with suppress(OSError):  # the kernel does not group sessions
        while True:
            try:
                Path(f"/proc/{pid}/autogroup").write_text("19")
                return
            except BlockingIOError:  # it allows ten changes per second
                time.sleep(0.1)


def lock_clone() -> int:
    """Returns the descriptor of a lock that keeps other runs out. Ends the program if one has it."""
    (ROOT / LOGS).mkdir(parents=True, exist_ok=True)
    lock = os.open(ROOT / LOGS / "lock", os.O_RDONLY | os.O_CREAT, 0o666)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit(f"checks are already running in this clone; `fuser -v {LOGS}/lock` lists their processes")
    return lock


def may_start(lane: Lane, running: Sequence[Lane]) -> bool:
    if lane == "background":
        return running.count(lane) < BACKGROUND_PIECES
    return set(running) - {"background"} <= {"servers": {"compute"}, "compute": {"servers"}}.get(lane, set())


def run(pieces: Sequence[Piece], seeds: Mapping[str, int], logs: Path, lock: int, report: Report) -> None:
    """Runs the pieces in their order. An exception, such as KeyboardInterrupt, stops the running ones."""
    pythons = {**(installed_pythons() if any(each.python for each in pieces) else {}), "": this_python()}
    waiting, jobs = list[Piece](), dict[int, Job]()
    for piece in pieces:
        if piece.missing or piece.python not in pythons:
            reason = piece.missing or f"needs Python {piece.python}, in PATH or from pyenv"
            report(piece, Result(Outcome.INCOMPLETE, seeds[piece.name]), reason)
        else:
            waiting.append(piece)
    try:
        while waiting or jobs:
            for piece in list(waiting):
                if may_start(piece.lane, [job.piece.lane for job in jobs.values()]):
                    waiting.remove(piece)
                    report(piece, Result(Outcome.UNFINISHED, seeds[piece.name]), "")
                    job = Job(piece, seeds[piece.name], pythons[piece.python], logs, lock)
                    jobs[job.process.pid] = job
            pid, status, usage = os.wait4(-1, 0)
            if ended := jobs.pop(pid, None):
                cpu_s = usage.ru_utime + usage.ru_stime
                report(ended.piece, *ended.conclude(os.waitstatus_to_exitcode(status), cpu_s))
    finally:
        _stop(list(jobs.values()))


def _stop(jobs: Sequence[Job]) -> None:
    try:
        for job in jobs:
            job.send(signal.SIGINT)
        for job in jobs:
            with suppress(subprocess.TimeoutExpired):
                job.process.wait(STOP_S)
    finally:
        for job in jobs:
            job.send(signal.SIGKILL)
