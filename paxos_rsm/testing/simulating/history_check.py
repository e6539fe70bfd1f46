"""Checks that the calls of the simulated clients are linearizable, according to the workload's model."""

from collections import Counter

from paxos_rsm.checker import Operation, Verdict, check
from paxos_rsm.checker.history import Status
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.protocol_sim.scenario import TICK_UNITS
from paxos_rsm.testing.simulating.cluster_run import ClusterRun

CHECK_STEPS = 2_000_000
"""Maximum steps of the search. A limit in steps gives the same verdict on every computer, unlike a time limit."""
VIOLATION_ADVICE = (
    "the replicas agree with one another but not with the model: the machine or the model is wrong"
)
UNKNOWN_ADVICE = (
    "reduce the overlap (changes={'in_flight_max': 1}), simulate fewer events, or give the operations "
    "keys that can be checked separately"
)


def history_breach(run: ClusterRun, counts: Counter[str]) -> Breach | None:
    """Returns a breach unless the history is proven linearizable. A workload without a model is not checked."""
    model = run.subject.model
    if model is None:
        return None
    result = check(_operations(run), model, steps_max=CHECK_STEPS, clock=lambda: 0.0)
    counts["operations found linearizable"] += result.operations
    if result.verdict is Verdict.LINEARIZABLE:
        return None
    advice = UNKNOWN_ADVICE if result.verdict is Verdict.UNKNOWN else VIOLATION_ADVICE
    return Breach(f"{result.verdict.value} (the model)", result.reason, advice=advice)


def _operations(run: ClusterRun) -> list[Operation]:
    """Returns the clients' calls as the workload describes them for its model."""
    operations: list[Operation] = []
    for call in run.simulation.history or ():
        described = run.subject.workload.operation(call.request, call.result, call.is_read)
        if described is None:
            continue
        op, key, op_input, output = described
        called_at = call.called_at / TICK_UNITS
        returned_at = None if call.returned_at is None else call.returned_at / TICK_UNITS
        status: Status = "unknown" if returned_at is None else "ok"
        operations.append(Operation(call.client, op, key, op_input, output, called_at, returned_at, status))
    return operations
