"""``simulate``: a correct machine passes, and a wrong one fails with all information that its author needs."""

import itertools
import os
import re
from typing import Any

import pytest

from examples.counter import Counter
from paxos_rsm.checker import models
from paxos_rsm.errors import ConfigError, PaxosRsmError
from paxos_rsm.machines.base import SimpleMachine
from paxos_rsm.testing import SimulationFailed, simulate
from tests.unit.testing import broken_machines as broken

QUICK = {"seeds": 1, "events": 300, "hash_seeds": ()}
"""Arguments for one short simulation, without other processes."""


class Numbers:
    """A workload that adds to a counter and reads it. Its model has the results checked for linearizability."""

    model: Any = models.Counter

    def command(self, rnd, client, number):
        return b"%d" % rnd.randint(-9, 9)

    def query(self, rnd):
        return b""

    def operation(self, request, result, is_query):
        output = None if result is None else int(result)
        return ("get", None, None, output) if is_query else ("add", None, int(request), output)


class StaleQueries(Counter):
    """Every query gets the state before the last command."""

    def __init__(self):
        super().__init__()
        self.before = 0

    def apply(self, command, at):
        self.before = self.total
        return super().apply(command, at)

    def query(self, request):
        return b"%d" % self.before

    def dump(self):
        return b"%d %d" % (self.total, self.before)

    def load(self, state):
        self.total, self.before = map(int, state.split())


def test_a_correct_machine_passes_and_the_report_counts_the_checks():
    report = simulate(Counter, Numbers, seeds=2, events=600, hash_seeds=())
    assert report.seeds == 2
    assert report.counts["commands"] > 20
    assert report.counts["operations found linearizable"] > 20
    assert report.counts["snapshots restored"] > 20
    assert "examples.counter:Counter: 2 seeds" in str(report)


def test_commands_may_be_large():
    """Some seeds limit log entries to 300 bytes. This limit must not apply to a user's commands."""

    def large_command(rnd):
        return b"%d" % rnd.randint(0, 9) + b" " * 2_000

    report = simulate(Counter, large_command, seeds=2, events=300, hash_seeds=())

    assert report.seeds == 2


def test_the_same_seed_is_the_same_run():
    both = simulate(broken.Right, broken.Names(), seeds=2, events=300, hash_seeds=())
    only_second = simulate(broken.Right, broken.Names(), seeds=[1], events=300, hash_seeds=())

    assert list(both.trace_hashes) == [0, 1]
    assert only_second.trace_hashes == {1: both.trace_hashes[1]}
    assert both.trace_hashes[0] != both.trace_hashes[1]


def test_a_failure_says_what_broke_what_to_do_and_how_to_repeat_it():
    # This machine drops empty sets when it restores a snapshot. An add and a take are enough to show that.
    with pytest.raises(SimulationFailed) as raised:
        simulate(broken.SnapshotForgetsEmpty, broken.Names, changes={"servers": 3}, **QUICK)

    failure, message = raised.value, str(raised.value)
    assert isinstance(failure, PaxosRsmError)
    assert failure.check == "a restored machine is another"
    assert failure.seed == 0
    assert failure.at is not None
    assert len(failure.commands) == 2
    assert message.startswith(f"{broken.__name__}:SnapshotForgetsEmpty fails with seed 0: {failure.check}")
    assert "what broke:  the digest is" in message
    assert "what to do:  put everything" in message
    assert "shown by:    b'add" in message
    assert "paxos_rsm 0." in message
    assert (
        "simulate(SnapshotForgetsEmpty, Names, seeds=[0], events=300, changes={'servers': 3}, hash_seeds=(), "
        'trace="seed0.txt")'
    ) in message


@pytest.mark.parametrize(
    ("check", "answer"),
    [
        ("apply raised", lambda: 1 / 0),
        ("a result is not bytes", lambda: None),
        ("not deterministic", lambda: os.urandom(8)),
    ],
)
@pytest.mark.parametrize("needed", [[b""], [b"1 x"], [b"1", b"\0"]], ids=["fixed", "damaged", "stateful"])
def test_the_commands_of_a_failure_include_the_bad_input(check, answer, needed):
    class Fragile(Counter):
        def apply(self, command, at):
            if command == needed[-1] and self.total >= len(needed) - 1:
                return answer()
            return super().apply(command, at)

    with pytest.raises(SimulationFailed) as raised:
        simulate(Fragile, lambda rnd: b"1", **QUICK)

    assert (raised.value.check, raised.value.commands) == (check, needed)


