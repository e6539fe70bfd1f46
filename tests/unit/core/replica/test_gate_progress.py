"""The gate makes progress and repeats little if its rounds end early, as they do after 50 ms in a worker."""

from types import SimpleNamespace

from paxos_rsm.core.codec.frames import commands_frame, decode_frame, register_frame, timeouts_frame
from paxos_rsm.core.replica.gate import Gate
from paxos_rsm.core.replica.notices import Notices
from paxos_rsm.core.replica.replica_settings import ReplicaSettings
from paxos_rsm.machines.base import VERSION, Timeout
from paxos_rsm.machines.frames import Stale
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.objects import Replicated, Retired, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.executor import Executor
from paxos_rsm.objects.machine.object_machine import ObjectMachine

JOBS_PER_ROUND = 2


class Clockwork(Replicated):
    count: int = 0
    gone: int = 0
    old = Retired("gone")

    @command
    def add(self) -> None:
        self.count += 1

    @command
    def set_timer(self) -> None:
        self.after(0, self.stay_pending)

    @command
    def stay_pending(self) -> None:
        self.gone += 1


class ShortRounds(Executor):
    def run(self, objects, jobs, start, done):
        super().run(objects, jobs[:JOBS_PER_ROUND], start, done)


class Leader:
    """A gate whose queue is applied at once."""

    ballot, recovery_end = (1, 1), 1

    def __init__(self):
        self.machine = ObjectMachine(Clockwork())
        self.machine.use_executor(ShortRounds())
        self.sessions = SessionMachine(self.machine, decode_frame)
        peers = SimpleNamespace(
            least_versions=lambda: {VERSION: 1}, other_forms=lambda: {VERSION: ()}, all_know=lambda _: False
        )
        notices = Notices(self.machine, peers, SimpleNamespace(tick=1, now=int, day_ms=lambda: 5), 1)
        first = [timeouts_frame(notices.make()), register_frame(1, 1_000)]
        self.session = self.sessions.apply_slot(1, first)[1].session
        self.gate = Gate(self, self.sessions, self.machine, notices, ReplicaSettings(), int, int)
        self.queue, self.logged = [], []
        self.queued_count = self.dequeued_count = 0
        self.next_slot, self.next_seq = 2, 1

    def offer(self, frames):
        self.queue += frames
        self.queued_count += len(frames)
        return len(frames)

    def call(self, name, count):
        call = definition_of(Clockwork).methods[name].call((), {})
        self.gate.offer([commands_frame(self.session, self.next_seq, 1, [call] * count)])
        self.next_seq += count

    def run(self, rounds):
        for _ in range(rounds):
            self.gate.pump()
            frames, self.queue, self.dequeued_count = self.queue, [], self.queued_count
            self.next_slot += 1
            self.gate.note_slots()
            self.logged += map(decode_frame, frames)
            for outcome in self.sessions.apply_slot(self.next_slot - 1, frames):
                if type(outcome) is Stale:
                    self.gate.note_stale(outcome.session)


def test_timers_that_stay_pending_run_once_each_and_let_calls_pass():
    leader = Leader()
    leader.call("set_timer", 6)
    leader.run(4)
    for _ in range(3):  # the leader repeats timeouts every second
        leader.gate.offer([timeouts_frame([Timeout(timer, timer) for timer in range(1, 7)])])
    leader.call("add", 1)
    leader.run(20)
    assert leader.machine.object.count == 1
    assert leader.machine.call_counts[""].timer_failures == 6


def test_a_frame_that_is_applied_is_not_logged_again():
    leader = Leader()
    leader.call("add", 1)
    for _ in range(20):  # every round ends inside a frame
        leader.call("add", JOBS_PER_ROUND)
    leader.run(30)
    assert leader.machine.object.count == 41
    assert sum(frame.first_seq == 1 for frame in leader.logged) == 1
