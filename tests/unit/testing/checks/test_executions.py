"""Detection of errors in sessions and state machines."""

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import Position, Timeout, Timer
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.paxos.types import Batch, Noop, join_frames, split_frames
from paxos_rsm.slot_log.codec.frames import (
    commands_frame,
    decode_frame,
    expire_frame,
    register_frame,
    timeouts_frame,
)
from paxos_rsm.testing.checks.executions import Executions, WatchedMachine
from paxos_rsm.testing.checks.workload import KvWorkload
from paxos_rsm.testing.engine.failure import Broken
from tests.unit.slot_log.replica.harness import Journal
from tests.unit.testing.protocol_sim.helpers import broken

A, B = 1, 2
SESSION = 1 << 16
"""The session that the first frame of slot 1 registers."""


class BatchJournal(Journal):
    """Executes whole frames. The results are integers."""

    def apply_batch(self, commands, at):
        return [int(self.apply(command, at)) for command in commands]

    def encode_result(self, result):
        return b"%d" % result


class RecordingWorkload(KvWorkload):
    """Records all executed commands, and refuses ``bad`` ones."""

    def __init__(self):
        super().__init__()
        self.seen = []

    def executed(self, command, result):
        if command == b"bad":
            raise Broken("11", "that cannot be right")
        self.seen.append((command, result))


def log(*slots):
    """Returns entries from slot 1 on."""
    return [Batch(join_frames(frames)) for frames in slots]


def frame(first_seq, *commands, session=SESSION):
    """Returns a frame with commands of a session, numbered from ``first_seq``."""
    return commands_frame(session, first_seq, 1, commands)


class Watching:
    """Executions that check the real session machines of several servers."""

    def __init__(self):
        self.workload = RecordingWorkload()
        self.executions = Executions(self.workload)
        self.watched = {}
        self.machines = {}

    def apply(self, host, slot, entry):
        """Applies an entry as a simulated server does."""
        if host not in self.watched:
            self.watched[host] = WatchedMachine(host, Journal(), self.executions)
            self.machines[host] = SessionMachine(self.watched[host], decode_frame)
        self.executions.applies(slot, entry)
        self.watched[host].ran = 0
        frames = list(split_frames(entry.data)) if isinstance(entry, Batch) else []
        self.machines[host].apply_slot(slot, frames)
        self.executions.applied(host, slot, self.watched[host].ran)


@pytest.fixture
def executions():
    """Slot 1 has registered the session. Slot 2 has two frames: commands 1 and 2 are a and b, command 3 is c."""
    checker = Executions(RecordingWorkload())
    for slot, entry in enumerate(log([register_frame(9, 1000)], [frame(1, b"a", b"b"), frame(3, b"c")]), 1):
        checker.applies(slot, entry)
    return checker


TRICKY_LOG = log(
    [register_frame(5, 1000), register_frame(6, 1000)],
    [frame(1, b"a", b"b"), frame(1, b"a", b"b", b"c")],  # repeated, with other commands in the same frame
    [frame(6, b"f"), frame(4, b"d", b"e"), frame(6, b"f")],  # frames after a gap are not executed
    [b"\xff no frame", frame(1, b"x", session=SESSION + 1), frame(1, b"y", session=77), b""],
    # the first expiry is void
    [expire_frame(SESSION, 5), frame(7, b"g"), expire_frame(SESSION, 7), frame(8, b"h")],
    [frame(2, session=SESSION + 1), frame(1, b"x", b"z", session=SESSION + 1)],
)


def test_the_checker_and_the_real_sessions_execute_the_same_commands():
    """The journal answers each command with its count, so g, command 7 of the session, gets 8."""
    watching = Watching()
    for host in (A, B):
        for slot, entry in enumerate([*TRICKY_LOG, Noop()], 1):
            watching.apply(host, slot, entry)
    wanted = [b"a", b"b", b"c", b"d", b"e", b"f", b"x", b"g", b"z"]
    assert watching.workload.seen == [(command, b"%d" % n) for n, command in enumerate(wanted, 1)]
    watching.executions.expired(SESSION)
    for seq, (command, result) in enumerate(zip(b"abcdefg", range(1, 10), strict=False), 1):
        known = {7: b"8"}.get(seq, b"%d" % result)
        watching.executions.answered(SESSION, seq, bytes([command]), known)


