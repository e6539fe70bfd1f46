"""Records of a user's machine and workload during a simulation."""

import re
import threading
from random import Random

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import Position
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.simulated_machine import Subject
from paxos_rsm.testing.simulating.workloads import maker_of
from tests.unit.testing import broken_machines as broken

AT = Position(2, 0)


def subject(make=broken.Right, workload=broken.Names):
    """Returns a Subject, which wraps a machine class and a workload and records their commands and errors."""
    return Subject(make, maker_of(workload)())


def test_a_workload_can_be_a_function_a_class_or_an_instance():
    for form in (broken.adds_and_takes, broken.Names, broken.Names()):
        command = maker_of(form)().command(Random(1), 1, 1)
        assert command == broken.Names().command(Random(1), 1, 1)


def test_each_seed_gets_a_fresh_workload():
    for form in (broken.Objects, broken.Objects()):
        new = maker_of(form)
        first = new()
        first.answered(b"add x anna", b"ok")
        assert first.added
        assert not new().added


def test_a_workload_that_cannot_be_copied_is_refused():
    class Holds(broken.Names):
        def __init__(self):
            self.lock = threading.Lock()

    with pytest.raises(ConfigError, match=r"cannot be copied .*: give its class"):
        maker_of(Holds())()
    assert maker_of(Holds)().lock


@pytest.mark.parametrize("form", [7, object(), int])
def test_an_invalid_workload_is_refused(form):
    with pytest.raises(ConfigError, match="is not a workload"):
        maker_of(form)


def test_commands_and_queries_are_bytes():
    class Texts:
        def command(self, rnd, client, number):
            return "add"

        def query(self, rnd):
            return None

    texts = subject(workload=Texts)
    with pytest.raises(ConfigError, match="'add', which is str; commands are bytes"):
        texts.command(Random(1), 1, 1)
    with pytest.raises(ConfigError, match="None, which is NoneType; queries are bytes"):
        texts.query(Random(1))


def test_an_exception_of_the_workload_is_reported_with_its_line():
    class Raises(broken.Names):
        def command(self, rnd, client, number):
            return [b"add x anna"][number]

    recorded = subject(workload=Raises)
    recorded.draw(0)
    assert recorded.breach.check == "the workload raised"
    assert re.search(
        r"command raised IndexError: .* \(test_simulated_machine\.py, line \d+\)", recorded.breach.detail
    )


def test_each_command_is_recorded_once_by_the_first_machine_that_applies_it():
    recorded = subject()
    one, other = recorded.machine(), recorded.machine()
    one.apply(b"add x anna", AT)
    other.apply(b"add x anna", AT)
    other.apply(b"take x", Position(2, 1))
    one.apply(b"take x", Position(2, 1))
    assert recorded.commands == [LoggedCommand(AT, b"add x anna"), LoggedCommand(Position(2, 1), b"take x")]


def test_answers_are_judged_once_each_in_the_order_of_the_log():
    heard = []

    class Hears(broken.Names):
        def answered(self, command, result):
            heard.append((command, result))

        def queried(self, request, result):
            heard.append((request, result))

        def __deepcopy__(self, memo):
            return self

    recorded = subject(workload=Hears())
    one, other = recorded.machine(), recorded.machine()
    one.apply(b"add x anna", AT)
    one.query(b"x")
    other.query(b"x")  # the result belongs to an older state, so it is not checked
    other.apply(b"add x anna", AT)
    other.query(b"x")
    assert heard == [(b"add x anna", b"ok"), (b"x", b"1"), (b"x", b"1")]


@pytest.mark.parametrize(
    ("make", "check"),
    [(broken.RaisesAtOnce, "apply raised"), (broken.ResultIsText, "a result is not bytes")],
)
def test_a_breach_of_a_machine_is_recorded(make, check):
    recorded = subject(make)
    machine = recorded.machine()
    machine.restore([b"[('x', ['anna'])]"])
    with pytest.raises(Broken):
        machine.apply(b"take x", AT)
    assert isinstance(recorded.breach, Breach)
    assert recorded.breach.check == check


def test_a_raising_query_is_a_breach_only_if_the_workload_has_queries():
    silent = subject(broken.QueryRaises, broken.adds_and_takes)
    assert silent.query(Random(1)) == b""
    assert silent.machine().query(b"") == b""
    asked = subject(broken.QueryRaises)
    with pytest.raises(Broken, match="query raised"):
        asked.machine().query(b"x")


def test_a_wrapped_batch_machine_still_applies_batches():
    recorded = subject(broken.RightInBatches)
    machine = recorded.machine()
    assert interfaces_of(machine).batch is machine
    results = machine.apply_batch([b"add x anna", b"take x"], AT)
    assert [machine.encode_result(each) for each in results] == [b"ok", b"anna"]
    assert [each.at.index for each in recorded.commands] == [0, 1]
