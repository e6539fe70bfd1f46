"""Frames that a server keeps for its attached sessions, and when it sends them again.

``session.submit`` takes a frame, its first sequence number and its number of commands. ``sessions.applied`` reports
an outcome from the log: ``Executed(session, first_seq, results, next_seq)``, or ``Gap(session, first_seq,
expected_seq)``. A probe is a frame without commands that asks what was lost.
"""

from itertools import pairwise
from random import Random
from unittest.mock import Mock

import pytest

from paxos_rsm.errors import InvalidArgument, ResourceExhausted, SessionExpired, Unavailable
from paxos_rsm.machines.frames import Ended, Executed, Expire, Expired, Gap, Overloaded, Registered
from paxos_rsm.paxos.core import Ticks
from paxos_rsm.paxos.messages import BULK_BYTES
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.slot_log.replica.frames.local_sessions import DOUBLINGS_MAX, GAP_RESEND_TICKS, LocalSessions
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from tests.unit.slot_log.replica import harness
from tests.unit.slot_log.replica.harness import Sink

NUMBER = 5 << 16


def make(frame_bytes_max, pending_bytes_max, kept=None):
    """Returns local sessions with ticks of 100 ms and a session timeout of 4 s."""
    settings = ReplicaSettings(
        tick_ms=100,
        session_timeout_ms=4_000,
        frame_bytes_max=frame_bytes_max,
        pending_bytes_max=pending_bytes_max,
    )
    return LocalSessions(settings, Ticks(), lambda: 0.0, lambda: None, (kept or {}).get, lambda: 1)


@pytest.fixture
def sessions():
    """Local sessions with limits of 100 bytes per frame and 250 pending bytes."""
    return make(100, 250)


def opened(sessions):
    """Registers the session NUMBER. Returns it and the sink that records its results."""
    sink = Sink()
    session = sessions.register(sink, 77)
    sessions.outgoing.clear()
    sessions.applied(Registered(NUMBER, 77, 4_000))
    assert sink.session == NUMBER
    return session, sink


def take(sessions):
    """Returns and clears the outgoing frames."""
    out, sessions.outgoing = sessions.outgoing, []
    return out


def pass_ticks(sessions, ticks, resend_ticks=1000):
    """Returns the frames sent without input in this number of ticks, each with its tick."""
    said = []
    for tick in range(1, ticks + 1):
        harness.pass_ticks(sessions, 1, resend_ticks)
        for data in take(sessions):
            frame = decode_frame(data)
            said.append((tick, frame))
    return said


def test_a_registration_is_sent_again_until_it_is_seen(sessions):
    sink = Sink()
    nonce, resend_ticks = 77, 3
    sessions.register(sink, nonce)
    (first,) = take(sessions)
    for _ in range(resend_ticks):
        harness.pass_ticks(sessions, 1, resend_ticks)
    (again,) = take(sessions)
    assert first == again

    for session in (NUMBER, NUMBER + 1):  # both copies are decided; the first one counts
        sessions.applied(Registered(session, nonce, timeout_ms=4_000))
    assert (sink.session, sink.next_seq) == (NUMBER, 1)

    for _ in range(resend_ticks):
        harness.pass_ticks(sessions, 1, resend_ticks)
    assert take(sessions) == []


def test_a_frame_is_kept_until_it_is_applied_whole(sessions):
    session, sink = opened(sessions)
    session.submit(b"x" * 10, 1, 3)
    assert take(sessions) == [b"x" * 10]
    sessions.applied(Executed(NUMBER, 1, [b"1"], 2))
    assert sessions.pending_bytes == 10
    sessions.applied(Executed(NUMBER, 1, [b"1", b"2", b"3"], 4))
    assert sessions.pending_bytes == 0
    assert sink.answers == {1: b"1", 2: b"2", 3: b"3"}


def test_a_new_leader_gets_everything_in_order_and_nothing_twice(sessions):
    session, _ = opened(sessions)
    sessions.register(Sink(), 78)
    (registration,) = take(sessions)
    for seq in (1, 2, 3):
        session.submit(b"%d" % seq, seq, 1)
    sessions.resend_all()
    assert take(sessions) == [b"1", b"2", b"3", registration]


