"""Sessions as stories: the entries of the log, and the answers of every server.

``log.submit(session, first_seq, *commands)`` applies one frame in a new slot and returns its outcome.
``opened(machine)`` returns a log and its first session.
"""

from functools import partial

import pytest

from paxos_rsm.errors import InvariantViolation, MachineFailed
from paxos_rsm.machines import sessions
from paxos_rsm.machines.base import Timeout, Timer
from paxos_rsm.machines.frames import (
    Ended,
    Executed,
    Expire,
    Expired,
    Frame,
    Gap,
    Overloaded,
    Refused,
    Registered,
    RegisterSession,
    TimedOut,
)
from paxos_rsm.machines.sessions import SessionInfo, SessionMachine, registration_slot
from paxos_rsm.slot_log.codec.frames import commands_frame, decode_frame, register_frame, timeouts_frame
from tests.unit.machines.helpers import BatchDiary, Diary, Log, TimedDiary, opened


@pytest.fixture(params=[Diary, BatchDiary])
def diary(request):
    """A machine that records each command and answers "page N", with and without batch support."""
    return request.param()


def test_a_session_is_numbered_by_its_slot_and_frame_index():
    """A server may repeat RegisterSession if it gets no answer. It uses one of the sessions, and the other expires."""
    log, first, second = Log(Diary()), 2 << 16 | 1, 2 << 16 | 2
    log.slot()
    outcomes = log.slot(b"\xff", register_frame(5, 1_000), register_frame(5, 1_000))
    assert outcomes[1:] == [Registered(first, 5, 1_000), Registered(second, 5, 1_000)]
    assert log.sessions.sessions() == [SessionInfo(each, 0, 1, 1_000, 2) for each in (first, second)]
    assert registration_slot(second) == 2


def test_a_frame_too_far_back_in_its_slot_cannot_register(monkeypatch):
    assert sessions.FRAME_INDEX_MAX == 0xFFFF
    monkeypatch.setattr(sessions, "FRAME_INDEX_MAX", 1)
    outcomes = Log(Diary()).slot(*[register_frame(1, 1)] * 3)
    assert [type(each) for each in outcomes] == [Registered, Registered, Refused]


# ---- commands --------------------------------------------------------------------------------------------------


def test_a_command_takes_effect_once_however_its_frames_are_cut(diary):
    log, session = opened(diary)
    assert log.encoded(log.submit(session, 1, b"a", b"b")) == {1: b"page 1", 2: b"page 2"}
    assert log.encoded(log.submit(session, 3, b"c")) == {3: b"page 3"}
    assert log.encoded(log.submit(session, 1, b"a", b"b")) == {1: b"page 1", 2: b"page 2"}
    half_new = log.submit(session, 2, b"b", b"c", b"d", b"e")
    assert log.encoded(half_new) == {seq: b"page %d" % seq for seq in (2, 3, 4, 5)}
    assert log.encoded(log.submit(session, 4, b"d")) == {4: b"page 4"}
    assert diary.commands == ["a", "b", "c", "d", "e"]


def test_only_what_is_new_reaches_a_batch_machine_and_nothing_is_encoded():
    log, session = opened(diary := BatchDiary())
    for first_seq, *commands in ((1, b"a", b"b"), (1, b"a", b"b"), (2, b"b", b"c", b"d")):
        log.submit(session, first_seq, *commands)
    assert (diary.batches, diary.encoded) == ([[b"a", b"b"], [b"c", b"d"]], 0)


def test_a_frame_after_a_gap_is_reported_and_not_executed(diary):
    log, session = opened(diary)
    log.submit(session, 1, b"a")
    assert log.submit(session, 3, b"c", b"d") == Gap(session, 3, 2)
    assert log.sessions.session(session) == SessionInfo(session, 1, 1, 10_000, 3)
    late, lost = commands_frame(session, 3, 1, [b"c"]), commands_frame(session, 2, 1, [b"b"])
    assert [type(each) for each in log.slot(late, lost, late)] == [Gap, Executed, Executed]
    assert diary.commands == ["a", "b", "c"]


def test_positions_count_every_command_of_the_slot_executed_or_not(diary):
    """A page is (command, slot, index in the slot)."""
    log, one = opened(diary)
    other = log.register()
    log.submit(one, 1, b"a", b"b")
    log.slot(
        commands_frame(99, 1, 1, [b"of nobody"] * 3),
        b"\xff",
        commands_frame(one, 1, 1, [b"a", b"b", b"c"]),
        commands_frame(one, 9, 1, [b"a gap"]),
        commands_frame(other, 1, 1, [b"d", b"e"]),
    )
    assert diary.pages == [("a", 3, 0), ("b", 3, 1), ("c", 4, 5), ("d", 4, 7), ("e", 4, 8)]


