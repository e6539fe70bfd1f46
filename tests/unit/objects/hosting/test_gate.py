"""What the gate holds, runs and repeats.

The leader's gate runs calls of replicated objects before it logs them with their effects. ADD is such a call, and
PUT is a plain command.
"""

from collections import defaultdict
from functools import partial
from random import Random
from types import SimpleNamespace

import msgspec
import pytest

from paxos_rsm.machines.base import CLOCK, Timeout
from paxos_rsm.machines.frames import Executed, Gap, Stale
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.objects import Replicated, Retired, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.hosting.gate import Gate
from paxos_rsm.objects.machine.executor import Executor
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.with_objects import StoreWithObjects
from paxos_rsm.slot_log.codec.frames import (
    commands_frame,
    decode_frame,
    encode_frame,
    register_frame,
    timeouts_frame,
)
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from paxos_rsm.slot_log.replica.timing.notices import Notices
from paxos_rsm.store.codec import KvCodec, encode_command
from paxos_rsm.store.machine.types import CompareTarget, DeleteRange, KvCompare, Put, SetQuota, Txn

JOBS_PER_ROUND = 2
LATER_MS = 1_800_000_000_000


class Clockwork(Replicated):
    count: int = 0
    text: str = ""
    gone: int = 0
    old = Retired("gone")

    @command
    def add(self) -> None:
        self.count += 1

    @command
    def write(self, length: int) -> None:
        self.text = "x" * length

    @command
    def set_timer(self) -> None:
        self.after(0, self.stay_pending)

    @command
    def stay_pending(self) -> None:
        self.gone += 1


class ShortRounds(Executor):
    """Ends its rounds early, as a worker does after 50 ms. While ``late`` is a list, its answers wait there."""

    late = None

    def run(self, objects, jobs, start, done):
        answer = done if self.late is None else lambda ran: self.late.append(partial(done, ran))
        super().run(objects, jobs[: self.jobs_max], start, answer)

    def answer(self):
        [done], self.late = self.late, None
        done()


def call(name, *arguments):
    """Returns the command that calls this method of the object "clock"."""
    return b"\0clock\0" + definition_of(Clockwork).methods[name].call(arguments, {})


ADD, PUT = call("add"), encode_command(Put(b"key", b"value"))


def add_if_absent(key, *writes, range_end=b""):
    """Returns a transaction with a call."""
    txn = Txn((KvCompare(key, CompareTarget.VERSION, operand=0, range_end=range_end),), writes)
    return b"\0\0" + msgspec.msgpack.encode((encode_command(txn), [ADD]))


class Leader:
    """A gate whose queue is applied at once, with the sessions ``session`` and ``other``."""

    ballot = (1, 1)

    def __init__(self, recovery_end=1, jobs_max=JOBS_PER_ROUND, **settings):
        self.recovery_end = recovery_end
        self.machine = StoreWithObjects(KvCodec(), {"clock": ObjectMachine(Clockwork())})
        self.object = self.machine.objects["clock"].object
        self.executor = ShortRounds()
        self.executor.jobs_max = jobs_max
        self.machine.use_executor(self.executor)
        self.sessions = SessionMachine(self.machine, decode_frame)
        versions = self.machine.versions
        peers = SimpleNamespace(
            least_versions=lambda: versions,
            other_forms=lambda: dict.fromkeys(versions, ()),
        )
        notices = Notices(
            interfaces_of(self.machine), peers, SimpleNamespace(tick=1, now=int, day_ms=lambda: 5), 1
        )
        first = [timeouts_frame(notices.make()), register_frame(1, 1_000), register_frame(2, 1_000)]
        self.session, self.other = (each.session for each in self.sessions.apply_slot(1, first)[1:])
        self.gate = Gate(
            self,
            self.offer,
            self.sessions,
            self.machine,
            notices,
            ReplicaSettings(frame_bytes_max=4_000, **settings),
            int,
            int,
        )
        self.queue, self.logged, self.outcomes = [], [], []
        self.queued_count = self.dequeued_count = 0
        self.next_slot, self.next_seq = 2, defaultdict(lambda: 1)

    def offer(self, frames):
        self.queue += frames
        self.queued_count += len(frames)
        return len(frames)

    def send(self, *commands, session=None):
        """Offers the next frame of a session to the gate, and returns it."""
        session = session or self.session
        frame = commands_frame(session, self.next_seq[session], 1, commands)
        self.gate.offer([frame])
        self.next_seq[session] += len(commands)
        return frame

    def run(self, rounds):
        """Lets the gate work and applies its queue as one slot, once per round."""
        for _ in range(rounds):
            self.gate.pump()
            frames, self.queue, self.dequeued_count = self.queue, [], self.queued_count
            self.next_slot += 1
            self.gate.note_slots()
            self.logged += map(decode_frame, frames)
            for outcome in self.sessions.apply_slot(self.next_slot - 1, frames):
                self.outcomes.append(outcome)
                if type(outcome) is Stale:
                    self.gate.note_stale(outcome.session)

    @property
    def commands(self):
        """The logged commands, with their sessions."""
        return [(frame.session, each) for frame in self.logged for each in frame.commands]

    @property
    def answered(self):
        """The sequence numbers of ``session`` whose results the log has yielded."""
        own = [each for each in self.outcomes if type(each) is Executed and each.session == self.session]
        return [seq for each in own for seq, _ in enumerate(each.results, each.first_seq)]

    @property
    def runs(self):
        """How often the executor has run a command."""
        return sum(self.machine.call_counts["clock"].seconds.counts)


