"""ServiceTester and ``simulate`` undo what a member undoes, and fail at the mistakes that it survives."""

from importlib import import_module
from unittest import mock

import grpc
import pytest

from paxos_rsm.testing import ServiceTester, SimulationFailed, simulate
from tests.support.idioms import ABORT, MISSED, Note, listed, service_of
from tests.support.till import Entry, Till
from tests.support.till import stubs as till_stubs
from tests.support.vault import Order, Vault, call_of, stubs, text_of

SHORT = {"seeds": 1, "events": 600, "hash_seeds": ()}


class Visited(Vault):
    def visit(self, context):
        return self.visits["eve"]

    def fee(self):
        return 1

    def charge(self, context):
        self.boxes["ann"].cents -= self.fee()

    def check_first(self, context):
        context.abort(grpc.StatusCode.NOT_FOUND, "")

    def set_code_late(self, context):
        self.count += 1
        context.set_code(grpc.StatusCode.NOT_FOUND)


def start(**options):
    tester = ServiceTester(Visited, **options)
    stub = stubs.VaultStub(tester.channel())

    def call(text, method="Do"):
        try:
            return getattr(stub, method)(Order(text=text)).text
        except grpc.RpcError as error:
            return error.code().name

    return tester, call


@pytest.mark.parametrize("compare", [True, False])
def test_an_exception_is_undone_without_repeating_a_call_whose_mock_has_ended(compare):
    _, call = start(compare=compare)
    with mock.patch.object(Visited, "fee", return_value=30):
        call("charge")
    assert [call("move ann eve"), call("balances", "Ask")] == ["UNKNOWN", "70 0"]


def test_an_undo_keeps_what_a_test_without_comparison_has_changed():
    tester, call = start(compare=False)
    call("balances", "Ask")
    tester.machine.boxes["bob"].cents = 5
    assert [call("move ann eve"), call("balances", "Ask")] == ["UNKNOWN", "100 5"]


@pytest.mark.parametrize("text", ["refuse", "set_code_late"])
def test_an_abort_after_a_change_fails_the_test_and_names_the_change_and_the_setting(text):
    tester, call = start()
    with pytest.raises(AssertionError, match=r"(?s)keep_changes_on_abort.*count"):
        call(text)
    assert [call("check_first"), tester.machine.count] == ["NOT_FOUND", 0]


@pytest.mark.parametrize(("names", "count"), [([], 0), (["Do"], 1)])
def test_the_setting_accepts_an_abort_after_a_change(names, count):
    tester = ServiceTester(type("Chosen", (Vault,), {"keep_changes_on_abort": names, "__module__": __name__}))
    with pytest.raises(grpc.RpcError):
        stubs.VaultStub(tester.channel()).Do(Order(text="refuse"))
    assert tester.machine.count == count


def test_a_missed_write_fails_the_test_and_an_undo_in_vain_warns(tmp_path):
    cls = service_of(tmp_path, [f"{each}\n{ABORT}" for each in (listed(MISSED)[0], "touch(self.numbers)")])
    stub = import_module("idioms_pb2_grpc").IdiomsStub(ServiceTester(cls).channel())
    with pytest.raises(AssertionError, match="no write check"):
        stub.Do(Note(text="case0"))
    with pytest.warns(UserWarning, match="possible write"), pytest.raises(grpc.RpcError):
        stub.Do(Note(text="case1"))


def test_an_abort_after_a_change_also_fails_with_a_hand_written_dump():
    tester = ServiceTester(lambda: Till(lambda context: context.abort(grpc.StatusCode.NOT_FOUND, "")))
    with pytest.raises(AssertionError, match="aborted"):
        till_stubs.TillStub(tester.channel()).Add(Entry(cents=1))


def test_the_work_of_a_deadline_is_not_blamed_on_the_abort_that_follows_it():
    _, call = start()
    call("delay bob 0")
    assert [call("check_first"), call("balances", "Ask")] == ["NOT_FOUND", "99 1"]


@pytest.mark.parametrize("compare", [True, False])
def test_an_exception_of_a_deadline_is_undone_and_reaches_the_test(compare):
    tester, call = start(compare=compare)
    call("delay eve")
    with pytest.raises(KeyError):
        tester.advance(1)
    call("open eve")
    assert call("balances", "Ask") == "100 0 0"
    tester.advance(11)
    assert call("balances", "Ask") == "99 0 1"


@pytest.mark.parametrize("compare", [True, False])
def test_a_query_that_writes_fails_the_test_but_may_read_a_defaultdict(compare):
    _, call = start(compare=compare)
    assert call("visit", "Ask") == "0"
    with pytest.raises(AssertionError, match=r"self\.boxes"):
        call("open eve", "Ask")


def workload_of(commands, queries):
    class Workload:
        def command(self, rnd, client, number):
            return call_of("Do", rnd.choice(commands))

        def query(self, rnd):
            return call_of("Ask", rnd.choice(queries))

        def answered(self, command, result):
            assert text_of(result) != "UNAVAILABLE"

    return Workload


@pytest.mark.slow
def test_simulate_undoes_allowed_exceptions_and_accepts_the_reading_of_a_defaultdict():
    workload = workload_of(["move ann bob", "ruin", "stamp", "delay eve"], ["visit"])
    assert simulate(Visited, workload, **SHORT, allow_exceptions=True).counts["commands"]


@pytest.mark.parametrize("allow_exceptions", [False, True])
@pytest.mark.slow
def test_simulate_fails_at_a_query_that_writes(allow_exceptions):
    with pytest.raises(SimulationFailed, match=r"self\.boxes") as failed:
        simulate(Visited, workload_of(["note"], ["open eve"]), **SHORT, allow_exceptions=allow_exceptions)
    assert failed.value.check == "query changed the state"


@pytest.mark.slow
def test_simulate_fails_at_an_exception_of_a_deadline():
    with pytest.raises(SimulationFailed, match="KeyError"):
        simulate(Visited, workload_of(["delay eve 0"], ["balances"]), **SHORT)