def test_a_session_that_waits_long_sends_probes_and_does_not_resend_its_frames(sessions):
    """A command that is only late must not get into the log once for each time-out."""
    session, _ = opened(sessions)
    session.timeout_ms = 1_000_000
    for seq in (1, 2, 3):
        session.submit(b"%d" % seq, seq, 1)
    take(sessions)
    said = pass_ticks(sessions, 5 + 10 + 20 + 40 + 40, resend_ticks=5)
    assert [tick for tick, _ in said] == [5, 15, 35, 75, 115], "the pauses double up to a limit"
    assert DOUBLINGS_MAX == 3

    for _, frame in said:
        assert (frame.session, frame.first_seq, list(frame.commands)) == (NUMBER, 4, [])
    sessions.applied(Executed(NUMBER, 1, [b"r"], 2))
    assert [tick for tick, _ in pass_ticks(sessions, 10, resend_ticks=5)] == [5], "the pause is short again"


def test_a_waiting_session_sends_a_probe_every_quarter_of_its_timeout(sessions):
    session, _ = opened(sessions)
    session.submit(b"x" * 50, 1, 1)
    take(sessions)
    assert [tick for tick, _ in pass_ticks(sessions, 30)] == [10, 20, 30]
    assert session.timeout_ms == 4 * 10 * 100


def test_a_gap_resends_the_frames_from_the_missing_one_on(sessions):
    session, _ = opened(sessions)
    for seq in (1, 2, 3):
        session.submit(b"%d" % seq, seq, 1)
    sessions.applied(Executed(NUMBER, 1, [b"r"], 2))
    take(sessions)
    sessions.applied(Gap(NUMBER, 4, 2))
    assert take(sessions) == [b"2", b"3"]


def test_after_a_probe_executed_frames_are_answered_from_the_kept_results():
    sessions = make(100, 250, {NUMBER: Executed(NUMBER, 1, [b"a", b"b", b"c"], 4, 1)})
    session, sink = opened(sessions)
    for frame, first_seq, count in ((b"12", 1, 2), (b"3", 3, 1), (b"4", 4, 1)):
        session.submit(frame, first_seq, count)
    take(sessions)
    sessions.applied(Executed(NUMBER, 3, [b"c"], 4))
    assert sessions.pending_bytes == 4, "results of later frames do not finish the first one"
    sessions.applied(Executed(NUMBER, 4, (), 4))
    assert sink.answers == {1: b"a", 2: b"b", 3: b"c"}
    assert ([each.frame for each in session.pending], take(sessions)) == ([b"4"], [])


def test_a_large_frame_that_is_executed_already_is_not_logged_again():
    sessions, large = make(1 << 20, 1 << 20), bytes(BULK_BYTES + 1)
    session, _ = opened(sessions)
    sessions.applied(Executed(NUMBER, 2, (), 2))
    session.submit(large, 1, 1)
    session.submit(large, 2, 1)
    probe, second = take(sessions)
    assert (list(decode_frame(probe).commands), second) == ([], large)


def test_large_frames_that_trickle_in_behind_a_gap_cause_one_resend():
    sessions, resent = make(1 << 20, 1 << 20), []
    session, _ = opened(sessions)
    for seq in range(1, 6):
        session.submit(bytes(BULK_BYTES), seq, 1)
    take(sessions)
    for seq in range(2, 7):  # the last one is a probe, which shows that the copies are lost
        sessions.ticks.now += 100
        sessions.applied(Gap(NUMBER, seq, 1))
        resent.append(len(take(sessions)))
    assert resent == [5, 0, 0, 0, 5]


def test_results_that_the_client_has_acknowledged_are_reported_as_none(sessions):
    """The client acknowledged the results in a later frame."""
    session, sink = opened(sessions)
    session.submit(b"1234", 1, 4)
    session.submit(b"5", 5, 1)
    sessions.applied(Executed(NUMBER, 3, [b"3", b"4"], 6, 3))
    assert sink.answers == {1: None, 2: None, 3: b"3", 4: b"4"}
    sessions.applied(Executed(NUMBER, 6, (), 6, 6))
    assert sink.answers[5] is None
    assert sessions.pending_bytes == 0