def test_a_slow_call_delays_its_own_session_but_no_other():
    leader = Leader()
    leader.executor.late = []
    leader.send(ADD)
    leader.send(PUT)
    leader.send(PUT, session=leader.other)
    leader.run(2)
    assert leader.commands == [(leader.other, PUT)]
    assert set(leader.gate.deferred_sessions) == {leader.session}

    leader.executor.answer()
    leader.run(2)
    assert leader.commands[1:] == [(leader.session, ADD), (leader.session, PUT)]
    assert (leader.object.count, leader.gate.deferred_sessions) == (1, {})


def test_the_first_round_waits_for_the_recovery():
    leader = Leader(recovery_end=3)
    leader.send(ADD)
    leader.run(2)
    assert leader.runs == 0
    leader.run(1)
    assert leader.object.count == 1


def test_the_time_does_not_overtake_a_running_call():
    leader = Leader()
    leader.executor.late = []
    leader.send(ADD)
    leader.run(1)
    leader.gate.offer([timeouts_frame([Timeout(CLOCK, LATER_MS)])])
    leader.run(2)
    assert leader.machine.time_ms < LATER_MS

    leader.executor.answer()
    leader.run(2)
    assert (leader.object.count, leader.runs, leader.machine.time_ms) == (1, 1, LATER_MS)


def test_a_repeated_frame_and_a_frame_behind_a_gap_run_nothing():
    leader = Leader()
    frame = leader.send(ADD)
    leader.gate.offer([frame, commands_frame(leader.session, 3, 1, [ADD])])
    leader.run(2)
    leader.gate.offer([frame])
    leader.run(2)
    assert len(leader.commands) == 2  # the late copy is logged, because its sender needs the result
    assert Gap(leader.session, 3, 2) in leader.outcomes
    assert (leader.object.count, leader.runs) == (1, 1)


def test_after_a_wrong_prediction_the_gate_repeats_the_stale_call_in_order():
    leader = Leader()
    leader.executor.late = []

    # The first call runs only if the key is absent. The gate predicts that it is.
    leader.send(add_if_absent(b"key"), ADD)
    leader.send(encode_command(DeleteRange(b"key")))
    leader.run(1)
    leader.send(PUT, session=leader.other)  # passes, and makes the condition fail
    leader.run(1)

    # The prediction was wrong, so only the first command counts. The gate then repeats the others.
    leader.executor.answer()
    leader.run(1)
    assert (leader.object.count, leader.sessions.session(leader.session).last_seq) == (0, 1)
    leader.run(1)
    assert (leader.object.count, leader.sessions.session(leader.session).last_seq) == (1, 3)


def test_a_large_effect_is_logged_in_parts():
    leader = Leader()
    leader.send(call("write", 10_000))
    leader.run(1)
    assert leader.object.text == "x" * 10_000
    assert max(len(effect) for frame in leader.logged for effect in frame.effects) < 2_000


def test_a_frame_that_already_has_effects_is_dropped():
    leader, other = Leader(), Leader()
    other.send(ADD)
    other.run(1)
    leader.gate.offer([encode_frame(other.logged[-1])])
    leader.run(2)
    assert (leader.commands, leader.object.count, other.object.count) == ([], 0, 1)


