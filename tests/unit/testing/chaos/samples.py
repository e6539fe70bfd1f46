"""An invented run, for tests of its result."""

from paxos_rsm.testing.chaos.gaps import Occurrence, figures
from paxos_rsm.testing.chaos.outcome import Check, RunResult
from paxos_rsm.testing.chaos.plan import draw_plan


def occurrences(count=3, kind="leader-kill"):
    """Returns ``count`` faults with gaps of 300, 310, ... ms."""
    return [
        Occurrence(
            number,
            kind,
            begin_ms=10_000.0 * (number + 1),
            end_ms=10_000.0 * (number + 1) + 2_000,
            victims=("n1",),
            what="killed n1, the leader",
            window_end_ms=10_000.0 * (number + 1) + 7_000,
            gap_ms=300.0 + 10 * number,
            held_gap_ms=300.0 + 10 * number,
            leader_changes=1,
            stall_ms=12.0,
        )
        for number in range(count)
    ]


def sample(**other):
    """Returns a successful run with these changes."""
    found = other.pop("occurrences", occurrences())
    given = {
        "plan": draw_plan(7, servers=3, minutes=1, only=["leader-kill"]),
        "version": "0.1",
        "repeat": "paxos-rsm chaos --seed 7",
        "began": "2026-01-02 03:04:05",
        "ran_s": 60.0,
        "checks": [Check("linearizable, key by key", "ok", "100 operations on 4 keys")],
        "occurrences": found,
        "figures": figures(found),
        "calm_gap_ms": 31.0,
        "leader_changes": 3,
        "latencies": {"put": {"count": 100, "p50_ms": 3.0, "p90_ms": 5.0, "p99_ms": 9.0, "max_ms": 300.0}},
        "statuses": {"ok": 8_400, "unknown": 12, "fail": 3},
        "errors": {"UnknownOutcome": 12, "Unavailable": 3},
        "directory": "out",
    }
    return RunResult(**{**given, **other})
