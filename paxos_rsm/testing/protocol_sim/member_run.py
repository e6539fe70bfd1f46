"""The parameters of a run of members, the ways to make it smaller, and the file that pins it."""

import json
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Self

from paxos_rsm._version import __version__
from paxos_rsm.testing.engine.failure import SimFailure, SimResult
from paxos_rsm.testing.engine.faults import MEMBER_FAULTS
from paxos_rsm.testing.protocol_sim.simulation import HEALING_EVENTS, Simulation, run_seed
from paxos_rsm.util.structs import record

SEEDS_PER_PROCESS = 20
"""Seeds that share a process in a campaign, because the first one in a process is slower."""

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
"""For each disturbance of a scenario, the value that turns it off."""


@record
class MemberRun:
    """Determines everything that happens in a run."""

    seed: int
    events: int
    changes: Mapping[str, Any]
    """Values that replace those of the scenario that the seed draws."""

    def simulate(self, *, traced: bool = False) -> SimResult:
        return run_seed(self.seed, events=self.events, changes=self.changes, traced=traced)

    def smaller(self, result: SimResult) -> dict[str, Self]:
        """Returns variants of a failed run with fewer events or one disturbance less, by the name of the change."""
        variants = {}
        if result.failure is not None and result.failure.event + HEALING_EVENTS < self.events:
            variants["end at the failure"] = replace(self, events=result.failure.event + HEALING_EVENTS)
        scenario = Simulation(self.seed, changes=self.changes).scenario
        off: dict[str, Any] = {name: 0.0 for name in MEMBER_FAULTS if scenario.rates.get(name)}
        off |= {name: value for name, value in QUIET.items() if getattr(scenario, name) != value}
        off |= dict.fromkeys(sorted(map(str, scenario.features)), False)
        for name, value in off.items():
            variants[name] = replace(self, changes={**self.changes, name: value})
        steps = [1 << bit for bit in reversed(range((self.events - 1).bit_length()))]
        return variants | {f"{step} events": replace(self, events=self.events - step) for step in steps}

    @property
    def size(self) -> str:
        return f"{self.events} events, {len(self.changes)} things removed"

    @property
    def options(self) -> str:
        """The options of ``paxos-rsm sim`` that repeat this run."""
        changes = "".join(f" --set {name}={value}" for name, value in self.changes.items())
        return f"--seed {self.seed} --events {self.events}{changes.lower()}"


def pin(directory: Path, run: MemberRun, failure: SimFailure) -> Path:
    """Stores a run as a file, which tests/sim/test_pinned.py simulates from then on. Returns its path."""
    directory.mkdir(parents=True, exist_ok=True)
    path = directory / f"seed_{run.seed}_{failure.rule}.json"
    content = {"seed": run.seed, "events": run.events, "changes": dict(run.changes)}
    content |= {"version": __version__, "failed_with": str(failure)}
    path.write_text(json.dumps(content, indent=2) + "\n", encoding="utf-8")
    return path
