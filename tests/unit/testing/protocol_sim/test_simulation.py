"""A whole run of a seed: it can be repeated exactly, and reports all failures."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from paxos_rsm.checker import Verdict
from paxos_rsm.errors import ConfigError, InvariantViolation, MachineFailed
from paxos_rsm.testing.checks.workload import KvWorkload
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.protocol_sim import simulation as simulation_module
from paxos_rsm.testing.protocol_sim.nemesis import SimNemesis
from paxos_rsm.testing.protocol_sim.scenario import ELECTION_TICKS
from paxos_rsm.testing.protocol_sim.simulation import HEAL_ELECTIONS, Simulation, run_seed
from tests.support.forms import short_or_long
from tests.unit.testing.protocol_sim.helpers import is_whole, quiet, until

ROOT = Path(__file__).resolve().parents[4]

RUNS = (
    (1, {}),
    (2, {}),
    (2, {"objects": True, "deployment": True}),
    (1, {"servers": 5, "loss": 0.1, "duplicate": 0.2, "late": 0.02, "streams_carry": True}),
    (1, {"servers": 3, "encoded": True, "crash": 0.02, "lazy": 0.4, "sleeps": 0.05}),
)
RUNS += short_or_long((), tuple((2, changes) for _, changes in RUNS[3:]))
HASHES = f"""
from paxos_rsm.testing.protocol_sim import run_seed
for seed, changes in {RUNS}:
    print(run_seed(seed, events=300, changes=changes).trace_hash)