@pytest.mark.parametrize("left_out", range(1, len(TRICKY_LOG) + 1))
def test_a_server_that_leaves_out_a_slot_is_reported(left_out):
    """The missing slot is detected at once, or when the machine returns other results for later commands."""
    watching = Watching()
    for slot, entry in enumerate(TRICKY_LOG, 1):
        watching.apply(A, slot, entry)

    def apply_the_rest():
        for slot, entry in enumerate(TRICKY_LOG, 1):
            watching.apply(B, slot, Noop() if slot == left_out else entry)

    with pytest.raises((Broken, MachineFailed)) as caught:
        apply_the_rest()
    # An error raised within a machine is wrapped in MachineFailed.
    reported = caught.value.__cause__ or caught.value
    assert isinstance(reported, Broken)
    assert reported.rule in ("7", "11")


class TestExecuting:
    """``executes`` takes the server, the position, the index of the frame's run, commands and results."""

    def test_frames_in_log_order_pass_and_an_extra_one_is_reported(self, executions):
        for host in (A, B):
            executions.executes(host, Position(2, 0), 0, (b"a", b"b"), [1, 2])
            executions.executes(host, Position(2, 2), 1, [b"c"], [3])
            executions.applied(host, 2, 2)
        with broken("11", "2 executes [b'c'] at 2 in slot 2, not nothing more"):
            executions.executes(B, Position(2, 2), 2, [b"c"], [4])

    @pytest.mark.parametrize(
        ("index", "commands"),
        [
            (2, [b"a", b"b"]),  # at another position in the slot
            (0, [b"a"]),  # only a part
            (0, [b"b", b"a"]),  # in reverse order
            (0, [b"a", b"b", b"c"]),  # too many
            (2, [b"c"]),  # a later command
        ],
    )
    def test_other_commands_or_positions_than_in_the_log_are_reported(self, executions, index, commands):
        with broken("11", "in slot 2, not [b'a', b'b'] at 0"):
            executions.executes(A, Position(2, index), 0, commands, [1] * len(commands))

    def test_results_that_differ_between_servers_are_reported(self, executions):
        results = [1, 2]
        executions.executes(A, Position(2, 0), 0, [b"a", b"b"], results)
        results.clear()  # a machine may change the list that it has returned
        executions.executes(B, Position(2, 0), 0, [b"a", b"b"], [1, 2])
        for other in ([1, 3], []):
            with broken("7", f"2 got {other} in slot 2, others got [1, 2]"):
                executions.executes(B, Position(2, 0), 0, [b"a", b"b"], other)

    @pytest.mark.parametrize("ran", [0, 1])
    def test_a_skipped_frame_is_reported(self, executions, ran):
        with broken("7", f"1 executed {ran} of 2 runs of commands in slot 2"):
            executions.applied(A, 2, ran)
        executions.applied(A, 1, 0)

    def test_the_workload_sees_each_command_once_and_may_reject_it(self):
        reported = RecordingWorkload()
        executions = Executions(reported)
        for slot, entry in enumerate(log([register_frame(1, 1)], [frame(1, b"a", b"bad")]), 1):
            executions.applies(slot, entry)
        with broken("11", "that cannot be right"):
            executions.executes(A, Position(2, 0), 0, [b"a", b"bad"], [1, 2])
        assert reported.seen == [(b"a", 1)]
        executions.executes(B, Position(2, 0), 0, [b"a", b"bad"], [1, 2])
        assert reported.seen == [(b"a", 1)]


def test_an_answer_must_match_the_executed_command_and_its_result(executions):
    executions.executes(A, Position(2, 0), 0, [b"a", b"b"], [b"1", b"2"])
    executions.answered(SESSION, 1, b"a", b"1")
    executions.answered(SESSION, 2, b"b", b"2")
    executions.answered(SESSION, 2, b"b", b"2")
    for session, seq, command, result, says in (
        (SESSION, 3, b"c", b"3", "command 3 of session 10000 was answered but never executed"),
        (1, 1, b"a", b"1", "command 1 of session 1 was answered but never executed"),
        (SESSION, 1, b"b", b"1", "b'a' was executed as command 1 of session 10000, not b'b'"),
        (SESSION, 1, b"a", b"2", "command 1 of session 10000 was answered b'2', not b'1'"),
    ):
        with broken("11", says):
            executions.answered(session, seq, command, result)


