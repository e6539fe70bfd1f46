"""Reduces a failing seed to a run with fewer events and fewer faults that breaks the same rule."""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from paxos_rsm._version import __version__
from paxos_rsm.ground.structs import frozen
from paxos_rsm.sim.failure import SimFailure, SimResult
from paxos_rsm.sim.scenario import FAULTS
from paxos_rsm.sim.simulation import HEALING_EVENTS, Simulation, run_seed

T = TypeVar("T")

QUIET: Mapping[str, Any] = {
    "encoded": False,
    "lazy": 0.0,
    "loss": 0.0,
    "duplicate": 0.0,
    "late": 0.0,
    "moves": 0.0,
    "sleeps": 0.0,
    "ends": 0.0,
    "reads": 0.0,
    "fifo": True,
    "streams_carry": False,
    "clients": 1,
    "rules": 0.0,
    "unary_clients": 0,
    "calm": 0.0,
    "restored": False,
    "hold_ticks": 0,
    "quorum_reads": False,
    "reads_vary": False,
    "siege": 0.0,
}
"""For each disturbance of a world, the value that turns it off."""


@frozen
class Pinned:
    """The parameters of a run: seed, length and changes of the world."""

    seed: int
    events: int
    changes: Mapping[str, Any]

    def run(self, *, traced: bool = False) -> SimResult:
        return run_seed(self.seed, events=self.events, changes=self.changes, traced=traced)


def minimize(
    whole: Pinned, *, runs_max: int = 300, progress: Callable[[int, Pinned], None] = lambda runs, best: None
) -> Pinned | None:
    """Returns a smaller run that breaks the same rule as ``whole``, or None if ``whole`` does not fail."""
    failure = whole.run().failure
    if failure is None:
        return None
    rule, best, runs = failure.rule, whole, 1

    def fails(candidate: Pinned) -> bool:
        nonlocal best, runs
        if runs >= runs_max:
            return False
        runs += 1
        found = candidate.run().failure
        if found is None or found.rule != rule:
            return False
        best = candidate
        progress(runs, best)
        return True

    if failure.event + HEALING_EVENTS < whole.events:
        fails(replace(whole, events=failure.event + HEALING_EVENTS))
    removals = [partial(_changed, change) for change in _removals(whole)]
    simplify(best, removals, lambda runs: next((each for each in enumerate(runs) if fails(each[1])), None))
    step = best.events // 2
    while step:
        if not (best.events > step and fails(replace(best, events=best.events - step))):
            step //= 2
    return best


def simplify(
    run: T,
    removals: Sequence[Callable[[T], T]],
    first_failing: Callable[[Sequence[T]], tuple[int, T] | None],
) -> None:
    """Removes everything from a run that it does not need to fail.

    Each of the ``removals`` returns a smaller run. ``first_failing`` simulates runs until one fails, and returns its
    index and the run to continue with.
    """
    while removals:
        found = first_failing([remove(run) for remove in removals])
        if found is None:
            break
        index, run = found
        removals = removals[index + 1 :]


def _changed(change: Mapping[str, Any], run: Pinned) -> Pinned:
    return replace(run, changes={**run.changes, **change})


def _removals(whole: Pinned) -> list[dict[str, Any]]:
    world = Simulation(whole.seed, changes=whole.changes).world
    quiet = [{name: value} for name, value in QUIET.items() if getattr(world, name) != value]
    return [{name: 0.0} for name in FAULTS if world.rates.get(name)] + quiet


def pin(directory: Path, pinned: Pinned, failure: SimFailure) -> Path:
    """Stores a run as a file, which tests/sim/test_pinned.py simulates from then on. Returns its path."""
    directory.mkdir(parents=True, exist_ok=True)
    path = directory / f"seed_{pinned.seed}_{failure.rule}.json"
    content = {
        "seed": pinned.seed,
        "events": pinned.events,
        "changes": dict(pinned.changes),
        "version": __version__,
        "failed_with": str(failure),
    }
    path.write_text(json.dumps(content, indent=2) + "\n", encoding="utf-8")
    return path


def read_pin(path: Path) -> Pinned:
    content = json.loads(path.read_text(encoding="utf-8"))
    return Pinned(content["seed"], content["events"], content["changes"])
