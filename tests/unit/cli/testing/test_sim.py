"""``paxos-rsm sim``: campaigns, single seeds, changed settings, and invalid options."""

import asyncio

import pytest

from paxos_rsm._version import __version__
from paxos_rsm.cli.failures import EXIT_ERROR
from paxos_rsm.cli.testing import sim as sim_module
from paxos_rsm.testing.checks.workload import KvWorkload
from paxos_rsm.testing.engine.campaign import Campaign
from paxos_rsm.testing.engine.failure import Broken, SimFailure
from paxos_rsm.testing.protocol_sim.member_run import MemberRun
from paxos_rsm.testing.protocol_sim.simulation import run_seed
from tests.support.pins import read_pin
from tests.unit.cli.helpers import check_refused, run, shown


class TestOneSeed:
    def test_it_prints_the_event_count_trace_hash_and_repeat_command(self):
        result = run("sim", "--seed", "3", "--events", "200")
        assert (result.exit_code, result.stderr) == (0, "")
        known = run_seed(3, events=200)
        assert f"{known.events:,} events, trace hash {known.trace_hash}" in result.stdout
        assert f"paxos-rsm {__version__}, sim --seed 3 --events 200\n" in result.stdout
        assert result.stdout.endswith("passed\n")

    def test_set_changes_the_scenario_and_trace_prints_its_events(self):
        changes = {"servers": 5, "loss": 0.25, "fifo": True, "crash": 0.1}
        told = [f"--set={name}={str(value).lower()}" for name, value in changes.items()]
        result = run("sim", "--seed", "3", "--events", "200", "--trace", *told)
        assert result.exit_code == 0, result.stderr
        assert run_seed(3, events=200, changes=changes).trace_hash in result.stdout
        assert "--set servers=5 --set loss=0.25 --set fifo=true --set crash=0.1\n" in result.stdout
        for words in (" n1 starts, boot 1", " hears n", "all faults end"):
            assert words in result.stdout
        assert max(map(len, result.stdout.splitlines())) <= sim_module.TRACE_LINE_MAX

    def test_a_passing_run_is_neither_minimized_nor_kept(self, tmp_path):
        line = ("sim", "--seed", "3", "--events", "50")
        kept = ("--pin", "--pin-dir", str(tmp_path / "pinned"))
        sentence = "passed: nothing was kept, because --pin only keeps failing runs\n"
        assert run(*line, *kept).stdout.endswith(sentence)
        told = "seed 3 passed with 50 events: there is nothing to minimize"
        assert run(*line, "--minimize", *kept).stdout == f"{told}, and nothing was kept\n"
        assert run(*line, "--minimize").stdout == f"{told}\n"
        assert not (tmp_path / "pinned").exists()


@pytest.fixture
def bug(monkeypatch):
    """Plants a bug: the third command of every run gets a wrong result."""
    executed = KvWorkload.executed

    def broken_at_three(workload, command, result):
        executed(workload, command, result)
        count = workload.__dict__["count"] = workload.__dict__.get("count", 0) + 1
        if count == 3:
            raise Broken("11", "a planted bug")

    monkeypatch.setattr(KvWorkload, "executed", broken_at_three)


@pytest.mark.usefixtures("bug")
class TestFailing:
    def test_it_is_reported_minimized_and_kept_with_the_command_that_repeats_it(self, tmp_path):
        line = ("sim", "--seed", "3", "--events", "100")
        result = run(*line, "--minimize", "--pin", "--pin-dir", str(tmp_path))
        assert result.exit_code == EXIT_ERROR
        assert "still fails with" in result.stderr
        assert result.stderr.splitlines()[-1].startswith(
            "Error: seed 3: rule 11: a planted bug (after event "
        )
        pinned = read_pin(tmp_path / "seed_3_11.json")
        assert f"kept as {tmp_path / 'seed_3_11.json'}" in result.stdout
        assert pinned.events < 100

        # The printed command fails again with the same trace hash.
        (command,) = [line for line in result.stdout.splitlines() if "sim --seed" in line]
        assert f"--seed 3 --events {pinned.events} --set " in command
        again = run(*command.partition(", ")[2].split())
        assert again.exit_code == EXIT_ERROR
        assert [line for line in again.stdout.splitlines() if "trace hash" in line] == [
            line for line in result.stdout.splitlines() if "trace hash" in line
        ]


