"""``simulate`` names the lines that may not be deterministic, and looks past the exceptions of a service."""

import itertools
import threading
import time
import warnings

import grpc
import pytest

from paxos_rsm import SimpleTimedMachine, logged
from paxos_rsm.testing import DeterminismWarning, SimulationFailed, simulate
from tests.support.tallies import Tally
from tests.support.till import Entry, Till

SHORT = {"seeds": 1, "events": 200, "hash_seeds": ()}


def line_of(method):
    """Returns a pattern for the first line of a method's body."""
    return rf"test_suspects\.py:{method.__code__.co_firstlineno + 1}: "


def number(rnd):
    return b"%d" % rnd.randrange(10)


class Timing(SimpleTimedMachine):
    """Correct, because no clock reaches its state."""

    due_ms = 0

    def apply(self, command, at):
        time.time()
        self.due_ms = self.time_ms + 3_600_000
        return b""

    def on_deadline(self, at):
        time.monotonic()
        self.due_ms = 0

    def query(self, request):
        return b"%d" % (time.time() > 0)

    def has_changed(self):
        return True

    def next_deadline_ms(self):
        return self.due_ms or None

    def dump(self):
        return b"%d %d %d" % (self.due_ms, self.time_ms, self.cluster_version)

    def load(self, state):
        self.due_ms, self.time_ms, self.cluster_version = map(int, state.split())


def test_a_correct_machine_passes_with_a_warning_for_its_command_and_its_deadline():
    with pytest.warns(DeterminismWarning) as caught:
        simulate(Timing, number, **SHORT)
    for warning, method in zip(caught, (Timing.apply, Timing.on_deadline), strict=True):
        assert line_of(method).replace("\\", "") in str(warning.message)
    with (
        warnings.catch_warnings(action="error", category=DeterminismWarning),
        pytest.raises(DeterminismWarning),
    ):
        simulate(Timing, number, **SHORT)


class Raising(Till):
    def Add(self, request, context):
        self.cents = self.stamp() + 1 // (request.cents != 3)
        if request.cents == 2:
            context.abort(grpc.StatusCode.ABORTED, "after a change")
        return Entry()

    def stamp(self):
        return self.cents


class RaisingAndTimed(Raising):
    def stamp(self):
        return time.monotonic_ns()


class RaisingAndCounting(Raising):
    numbers = itertools.count()

    def stamp(self):
        return next(self.numbers)


class RaisingFatally(Raising):
    fatal_errors = (ZeroDivisionError,)


def test_an_exception_fails_by_default_and_passes_if_allowed(caplog):
    with pytest.raises(SimulationFailed, match="pass allow_exceptions=True") as failed:
        simulate(Raising, **SHORT)
    assert failed.value.check == "apply raised"
    assert simulate(Raising, **SHORT | {"hash_seeds": [1]}, allow_exceptions=True).counts["commands"]
    assert "Traceback" not in caplog.text


@pytest.mark.parametrize(
    ("service", "found"), [(RaisingAndTimed, "not deterministic"), (RaisingAndCounting, "share state")]
)
def test_an_exception_does_not_hide_a_divergence(service, found):
    class AlwaysRaising(service):
        def Add(self, request, context):
            super().Add(request, context)
            raise LookupError

    with pytest.raises(SimulationFailed, match=rf"(?s)with allow_exceptions=True.*{found}") as failed:
        simulate(AlwaysRaising, **SHORT)
    assert failed.value.check == "apply raised"
    with pytest.raises(SimulationFailed, match=rf"(?s){found}.*allow_exceptions=True"):
        simulate(service, **SHORT, allow_exceptions=True)


def test_a_failure_names_the_line():
    with pytest.raises(SimulationFailed, match=line_of(RaisingAndTimed.stamp)):
        simulate(RaisingAndTimed, **SHORT)


def test_errors_that_stop_a_server_are_never_allowed():
    for machine, workload in ((RaisingFatally, None), (Tally, lambda rnd: b"no number")):
        with pytest.raises(SimulationFailed, match="apply raised"):
            simulate(machine, workload, **SHORT, allow_exceptions=True)


def test_a_raw_machine_that_uses_logged_is_told_so():
    class Stamping(Tally):
        def apply(self, command, at):
            return logged.uuid4().bytes

    with pytest.raises(SimulationFailed, match="ServiceMachine"):
        simulate(Stamping, number, **SHORT)


class Sweeping(Till):
    def __init__(self):
        threading.Thread(target=int).start()
        super().__init__()


def test_a_thread_of_the_constructor_is_named():
    with pytest.warns(DeterminismWarning, match=line_of(Sweeping.__init__) + ".*thread"):
        simulate(Sweeping, **SHORT)


class Stamped(Till):
    def __init__(self):
        self.cents = logged.uuid4().int


def test_a_failure_names_the_line_of_the_constructor():
    with pytest.raises(SimulationFailed, match=line_of(Stamped.__init__) + "__init__"):
        simulate(Stamped, **SHORT)


def test_long_responses_show_their_difference():
    class Tagging(Till):
        def Add(self, request, context):
            return Entry(note="x" * 999, reply_bytes=id(self) % 2**31)

    with pytest.raises(SimulationFailed, match=r"answered ….*reply_bytes"):
        simulate(Tagging, **SHORT)


def test_an_unserved_stream_is_named():
    with pytest.warns(UserWarning, match="will not serve till.Till/Follow"):
        simulate(type("Following", (Till,), {"Follow": lambda *_: ()}), **SHORT)


def test_the_advice_for_a_service_speaks_of_dump_and_load():
    with pytest.raises(SimulationFailed, match="dump and load lose something"):
        simulate(type("Forgetting", (Till,), {"load": lambda *_: None}), **SHORT)
