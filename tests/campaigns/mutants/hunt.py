"""Plays seeds of the simulator with one planted bug until a seed fails, or runs the tests that the bug names.

    python -m tests.campaigns.mutants.hunt NAME SEEDS... [--like OTHER] [--events N]

SEEDS are numbers or ranges, such as ``77 1-50``. ``none`` for NAME plants nothing. It prints one JSON object: the seed
that failed or null, the failure, the number of played seeds, and the seconds. ``--like`` plays them in the way that
finds another bug.

It needs a separate process, because a bug can only be planted before the product is imported. If the planted code
uses a name that does not exist, the catalogue is wrong, and there is no result. A seed also fails if the bug breaks
the simulator itself, or if the run does not end.
"""

import argparse
import gc
import json
import os
import re
import signal
import subprocess
import sys
import time
from contextlib import contextmanager, redirect_stdout
from dataclasses import asdict, dataclass
from pathlib import Path
from types import MappingProxyType

import pytest

from tests.campaigns.mutants.catalogue import MUTANTS
from tests.campaigns.mutants.mutant import plant

NOTHING = "none"
"""Name for a run without a bug."""

SEED_SECONDS_MAX = 60
"""Processor time after which a seed counts as endless. Normal ones take a fraction of a second."""

OTHER_HASHES = "4711"

MAKEFILE = Path(__file__).resolve().parents[3] / "Makefile"


@dataclass(frozen=True)
class Found:
    """The result of a hunt."""

    seed: int | None
    failure: str
    seeds: int
    seconds: float


class BrokenMutant(Exception):
    """The planted code cannot run."""


MISTAKES = re.compile(
    r"\b(NameError|ImportError|UnboundLocalError|AttributeError: (?!'NoneType')|a scenario has no parameter)"
)
"""Errors of planted code or a world that uses names which do not exist. No check of the simulator raises them."""


def checked(failure):
    """Returns ``failure``. Raises BrokenMutant if no check has raised it."""
    if MISTAKES.search(failure):
        raise BrokenMutant(failure)
    return failure


class _Endless(BaseException):
    """No Exception, so that no handler in the product or the simulator catches it."""


def _ring(number, frame):
    raise _Endless


def in_time(play, *given):
    """Returns the result of ``play``: the failure in one line, or an empty string, and the hash of all events.

    An exception is a failure, and so is a run that does not end.
    """
    signal.signal(signal.SIGPROF, _ring)
    signal.setitimer(signal.ITIMER_PROF, SEED_SECONDS_MAX)
    try:
        return play(*given)
    except _Endless:
        return f"the seed did not come to an end within {SEED_SECONDS_MAX} s", ""
    except Exception as error:
        return f"{type(error).__name__}: {error}".splitlines()[0], ""
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)


def play_core(seed):
    """Plays one seed of the protocol's fuzz."""
    from tests.unit.paxos import fuzz

    fuzz.play(seed)
    return "", ""


def play(seed, events, world=MappingProxyType({})):
    """Plays one seed of the simulator."""
    from paxos_rsm.testing.protocol_sim import run_seed

    result = run_seed(seed, events=events, changes=world)
    return result.failure.message.splitlines()[0] if result.failure else "", result.trace_hash


def play_program(name, seed):
    """Plays one seed of a whole program. Returns the failure, or an empty string."""
    from tests.campaigns import worlds

    failures = worlds.play([name], [seed]).failures
    return failures[0][1].headline if failures else ""


class _Failures:
    """A pytest plugin that keeps what failed."""

    def __init__(self):
        self.first = ""

    def pytest_runtest_logreport(self, report):
        if report.failed and not self.first:
            crash = getattr(report.longrepr, "reprcrash", None)
            why = crash.message.splitlines()[0] if crash is not None else "no reason"
            self.first = f"{report.nodeid.rpartition('::')[2]}: {why}"


def run_tests(tests, fast):
    """Runs tests. Returns the first failure, or an empty string. Raises BrokenMutant if they cannot run.

    ``fast``: runs only those that `make test` runs.
    """
    failures = _Failures()
    # Rewritten assertions would replace the finder that plants the bug.
    options = ["-q", "-x", "-n", "0", "-p", "no:cacheprovider", "--assert=plain"]
    if fast:
        (markers,) = re.findall(r"^FAST := (.+)", MAKEFILE.read_text(), re.MULTILINE)
        options += ["-m", markers]
    with redirect_stdout(sys.stderr):
        status = pytest.main([*options, *tests], plugins=[failures])
    if status == pytest.ExitCode.NO_TESTS_COLLECTED and fast:
        raise BrokenMutant(f"`make test` does not run {', '.join(tests)}")
    if status not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        raise BrokenMutant(f"pytest ended with {status!r}")
    return failures.first


@contextmanager
def _twin(given):
    """Starts a second process that plays the same seeds with other hashes. Yields the hash of each trace."""
    command = [sys.executable, "-m", "tests.campaigns.mutants.hunt", given.name, *given.seeds]
    environment = {**os.environ, "PYTHONHASHSEED": OTHER_HASHES}
    with subprocess.Popen(
        [*command, "--traces", "--events", str(given.events)],
        env=environment,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield (line.strip() for line in process.stdout or ())
        finally:
            process.kill()


@contextmanager
def _player(way, given):
    """Yields a function that plays a seed in the way that finds the bug ``way``, and returns the failure."""
    if way.tests:
        yield lambda seed: run_tests(way.tests, way.fast)
    elif way.program:
        yield lambda seed: play_program(way.program, seed)
    elif way.core:
        yield lambda seed: in_time(play_core, seed)[0]
    elif not way.hash_seeds:
        yield lambda seed: in_time(play, seed, given.events, dict(way.world))[0]
    else:
        with _twin(given) as others:

            def play_both(seed):
                failure, trace = in_time(play, seed, given.events)
                if not failure and next(others, "") != trace:
                    failure = "the same seed is played differently under another PYTHONHASHSEED"
                return failure

            yield play_both


def _seeds(given):
    for each in given.seeds:
        first, _, last = each.partition("-")
        yield from range(int(first), int(last or first) + 1)


def _hunt(way, given):
    started = time.monotonic()
    played = 0
    with _player(way, given) as play_seed:
        for seed in _seeds(given):
            failure = play_seed(seed)
            played += 1
            if failure:
                return Found(seed, checked(failure), played, time.monotonic() - started)
            if way.tests:
                break  # they would only be repeated
    return Found(None, "", played, time.monotonic() - started)


def main(arguments):
    """Runs the command line. Returns the exit status."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.campaigns.mutants.hunt", description="Hunts one planted bug."
    )
    parser.add_argument("name")
    parser.add_argument("seeds", nargs="+")
    parser.add_argument("--like", help="play in the way that finds this bug")
    parser.add_argument("--events", type=int, default=3000)
    parser.add_argument("--traces", action="store_true", help="only print the hash of the trace of each seed")
    given = parser.parse_args(arguments)
    mutants = {mutant.name: mutant for mutant in MUTANTS}
    gc.set_threshold(50_000)  # with Python's default, the collector takes a tenth of the time
    if given.name != NOTHING:
        plant(mutants[given.name])
    if given.traces:
        for seed in _seeds(given):
            sys.stdout.write(in_time(play, seed, given.events)[1] + "\n")
            sys.stdout.flush()
        return 0
    found = _hunt(mutants[given.like or given.name], given)
    sys.stdout.write(json.dumps(asdict(found)) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
