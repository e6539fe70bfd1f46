"""Looks for all planted bugs: ``make mutants``.

    python -m tests.campaigns.mutants [--only NAME]... [--limit SEEDS] [--events N] [--workers N]
                                      [--seeds-file FILE] [--list]

For each bug of the catalogue it runs the tests that the bug names, or plays the simulator's seeds until one fails:
first the seed that found the bug last time, then 1, 2, 3... Then it repeats each of these tests and each failed seed
without a bug. All of them must pass, because otherwise the failures prove nothing. The exit status is 1 if a bug is not
found, or if something fails without a bug.
"""

import argparse
import json
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from pathlib import Path

from tests.campaigns.mutants.catalogue import MUTANTS
from tests.campaigns.mutants.hunt import NOTHING, Found

ROOT = Path(__file__).resolve().parents[3]
SEEDS_MAX = 10_000
EVENTS = 3_000
"""Events of each seed. Shorter runs have too few changes of the leader."""
FAILURE_CHARS = 110
SEEDS_FILE = Path(__file__).with_name("seeds.json")
"""The seed that finds each bug, unless that is 1. It is committed, so that a fresh clone does not search again."""


@dataclass(frozen=True)
class Plan:
    """The limits of a hunt: seeds, and events of each seed."""

    limit: int = SEEDS_MAX
    events: int = EVENTS


def hunt(name, plan, seeds=(), like=""):
    """Plays seeds, or runs tests, with one planted bug in a separate process, in the way that finds ``like``.

    ``seeds`` are numbers or ranges; the default is all seeds of the plan. Raises RuntimeError if the process fails.
    """
    command = [
        sys.executable,
        "-m",
        "tests.campaigns.mutants.hunt",
        name,
        *map(str, seeds or [f"1-{plan.limit}"]),
    ]
    command += ["--like", like or name, "--events", str(plan.events)]
    # Fixed hashes, so that a seed that has found a bug finds it again.
    environment = {**os.environ, "PYTHONHASHSEED": "0"}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)
    try:
        return Found(**json.loads(done.stdout.splitlines()[-1]))
    except (IndexError, ValueError, TypeError):
        raise RuntimeError(
            f"the hunt for {name} ended with {done.returncode} and no verdict: {done.stderr[-2000:]}"
        ) from None


def hunt_all(mutants, plan, workers, last_seeds):
    """Yields the results of all hunts. If a process fails, its result has the reason, and the others continue."""

    def seeds_for(mutant):
        last = last_seeds.get(mutant.name, 0)
        return (last, f"1-{plan.limit}") if 1 < last <= plan.limit else ()

    with ThreadPoolExecutor(workers) as pool:
        running = {pool.submit(hunt, mutant.name, plan, seeds_for(mutant)): mutant for mutant in mutants}
        for future in as_completed(running):
            try:
                yield running[future], future.result()
            except RuntimeError as error:
                yield running[future], Found(None, str(error), 0, 0.0)


def control(finds, plan, workers):
    """Repeats without a bug what has found one. Returns the failures, of which there must be none."""
    ways = {}
    for mutant, found in finds:
        ways.setdefault(mutant.way, (mutant, set()))[1].add(found.seed)
    with ThreadPoolExecutor(workers) as pool:
        parts = [
            (like, pool.submit(hunt, NOTHING, plan, sorted(seeds), like.name))
            for like, seeds in ways.values()
        ]
        return [
            found.failure if like.tests else f"seed {found.seed}: {found.failure}"
            for like, part in parts
            if (found := part.result()).seed is not None
        ]


def _known_seeds(file):
    return json.loads(file.read_text()) if file.exists() else {}


def _remember(file, name, seed):
    """Reads the file again and replaces it at once, because several runs may share it."""
    seeds = _known_seeds(file)
    if seeds.get(name, 1) != seed:
        draft = file.with_suffix(f".{os.getpid()}")
        draft.write_text(json.dumps(seeds | {name: seed}, indent=0, sort_keys=True) + "\n")
        draft.replace(file)


def _row(mutant, found, width):
    seed = "tests" if mutant.tests else found.seed or f"> {found.seeds}"
    what = found.failure[:FAILURE_CHARS] if found.seed is not None else f"NOT FOUND {found.failure}"
    return f"{mutant.name:{width}}  {seed:>7}  {found.seconds:7.1f}  {what}"


def _summary(finds, count, plan, red):
    seeds = [found.seed for mutant, found in finds if not mutant.tests]
    ways = [f"{len(seeds)} within {max(seeds)} seeds of {plan.events} events"] if seeds else []
    if tested := [mutant for mutant, _ in finds if mutant.tests]:
        fast = sum(mutant.fast for mutant in tested)
        ways.append(f"{len(tested)} by named tests ({fast} of them restricted to `make test`)")
    verdict = f"FAILED: {'; '.join(red)}" if red else "the same seeds and tests pass"
    return f"{len(finds)} of {count} found" + (
        f": {', '.join(ways)}. Without a bug, {verdict}." if ways else "."
    )


def _arguments(arguments):
    names = [mutant.name for mutant in MUTANTS]
    parser = argparse.ArgumentParser(
        prog="python -m tests.campaigns.mutants",
        description="Plants each bug of the catalogue and lets the simulator or a test find it.",
    )
    parser.add_argument(
        "--only", action="append", choices=names, metavar="NAME", help="this bug (repeatable)"
    )
    parser.add_argument("--list", action="store_true", help="list the bugs with their descriptions")
    parser.add_argument("--limit", type=int, default=SEEDS_MAX, help="seeds for each bug (%(default)s)")
    parser.add_argument("--events", type=int, default=EVENTS, help="events in each seed (%(default)s)")
    parser.add_argument("--workers", type=int, default=2, help="processes at once (%(default)s)")
    parser.add_argument(
        "--seeds-file",
        type=Path,
        default=SEEDS_FILE,
        help="remembers the seed that found each bug (%(default)s)",
    )
    return parser.parse_args(arguments)


def _tell(line):
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def main(arguments):
    """Runs the command line. Returns the exit status."""
    given = _arguments(arguments)
    mutants = [mutant for mutant in MUTANTS if not given.only or mutant.name in given.only]
    width = max(len(mutant.name) for mutant in mutants)
    if given.list:
        for mutant in mutants:
            _tell(f"{mutant.name:{width}}  {mutant.rule}: {mutant.why}")
        return 0
    plan = Plan(given.limit, given.events)
    started = time.monotonic()
    _tell(f"{'planted bug':{width}}  {'seed':>7}  {'seconds':>7}  found as")
    finds, missed = [], []
    for mutant, found in hunt_all(mutants, plan, given.workers, _known_seeds(given.seeds_file)):
        _tell(_row(mutant, found, width))
        if found.seed is None:
            missed.append(mutant.name)
        else:
            finds.append((mutant, found))
            _remember(given.seeds_file, mutant.name, found.seed)  # now, since the run may be interrupted
    red = control(finds, plan, given.workers)
    _tell(f"{_summary(finds, len(mutants), plan, red)} {time.monotonic() - started:.0f} s.")
    if missed:
        _tell(f"not found: {', '.join(missed)}")
    return 1 if missed or red else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