def test_repeated_reports_of_one_gap_resend_the_frames_with_exponential_back_off(sessions):
    session, _ = opened(sessions)
    for seq in range(1, 6):
        session.submit(b"%d" % seq, seq, 1)
    sessions.applied(Executed(NUMBER, 1, [b"r"], 2))
    take(sessions)
    resent_at = []
    for tick in range(1 + 8 + 16 + 32 + 64 + 64):
        for seq in (3, 4, 5):
            sessions.applied(Gap(NUMBER, seq, 2))
        sent = take(sessions)
        assert sent in ([], [b"2", b"3", b"4", b"5"])
        resent_at += [tick] if sent else []
        harness.pass_ticks(sessions, 1, 1000)
    assert resent_at == [0, 8, 24, 56, 120, 184], "the pauses double until an outcome arrives"
    assert GAP_RESEND_TICKS == 8

    sessions.applied(Executed(NUMBER, 2, [b"r"], 3))
    sessions.applied(Gap(NUMBER, 5, 3))
    assert take(sessions) == [b"3", b"4", b"5"], "a new gap is repaired at once"


def test_a_gap_that_only_the_client_can_fill_ends_the_session_here(sessions):
    session, sink = opened(sessions)
    session.submit(b"7", 7, 1)
    sessions.applied(Gap(NUMBER, 7, 3))
    assert [type(e) for e in sink.errors] == [InvalidArgument]
    assert sessions.pending_bytes == 0


def test_limits_are_checked_before_anything_is_kept(sessions):
    session, _ = opened(sessions)
    with pytest.raises(InvalidArgument):
        session.submit(b"x" * 101, 1, 1)
    session.submit(b"x" * 100, 1, 1)
    session.submit(b"x" * 100, 2, 1)
    with pytest.raises(ResourceExhausted):
        session.submit(b"x" * 51, 3, 1)
    assert sessions.pending_bytes == 200


def test_outcomes_that_end_a_session_say_so(sessions):
    for outcome, error in (
        (Expired(NUMBER, 1), SessionExpired),
        (Overloaded(NUMBER, 1, 1), ResourceExhausted),
    ):
        session, sink = opened(sessions)
        session.submit(b"1", 1, 1)
        sessions.applied(outcome)
        assert [type(e) for e in sink.errors] == [error]
        with pytest.raises(Unavailable):
            session.submit(b"2", 2, 1)
        assert len(sessions) == 0


def test_outcomes_of_sessions_attached_elsewhere_are_ignored(sessions):
    sessions.applied(Executed(NUMBER, 1, [b"1"], 2))
    sessions.applied(Ended(NUMBER, 1, False))
    assert take(sessions) == []


def test_an_idle_session_sends_a_keepalive(sessions):
    opened(sessions)
    for _ in range(10):
        harness.pass_ticks(sessions, 1, 1000)
    (frame,) = take(sessions)
    decoded = decode_frame(frame)
    assert (decoded.session, list(decoded.commands)) == (NUMBER, [])


def test_a_session_sends_keepalives_while_its_server_applies_its_old_frames(sessions):
    """The leader has applied them long ago, and has heard nothing since."""
    session, _ = opened(sessions)
    for seq in range(1, 21):
        session.submit(b"frame", seq, 1)
    take(sessions)
    for seq in range(1, 11):
        sessions.applied(Executed(NUMBER, seq, [b"result"], seq + 1))
        harness.pass_ticks(sessions, 1, 1000)
    assert [decode_frame(frame).first_seq for frame in take(sessions)] == [21]


def test_idle_sessions_send_their_keepalives_together_and_never_late(sessions):
    for number in range(1, 151):
        sessions.register(Sink(), number, timeout_ms=60_000)  # a keepalive is due after 150 ticks
        sessions.applied(Registered(number, number, 60_000))
        pass_ticks(sessions, 1)
    sent = pass_ticks(sessions, 600)
    assert len({tick for tick, _ in sent}) <= 16
    for number in range(1, 151):
        ticks = [tick for tick, frame in sent if frame.session == number]
        assert len(ticks) <= 5
        assert all(after - before <= 150 for before, after in pairwise([0, *ticks, 600]))


