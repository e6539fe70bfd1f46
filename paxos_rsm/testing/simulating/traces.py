"""Produces the trace of a failure by running it again. The first run is not traced, because tracing is slow."""

from collections.abc import Sequence

from paxos_rsm.testing.simulating.cluster_run import run_cluster
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.contract.guarded import with_notice
from paxos_rsm.testing.simulating.plan import SimulationPlan
from paxos_rsm.testing.simulating.simulated_machine import applied_phrase
from paxos_rsm.testing.value_text import short

SINGLE_MACHINE = "a machine"
"""The first words of each line in a trace without a cluster."""


def cluster_trace(plan: SimulationPlan, seed: int) -> list[str]:
    """Returns everything that happens in the simulated cluster of a seed."""
    run = run_cluster(plan, seed, traced=True)
    lines = list(run.simulation.env.trace or ())
    if run.result.failure is not None:
        lines.append(f"the seed fails: {run.result.failure}")
    return lines


def single_machine_trace(plan: SimulationPlan, commands: Sequence[LoggedCommand]) -> list[str]:
    """Returns a line for each command that one new machine applies, without a cluster."""
    machine = with_notice(plan.new_machine())
    lines: list[str] = []
    for at, data in commands:
        try:
            outcome = short(machine.apply(data, at), data)
        except Exception as error:
            outcome = f"{type(error).__name__}: {error}"
        lines.append(f"{SINGLE_MACHINE} {applied_phrase(at)} {short(data)} → {outcome}")
    return lines
