"""The deterministic simulator: runs the real code of a server under all faults, controlled by one seed.

Links, disks, clocks and clients are simulated. There is no wall clock, socket or thread, so a run is the same on every
machine. ``run_seed(n)`` simulates one seed, ``paxos-rsm sim`` many.

Runs of members (``member_run``) and runs of whole programs (``testing/world``) share these modules::

    engine     the event loop, machines, disks and links
    faults     the table of faults, and the random numbers of a seed
    runner     plays runs in separate processes
    campaign   sums up many runs
    minimize   reduces a failing run
"""

from paxos_rsm.sim.failure import Broken, SimFailure, SimResult
from paxos_rsm.sim.faults import FAULTS
from paxos_rsm.sim.scenario import Scenario
from paxos_rsm.sim.simulation import Simulation, run_seed
from paxos_rsm.sim.workload import KvWorkload, Workload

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