def test_a_resumed_session_sends_keepalives_by_its_own_timeout(sessions):
    session = sessions.resume(Sink(), NUMBER)
    assert len(pass_ticks(sessions, 1)) == 1
    sessions.finish_resume(session, 9, Mock(session=lambda _: Mock(last_seq=0, timeout_ms=1_200)))
    assert [tick for tick, _ in pass_ticks(sessions, 7)] == [3, 6]


def test_keepalives_follow_the_timeout_that_the_session_asked_for(sessions):
    sessions.register(Sink(), 78, timeout_ms=1_200)
    (frame,) = take(sessions)
    decoded = decode_frame(frame)
    assert decoded.register.timeout_ms == 1_200
    sessions.applied(Registered(NUMBER, 78, 1_200))
    for _ in range(3):
        assert take(sessions) == []
        harness.pass_ticks(sessions, 1, 1000)
    assert len(take(sessions)) == 1


def test_a_session_that_its_client_ends_expires_in_the_log_with_the_last_command_seen(sessions):
    session, _ = opened(sessions)
    session.submit(b"1", 1, 2)
    sessions.applied(Executed(NUMBER, 1, [b"1", b"2"], 3))
    take(sessions)
    session.end()
    (frame,) = take(sessions)
    decoded = decode_frame(frame)
    assert decoded.expire == Expire(NUMBER, 2)
    assert len(sessions) == 0


def test_ending_a_session_with_commands_in_flight_sends_no_expiry(sessions):
    session, _ = opened(sessions)
    session.submit(b"1", 1, 1)
    take(sessions)
    session.end()
    assert take(sessions) == []


def test_a_server_that_stops_refuses_new_commands(sessions):
    session, _ = opened(sessions)
    sessions.stopping = True
    with pytest.raises(Unavailable):
        session.submit(b"1", 1, 1)


LARGE = 100_000


@pytest.fixture
def crowded():
    """Sessions that may have two large frames on their way through the log."""
    return make(1_000_000, 40 * LARGE)


def attach(sessions, number):
    """Registers and returns the session with this number."""
    sink = Sink()
    sessions.register(sink, number)
    sessions.applied(Registered(number, number, 4_000))
    return sessions._by_number[number]


def submit(session, seq, size=LARGE):
    """Returns the submitted frame."""
    frame = b"%d/%d" % (session.session, seq)
    session.submit(frame.ljust(size), seq, 1)
    return frame


def sent(sessions):
    """Returns and clears the outgoing frames, without their padding."""
    return [frame[:20].strip() for frame in take(sessions)]


def execute(sessions, session, seq):
    """Executes one command. Returns the frames sent then."""
    take(sessions)
    sessions.applied(Executed(session.session, seq, [b"r"], seq + 1))
    return sent(sessions)


def test_large_frames_wait_for_capacity_and_sessions_take_turns(crowded):
    one, two = attach(crowded, 1 << 16), attach(crowded, 2 << 16)
    take(crowded)
    frames = [submit(one, seq) for seq in (1, 2, 3, 4)]
    other = submit(two, 1)
    assert sent(crowded) == frames[:2]

    # A small frame leaves at once, unless its session has frames that wait.
    small = submit(two, 2, size=10), submit(attach(crowded, 3 << 16), 1, size=10)
    assert sent(crowded)[-1:] == [small[1]], "a session keeps the order of its frames"

    # Each executed frame lets the next session send.
    assert execute(crowded, one, 1) == [frames[2]]
    assert execute(crowded, one, 2) == [other]
    assert execute(crowded, one, 3) == [frames[3], small[0]]


def test_the_server_and_its_clients_take_turns(crowded):
    """So unary calls, which wait in sessions of the server, are not behind the frames of all clients."""
    own, *clients = (attach(crowded, number << 16) for number in range(1, 5))
    for each in clients:
        each.is_clients = True
    submit(own, 1), submit(own, 2)
    take(crowded)
    waiting = [submit(each, 1) for each in clients]
    mine = [submit(own, seq) for seq in (3, 4)]
    order = [frame for seq in (1, 2, 3) for frame in execute(crowded, own, seq)]
    assert order == [mine[0], waiting[0], mine[1]]


