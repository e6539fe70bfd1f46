"""Runs the tests that CI leaves out, with new seeds, and ends with one table of their results::

    make nightly                          # all parts
    make nightly PARTS='sim mutants'      # these parts
    make nightly PARTS=sim SEED=4711      # with the seed of an earlier run

The exit status is 1 if a part has failed. A part that needs a missing program is listed as not run, with the reason.
"""

import argparse
import os
import re
import secrets
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from tools.pythons import other_pythons

ROOT = Path(__file__).resolve().parent.parent
SEEDS_MAX = 1_000_000_000
SKIPPED = re.compile(r"SKIPPED \[(\d+)\] \S+ (.*)")
"""A line of pytest's summary: the number of skipped tests, their place, and the reason."""
PASSED = re.compile(r"\b\d+ passed\b")
CHAOS_LACKS_TOOLS = 4
"""Exit status of ``paxos-rsm chaos`` and of the trial if they had to leave out faults."""


class Outcome(StrEnum):
    PASSED = "passed"
    FAILED = "FAILED"
    NOT_RUN = "not run"


@dataclass(frozen=True)
class Part:
    name: str
    command: Sequence[str]
    missing: str = ""
    """Why the part cannot run on this machine. Empty if it can."""
    incomplete_status: int | None = None
    """Exit status with which the command says that this machine let it run only in part."""


@dataclass(frozen=True)
class PartResult:
    name: str
    outcome: Outcome
    seconds: float = 0.0
    remark: str = ""


def all_parts(seed: int) -> Iterator[Part]:
    """Yields the parts in their order. Each is a target of the Makefile."""

    def part(name: str, *arguments: str, missing: str = "", incomplete_status: int | None = None) -> Part:
        return Part(name, ("make", "--no-print-directory", *arguments), missing, incomplete_status)

    yield part("sim", "sim", f"SIM_ARGS=--first {seed}")
    yield part("worlds", "worlds", f"WORLDS_ARGS={seed}-{seed + 19}")
    yield part("exhaustive", "exhaustive")
    yield part("fuzz", "fuzz", f"FUZZ_ARGS=--seed {seed}")
    yield part("model", "model", "HYPOTHESIS_PROFILE=explore", f"PYTEST_ARGS=--hypothesis-seed {seed}")
    yield part("mutants", "mutants")
    # Not through make, which hides the exit status.
    yield Part(
        "chaos",
        (sys.executable, "-m", "paxos_rsm", "chaos", "--seed", str(seed)),
        "" if sys.platform == "linux" else "needs Linux",
        CHAOS_LACKS_TOOLS,
    )
    yield Part(
        "trial",
        (sys.executable, "-m", "tests.campaigns.trial", "--seed", str(seed)),
        "" if sys.platform == "linux" else "needs Linux",
        CHAOS_LACKS_TOOLS,
    )
    yield part("previous", "test-previous")
    yield part("ageing", "ageing", missing="" if sys.platform == "linux" else "needs Linux")
    yield part("long", "test-long-servers")
    yield part("benchmarks", "test-benchmarks")
    yield part("interop", "test-interop")
    has_api_server = shutil.which(os.environ.get("KUBE_APISERVER") or "kube-apiserver")
    yield part("kubernetes", "test-kubernetes", missing="" if has_api_server else "needs KUBE_APISERVER=path")
    yield part("windows", "test-windows", missing=missing_for_windows())
    yield part("browser", "test-browser")
    yield part("lowest", "test-lowest")
    yield part("pythons", "test-pythons", missing="" if other_pythons() else "needs another Python in PATH")


def missing_for_windows() -> str:
    if not shutil.which("wine"):
        return "needs wine"
    return (
        "" if os.path.isfile(os.environ.get("WINDOWS_PYTHON", "")) else "needs WINDOWS_PYTHON=path/python.exe"
    )


def run(part: Part) -> PartResult:
    """Runs a part, and passes its output on."""
    if part.missing:
        return PartResult(part.name, Outcome.NOT_RUN, remark=part.missing)
    print(f"\n== {part.name}: {shlex.join(part.command)}", flush=True)
    began = time.monotonic()
    skipped, reasons, has_passed_tests = 0, dict[str, None](), False
    with subprocess.Popen(
        part.command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace"
    ) as process:
        for line in process.stdout or ():
            print(line, end="", flush=True)
            if found := SKIPPED.match(line):
                skipped += int(found[1])
                reasons[found[2]] = None
            has_passed_tests = has_passed_tests or PASSED.search(line) is not None
    seconds = time.monotonic() - began
    if process.returncode == part.incomplete_status:
        return PartResult(part.name, Outcome.NOT_RUN, seconds, "ran only in part; its output says why")
    if process.returncode != 0:
        return PartResult(part.name, Outcome.FAILED, seconds, f"repeat: {shlex.join(part.command)}")
    if not skipped:
        return PartResult(part.name, Outcome.PASSED, seconds)
    outcome = Outcome.PASSED if has_passed_tests else Outcome.NOT_RUN
    return PartResult(part.name, outcome, seconds, f"{skipped} skipped: {'; '.join(reasons)}")


def run_all(parts: Sequence[Part], chosen: Sequence[str]) -> int:
    """Runs the chosen parts, or all if none is chosen, and prints the table. Returns the exit status."""
    results = [
        run(part)
        if part.name in chosen or not chosen
        else PartResult(part.name, Outcome.NOT_RUN, 0, "not chosen")
        for part in parts
    ]
    print(f"\n{'part':<12}{'result':<9}{'seconds':>7}  remark")
    for each in results:
        print(f"{each.name:<12}{each.outcome:<9}{each.seconds:>7.0f}  {each.remark}".rstrip())
    return int(any(each.outcome is Outcome.FAILED for each in results))


def main() -> int:
    parser = argparse.ArgumentParser(prog="make nightly", description="Runs the tests that CI leaves out.")
    parser.add_argument("parts", nargs="*", metavar="PART", help="only these parts")
    parser.add_argument("--seed", type=int, default=secrets.randbelow(SEEDS_MAX), help="default: a new one")
    given = parser.parse_args()
    chosen = " ".join(given.parts).replace(",", " ").split()
    parts = list(all_parts(given.seed))
    names = [part.name for part in parts]
    if unknown := [name for name in chosen if name not in names]:
        parser.error(f"there is no part {unknown[0]!r}; choose from: {' '.join(names)}")
    print(f"SEED={given.seed}", flush=True)
    return run_all(parts, chosen)


if __name__ == "__main__":
    sys.exit(main())
