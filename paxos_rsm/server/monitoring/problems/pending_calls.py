"""Checks the scheduled commands and tasks of a service: calls that keep failing, and calls that are late."""

from collections.abc import Iterator, Sequence

from paxos_rsm.server.monitoring.problems.alerts import REMEDIES, alert
from paxos_rsm.server.monitoring.reported_states import END_THE_HOLD
from paxos_rsm.v1 import admin_pb2 as pb

OVERDUE_S = 60
"""Seconds for which a due call may wait."""
SEE = " (docs/operate/runbook.md#scheduled-calls-are-stuck)"
FIX_COMMAND = "The server's log has the traceback. Deploy a fix, and the calls are retried at once"
FIX_TASK = "The leader's log has the errors. Repair the system that the task calls, or deploy a fix"


def stuck_calls(answering: Sequence[pb.ServerOverview]) -> Iterator[pb.Problem]:
    """Yields at most one problem for each method."""
    server = _most_current(answering)
    for method in server.pending_calls:
        if method.is_task and server.status.holds_tasks:
            if method.failing or method.overdue_s > OVERDUE_S:
                yield _stuck(
                    f"the calls of the task {method.name} wait, because tasks are held", END_THE_HOLD
                )
        elif method.failing:
            yield _failing(method)
        elif method.overdue_s > OVERDUE_S:
            text = f"the oldest call of {method.name} is {method.overdue_s} s late"
            yield _stuck(text, REMEDIES["PaxosCallsStuck"])


def failing_methods(answering: Sequence[pb.ServerOverview]) -> set[str]:
    return {method.name for method in _most_current(answering).pending_calls if method.failing}


def _most_current(answering: Sequence[pb.ServerOverview]) -> pb.ServerOverview:
    """A member that is behind still has calls that have ended, and would report them as late."""
    return max(
        answering,
        key=lambda each: (each.status.applied_slot, each.status.role == "leader"),
        default=pb.ServerOverview(),
    )


def _failing(method: pb.PendingCallsOverview) -> pb.Problem:
    cause = f" with {method.error}" if method.error else ""
    text = f"{method.name} keeps failing{cause} ({method.failing} of {method.total} pending)"
    if method.is_task:
        return _stuck(f"the task {text}", FIX_TASK)
    return _stuck(f"the scheduled command {text}", FIX_COMMAND)


def _stuck(text: str, remedy: str) -> pb.Problem:
    return alert("PaxosCallsStuck", text, remedy=remedy + SEE)