def test_frames_that_were_never_sent_are_neither_resent_nor_asked_for(crowded):
    one = attach(crowded, 1 << 16)
    frames = [submit(one, seq) for seq in (1, 2, 3)]
    crowded.resend_all()
    assert sent(crowded) == frames[:2]
    ((_, probe),) = pass_ticks(crowded, 5, resend_ticks=5)
    assert probe.first_seq == 3


def test_a_session_that_leaves_frees_capacity_for_the_frames_of_others(crowded):
    one, two = attach(crowded, 1 << 16), attach(crowded, 2 << 16)
    for seq in (1, 2, 3):
        submit(one, seq)
    waiting = submit(two, 1)
    take(crowded)
    one.close()
    assert sent(crowded) == [waiting]
    two.close()
    assert (crowded.pending_bytes, crowded.sent_bytes) == (0, 0)


@pytest.mark.parametrize("seed", range(3))
def test_frames_of_a_session_leave_in_order_whatever_waits(crowded, seed):
    chance = Random(seed)
    sessions = [attach(crowded, number << 16) for number in range(1, 6)]
    submitted, left = dict.fromkeys(sessions, 0), dict.fromkeys(sessions, 0)
    for session in sessions[2:]:
        session.is_clients = True
    take(crowded)
    for step in range(300):
        session = chance.choice(sessions)
        if step < 150 and chance.random() < 0.6 and crowded.pending_bytes < 20 * LARGE:
            submitted[session] += 1
            submit(session, submitted[session], size=chance.choice([10, LARGE, 2 * LARGE]))
        elif session.pending and left[session] >= session.pending[0].first_seq:
            seq = session.pending[0].first_seq
            crowded.applied(Executed(session.session, seq, [b"r"], seq + 1))
        for frame in sent(crowded):
            number, seq = map(int, frame.split(b"/"))
            owner = next(each for each in sessions if each.session == number)
            assert seq == left[owner] + 1
            left[owner] = seq
        on_their_way = [
            len(each.frame)
            for one in sessions
            for each in list(one.pending)[: len(one.pending) - one.postponed]
        ]
        assert crowded.sent_bytes == sum(on_their_way)
    while any(session.pending for session in sessions):
        for session in sessions:
            for pending in list(session.pending)[: len(session.pending) - session.postponed]:
                crowded.applied(Executed(session.session, pending.first_seq, [b"r"], pending.end_seq))
    assert (crowded.pending_bytes, crowded.sent_bytes) == (0, 0)


@pytest.mark.parametrize(("answered", "is_finished"), [((1, 2, 3), True), ((1, 2), False), ((1, 3), False)])
def test_a_frame_that_the_leader_splits_is_kept_until_each_command_has_a_result(
    sessions, answered, is_finished
):
    session, _ = opened(sessions)
    session.submit(b"frame", 1, 3)
    for seq in answered:
        sessions.applied(Executed(NUMBER, seq, [b"result"], seq + 1))
    assert (not session.pending) is is_finished


def test_the_leader_probes_for_resent_frames_because_its_full_gate_may_drop_them():
    sessions = make(1 << 20, 1 << 20)
    session, _ = opened(sessions)
    for seq in (1, 2, 3):
        session.submit(bytes(BULK_BYTES), seq, 1)
    for outcome in (Gap(NUMBER, 2, 1), Executed(NUMBER, 1, [b""], 2), Gap(NUMBER, 3, 2)):
        sessions.applied(outcome)
    take(sessions)
    sessions.ticks.now += 5
    sessions.tick(5, is_queued=True)
    assert [decode_frame(each).first_seq for each in take(sessions)] == [4]


def test_the_gap_of_a_new_frame_makes_a_lagging_follower_resend():
    """The gate of objects reports only this gap, and drops the probe behind the frame."""
    sessions, large = make(1 << 20, 64 << 20), bytes(1 << 20)
    session, _ = opened(sessions)
    session.submit(large, 1, 1)
    sessions.note_forwarded()
    session.submit(b"new", 2, 1)
    sessions.resend_all(is_lagging=True)
    assert take(sessions)[:-1] == [b"new"]
    sessions.applied(Gap(NUMBER, 2, 1))
    assert take(sessions) == [large, b"new"]
