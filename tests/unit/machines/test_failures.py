"""Messages name the method that the user has written, and a version that ``load`` has lost."""

import pytest

from paxos_rsm import SimpleTimedMachine
from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import CLOCK, VERSION, Timeout
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.slot_log.codec.frames import commands_frame, decode_frame, register_frame, timeouts_frame
from tests.support.till import ADD, Till, call_of, notice_of, raising


class Alarm(SimpleTimedMachine):
    """Its dump omits ``cluster_version``."""

    code_version = 2

    def __init__(self, due_ms=lambda: None):
        self.due_ms = due_ms

    def apply(self, command, at):
        return b""

    def query(self, request):
        return b""

    def next_deadline_ms(self):
        return self.due_ms()

    def on_deadline(self, at):
        raise KeyError("bell")

    def dump(self):
        return b""

    def load(self, state):
        pass


class Remembering(Alarm):
    def dump(self):
        return b"%d" % self.cluster_version

    def load(self, state):
        self.cluster_version = int(state)


@pytest.mark.parametrize(
    ("due_ms", "method"),
    [
        (lambda: 0, "on_deadline"),
        (lambda: 1 / 0, "next_deadline_ms"),
        (str, "next_deadline_ms"),
    ],
)
def test_a_failed_timeout_names_the_users_method(due_ms, method):
    sessions = SessionMachine(Alarm(due_ms), decode_frame)
    with pytest.raises(MachineFailed, match=f"in {method}, before.*`{method}`"):
        sessions.apply_slot(1, [timeouts_frame([Timeout(CLOCK, 5)])])


@pytest.mark.parametrize("due_ms", [lambda: 1 / 0, str])
def test_a_failed_timer_names_next_deadline_ms(due_ms):
    sessions = SessionMachine(Alarm(due_ms), decode_frame)
    for call in (sessions.take_timers, lambda: sessions.is_armed(1)):
        with pytest.raises(MachineFailed, match=r"Alarm\.next_deadline_ms raised"):
            call()


def test_a_fatal_error_names_the_method_of_a_service():
    sessions = SessionMachine(till := Till(raising(OSError(5, "planted"))), decode_frame)
    sessions.apply_slot(1, [timeouts_frame(notice_of(till)), register_frame(1, 1000)])
    with pytest.raises(MachineFailed, match="`Add`"):
        sessions.apply_slot(2, [commands_frame(1 << 16 | 1, 1, 1, [call_of(ADD)])])


@pytest.mark.parametrize(
    ("cls", "version", "floor", "reported"),
    [
        (Alarm, 2, 2, [2]),
        (Alarm, 1, 1, []),
        (Remembering, 2, 2, []),
        (Remembering, 1, 2, []),
        (Till, 0, 2, []),
    ],
)
def test_a_version_that_load_has_lost_is_reported(cls, version, floor, reported):
    old, new = (SessionMachine(cls(), decode_frame) for _ in range(2))
    old.apply_slot(1, [timeouts_frame([Timeout(VERSION, version)])])
    new.version_floor.raise_to(floor)
    new.version_floor.on_lost = (lost := []).append
    new.restore(old.snapshot())
    assert lost == reported
