"""The protocol simulator: runs the real code of a server under all faults, controlled by one seed.

Links, disks, clocks and clients are simulated. There is no wall clock, socket or thread, so a run is the same on every
machine. ``run_seed(n)`` simulates one seed, ``paxos-rsm sim`` many.

Read ``simulation`` first. ``scenario`` draws the parameters of a run, and ``nemesis`` decides when faults begin and
end.
"""

from paxos_rsm.testing.checks.workload import KvWorkload, Workload
from paxos_rsm.testing.engine.failure import Broken, SimFailure, SimResult
from paxos_rsm.testing.engine.faults import FAULTS
from paxos_rsm.testing.protocol_sim.scenario import Scenario
from paxos_rsm.testing.protocol_sim.simulation import Simulation, run_seed

__all__ = [
    "FAULTS",
    "Broken",
    "KvWorkload",
    "Scenario",
    "SimFailure",
    "SimResult",
    "Simulation",
    "Workload",
    "run_seed",
]