def test_a_session_expires_only_by_an_entry_with_its_last_sequence_number(executions):
    void, ends = log(
        [expire_frame(SESSION, 2)], [expire_frame(SESSION, 3)]
    )  # three commands have been executed
    for slot, entry in ((3, void), (4, ends)):
        with broken("11", "session 10000 has ended, but the log has not ended it"):
            executions.expired(SESSION)
        executions.applies(slot, entry)
    executions.expired(SESSION)


@pytest.mark.parametrize("machine", [Journal, BatchJournal])
def test_a_watched_machine_forwards_every_method(machine, executions):
    inner = machine()
    machine_of_a = WatchedMachine(A, inner, executions)
    if machine is BatchJournal:
        assert machine_of_a.apply_batch([b"a", b"b"], Position(2, 0)) == [1, 2]
        assert machine_of_a.encode_result(*machine_of_a.apply_batch([b"c"], Position(2, 2))) == b"3"
    else:
        results = [machine_of_a.apply(each, Position(2, nth)) for nth, each in enumerate([b"a", b"b", b"c"])]
        assert results == [b"1", b"2", b"3"]
    assert machine_of_a.ran == 2
    executions.applied(A, 2, machine_of_a.ran)
    assert machine_of_a.query(b"?") == b"a b c"
    assert machine_of_a.digest() == b"a\nb\nc"
    assert list(machine_of_a.snapshot()) == [b"a\nb\nc"]
    machine_of_a.restore([b"x\n", b"y"])
    assert inner.commands == [b"x", b"y"]
    with broken("11", "not nothing more"):
        machine_of_a.apply(b"c", Position(2, 2))


def test_a_run_that_is_applied_command_by_command_is_checked_as_a_whole(executions):
    machine = WatchedMachine(A, Journal(), executions)
    machine.apply(b"a", Position(2, 0))
    with broken("7", "executed 0 of 2 runs"):
        executions.applied(A, 2, machine.ran)
    with broken("11", "not [b'a', b'b'] at 0"):
        machine.apply(b"c", Position(2, 1))


class TimedJournal(Journal):
    """A Journal that also keeps the time-outs."""

    def take_timers(self):
        return [Timer(1, 2, 3)]

    def is_armed(self, timer):
        return timer == 1

    def time_out(self, timeouts, at):
        self.commands += [b"%d ran out" % each.timer for each in timeouts]


class TestTimers:
    @pytest.fixture
    def reported(self):
        """The timeouts that the workload was notified of."""
        return []

    @pytest.fixture
    def executions(self, reported):
        """Slot 1 registers a session and holds ``Timeout(1, 2)``."""

        class RecordingWorkload(KvWorkload):
            def timed_out(self, timeouts):
                reported.append(timeouts)

        checker = Executions(RecordingWorkload())
        checker.applies(1, Batch(join_frames([register_frame(1, 1000), timeouts_frame([Timeout(1, 2)])])))
        return checker

    def test_a_watched_machine_forwards_timers_and_notifies_the_workload_once(self, executions, reported):
        for host in (A, B):
            inner = TimedJournal()
            machine = WatchedMachine(host, inner, executions)
            assert (machine.take_timers(), machine.is_armed(1)) == ([Timer(1, 2, 3)], True)
            machine.time_out((Timeout(1, 2),), Position(1, 0))
            assert (inner.commands, machine.ran) == ([b"1 ran out"], 1)
            executions.applied(host, 1, machine.ran)
        assert reported == [(Timeout(1, 2),)]

    @pytest.mark.parametrize(
        ("timeouts", "index"),
        [([Timeout(1, 3)], 0), ([], 0), ([Timeout(1, 2), Timeout(1, 2)], 0), ([Timeout(1, 2)], 1)],
    )
    def test_timeouts_that_differ_from_the_log_are_reported(self, executions, timeouts, index):
        machine = WatchedMachine(A, TimedJournal(), executions)
        with broken("11", "in slot 1, which has"):
            machine.time_out(timeouts, Position(1, index))

    def test_a_timeout_that_is_left_out_is_reported(self, executions):
        with broken("7", "executed 0 of 1 runs"):
            executions.applied(A, 1, 0)
