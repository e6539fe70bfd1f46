"""``simulate``: a correct machine passes, and a wrong one fails with all information that its author needs."""

import itertools
import re
from typing import Any

import pytest

from examples.counter import Counter
from paxos_rsm.checker import models
from paxos_rsm.errors import ConfigError, PaxosRsmError
from paxos_rsm.machines.base import SimpleMachine
from paxos_rsm.testing import SimulationFailed, simulate
from tests.unit.testing import broken_machines as broken

EVENTS = 300


class Numbers:
    """Adds to a counter, and checks the clients' results with a model of it."""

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


def failure(make, workload=broken.Names, **more):
    with pytest.raises(SimulationFailed) as failed:
        simulate(make, workload, **{"seeds": 1, "events": EVENTS, "hash_seeds": (), **more})
    return failed.value


def test_the_counter_of_the_examples_passes():
    report = simulate(Counter, Numbers, seeds=2, events=600, hash_seeds=())
    assert report.seeds == 2
    assert report.counts["commands"] > 20
    assert report.counts["operations found linearizable"] > 20
    assert report.counts["snapshots restored"] > 20
    assert "examples.counter:Counter: 2 seeds" in str(report)


def test_commands_may_be_large():
    """Some worlds limit our own entries to 300 bytes. This limit must not apply to users' commands."""

    def draw(rnd):
        return b"%d" % rnd.randint(0, 9) + b" " * 2_000

    assert simulate(Counter, draw, seeds=2, events=EVENTS, hash_seeds=()).seeds == 2


def test_the_same_seed_is_the_same_run():
    def hashes(seeds):
        report = simulate(broken.Right, broken.Names(), seeds=seeds, events=EVENTS, hash_seeds=())
        return report.trace_hashes

    both = hashes(2)
    assert list(both) == [0, 1]
    assert hashes([1]) == {1: both[1]}
    assert both[0] != both[1]


def test_a_failure_says_everything(tmp_path):
    trace = tmp_path / "trace.txt"
    failed = failure(broken.SnapshotForgetsEmpty, changes={"servers": 3}, trace=trace)
    assert isinstance(failed, PaxosRsmError)
    assert failed.check == "a restored machine is another"
    assert failed.seed == 0
    assert failed.at is not None
    assert len(failed.commands) == 2
    message = str(failed)
    assert message.startswith(
        f"{broken.__name__}:SnapshotForgetsEmpty fails with seed 0: a restored machine is another"
    )
    for part in (
        "what broke:  the digest is",
        "what to do:  put everything",
        "shown by:    b'add",
        "paxos_rsm 0.",
    ):
        assert part in message
    call = (
        "simulate(SnapshotForgetsEmpty, Names, seeds=[0], events=300, changes={'servers': 3}, hash_seeds=(), "
    )
    assert call + 'trace="seed0.txt")' in message
    assert " applies " in message.splitlines()[-1]
    assert trace.read_text().splitlines() == failed.trace
    # The trace has more than the message.
    assert any(" n2 hears n1" in line for line in failed.trace)
    assert any(" starts, boot 1" in line for line in failed.trace)
    assert {line.split()[1] for line in failed.trace if " applies " in line} == {"n1", "n2", "n3"}
    assert " hears " not in message


def test_what_only_the_simulation_shows_is_told_as_it_saw_it():
    failed = failure(broken.TakesAndKeeps, broken.Objects)
    assert failed.check == "the workload objects"
    assert "nobody had added it" in failed.told or "it has" in failed.told


def test_what_the_replicas_show_and_no_other_machine_is_told_with_their_names():
    made = itertools.count(1)

    def make():
        """Returns a wrong machine for the second server. The first two machines are only inspected."""
        return broken.SnapshotLosesState() if next(made) == 4 else broken.Right()

    calm = {"servers": 3, "crash": 0.0, "kill": 0.0, "blackout": 0.0, "restored": False}
    failed = failure(make, changes=calm)
    assert failed.check == "the simulation failed"
    assert re.search(r"\bn[123] got ", failed.told)
    assert "replicas executed the same commands but do not agree" in str(failed)