def test_the_trace_file_has_every_event_and_the_message_only_an_excerpt(tmp_path):
    path = tmp_path / "trace.txt"
    in_cluster = {**QUICK, "seeds": [1]}  # with seed 0, only the check of a single machine fails

    with pytest.raises(SimulationFailed) as raised:
        simulate(broken.SnapshotForgetsEmpty, broken.Names, changes={"servers": 3}, trace=path, **in_cluster)

    trace, message = raised.value.trace, str(raised.value)
    assert path.read_text().splitlines() == trace
    assert any(" n2 hears n1" in line for line in trace)
    assert any(" starts, boot 1" in line for line in trace)
    assert {line.split()[1] for line in trace if " applies " in line} == {"n1", "n2", "n3"}
    assert " applies " in message.splitlines()[-1]
    assert " hears " not in message


def test_a_workload_can_reject_a_result_on_which_all_servers_agree():
    # The machine sometimes keeps a name that was taken. The workload asserts that each name is taken only once.
    with pytest.raises(SimulationFailed) as raised:
        simulate(broken.TakesAndKeeps, broken.Objects, **QUICK)

    assert raised.value.check == "the workload objects"
    assert "nobody had added it" in raised.value.told or "it has" in raised.value.told


def test_replicas_that_disagree_are_reported_by_name():
    calls = itertools.count(1)

    def make_machine():
        """Only the second server gets a wrong machine. `simulate` makes two for its own checks first."""
        return broken.SnapshotLosesState() if next(calls) == 4 else broken.Right()

    no_restarts = {"servers": 3, "crash": 0.0, "kill": 0.0, "blackout": 0.0, "restored": False}
    with pytest.raises(SimulationFailed) as raised:
        simulate(make_machine, broken.Names, changes=no_restarts, **QUICK)

    assert raised.value.check == "the simulation failed"
    assert re.search(r"\bn[123] got ", raised.value.told)
    assert "replicas executed the same commands but do not agree" in str(raised.value)


def test_stale_queries_violate_the_model_of_the_workload():
    many_reads = {"reads": 0.6, "in_flight_max": 1, "clients": 2}

    with pytest.raises(SimulationFailed) as raised:
        simulate(StaleQueries, Numbers, seeds=20, events=300, hash_seeds=(), changes=many_reads)

    assert raised.value.check == "violation (the model)"
    assert "get() → " in raised.value.told


def test_a_digest_that_depends_on_the_order_of_a_set_is_blamed_on_the_hash_seed():
    with pytest.raises(SimulationFailed) as raised:
        simulate(broken.DigestOfSetOrder, broken.Names, seeds=1, events=300, hash_seeds=(3,))

    assert raised.value.check == "depends on PYTHONHASHSEED"


def test_a_workload_that_draws_from_a_set_is_not_deterministic():
    with pytest.raises(SimulationFailed) as raised:
        simulate(broken.Right, broken.DrawsFromSet, seeds=1, events=300, hash_seeds=(4, 5))

    assert raised.value.check == "the workload is not deterministic"
    assert "the same seed drew the command b'add x " in raised.value.told


def test_a_machine_or_workload_that_other_processes_cannot_import_is_refused():
    class LocalClass(broken.Right):
        pass

    with pytest.raises(ConfigError, match="the machine cannot be run under another PYTHONHASHSEED"):
        simulate(LocalClass, broken.Names)
    with pytest.raises(ConfigError, match="the workload cannot be run under another PYTHONHASHSEED"):
        simulate(broken.Right, broken.Names())  # an instance, not a class


def test_a_class_that_cannot_serve_as_a_machine_is_refused():
    class NeedsArguments(SimpleMachine):
        def __init__(self, size): ...

    class NoMachine:
        pass

    with pytest.raises(ConfigError, match="a machine is made without arguments"):
        simulate(NeedsArguments, broken.Names, hash_seeds=())
    with pytest.raises(ConfigError, match="is no state machine"):
        simulate(NoMachine, broken.Names, hash_seeds=())


