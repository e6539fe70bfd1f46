"""A failing run becomes smaller, still breaks the same rule, and can be pinned."""

import json

import pytest

from paxos_rsm._version import __version__
from paxos_rsm.errors import ConfigError
from paxos_rsm.sim import minimize as minimize_module
from paxos_rsm.sim.failure import Broken, SimFailure, SimResult
from paxos_rsm.sim.minimize import QUIET, Pinned, minimize, pin, read_pin
from paxos_rsm.sim.scenario import FAULTS
from paxos_rsm.sim.simulation import HEALING_EVENTS, Simulation, run_seed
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
    whole = Pinned(9, 3000, {"servers": 1, "crash": 0.02})
    small = minimize(whole, runs_max=20)
    failure = small.run().failure
    assert failure.rule == "11"
    assert "planted bug" in failure.message
    assert small.seed == 9
    assert small.events < 1500
    assert small.changes["servers"] == 1
    before, after = (Simulation(9, changes=run.changes).world.rates for run in (whole, small))
    assert sum(map(bool, after.values())) < sum(map(bool, before.values()))


class Failing:
    """Replaces ``run_seed``: a run fails if its parameters fulfil a condition."""

    def __init__(self, rule_of):
        self.rule_of = rule_of
        self.runs = []

    def __call__(self, seed, *, events, changes, traced=False):
        self.runs.append(Pinned(seed, events, dict(changes)))
        rule = self.rule_of(events, changes)
        failure = SimFailure(rule, f"rule {rule}: planted", min(events, 640), 3) if rule else None
        return SimResult(seed, events, "", failure)


def made_smaller(monkeypatch, rule_of, changes, **limits):
    failing = Failing(rule_of)
    monkeypatch.setattr(minimize_module, "run_seed", failing)
    small = minimize(Pinned(1, 5000, changes), **limits)
    return small, failing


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

    small, failing = made_smaller(monkeypatch, rule_of, EVERYTHING)
    assert small.events == 300
    assert small.changes["crash"] == 0.1
    assert any(run.events < 300 for run in failing.runs)


@pytest.mark.parametrize("runs_max", [1, 2, 5])
def test_no_more_runs_are_made_than_allowed(runs_max, monkeypatch):
    told = []
    small, failing = made_smaller(
        monkeypatch,
        lambda events, changes: "7",
        EVERYTHING,
        runs_max=runs_max,
        progress=lambda runs, best: told.append((runs, best)),
    )
    assert len(failing.runs) == runs_max
    assert [runs for runs, _ in told] == list(range(2, runs_max + 1))
    assert small == (told[-1][1] if told else failing.runs[0])


def test_the_failures_own_event_is_tried_first(monkeypatch):
    small, failing = made_smaller(monkeypatch, lambda events, changes: "7", {})
    assert [run.events for run in failing.runs[:2]] == [5000, 640 + HEALING_EVENTS]
    assert small.events == 1


def test_each_thing_is_taken_away_once_and_only_where_it_is_there(monkeypatch):
    quiet = {**QUIET, **dict.fromkeys(FAULTS, 0.0)}
    _, failing = made_smaller(monkeypatch, lambda events, changes: "7" if events == 5000 else "", quiet)
    assert all(run.changes == quiet for run in failing.runs)
    _, failing = made_smaller(
        monkeypatch, lambda events, changes: "7" if events == 5000 else "", quiet | {"kill": 0.1, "lazy": 0.4}
    )
    assert [run.changes for run in failing.runs[2:4]] == [quiet | {"lazy": 0.4}, quiet]
    assert all(run.changes == quiet for run in failing.runs[4:])


def test_a_green_run_is_not_made_smaller():
    assert minimize(Pinned(3, 200, {})) is None


def test_what_is_kept_is_read_back(tmp_path):
    pinned = Pinned(4711, 321, {"crash": 0.0, "servers": 5, "fifo": True})
    path = pin(tmp_path / "new" / "pinned", pinned, SimFailure("7", "rule 7: a hole", 12, 3))
    assert path == tmp_path / "new" / "pinned" / "seed_4711_7.json"
    assert read_pin(path) == pinned
    content = json.loads(path.read_text())
    assert content["version"] == __version__
    assert content["failed_with"] == "rule 7: a hole (after event 12, tick 3)"
    assert path.read_text().endswith("}\n")


def test_a_run_that_is_kept_is_played_as_it_was():
    changes = {"servers": 3, "loss": 0.25}
    played, known = Pinned(3, 200, changes).run(), run_seed(3, events=200, changes=changes)
    assert played == known
    assert Pinned(3, 200, changes).run(traced=True).trace
    with pytest.raises(ConfigError):
        Pinned(3, 200, {"lost": 1}).run()


def test_everything_that_is_taken_away_is_there():
    fields = Simulation(1).world.__dataclass_fields__
    assert set(QUIET) <= set(fields)
    assert Simulation(1, changes=QUIET).world.clients == 1