def test_a_machine_that_disagrees_with_its_model_fails():
    failed = failure(
        StaleQueries, Numbers, seeds=20, changes={"reads": 0.6, "in_flight_max": 1, "clients": 2}
    )
    assert failed.check == "violation (the model)"
    assert "get() → " in failed.told


def test_what_a_restored_machine_shows_is_named_by_its_cause():
    failed = failure(broken.DigestOfSetOrder, hash_seeds=(3,))
    assert failed.check == "depends on PYTHONHASHSEED"


def test_a_workload_that_cannot_be_repeated_is_found():
    failed = failure(broken.Right, broken.DrawsFromSet, hash_seeds=(4, 5))
    assert failed.check == "the workload is not deterministic"
    assert "the same seed drew the command b'add x " in failed.told


def test_what_cannot_be_compared_is_refused_at_once():
    class Local(broken.Right):
        pass

    with pytest.raises(ConfigError, match="the machine cannot be run under another PYTHONHASHSEED"):
        simulate(Local, broken.Names)
    with pytest.raises(ConfigError, match="the workload cannot be run under another PYTHONHASHSEED"):
        simulate(broken.Right, broken.Names())


def test_what_is_no_machine_is_refused():
    class NeedsArguments(SimpleMachine):
        def __init__(self, size): ...

    class NoMachine:
        pass

    for wrong, why in (
        (NeedsArguments, "a machine is made without arguments"),
        (NoMachine, "is no state machine"),
    ):
        with pytest.raises(ConfigError, match=why):
            simulate(wrong, broken.Names, hash_seeds=())
    with pytest.raises(ConfigError, match="there is no seed to simulate"):
        simulate(broken.Right, broken.Names, seeds=0, hash_seeds=())


WRONG_ARGUMENTS = [
    ({"seeds": 1.5}, r"seeds is 1\.5; give a number of seeds"),
    ({"seeds": "7"}, "seeds is '7'; give a number of seeds"),
    ({"seeds": True}, "seeds is True; give a number of seeds"),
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
    ({"changes": {"crash": 2}}, "crash of a scenario is 2; it must be from 0 to 1"),
    ({"trace": 5}, "trace is 5; give the path of a file"),
    ({"trace": "/nonexistent/x"}, "there is no directory /nonexistent; make it first"),
    ({"trace": "/"}, "that is a directory; name a file in it"),
]


def test_an_argument_that_makes_no_sense_is_refused():
    made = []

    def machine():
        made.append(broken.Right())
        return made[-1]

    for argument, says in WRONG_ARGUMENTS:
        with pytest.raises(ConfigError, match=says):
            simulate(machine, broken.Names, **{"seeds": 1, "events": EVENTS, "hash_seeds": (), **argument})
        assert not made or "changes" in argument
        made.clear()


def test_a_trace_that_cannot_be_written_does_not_lose_what_was_found(tmp_path):
    place = tmp_path / "place"
    place.mkdir()

    class TakesAwayItsPlace(broken.SnapshotForgetsEmpty):
        def __init__(self):
            super().__init__()
            if place.exists():
                place.rmdir()

    failed = failure(TakesAwayItsPlace, changes={"servers": 3}, trace=place / "trace.txt")
    assert failed.check == "a restored machine is another"
    assert failed.trace
    assert f"the trace could not be written to {place / 'trace.txt'}: No such file" in str(failed)


def test_a_new_machine_that_is_wrong_needs_no_seed():
    failed = failure(broken.DigestOfCounter)
    assert failed.seed is None
    assert failed.trace == []
    assert "repeat it" not in str(failed)


def test_a_digest_that_tells_nothing_is_found_at_the_end():
    assert failure(broken.DigestTellsNothing).check == "digest tells nothing"
