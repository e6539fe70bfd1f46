"""After an undo, the port holds back the commands of its method. A step that hangs is noticed."""

from collections import OrderedDict

import pytest

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.machine.local_state import LocalState
from paxos_rsm.services.machine.service_machine import local_state_of
from paxos_rsm.services.messages.calls import decode_call, failure, success
from paxos_rsm.services.port.hang_watch import HANG_S, TICK_S, HangWatch
from paxos_rsm.services.port.resting import RestingCall, RestingMethods
from tests.support.idioms import IdiomMember, command_of, service_of

DO = "/idioms.Idioms/Do"
TIMEOUT, WATCHED, VALID, FAILING, NEW = range(5)


class Port:
    """Each undo takes a second."""

    def __init__(self, cls):
        self.member = IdiomMember(cls)
        self.now = 100
        self.local = local_state_of(self.member.machine)
        self.local.clock = lambda: self.now
        self.resting = RestingMethods(self.member.machine)

    def call(self, connection, case=NEW, path=DO):
        call = RestingCall()
        call.path, call.connection = path, connection
        call.request_hash = hash(decode_call(command_of(case)).request)
        return call

    def fail(self, connection):
        self.local.rests.note_cause(DO, decode_call(command_of(FAILING)).request)
        self.local.rests.add(DO, self.now - 1, self.now)
        self.resting.note_result(self.call(connection, FAILING), failure(StatusCode.ABORTED, ""))

    def ready(self, calls):
        return [call.connection for call, _ in self.resting.ready(OrderedDict.fromkeys(calls, b""))]


@pytest.fixture
def port(tmp_path):
    bodies = ["self.later.schedule(after=40, key='worker')", "return local_state_of(self).running_step"]
    more = "global local_state_of\nfrom paxos_rsm.services.machine.service_machine import local_state_of"
    return Port(service_of(tmp_path, bodies, more))


def test_the_connection_that_has_caused_an_undo_waits_four_times_as_long(port):
    port.fail("bad")
    unsent = [port.call("bad"), port.call("good")]
    assert port.ready(unsent) == ["good"]
    port.now += 4
    assert port.ready(unsent) == ["bad", "good"]


def test_at_the_end_of_a_rest_a_failing_request_does_not_defer_a_new_one(port):
    port.fail("shared")
    port.now += 4
    assert port.ready([port.call("failing", FAILING), port.call("new")]) == ["new", "failing"]


def test_new_connections_do_not_escape_the_rest_and_other_methods_never_wait(port):
    for connection in range(4):
        port.fail(connection)
    assert port.ready([port.call("new"), port.call("other", path="/Other")]) == ["other"]


def test_no_call_waits_long_enough_to_expire_a_timeout(port):
    port.member.do(TIMEOUT)
    port.resting.note_result(port.call("worker", VALID), success(b""))
    for connection in range(10):
        port.fail(connection)
    unsent = [port.call("stranger", FAILING), port.call("new"), port.call("worker", VALID)]
    assert port.ready(unsent) == ["worker"]
    port.now += 5
    assert port.ready(unsent) == ["worker", "new", "stranger"]


def test_only_a_running_step_is_shown_to_the_hang_watch(port):
    assert (port.member.do(WATCHED), port.local.running_step) == (str((DO, 2)), None)


def test_a_step_hangs_once_every_signal_of_a_minute_has_seen_it():
    local = LocalState()
    watch, ticks = HangWatch(local), HANG_S // TICK_S
    assert not any(watch.has_hung() for _ in range(2 * ticks))
    for slot in [7] * 2 * ticks:  # equal commands, one after the other
        local.running_step = DO, slot
        assert not watch.has_hung()
    assert [watch.has_hung() for _ in range(ticks)] == [False] * (ticks - 1) + [True]
