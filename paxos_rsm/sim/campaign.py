"""Simulates many seeds on all cores, and reports failures, totals, and faults and branches that never occurred."""

import gc
import multiprocessing
import time
from collections import Counter
from collections.abc import Callable, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from dataclasses import field
from functools import partial
from typing import Any

from paxos_rsm.ground.interpreter import python
from paxos_rsm.ground.structs import mutable
from paxos_rsm.sim.branches import BranchCounter
from paxos_rsm.sim.coverage import MODULES, unreached
from paxos_rsm.sim.failure import SimFailure
from paxos_rsm.sim.simulation import run_seed

STRETCH_SEEDS = 20


@mutable
class Campaign:
    """The totals of a range of seeds."""

    seeds: int = 0
    events: int = 0
    processor_s: float = 0.0
    """Processor time of all seeds, over all cores."""
    healed_in_ticks: Counter[int] = field(default_factory=Counter)
    """Number of seeds by the ticks that they needed to recover after the faults."""
    fired: Counter[str] = field(default_factory=Counter)
    branches: Counter[str] = field(default_factory=Counter)
    failures: list[tuple[int, SimFailure]] = field(default_factory=list)

    def add(self, other: "Campaign") -> None:
        self.seeds += other.seeds
        self.events += other.events
        self.processor_s += other.processor_s
        self.healed_in_ticks.update(other.healed_in_ticks)
        self.fired.update(other.fired)
        self.branches.update(other.branches)
        self.failures += other.failures

    @property
    def events_per_s(self) -> float:
        """Events per second and core."""
        return self.events / self.processor_s if self.processor_s else 0.0

    @property
    def unreached(self) -> list[str]:
        """Faults and branches that never occurred."""
        return unreached(self.fired, self.branches)


def play_stretch(
    first: int, last: int, events: int, changes: Mapping[str, Any], *, counts_branches: bool = True
) -> Campaign:
    """Simulates the seeds ``first`` to ``last``, inclusive, in this process."""
    campaign = Campaign()
    # A seed makes few reference cycles, and the collector would take a tenth of the time.
    collects = gc.isenabled()
    gc.collect()
    gc.disable()
    began = time.process_time()
    try:
        with BranchCounter(MODULES if counts_branches else ()) as counter:
            for seed in range(first, last + 1):
                result = run_seed(seed, events=events, changes=changes)
                campaign.seeds += 1
                campaign.events += result.events
                campaign.fired += result.fired
                if result.healed_in_ticks:
                    campaign.healed_in_ticks[result.healed_in_ticks] += 1
                if result.failure is not None:
                    campaign.failures.append((seed, result.failure))
    finally:
        if collects:
            gc.enable()
    campaign.processor_s = time.process_time() - began
    campaign.branches.update(counter.counts)
    return campaign


def play_campaign(
    first: int,
    count: int,
    events: int,
    *,
    jobs: int,
    changes: Mapping[str, Any] | None = None,
    failures_max: int = 10,
    counts_branches: bool = True,
    progress: Callable[[Campaign], None] = lambda campaign: None,
) -> Campaign:
    """Simulates ``count`` seeds from ``first`` on in ``jobs`` processes. Stops after ``failures_max`` failures."""
    total = Campaign()
    last = first + count - 1
    stretches = iter(
        [(at, min(at + STRETCH_SEEDS - 1, last)) for at in range(first, last + 1, STRETCH_SEEDS)]
    )
    play = partial(play_stretch, counts_branches=counts_branches)
    context = multiprocessing.get_context("spawn")
    context.set_executable(python())
    with ProcessPoolExecutor(jobs, mp_context=context) as pool:
        running: set[Future[Campaign]] = set()
        while True:
            while len(running) < 2 * jobs and len(total.failures) < failures_max:
                stretch = next(stretches, None)
                if stretch is None:
                    break
                running.add(pool.submit(play, *stretch, events, dict(changes or {})))
            if not running:
                break
            done, running = wait(running, return_when=FIRST_COMPLETED)
            for future in done:
                total.add(future.result())
            progress(total)
    total.failures.sort(key=lambda failure: failure[0])
    return total