# ---- results ---------------------------------------------------------------------------------------------------


def test_acknowledged_results_are_forgotten_and_not_returned_again(diary):
    log, session = opened(diary)
    log.submit(session, 1, b"a", b"b", b"c")
    before = log.sessions.kept_results(session)
    log.submit(session, 4, b"d", received_below=3)
    assert log.encoded(before) == {1: b"page 1", 2: b"page 2", 3: b"page 3"}
    assert log.encoded(log.sessions.kept_results(session)) == {3: b"page 3", 4: b"page 4"}
    assert log.encoded(log.submit(session, 1, b"a", b"b", b"c")) == {3: b"page 3"}
    assert log.encoded(log.submit(session, 1, b"a")) == {}
    assert diary.commands == ["a", "b", "c", "d"]


def test_received_below_never_goes_back_nor_beyond_what_was_executed_before_the_frame():
    log, session = opened(Diary())
    seen = []
    for first_seq, commands, received_below in ((1, [b"a", b"b"], 100), (3, [], 2**64 - 1), (3, [], 1)):
        log.submit(session, first_seq, *commands, received_below=received_below)
        seen.append(log.sessions.session(session).received_below)
    assert seen == [1, 3, 3]
    assert log.sessions.kept_results(session) == Executed(session, 3, [], 3, 3)


def test_a_frame_without_commands_says_what_was_received_and_asks_what_is_missing():
    log, session = opened(Diary())
    log.submit(session, 1, b"a", b"b")
    assert log.submit(session, 4) == Gap(session, 4, 3)
    for first_seq in (0, 1, 3):
        assert log.submit(session, first_seq) == Executed(session, 3, (), 3, 1)
    assert log.submit(session, 50, received_below=2) == Gap(session, 50, 3)
    assert log.sessions.session(session).received_below == 2


def test_a_session_that_acknowledges_no_results_is_overloaded_until_it_does(diary):
    log, session = opened(diary, session_results_max=3)
    assert log.submit(session, 1, b"a", b"b", b"c", b"d") == Overloaded(session, 1, 1)
    log.submit(session, 1, b"a", b"b")
    assert log.submit(session, 3, b"c", b"d") == Overloaded(session, 3, 3)
    assert diary.commands == ["a", "b"]

    # The client acknowledges nothing. Frames within the limit are executed, and duplicates are answered.
    log.submit(session, 3, b"c")
    assert log.submit(session, 4, b"d") == Overloaded(session, 4, 4)
    assert log.encoded(log.submit(session, 2, b"b")) == {2: b"page 2"}

    # The acknowledgement in a frame counts before the limit is checked for the same frame.
    log.submit(session, 4, b"d", b"e", received_below=3)
    assert diary.commands == ["a", "b", "c", "d", "e"]


# ---- the end of sessions ---------------------------------------------------------------------------------------


def test_a_session_ends_if_it_has_executed_nothing_since_and_then_executes_nothing(diary):
    """An expiry names the last sequence number that its proposer saw. With another number it is void."""
    log, session = opened(diary)
    log.submit(session, 1, b"a")
    log.submit(session, 2, b"b")
    ended = [log.expire(session, last_seq) for last_seq in (1, 3, 2, 2)]
    assert ended == [Ended(session, *each) for each in ((1, True), (3, True), (2, False), (2, True))]

    for seq, command in ((3, b"c"), (1, b"a")):  # not even the first command gets its result again
        assert log.submit(session, seq, command) == Expired(session, seq)
    assert diary.commands == ["a", "b"]
    assert (log.sessions.session(session), log.sessions.kept_results(session)) == (None, None)

    unused = log.register()
    assert log.expire(unused, 0) == Ended(unused, 0, void=False)
    assert log.sessions.session_count == 0


# ---- bad frames and slots --------------------------------------------------------------------------------------


