"""A failing run of members becomes smaller and still breaks the same rule."""

import os

import pytest

from paxos_rsm.sim.failure import Broken, SimFailure, SimResult
from paxos_rsm.sim.faults import MEMBER_FAULTS
from paxos_rsm.sim.member_run import QUIET, MemberRun
from paxos_rsm.sim.minimize import minimize
from paxos_rsm.sim.simulation import HEALING_EVENTS, Simulation
from paxos_rsm.sim.workload import KvWorkload

COMMANDS = 8


def test_a_planted_bug_fails_by_the_same_rule_in_a_smaller_run(monkeypatch):
    executed = KvWorkload.executed

    def broken(workload, command, result):
        executed(workload, command, result)
        count = workload.__dict__["count"] = workload.__dict__.get("count", 0) + 1
        if count == COMMANDS:
            raise Broken("11", f"command {COMMANDS} is a planted bug")

    monkeypatch.setattr(KvWorkload, "executed", broken)
    whole = MemberRun(9, 3000, {"servers": 1, "crash": 0.02})
    small, result = minimize(MemberRun.play, whole, whole.play(), jobs=1, runs_max=19)
    failure = result.failure
    assert small.play().failure == failure
    assert failure.rule == "11"
    assert "planted bug" in failure.message
    assert small.seed == 9
    assert small.events < 1500
    assert small.changes["servers"] == 1
    before, after = (Simulation(9, changes=run.changes).scenario.rates for run in (whole, small))
    assert sum(map(bool, after.values())) < sum(map(bool, before.values()))


def made_smaller(monkeypatch, rule_of, changes, **limits):
    """Returns the smallest run and all runs that were played. ``rule_of`` says how a run fails."""
    monkeypatch.delattr(os, "fork", raising=False)  # so that this process sees the runs
    runs = []

    def play(run):
        runs.append(run)
        rule = rule_of(run.events, run.changes)
        failure = SimFailure(rule, f"rule {rule}: planted", min(run.events, 640), 3) if rule else None
        return SimResult(run.seed, failure=failure)

    whole = MemberRun(1, 5000, changes)
    return minimize(play, whole, play(whole), jobs=1, **limits)[0], runs


EVERYTHING = {"crash": 0.1, "wipe": 0.1, "partition": 0.1, "loss": 0.1, "clients": 4, "fifo": False}


def test_what_it_needs_stays(monkeypatch):
    def rule_of(events, changes):
        needed = changes.get("wipe", 1) and changes.get("loss", 1) and events >= 77
        return "9" if needed else ""

    small, _ = made_smaller(monkeypatch, rule_of, EVERYTHING)
    assert small.events == 77
    assert small.changes.items() >= {"wipe": 0.1, "loss": 0.1, "crash": 0.0, "partition": 0.0}.items()
    assert small.changes.items() >= {"clients": 1, "fifo": True}.items()


def test_another_failure_is_not_taken_for_it(monkeypatch):
    def rule_of(events, changes):
        return "7" if events >= 300 and changes.get("crash", 1) else "liveness"

    small, runs = made_smaller(monkeypatch, rule_of, EVERYTHING)
    assert small.events == 300
    assert small.changes["crash"] == 0.1
    assert any(run.events < 300 for run in runs)


@pytest.mark.parametrize("runs_max", [0, 1, 4])
def test_no_more_runs_are_made_than_allowed(runs_max, monkeypatch):
    told = []
    small, runs = made_smaller(
        monkeypatch,
        lambda events, changes: "7",
        EVERYTHING,
        runs_max=runs_max,
        progress=lambda runs, best: told.append((runs, best)),
    )
    assert len(runs) == 1 + runs_max
    assert [runs for runs, _ in told] == list(range(1, runs_max + 1))
    assert small == (told[-1][1] if told else runs[0])


def test_the_failures_own_event_is_tried_first(monkeypatch):
    small, runs = made_smaller(monkeypatch, lambda events, changes: "7", {})
    assert [run.events for run in runs[:2]] == [5000, 640 + HEALING_EVENTS]
    assert small.events == 1


def test_each_thing_is_taken_away_once_and_only_where_it_is_there(monkeypatch):
    quiet = {**QUIET, **dict.fromkeys(MEMBER_FAULTS, 0.0)}
    _, runs = made_smaller(monkeypatch, lambda events, changes: "7" if events == 5000 else "", quiet)
    assert all(run.changes == quiet for run in runs)
    _, runs = made_smaller(
        monkeypatch, lambda events, changes: "7" if events == 5000 else "", quiet | {"kill": 0.1, "lazy": 0.4}
    )
    assert [run.changes for run in runs[2:4]] == [quiet | {"lazy": 0.4}, quiet]
    assert all(run.changes == quiet for run in runs[4:])
