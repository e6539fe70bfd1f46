"""Commands are executed once, seen from the client: numbering, sending, repeating, cancelling and giving up."""

import math
import random

import pytest

from paxos_rsm.client.transport.window import Command, Window
from paxos_rsm.errors import DeadlineExceeded, InvalidArgument, SessionExpired, UnknownOutcome
from paxos_rsm.v1 import session_pb2 as pb

SESSION = 5 << 16


class Driver:
    """Acts as the caller and the server of a window."""

    def __init__(self, loop, *, is_open=True, **limits):
        self.loop = loop
        self.window = Window(**({"in_flight_max": 1_000} | limits))
        if is_open:
            self.open()

    def open(self, next_seq=1, frame_bytes_max=10_000):
        self.window.opened(self.window.session or SESSION, next_seq, frame_bytes_max)

    def add(self, *names, deadline=math.inf):
        """Queues a command for each name, and returns their futures."""
        futures = []
        for name in names:
            future = self.loop.create_future()
            self.window.add(Command(name.encode(), deadline, future))
            futures.append(future)
        return futures

    def send(self):
        """Returns the next frame to send, or None."""
        message = self.window.next_message()
        if message is None:
            return None
        return pb.Frame.FromString(pb.ClientMessage.FromString(message).submit.frame)

    def sent(self):
        """Returns the first number and the commands of each frame that may be sent now."""
        frames = []
        while (frame := self.send()) is not None:
            frames.append((frame.first_seq, b" ".join(frame.commands).decode()))
        return frames

    def lose(self, next_seq=1):
        """Breaks the stream, and resumes the session at a server that expects ``next_seq``."""
        self.window.stream_lost()
        self.open(next_seq)

    def answer(self, first_seq, *results):
        """Delivers results, numbered from ``first_seq``. Returns whether any was new."""
        return self.window.results(first_seq, [result.encode() for result in results])


@pytest.fixture
def driver(loop):
    return Driver(loop)


def never_sent():
    return DeadlineExceeded("never sent")


def expired():
    return SessionExpired("gone")


# ---- numbers and frames ----------------------------------------------------------------------------------


def test_frames_are_cut_by_bytes_and_never_larger_than_the_limit(loop):
    """A frame needs 33 bytes for its head and 6 for each command, so 161 bytes is the largest command."""
    driver = Driver(loop, is_open=False)
    driver.open(frame_bytes_max=200)
    driver.add(*("x" * size for size in (100, 60, 100, 161, 1)))
    sizes = []
    while (frame := driver.send()) is not None:
        assert frame.ByteSize() <= 200
        sizes.append([len(command) for command in frame.commands])
    assert sizes == [[100], [60], [100], [161], [1]]


def test_a_command_that_fits_no_frame_is_refused_and_takes_no_number(driver):
    largest = 10_000 - 33 - 6  # the frame limit, minus the overhead of a frame and a command
    (before, large, fits, after) = driver.add("a", "x" * (largest + 1), "y" * largest, "b")
    frames = driver.sent()
    assert [first_seq for first_seq, _ in frames] == [1, 2, 3]
    assert isinstance(large.exception(), InvalidArgument)
    assert str(largest) in str(large.exception())
    assert not any(each.done() for each in (before, fits, after))


def test_no_more_than_the_window_is_in_flight(loop):
    driver = Driver(loop, in_flight_max=3)
    futures = driver.add("a", "b", "c", "d", "e")
    assert driver.sent() == [(1, "a b c")]
    driver.answer(1, "A")
    assert driver.sent() == [(4, "d")]
    # The lowest number without a result counts, because it limits the results that a server keeps.
    driver.answer(3, "C")
    driver.answer(4, "D")
    assert driver.sent() == []
    driver.answer(2, "B")
    assert driver.sent() == [(5, "e")]
    assert [future.result() for future in futures[:4]] == [b"A", b"B", b"C", b"D"]


def test_commands_that_were_not_executed_are_repeated_in_order_before_later_ones(driver):
    driver.add("a", "b", "c")
    assert driver.sent() == [(1, "a b c")]
    driver.add("d")
    driver.window.results(1, [b"A", b"refused", b"refused"], not_executed={b"refused"})
    assert driver.sent() == [(4, "b c d")]


def test_no_more_bytes_than_the_limit_are_in_flight_but_one_command_always_is(loop):
    driver = Driver(loop, in_flight_bytes_max=10)
    driver.add("x" * 20, "y" * 6, "z" * 4, "w")
    assert driver.sent() == [(1, "x" * 20)]
    driver.answer(1, "")
    assert driver.sent() == [(2, "y" * 6 + " " + "z" * 4)]
    driver.answer(2, "")
    assert driver.sent() == [(4, "w")]