def test_an_invalid_frame_is_refused_and_changes_nothing():
    def decode(data):
        """Passes on frames that a client could send but encode_frame would not build."""
        return data if isinstance(data, Frame) else decode_frame(data)

    machine = SessionMachine(diary := Diary(), decode)
    machine.apply_slot(1, [register_frame(1, 1)])
    for frame in (
        b"\xff\xff\xff",
        Frame(0x10000, 0, 1, [b"a"]),  # there is no sequence number 0
        Frame(0x10000, 1, 1, [b"a"], register=RegisterSession(1, 1)),
        Frame(register=RegisterSession(1, 1), expire=Expire(0x10000, 0)),
        Frame(0x10000, 1, 1, [b"a"], expire=Expire(0x10000, 0)),
    ):
        [outcome] = machine.apply_slot(machine.applied_slot + 1, [frame])
        assert isinstance(outcome, Refused), frame
        assert (machine.session_count, diary.commands) == (1, []), frame


def test_slots_come_in_order_each_once():
    machine = Log(Diary()).sessions
    with pytest.raises(InvariantViolation, match="cannot apply slot 2 after slot 0"):
        machine.apply_slot(2, [])
    assert machine.apply_slot(1, []) == []
    with pytest.raises(InvariantViolation, match="cannot apply slot 1 after slot 1"):
        machine.apply_slot(1, [])
    assert machine.applied_slot == 1


# ---- broken machines -------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("kind", "which"), [(Diary, "command 1"), (BatchDiary, "one of commands 0 to 2")], ids=["each", "batch"]
)
def test_an_exception_names_the_command_and_what_to_do_and_half_a_slot_reaches_nobody(kind, which):
    log, session = opened(kind())
    with pytest.raises(MachineFailed, match=r"local.*Fix the class.*file `machine`") as failed:
        log.submit(session, 1, b"a", b"boom", b"c")
    assert str(failed.value).startswith(
        f"the state machine tests.unit.machines.helpers.{kind.__name__} failed at slot 2, {which} of that slot: "
        "it raised ZeroDivisionError: the user's own mistake. "
    )
    assert isinstance(failed.value.__cause__, ZeroDivisionError)
    machine = log.sessions
    for use in (machine.snapshot, machine.digest, partial(machine.query, b""), log.slot):
        with pytest.raises(MachineFailed, match="failed at slot 2"):
            use()
    assert machine.applied_slot == 1


@pytest.mark.parametrize("error", [MemoryError, KeyboardInterrupt])
def test_what_is_not_the_fault_of_the_machine_is_passed_on_and_the_slot_is_not_applied_twice(error):
    class Interrupted(Diary):
        def apply(self, command, at):
            if self.pages:
                raise error
            return super().apply(command, at)

    log, session = opened(Interrupted())
    with pytest.raises(error):
        log.submit(session, 1, b"a", b"b")
    for use in (log.sessions.snapshot, log.slot):
        with pytest.raises(MachineFailed, match="slot 2 was only partly applied"):
            use()


def test_invalid_results_stop_the_server():
    class Forgetful(Diary):
        def apply(self, command, at):
            return None

    class Short(BatchDiary):
        def apply_batch(self, commands, at):
            return []

    for machine, what in ((Forgetful(), "NoneType instead of bytes"), (Short(), "0 results for 2 commands")):
        log, session = opened(machine)
        with pytest.raises(MachineFailed, match=f"returned {what}"):
            log.submit(session, 1, b"a", b"b")


def test_a_query_that_raises_breaks_nothing():
    class Shy(Diary):
        def query(self, request):
            raise KeyError(request)

    log = Log(Shy())
    with pytest.raises(KeyError):
        log.sessions.query(b"?")
    log.slot()


# ---- timers ----------------------------------------------------------------------------------------------------


def test_a_timeout_reaches_the_machine_where_it_stands_in_the_log():
    log, session = opened(diary := TimedDiary())
    log.submit(session, 1, b"a")
    assert log.sessions.take_timers() == [Timer(1, 1, 1)]
    assert log.sessions.is_armed(1)

    frames = (commands_frame(session, 2, 1, [b"b", b"c"]), timeouts_frame([Timeout(1, 1), Timeout(1, 3)]))
    assert log.slot(*frames)[1] == TimedOut(2)
    assert diary.pages[-1] == ("timer 1 ran out", 3, 2)
    assert diary.commands == ["a", "b", "c", "timer 1 ran out"]
    with pytest.raises(MachineFailed, match="raised ZeroDivisionError: the user's own mistake in time_out"):
        log.slot(timeouts_frame([Timeout(13, 1)]))
    with pytest.raises(MachineFailed):
        log.slot()


def test_a_machine_without_timers_is_never_asked_for_them():
    log = Log(Diary())
    assert log.sessions.take_timers() == ()
    assert not log.sessions.is_armed(1)
    assert log.slot(timeouts_frame([Timeout(1, 1)])) == [Refused("the state machine has no timers")]