class TestCampaign:
    def test_the_json_result_sums_up_the_single_seeds(self):
        words = ["--seeds", "2", "--first", "7", "--events", "100", "--jobs", "1", "--set", "servers=3"]
        told = shown("sim", *words)
        alone = [run_seed(seed, events=100, changes={"servers": 3}) for seed in (7, 8)]
        assert (told["version"], told["seeds"], told["failures"]) == (__version__, 2, [])
        assert told["events"] == sum(each.events for each in alone)
        assert told["fired"] == dict(sorted((alone[0].fired + alone[1].fired).items()))
        assert told["unreached"]

    def test_coverage_fails_if_a_fault_or_branch_never_occurred(self):
        result = run("sim", "--seeds", "1", "--events", "100", "--jobs", "1", "--coverage")
        assert result.exit_code == EXIT_ERROR
        for words in ("what happened", "1 seeds, ", "never occurred: fault: ", "never occurred: branch: "):
            assert words in result.stdout
        assert result.stdout.endswith("all seeds passed\n")
        assert "faults or branches never occurred in 1 seeds" in result.stderr

    def test_failures_are_listed_with_a_command_to_examine_the_first(self, monkeypatch):
        failed = [
            (MemberRun(4, 100, {"loss": 0.5}), SimFailure("7", "rule 7: a hole", 12, 3)),
            (MemberRun(9, 100, {"loss": 0.5}), SimFailure("8", "rule 8: stale", 2, 1)),
        ]
        campaign = Campaign(seeds=20, events=100, failures=failed)
        monkeypatch.setattr(sim_module, "run_campaign", lambda *args, **kwargs: campaign)
        result = run("sim", "--seeds", "20", "--events", "100")
        assert result.exit_code == EXIT_ERROR
        assert "seed 4: rule 7: a hole (after event 12, tick 3)\n" in result.stdout
        assert "seed 9: rule 8: stale" in result.stdout
        assert "all seeds passed" not in result.stdout
        assert result.stderr.startswith(
            "Error: 2 of 20 seeds failed; to examine one: "
            "`paxos-rsm sim --seed 4 --events 100 --set loss=0.5 --minimize --trace`"
        )

    def test_coverage_is_required_by_default_from_2000_seeds(self, monkeypatch):
        monkeypatch.setattr(sim_module, "run_campaign", lambda *args, **kwargs: Campaign(seeds=2000))
        assert run("sim", "--seeds", "2000").exit_code == EXIT_ERROR
        small = run("sim", "--seeds", "1999")
        assert (small.exit_code, small.stderr) == (0, "")
        assert "never occurred" not in small.stdout
        assert run("sim", "--seeds", "2000", "--no-coverage").exit_code == 0


async def steady(world):
    """A program that logs 100 steps in 20 simulated seconds."""
    world.process(asyncio.sleep, 60)
    for number in range(100):
        world.note("test", f"step {number}.")
        await world.sleep(0.2)


async def fragile(world):
    """A program that fails if a kill was injected."""
    await steady(world)
    assert "kill" not in world.faults_begun, "cannot bear a kill"


class TestProgram:
    def test_a_campaign_counts_faults_and_simulated_time(self):
        words = ("sim", "--program", f"{__name__}:steady", "--seeds", "3", "--set", "crash=0")
        told = shown(*words)
        assert (told["seeds"], told["failures"], round(told["simulated_s"])) == (3, [], 60)
        assert told["fired"]
        assert "power" not in told["fired"]
        assert "3 seeds, 60 simulated seconds in " in run(*words).stdout

    def test_the_trace_has_all_events(self):
        result = run("sim", "--program", f"{__name__}:steady", "--seed", "1", "--trace")
        assert result.stdout.count(" step ") == 100
        assert result.stdout.endswith("passed\n")

    def test_a_failure_is_minimized_and_reported_with_commands_that_repeat_it(self):
        many = run("sim", "--program", f"{__name__}:fragile", "--seeds", "5")
        assert many.exit_code == EXIT_ERROR
        assert "AssertionError: cannot bear a kill\n" in many.stdout

        # Run the command that the error suggests. It minimizes the failure.
        small = run(*many.stderr.split("`")[1].split()[1:])
        assert "repeat it: simulate_program(fragile, seeds=[" in small.stdout
        assert "faults=['kill'], faults_end_s=" in small.stdout

        # Run the command that repeats the minimized failure.
        again = run(*small.stdout.partition(f"paxos-rsm {__version__}, ")[2].splitlines()[0].split())
        assert (again.exit_code, again.stderr) == (EXIT_ERROR, small.stderr.splitlines(keepends=True)[-1])


def test_the_faults_option_lists_each_fault_with_the_runs_that_support_it():
    lines = run("sim", "--faults").stdout.splitlines()
    for name, kind in (("crash, power", "both"), ("wipe", "members"), ("drift", "programs")):
        assert any(name in line and kind in line for line in lines)
    assert shown("sim", "--faults")["faults"][0]["alias"] == "power"


def test_invalid_usage():
    check_refused(
        {
            "sim --trace": "--trace, --minimize and --pin need --seed",
            "sim --seed 1 --set crash=1.5": "crash of a scenario is 1.5; it must be from 0 to 1",
            "sim --seed 1 --set servers=true": "servers of a scenario must be of the type int, not True",
            "sim --seed 1 --set loss": "'loss' is not NAME=VALUE, with a number, true or false",
            "sim --seed 1 --set loss=much": "'loss=much' is not NAME=VALUE",
            "sim --seed 1 --set lost=0.1": "no parameter 'lost'; it has servers, ",
            "sim --seed 1 --minimize --set =1": "no parameter ''",
            "sim --seed 1 --set settings=1": "settings of a scenario must be of the type",
            "sim --seeds 1 --jobs 1 --set lost=0.1": "no parameter 'lost'",
            "sim --program shop": "--program shop: write package.module:function",
            "sim --program no_shop:main": "--program no_shop:main: there is no module 'no_shop'",
            "sim --program json:main": "the module json has no 'main'",
            "sim --program json:__name__": "__name__ is a str, not a function",
            "sim --program a:b --events 9": "--events, --coverage and --pin do not work with --program",
            "sim --program a:b --set kill=0.1": "cannot set 'kill' to 0.1; set faults_end_s or timeout_s, or turn",
            "sim --program a:b --set wipe=0": "cannot set 'wipe' to 0",
            "sim --program a:b --set timeout_s=-1": "timeout_s is -1; give simulated seconds",
        }
    )
