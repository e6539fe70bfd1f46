"""Runs one seed in a simulated cluster."""

from dataclasses import dataclass

from paxos_rsm.testing.engine.failure import SimResult
from paxos_rsm.testing.protocol_sim.simulation import Simulation
from paxos_rsm.testing.simulating.plan import SimulationPlan
from paxos_rsm.testing.simulating.simulated_machine import Subject


@dataclass(frozen=True)
class ClusterRun:
    """A simulation that has ended."""

    subject: Subject
    """What the user's machines and workload did."""
    simulation: Simulation
    result: SimResult


def run_cluster(plan: SimulationPlan, seed: int, *, traced: bool = False) -> ClusterRun:
    subject = plan.new_subject()
    needs_history = subject.model is not None
    simulation = subject.new_simulation(seed, plan.events, plan.changes, traced=traced, history=needs_history)
    return ClusterRun(subject, simulation, simulation.run())
