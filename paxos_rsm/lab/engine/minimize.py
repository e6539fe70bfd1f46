"""Reduces a failing run of either kind to a smaller one that fails in the same way."""

import time
from collections.abc import Callable, Mapping
from contextlib import closing
from math import inf
from typing import Protocol, Self, TypeVar

from paxos_rsm.lab.engine.failure import SimResult
from paxos_rsm.lab.engine.runner import Play, Seeded, results

RUNS_MAX = 300


class Reducible(Seeded, Protocol):
    def smaller(self, result: SimResult) -> Mapping[str, Self]:
        """Returns strictly smaller runs by the name of the reduction, the most promising first."""


S = TypeVar("S", bound=Reducible)


def minimize(
    play: Play[S],
    run: S,
    result: SimResult,
    *,
    jobs: int,
    runs_max: int = RUNS_MAX,
    seconds: float = inf,
    progress: Callable[[int, S], None] = lambda runs, best: None,
) -> tuple[S, SimResult]:
    """Returns the smallest run found that fails by the same rule as ``result``, with its own result.

    It continues with each smaller run that fails, and never repeats a reduction that has lost the failure. It stops
    after ``runs_max`` runs, or ``seconds`` of real time.
    """
    deadline = time.monotonic() + seconds
    useless: set[str] = set()
    played = 0
    while result.failure is not None:
        smaller = {name: each for name, each in run.smaller(result).items() if name not in useless}
        names = list(smaller)[: runs_max - played]
        with closing(results(play, [smaller[name] for name in names], jobs=jobs, deadline=deadline)) as tried:
            for name, (candidate, found) in zip(names, tried, strict=False):
                played += 1
                if found.failure is not None and found.failure.rule == result.failure.rule:
                    run, result = candidate, found
                    progress(played, run)
                    break
                useless.add(name)
            else:
                break
    return run, result
