"""Simulates many runs, and adds up their failures and the faults and branches that occurred."""

import os
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import closing
from dataclasses import field, replace
from typing import Generic

from paxos_rsm.testing.engine.branches import BranchCounter
from paxos_rsm.testing.engine.coverage import unreached
from paxos_rsm.testing.engine.failure import SimFailure, SimResult
from paxos_rsm.testing.engine.runner import R, Simulate, results
from paxos_rsm.util.structs import mutable

FAILURES_MAX = 10


@mutable
class Campaign(Generic[R]):
    seeds: int = 0
    events: int = 0
    simulated_s: float = 0.0
    cpu_s: float = 0.0
    """CPU time of all runs, over all cores."""
    healed_in_ticks: Counter[int] = field(default_factory=Counter)
    """Number of seeds by the ticks that they needed to recover after the faults."""
    fired: Counter[str] = field(default_factory=Counter)
    branches: Counter[str] = field(default_factory=Counter)
    failures: list[tuple[R, SimFailure]] = field(default_factory=list)
    missed_seeds: int = 0
    """Number of seeds in which no fault hit a process of the program."""

    def add(self, run: R, result: SimResult) -> None:
        self.seeds += 1
        self.missed_seeds += result.faults_missed
        self.events += result.events
        self.simulated_s += result.simulated_s
        self.fired += result.fired
        self.branches.update(result.branches)
        if result.healed_in_ticks:
            self.healed_in_ticks[result.healed_in_ticks] += 1
        if result.failure is not None:
            self.failures.append((run, result.failure))

    def per_cpu_s(self, amount: float) -> float:
        return amount / self.cpu_s if self.cpu_s else 0.0

    def summary(self, wall_s: float) -> str:
        """Returns one line with the amount of work and its speed: in events, or in simulated seconds for programs."""
        amount, unit = (self.events, "events") if self.events else (self.simulated_s, "simulated seconds")
        speed = f"{self.per_cpu_s(amount):,.{0 if self.events else 1}f}"
        return f"{self.seeds:,} seeds, {amount:,.0f} {unit} in {wall_s:,.0f} s, {speed} {unit} per second and core"

    @property
    def unreached(self) -> list[str]:
        """Faults and branches that runs of members must reach, but did not."""
        return unreached(self.fired, self.branches)


def run_campaign(
    simulate: Simulate[R],
    runs: Iterable[R],
    *,
    jobs: int,
    per_process: int = 1,
    counted: Iterable[str] = (),
    failures_max: float = FAILURES_MAX,
    progress: Callable[[Campaign[R]], None] = lambda campaign: None,
) -> Campaign[R]:
    """Simulates runs until ``failures_max`` have failed. Counts the branches of the modules in ``counted``."""
    began_s = _cpu_s()
    counter = BranchCounter(counted)
    campaign = Campaign[R](branches=counter.counts)

    def simulate_and_count(run: R) -> SimResult:
        before = counter.counts
        result = simulate(run)
        return replace(result, branches=counter.counts - before)

    with counter, closing(results(simulate_and_count, runs, jobs=jobs, per_process=per_process)) as finished:
        for run, result in finished:
            campaign.add(run, result)
            progress(campaign)
            if len(campaign.failures) >= failures_max:
                break
    campaign.cpu_s = _cpu_s() - began_s
    return campaign


def _cpu_s() -> float:
    used = os.times()
    return used.user + used.system + used.children_user + used.children_system
