"""``paxos-rsm chaos`` with a fake run: its settings, output and exit code."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from paxos_rsm.cli.testing import chaos as module
from paxos_rsm.cli.testing.chaos import rates_of, repeat_command
from paxos_rsm.cli.testing.cluster import EndedBySignal
from paxos_rsm.testing.chaos import Check, Progress, RunResult
from paxos_rsm.testing.chaos.gaps import KindFigures, figures
from paxos_rsm.testing.chaos.kinds import KINDS
from paxos_rsm.testing.chaos.workload import Rates
from paxos_rsm.testing.local.errors import LocalClusterError
from tests.unit.cli.helpers import check_refused, run
from tests.unit.testing.chaos.samples import occurrences


class Runs:
    """Replaces run_chaos. It records its settings and returns prepared results."""

    def __init__(self):
        self.settings = []
        self.checks = [Check("linearizable, key by key", "ok", "10 operations on 2 keys")]
        self.error = None
        self.skipped = {}
        self.figures = []
        self.occurrences = []

    def __call__(self, settings, tell):
        self.settings.append(settings)
        tell(Progress("breaking things", 1.0, 30.0, "leader-kill: killed n1", 10, "n1", 1))
        settings.out.mkdir(exist_ok=True)
        if self.error is not None:
            raise self.error
        return RunResult(
            settings.plan,
            "0.1",
            settings.repeat,
            "today",
            30.0,
            checks=self.checks,
            skipped=self.skipped,
            figures=self.figures,
            occurrences=self.occurrences,
            missing=settings.missing,
            allow_missing=settings.allow_missing,
            statuses={"ok": 10},
            directory=str(settings.out),
        )


@pytest.fixture
def runs(monkeypatch, tmp_path):
    """Replaces ``run_chaos`` with a fake whose checks pass, in an empty working directory."""
    monkeypatch.chdir(tmp_path)
    fake = Runs()
    monkeypatch.setattr(module, "run_chaos", fake)
    monkeypatch.setattr(module, "missing_needs", tuple)
    return fake


def test_a_passing_run_exits_0_and_prints_its_report_path_and_repeat_command(runs):
    result = run("chaos", "--seed", "7", "--minutes", "0.5", "--servers", "3")
    assert result.exit_code == 0, result.output
    assert "linearizable: 10 operations" in result.stdout
    assert "chaos-7/report.txt" in result.stdout
    assert "paxos-rsm chaos --seed 7 --servers 3 --minutes 0.5" in result.stdout
    (settings,) = runs.settings
    assert (settings.plan.seed, settings.plan.servers, settings.plan.seconds) == (7, 3, 30)
    assert settings.out == Path("chaos-7")
    output = json.loads(run("chaos", "--seed", "7", "--json").stdout)
    assert (output["verdict"], output["seed"], output["exit_status"]) == ("ok", 7, 0)


@pytest.mark.parametrize(
    ("outcome", "code", "words"),
    [("violation", 1, "VIOLATION: the check"), ("unknown", 4, "unknown, which is not a pass")],
)
def test_a_failed_or_undecided_check_sets_the_exit_code_and_is_printed(runs, outcome, code, words):
    runs.checks.append(Check("the check", outcome, "told", ("a detail [of it]",)))
    result = run("chaos", "--seed", "7")
    assert result.exit_code == code
    assert words in result.stdout
    assert "a detail [of it]" in result.stdout


def test_a_fault_that_the_machine_cannot_inject_is_reported(runs, monkeypatch):
    monkeypatch.setattr(module, "missing_needs", lambda: ("disk",))
    runs.skipped = dict.fromkeys(range(100), "this machine lacks disk")
    result = run("chaos", "--seed", "7", "--only", "full-disk", "--times", "2")
    assert result.exit_code == 4
    assert "this machine lacks a small file system" in " ".join(result.stderr.split())
    assert "not tested: full-disk" in result.stdout
    assert (
        run("chaos", "--seed", "7", "--only", "full-disk", "--times", "2", "--allow-missing").exit_code == 0
    )


def test_the_plan_option_prints_the_plan_without_running_it(runs):
    result = run("chaos", "--seed", "7", "--plan")
    assert result.exit_code == 0
    assert "seed 7, 5 servers, 300 s" in result.stdout
    assert all(kind in result.stdout for kind in KINDS)
    assert result.stdout == run("chaos", "--seed", "7", "--plan").stdout
    output = json.loads(run("chaos", "--seed", "7", "--plan", "--json").stdout)
    assert {fault["fault"] for fault in output["faults"]} == set(KINDS)
    assert "too short for: " in run("chaos", "--seed", "7", "--plan", "--minutes", "0.5").stdout
    assert not runs.settings


def test_many_gaps_of_a_kind_are_reported_as_a_distribution(runs):
    gaps_ms = (*range(100, 110), 390.0)
    runs.figures = [KindFigures("leader-kill", gaps_ms, gaps_ms, 1, 0.0)]
    output = " ".join(run("chaos", "--seed", "7").stdout.split())
    assert "leader-kill, 11 times: shortest 100, p10 101, p50 105, p90 109, p99 390, longest 390 ms" in output


def test_the_report_has_each_fault_and_all_that_is_printed_as_plain_text(runs, monkeypatch):
    monkeypatch.setenv("FORCE_COLOR", "1")
    runs.occurrences = [replace(each, what="killed [red]n2") for each in occurrences(2, "follower-kill")]
    runs.figures = figures(runs.occurrences)
    runs.checks.append(Check("the check", "violation", "a stale read"))
    assert run("chaos", "--seed", "7", "--out", "night", "--json").exit_code == 1
    report = " ".join(Path("night/report.txt").read_text(encoding="utf-8").replace("│", "").split())
    assert "\x1b" not in report
    for words in (
        "20.0 2.0 310 1 follower-kill killed [red]n2",
        "follower-kill 2 300 310 310 12 longest 200 ms missed",
        "the check: a stale read",
        "VIOLATION: the check",
        "to draw it: paxos-rsm check history night/history.jsonl --html",
    ):
        assert words in report


def test_an_interrupted_run_exits_5_and_a_cluster_error_exits_1(runs):
    runs.error = EndedBySignal()
    result = run("chaos", "--seed", "7")
    assert result.exit_code == 5
    assert "interrupted" in result.stderr
    runs.error = LocalClusterError("no leader within 60 s\n  n1| why")
    result = run("chaos", "--seed", "7", "--out", "somewhere")
    assert result.exit_code == 1
    assert "no leader within 60 s: why; the servers' logs are in somewhere" in result.stderr


def test_invalid_usage(runs):
    check_refused(
        {
            "chaos --only meteor": "there is no fault 'meteor'",
            "chaos --only quorum-loss --servers 3": "needs 5 servers",
            "chaos --servers 4": "'4' is not one of",
            "chaos --minutes 0.05": "too short for a single fault",
            "chaos --minutes 0": "0.0 is not in the range 0<x<=1440",
            "chaos --minutes 1e9": "1000000000.0 is not in the range 0<x<=1440",
            "chaos --rate 9": "9.0 is not in the range 10<=x<=20000",
            "chaos --times 1000000000": "1000000000 is not in the range 1<=x<=10000",
        }
    )
    assert not runs.settings


def test_without_a_seed_one_is_drawn_and_reported(runs):
    first, second = run("chaos"), run("chaos")
    seeds = [settings.plan.seed for settings in runs.settings]
    assert seeds[0] != seeds[1]
    assert f"--seed {seeds[0]}" in first.stdout
    assert f"--seed {seeds[1]}" in second.stdout


def test_repeat_command_lists_the_options_of_the_run():
    assert repeat_command(7, 5, 5, (), None, None) == "paxos-rsm chaos --seed 7 --servers 5 --minutes 5"
    assert repeat_command(7, 5, 3, ("restart", "all-kill"), 50, 100) == (
        "paxos-rsm chaos --seed 7 --servers 3 --only restart --only all-kill --times 50 --rate 100"
    )


def test_another_rate_keeps_the_mix_and_the_probes():
    """``rates_of`` takes operations per second and seconds. The default rate is 310."""
    usual, double = Rates(), rates_of(620, 300)
    assert rates_of(None, 300) == usual
    assert double.keys == 2 * usual.keys
    assert double.keys + double.transactions + double.counter + double.once == 620
    assert double.probes == usual.probes
    assert rates_of(31, 300).probes == 0.4 * usual.probes, "the gaps are still measured"
    hour = rates_of(None, 3_600)
    assert hour.keys * 3_600 == usual.keys * 900, "as many operations as in 15 minutes"
    assert hour.probes == 0.4 * usual.probes
    assert rates_of(310, 3_600).keys == usual.keys
