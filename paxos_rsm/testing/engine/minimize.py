"""Reduces a failing run to a smaller one that fails in the same way."""

import time
from collections.abc import Callable, Mapping
from contextlib import closing
from math import inf
from typing import Protocol, Self, TypeVar

from paxos_rsm.testing.engine.failure import SimResult
from paxos_rsm.testing.engine.runner import Seeded, Simulate, results

RUNS_MAX = 300


class Reducible(Seeded, Protocol):
    def smaller(self, result: SimResult) -> Mapping[str, Self]:
        """Returns strictly smaller runs by the name of the reduction, the most promising first."""


S = TypeVar("S", bound=Reducible)


def minimize(
    simulate: Simulate[S],
    run: S,
    result: SimResult,
    *,
    jobs: int,
    runs_max: int = RUNS_MAX,
    seconds: float = inf,
    progress: Callable[[int, S], None] = lambda runs, best: None,
) -> tuple[S, SimResult]:
    """Returns the smallest run found that fails by the same rule as ``result``, with its own result.

    The search continues from each smaller run that still fails, and never retries a reduction that made the failure
    disappear. It stops after ``runs_max`` runs, or ``seconds`` of real time.
    """
    deadline = time.monotonic() + seconds
    useless: set[str] = set()
    run_count = 0
    while result.failure is not None:
        smaller = {name: other for name, other in run.smaller(result).items() if name not in useless}
        names = list(smaller)[: runs_max - run_count]
        candidates = [smaller[name] for name in names]
        with closing(results(simulate, candidates, jobs=jobs, deadline=deadline)) as tried:
            for name, (candidate, outcome) in zip(names, tried, strict=False):
                run_count += 1
                if outcome.failure is not None and outcome.failure.rule == result.failure.rule:
                    run, result = candidate, outcome
                    progress(run_count, run)
                    break
                useless.add(name)
            else:
                break
    return run, result
