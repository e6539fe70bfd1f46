"""A failing run of members becomes smaller and still breaks the same rule."""

import os

from paxos_rsm.testing.engine.failure import SimFailure, SimResult
from paxos_rsm.testing.engine.minimize import minimize
from paxos_rsm.testing.protocol_sim.member_run import MemberRun


def minimized(monkeypatch, rule_of, changes, **limits):
    """Returns the smallest run and all runs that were played. ``rule_of`` says how a run fails."""
    monkeypatch.delattr(os, "fork", raising=False)  # so that this process sees the runs
    runs = []

    def simulate(run):
        runs.append(run)
        rule = rule_of(run.events, run.changes)
        failure = SimFailure(rule, f"rule {rule}: planted", min(run.events, 640), 3) if rule else None
        return SimResult(run.seed, failure=failure)

    whole = MemberRun(1, 5000, changes)
    return minimize(simulate, whole, simulate(whole), jobs=1, **limits)[0], runs


EVERYTHING = {"crash": 0.1, "wipe": 0.1, "partition": 0.1, "loss": 0.1, "clients": 4, "fifo": False}


def test_only_the_faults_and_events_that_the_failure_needs_remain(monkeypatch):
    def rule_of(events, changes):
        needed = changes.get("wipe", 1) and changes.get("loss", 1) and events >= 77
        return "9" if needed else ""

    small, _ = minimized(monkeypatch, rule_of, EVERYTHING)
    assert small.events == 77
    assert small.changes.items() >= {"wipe": 0.1, "loss": 0.1, "crash": 0.0, "partition": 0.0}.items()
    assert small.changes.items() >= {"clients": 1, "fifo": True}.items()


def test_a_smaller_run_that_breaks_another_rule_is_rejected(monkeypatch):
    def rule_of(events, changes):
        return "7" if events >= 300 and changes.get("crash", 1) else "liveness"

    small, runs = minimized(monkeypatch, rule_of, EVERYTHING)
    assert small.events == 300
    assert small.changes["crash"] == 0.1
    assert any(run.events < 300 for run in runs)