"""


class TestTheSameEveryTime:
    def test_trace_hashes_do_not_depend_on_the_python_hash_seed(self):
        output = subprocess.run(
            [sys.executable, "-c", HASHES],
            env={**os.environ, "PYTHONHASHSEED": "4711", "PYTHONPATH": str(ROOT)},
            cwd=ROOT,
            capture_output=True,
            check=True,
            text=True,
        )
        here = [run_seed(s, events=300, changes=c).trace_hash for s, c in RUNS]
        assert output.stdout.split() == here
        assert len(set(here)) == len(here)  # all seeds and scenarios differ

    def test_tracing_and_the_length_of_a_run_do_not_change_its_events(self):
        scenario = quiet(3, crash=0.02, loss=0.1, fifo=False)
        silent = run_seed(3, events=600, changes=scenario)
        short, long = (run_seed(3, events=n, changes=scenario, traced=True) for n in (600, 1200))
        assert (short.trace_hash, short.fired, silent.trace) == (silent.trace_hash, silent.fired, [])
        clears = next(at for at, line in enumerate(short.trace) if "all faults end" in line)
        assert clears > 50
        assert short.trace[:clears] == long.trace[:clears]


class TestPassing:
    def test_a_run_with_faults_passes_and_ends_with_equal_states(self):
        simulation = Simulation(
            5, events=1000, changes=quiet(3, crash=0.05, partition=0.05, loss=0.1, users=0.2)
        )
        result = simulation.run()
        assert result.failure is None
        assert result.seed == 5
        assert result.events >= 1000
        reads, writes = "reads answered", "commands answered"
        for what in ("slots", "ballots", reads, writes, "permission denied", "history linearizable"):
            assert result.fired[what] > 0, what
        assert 0 < result.healed_in_ticks <= HEAL_ELECTIONS * ELECTION_TICKS + 1
        servers = simulation.servers.values()
        until(simulation, lambda: is_whole(simulation), "all have applied the same")
        assert len({server.replica.machine.digest() for server in servers}) == 1
        assert not any(client.window.in_flight for client in simulation.clients)

    def test_runs_with_objects_pass_and_reach_the_rare_cases_of_effects(self):
        missing = {"effects recovered late", "stale effect", "effect in parts", "round cut short"}
        missing |= {"worker killed", "deployment rolled back", "costs checked"}
        seeds = iter(range(1, 50))
        while missing:
            result = run_seed(next(seeds), events=850, changes={"objects": True})
            assert result.failure is None
            missing -= (+result.fired).keys()


class TestFailing:
    """Every error becomes the failure of the result. Nothing is raised."""

    def fails(self, rule, says, **options):
        """Runs a short simulation, and asserts that it fails with this rule and text."""
        result = run_seed(2, events=300, changes=quiet(3), **options)
        assert (result.failure.rule, result.healed_in_ticks) == (rule, 0)
        assert says in result.failure.message
        assert 0 < result.failure.event <= result.events
        assert result.failure.tick > 0

    def test_a_broken_rule_fails_the_run(self, monkeypatch):
        def executed(workload, command, result):
            raise Broken("11", "a planted bug")

        monkeypatch.setattr(KvWorkload, "executed", executed)
        # The error is raised within a machine, and so arrives wrapped in MachineFailed.
        self.fails("11", "rule 11: a planted bug")

    @pytest.mark.parametrize(
        ("error", "rule", "says"),
        [
            (InvariantViolation("a hole"), "invariant", "invariant: a hole"),
            (MachineFailed("it raised"), "invariant", "invariant: it raised"),
            (ZeroDivisionError("by zero"), "error", "ZeroDivisionError: by zero"),
        ],
    )
    def test_any_exception_fails_the_run(self, error, rule, says, monkeypatch):
        def query(workload, rnd):
            raise error

        monkeypatch.setattr(KvWorkload, "query", query)
        self.fails(rule, says)

    def test_a_bad_or_undecided_client_history_fails_the_run(self, monkeypatch):
        """The checker refuses the history of the clients, or cannot judge it."""

        def judge(history, executions, now, ended):
            assert history
            raise Broken("linearizable", "nobody could have seen this")

        for judged, rule in ((judge, "linearizable"), (lambda *_: Verdict.UNKNOWN, "undecided")):
            monkeypatch.setattr(simulation_module, "judge", judged)
            assert run_seed(2, events=300, changes=quiet(3)).failure.rule == rule

    def test_an_unknown_parameter_raises_instead(self):
        with pytest.raises(ConfigError, match="no parameter 'lost'"):
            run_seed(1, changes={"lost": 1})


class TestHealing:
    """If the cluster is not whole in time after the faults, the run fails and says what is missing."""

    def failure_message(self, sabotage, monkeypatch):
        """Returns the message of a run that cannot recover. It gives up soon."""
        monkeypatch.setattr(simulation_module, "HEAL_ELECTIONS", 5)
        heal = SimNemesis.heal

        def healed(nemesis):
            heal(nemesis)
            sabotage(nemesis)

        monkeypatch.setattr(SimNemesis, "heal", healed)
        failure = run_seed(2, events=300, changes=quiet(3)).failure
        assert failure.rule == "liveness"
        assert failure.message.startswith(
            "liveness: not recovered 5 election timeouts after the end of all faults: "
        )
        return failure.message

    def test_clients_stop_moving_and_sleeping_when_the_faults_end(self, monkeypatch):
        heal, fired_before = SimNemesis.heal, {}
        simulation = Simulation(
            5, events=1000, changes=quiet(3, clients=5, moves=0.2, sleeps=0.05, distance_units=1500)
        )

        def healed(nemesis):
            heal(nemesis)
            fired_before.update(simulation.env.fired)

        monkeypatch.setattr(SimNemesis, "heal", healed)
        result = simulation.run()
        assert result.failure is None
        assert (result.fired["move"], result.fired["sleep"]) == (fired_before["move"], fired_before["sleep"])

    def test_a_total_partition_names_all_servers(self, monkeypatch):
        def cut(nemesis):
            nemesis._network.cuts = {(a, b) for a in range(4) for b in range(4)}

        output = self.failure_message(cut, monkeypatch)
        assert "servers that have not served their clients: [1, 2, 3]" in output

    def test_a_server_that_receives_nothing_is_named(self, monkeypatch):
        def deafen(nemesis):
            nemesis._network.cuts = {(1, 3), (2, 3)}

        output = self.failure_message(deafen, monkeypatch)
        assert output.endswith("servers that have not served their clients: [3]")

    def test_a_server_that_stays_down_is_named(self, monkeypatch):
        def kill(nemesis):
            nemesis._servers[2].kill()

        assert "n2 is down (not started)" in self.failure_message(kill, monkeypatch)