def test_frames_acknowledge_results_up_to_the_first_gap(driver):
    driver.add("a", "b", "c")
    driver.sent()
    driver.answer(1, "A", "B")
    driver.add("d")
    frame = driver.send()
    assert frame.received_below == 3
    driver.answer(4, "D")
    driver.add("e")
    frame = driver.send()
    assert frame.received_below == 3, "3 has no result yet, although 4 has"


# ---- results ---------------------------------------------------------------------------------------------


def test_results_are_matched_by_number_however_they_are_cut(driver):
    futures = driver.add("a", "b", "c", "d")
    driver.sent()
    assert driver.answer(3, "C", "D")
    assert driver.answer(1, "A")
    assert driver.answer(1, "other", "B", "other")
    assert [future.result() for future in futures] == [b"A", b"B", b"C", b"D"]
    assert not driver.answer(1, "x", "y"), "these results are known already"
    assert not driver.answer(7, "x"), "never sent"
    assert driver.window.received_below == 5
    assert not driver.window.awaits_results


# ---- loss ------------------------------------------------------------------------------------------------


def test_after_a_lost_stream_unanswered_commands_are_resent_with_their_numbers(driver):
    futures = driver.add("a", "b", "c", "d")
    driver.sent()
    driver.answer(1, "A")
    driver.answer(3, "C")
    driver.lose()
    driver.add("e")
    assert driver.sent() == [(2, "b"), (4, "d"), (5, "e")]
    driver.lose()
    assert driver.sent() == [(2, "b"), (4, "d e")], "e has a number by now, so it can share the frame"
    driver.answer(2, "B")
    driver.answer(4, "D")
    assert [future.result() for future in futures] == [b"A", b"B", b"C", b"D"]


def test_frames_are_cut_by_count_the_first_time_and_again(loop):
    driver = Driver(loop, frame_commands_max=2)
    driver.add("a", "b", "c")
    assert driver.sent() == [(1, "a b"), (3, "c")]
    driver.lose()
    driver.add("d")
    assert driver.sent() == [(1, "a b"), (3, "c"), (4, "d")]
    driver.lose()
    driver.window.frame_bytes_max = 33 + 7  # the head of a frame and one command
    assert driver.sent() == [(1, "a"), (2, "b"), (3, "c"), (4, "d")]


def test_resuming_fails_if_the_server_reports_unsent_commands_or_another_session(driver):
    driver.add("a", "b")
    driver.sent()
    driver.lose(next_seq=3)  # plausible: both commands were executed
    with pytest.raises(UnknownOutcome, match="somebody else"):
        driver.lose(next_seq=4)
    with pytest.raises(UnknownOutcome, match=f"{SESSION + 1}"):
        driver.window.opened(SESSION + 1, 1, 1_000)


# ---- deadlines -------------------------------------------------------------------------------------------


def test_an_expired_command_that_was_never_sent_is_dropped(driver):
    """``expire`` fails the commands that are due, and returns the next deadline."""
    (early,) = driver.add("a", deadline=1.0)
    (late,) = driver.add("b", deadline=3.0)
    assert driver.window.expire(2.0, never_sent) == 3.0
    assert isinstance(early.exception(), DeadlineExceeded)
    assert not late.done()
    assert driver.sent() == [(1, "b")]


def test_a_deadline_leaves_what_was_sent_in_flight_with_an_unknown_outcome(driver):
    (early,) = driver.add("a", deadline=1.0)
    (late,) = driver.add("b", deadline=3.0)
    driver.sent()
    assert driver.window.expire(1.0, never_sent, ". Last loss: x") == 3.0
    assert isinstance(early.exception(), UnknownOutcome)
    assert "Last loss: x" in str(early.exception())
    driver.lose()
    assert driver.sent() == [(1, "a b")]
    driver.answer(1, "A", "B")
    assert late.result() == b"B"
    assert driver.window.expire(9.0, never_sent) == math.inf


# ---- expiry ----------------------------------------------------------------------------------------------


def test_an_expired_session_fails_what_is_in_flight_and_keeps_what_is_pending(loop):
    driver = Driver(loop, in_flight_max=2)
    (first, second, third) = driver.add("a", "b", "c")
    driver.sent()
    driver.window.session_lost(expired)
    assert isinstance(first.exception(), SessionExpired)
    assert isinstance(second.exception(), SessionExpired)
    assert not third.done()
    assert driver.send() is None
    driver.window.stream_lost()
    driver.window.opened(SESSION + 9, 1, 10_000)
    frame = driver.send()
    assert (frame.session, frame.first_seq, list(frame.commands)) == (SESSION + 9, 1, [b"c"])


