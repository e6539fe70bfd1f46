"""Chaos tests: faults on real servers, on a schedule, while clients record every answer.

Read ``run`` first: it shows the course of a run. The simulator tries far more schedules and repeats each exactly.
Chaos runs test what it replaces: real processes, sockets, disks, clocks, gRPC, and the retries of the client library.
"""

from paxos_rsm.testing.chaos.outcome import Check, RunResult
from paxos_rsm.testing.chaos.plan import ChaosPlan, draw_plan
from paxos_rsm.testing.chaos.run import ChaosSettings, Progress, missing_needs, run_chaos

__all__ = [
    "ChaosPlan",
    "ChaosSettings",
    "Check",
    "Progress",
    "RunResult",
    "draw_plan",
    "missing_needs",
    "run_chaos",
]