WRONG_ARGUMENTS = [
    ({"seeds": 1.5}, r"seeds is 1\.5; give a number of seeds"),
    ({"seeds": "7"}, "seeds is '7'; give a number of seeds"),
    ({"seeds": True}, "seeds is True; give a number of seeds"),
    ({"seeds": 0}, "there is no seed to simulate"),
    ({"seeds": -1}, "there is no seed to simulate"),
    ({"seeds": []}, "there is no seed to simulate"),
    ({"seeds": [1, -1]}, "the seed -1 is invalid: a seed is a whole number from 0 on"),
    ({"seeds": ["1"]}, "the seed '1' is invalid"),
    ({"seeds": [False]}, "the seed False is invalid"),
    ({"events": "x"}, "events is 'x'; give the number of events"),
    ({"events": -1}, "events is -1; give the number of events for each seed, at least 1"),
    ({"events": True}, "events is True; give the number of events"),
    ({"hash_seeds": 5}, "hash_seeds is 5; give values of PYTHONHASHSEED"),
    ({"hash_seeds": "01"}, "hash_seeds is '01'; give values of PYTHONHASHSEED"),
    ({"hash_seeds": (-1,)}, "hash_seeds has -1; PYTHONHASHSEED is a whole number from 0 to 4294967295"),
    ({"hash_seeds": (1 << 32,)}, "hash_seeds has 4294967296; PYTHONHASHSEED"),
    ({"changes": 5}, "changes is 5; give names and values"),
    ({"trace": 5}, "trace is 5; give the path of a file"),
    ({"trace": "/nonexistent/x"}, "there is no directory /nonexistent; make it first"),
    ({"trace": "/"}, "that is a directory; name a file in it"),
]


@pytest.mark.parametrize(("argument", "message"), WRONG_ARGUMENTS)
def test_an_invalid_argument_is_refused_before_any_machine_is_made(argument, message):
    def make_machine():
        pytest.fail("a machine was made")

    with pytest.raises(ConfigError, match=message):
        simulate(make_machine, broken.Names, **QUICK | argument)


def test_a_fault_rate_above_one_is_refused():
    with pytest.raises(ConfigError, match="crash of a scenario is 2; it must be from 0 to 1"):
        simulate(broken.Right, broken.Names, changes={"crash": 2}, **QUICK)


def test_a_failure_is_reported_even_if_its_trace_cannot_be_written(tmp_path):
    path = tmp_path / "traces" / "trace.txt"
    path.parent.mkdir()

    def make_machine():
        """Removes the directory of the trace, after `simulate` has checked that it exists."""
        if path.parent.exists():
            path.parent.rmdir()
        return broken.SnapshotForgetsEmpty()

    with pytest.raises(SimulationFailed) as raised:
        simulate(make_machine, broken.Names, changes={"servers": 3}, trace=path, **QUICK)

    assert raised.value.check == "a restored machine is another"
    assert raised.value.trace
    assert f"the trace could not be written to {path}: No such file" in str(raised.value)


def test_a_machine_that_fails_before_any_command_is_reported_without_a_seed():
    # Its digest changes with every call.
    with pytest.raises(SimulationFailed) as raised:
        simulate(broken.DigestOfCounter, broken.Names, **QUICK)

    assert raised.value.seed is None
    assert raised.value.trace == []
    assert "repeat it" not in str(raised.value)


def test_a_constant_digest_fails():
    with pytest.raises(SimulationFailed) as raised:
        simulate(broken.DigestTellsNothing, broken.Names, **QUICK)

    assert raised.value.check == "digest tells nothing"


def test_the_docstring_example_with_a_lambda_runs():
    (example,) = (line.strip() for line in simulate.__doc__.splitlines() if "lambda" in line)

    def with_one_seed(*arguments, **options):
        return simulate(*arguments, **{**options, "seeds": 1})

    assert eval(example, {"simulate": with_one_seed, "Counter": Counter}).hash_seeds == ()