def test_timers_that_stay_pending_run_once_each_and_let_calls_pass():
    leader = Leader()
    leader.send(*[call("set_timer")] * 6)
    leader.run(4)
    timeouts = [Timeout(each.timer, each.armed) for each in leader.machine.take_timers()]
    for _ in range(3):  # the leader repeats timeouts every second
        leader.gate.offer([timeouts_frame(timeouts)])
    leader.send(ADD)
    leader.run(20)
    assert leader.object.count == 1
    assert leader.machine.call_counts["clock"].timer_failures == 6


def test_a_frame_that_is_applied_is_not_logged_again():
    leader = Leader()
    leader.send(ADD)
    for _ in range(20):  # every round ends inside a frame
        leader.send(*[ADD] * JOBS_PER_ROUND)
    leader.run(30)
    assert leader.object.count == 41
    assert len(leader.commands) == 41


def test_the_first_calls_of_a_frame_are_answered_before_the_others_run():
    leader = Leader()
    leader.send(*[ADD] * 5)
    leader.run(1)
    assert leader.answered == [1, 2]


def test_sessions_take_turns():
    leader = Leader()
    leader.send(*[ADD] * 50)
    leader.send(ADD, session=leader.other)
    leader.run(2)
    assert (leader.other, ADD) in leader.commands


def test_a_call_behind_a_put_in_flight_runs_once():
    leader = Leader()
    leader.send(PUT)
    leader.send(add_if_absent(b"key"), ADD)
    leader.run(2)
    assert (leader.answered, leader.runs) == ([1, 2, 3], 1)


@pytest.mark.parametrize("seed", range(10))
def test_conditions_on_writes_of_the_same_round_repeat_nothing(seed):
    leader, rnd = Leader(jobs_max=100), Random(seed)
    leader.send(ADD)
    for _ in range(60):
        key, end = b"%d" % rnd.randrange(8), rnd.choice([b"", b"", b"5", b"\0"])
        write = rnd.choice([Put(key), Put(b"3"), DeleteRange(key, end), Txn(success=(Put(key),))])
        leader.send(rnd.choice([add_if_absent(key, write, range_end=end), encode_command(write)]))
    leader.run(60)
    assert (len(leader.commands), leader.runs) == (61, leader.object.count)


def test_a_store_that_fills_up_repeats_nothing():
    leader = Leader(jobs_max=100)
    leader.machine.execute(SetQuota(2_000))
    leader.send(*[add_if_absent(b"absent", Put(b"%d" % number)) for number in range(40)])
    leader.run(40)
    assert 1 < leader.object.count < len(leader.commands) == leader.runs == 40


@pytest.mark.slow
@pytest.mark.parametrize("flips", [1, 2])
def test_transactions_finish_although_another_client_falsifies_every_prediction(flips):
    leader, count = Leader(jobs_max=100), 20
    leader.send(*[add_if_absent(b"key"), ADD] * count)
    for _ in range(4 * count):
        if flips == 2:  # every round then predicts that the condition fails
            leader.machine.execute(Put(b"key"))
        leader.send(encode_command(DeleteRange(b"key")) if len(leader.machine) else PUT, session=leader.other)
        leader.run(1)
    assert leader.answered == list(range(1, 2 * count + 1))
    assert leader.runs <= 2 * 2 * count
    assert not any(type(each) is Gap for each in leader.outcomes)


def test_a_full_gate_takes_other_sessions_and_reports_what_it_has_dropped():
    leader = Leader(pending_bytes_max=5 * len(ADD))
    frames = [leader.send(ADD) for _ in range(10)]
    leader.send(PUT, session=leader.other)
    leader.send(ADD, session=leader.other)
    leader.run(6)
    assert leader.commands[0] == (leader.other, PUT)
    assert (leader.object.count, leader.outcomes[-1]) == (7, Gap(leader.session, 11, 7))
    leader.gate.offer(frames[6:])
    leader.run(2)
    assert leader.object.count == 11


def test_an_executed_frame_is_answered_again_without_a_run():
    leader = Leader(jobs_max=300)
    frame = leader.send(*[ADD] * 300)
    leader.run(20)
    answered = len(leader.outcomes)
    leader.gate.offer([frame])
    leader.run(1)
    assert sum(len(each.results) for each in leader.outcomes[answered:]) == leader.runs == 300


def test_a_gate_far_above_its_limit_still_takes_the_first_frame_of_a_session():
    leader = Leader(pending_bytes_max=1)
    leader.send(ADD)
    leader.send(ADD, session=leader.other)
    leader.run(1)
    assert leader.object.count == 2