# ---- everything at once ----------------------------------------------------------------------------------


class Log:
    """The commands that the cluster executes. A server may delay frames and pass them on much later."""

    def __init__(self):
        self.executed = []
        self.offences = []

    def apply(self, frame):
        if frame.first_seq > len(self.executed) + 1:
            return None
        for seq, command in enumerate(frame.commands, frame.first_seq):
            if seq > len(self.executed):
                self.executed.append(command)
            elif self.executed[seq - 1] != command:
                self.offences.append(f"{seq}: {self.executed[seq - 1]!r} and {command!r}")
        return frame.first_seq, [b"=" + command for command in frame.commands]


class Chaos:
    """Random losses, cancellations, deadlines, and late frames of closed streams."""

    STEPS = ("add", "add", "send", "send", "serve", "serve", "lose", "cancel", "late", "time")

    def __init__(self, loop, rng):
        self.rng = rng
        self.log = Log()
        self.driver = Driver(
            loop, in_flight_max=rng.choice([2, 8, 100]), frame_commands_max=rng.choice([1, 3, 10])
        )
        self.futures = {}
        self.under_way = []  # on the current stream
        self.late = []  # of closed streams; they may still be executed

    def step(self, now):
        rng, driver = self.rng, self.driver
        match rng.choice(self.STEPS):
            case "add" if len(self.futures) < 200:
                for n in range(rng.randint(1, 4)):
                    name, deadline = f"{now}.{n}", now + rng.choice([5, 50, 1_000])
                    self.futures[name.encode()] = driver.add(name, deadline=deadline)[0]
            case "send":
                frame = driver.send()
                if frame is not None:
                    self.under_way.append(frame)
            case "serve" if self.under_way:
                self.serve(self.under_way.pop(0))
            case "lose" if rng.random() < 0.3:
                self.late += self.under_way
                self.under_way.clear()
                driver.lose(next_seq=len(self.log.executed) + 1)
            case "cancel" if self.futures:
                rng.choice(list(self.futures.values())).cancel()
            case "late" if self.late:
                self.log.apply(self.late.pop(rng.randrange(len(self.late))))
            case "time":
                driver.window.expire(now, never_sent)

    def serve(self, frame):
        done = self.log.apply(frame)
        if done is not None:
            self.driver.window.results(*done)

    def settle(self):
        """Ends all faults. Every command is sent, again if necessary, and answered."""
        for frame in self.under_way:
            self.serve(frame)
        self.driver.lose(next_seq=len(self.log.executed) + 1)
        while (last := self.driver.send()) is not None:
            self.serve(last)


@pytest.mark.slow
def test_whatever_happens_each_command_is_executed_once_in_order(loop, subtests):
    for seed in range(100):
        with subtests.test(seed=seed):
            run_random_faults(loop, seed)


def run_random_faults(loop, seed):
    """Runs 400 random steps. Checks that commands ran at most once, in order, and as their callers were told."""
    chaos = Chaos(loop, random.Random(seed))
    for now in range(400):
        chaos.step(now)
    chaos.settle()
    log, futures = chaos.log, chaos.futures
    assert log.offences == []
    assert len(set(log.executed)) == len(log.executed), "executed twice, under two numbers"
    positions = {name: position for position, name in enumerate(futures)}
    assert sorted(log.executed, key=positions.__getitem__) == log.executed
    assert not chaos.driver.window.has_commands
    for name, future in futures.items():
        assert future.done()
        if future.cancelled():
            continue
        error = future.exception()
        if error is None:
            assert future.result() == b"=" + name
            assert name in log.executed
        elif isinstance(error, DeadlineExceeded):
            assert name not in log.executed, "the client has said that it was not executed"
        else:
            assert isinstance(error, UnknownOutcome)
    assert log.executed


def test_traces_go_with_their_commands_each_time(driver):
    def traces():
        return list(pb.ClientMessage.FromString(driver.window.next_message()).submit.traceparents)

    driver.add("plain")
    assert traces() == []
    for name, trace in (("a", "trace a"), ("plain", ""), ("b", "trace b")):
        driver.window.add(Command(name.encode(), math.inf, driver.loop.create_future(), trace))
    assert traces() == ["trace a", "trace b"]
    driver.lose()
    assert traces() == ["trace a", "trace b"]


def test_executed_commands_are_resent_in_a_separate_frame(driver):
    driver.add("a", "b", "c")
    driver.sent()
    driver.lose(next_seq=3)
    assert driver.sent() == [(1, "a b"), (3, "c")]
