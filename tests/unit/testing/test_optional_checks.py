"""``simulate`` finds bugs in timers, deadlines, waiting and running digests. Correct machines pass."""

import json
import time
from random import Random

import pytest

from examples.work_queue import WorkQueue
from paxos_rsm.machines.base import Position, SimpleMachine, Timer
from paxos_rsm.testing import SimulationFailed, simulate
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.simulating.contract.case import Case, LoggedCommand
from paxos_rsm.testing.simulating.contract.contract import Contract
from paxos_rsm.testing.simulating.hash_seeds.answers import answers_of


def draw(rnd):
    return rnd.choice([b"put a", b"take 300000", b"take 50", b"done %d" % rnd.randrange(9)])


def check(make):
    for rnd in map(Random, range(2)):
        commands = [LoggedCommand(Position(slot, 0), draw(rnd)) for slot in range(1, 50)]
        Contract(make).check(Case(commands, [b"ready"]))


class Lease(SimpleMachine):
    """Has one timer, which ``take`` renews and ``done`` cancels."""

    armings = armed = 0
    is_new = False

    def apply(self, command, at):
        if command.startswith(b"take"):
            self.armed = self.armings = self.armings + 1
            self.is_new = True
        elif command.startswith(b"done"):
            self.armed = 0
        return b""

    def take_timers(self):
        is_new, self.is_new = self.is_new, False
        return [Timer(1, self.armed, 300_000)] * is_new

    def is_armed(self, timer):
        return bool(self.armed)

    def time_out(self, timeouts, at):
        if (1, self.armed) in timeouts:
            self.armed = 0

    def query(self, request):
        return b""

    def dump(self):
        return json.dumps([self.armings, self.armed]).encode()

    def load(self, state):
        self.armings, self.armed = json.loads(state)
        self.is_new = bool(self.armed)


class AlwaysArmed(Lease):
    def is_armed(self, timer):
        return True


class NeverArmed(Lease):
    def is_armed(self, timer):
        return False


class ForgetsTimer(Lease):
    def load(self, state):
        super().load(state)
        self.is_new = False


class RaisesIfOutdated(Lease):
    def time_out(self, timeouts, at):
        assert self.armed
        self.armed = 0


class Periodic(WorkQueue):
    def next_deadline_ms(self):
        return (self.time_ms // 1000 + (not self.taken)) * 1000


class TypoInDeadline(WorkQueue):
    def on_deadline(self, at):
        self.taken.discard(1)


class YearsAway(TypoInDeadline):
    def next_deadline_ms(self):
        return 2**63


class NoDefault(WorkQueue):
    def next_deadline_ms(self):
        return min(self.taken.values())[0]


class DeadlineChangesState(WorkQueue):
    def next_deadline_ms(self):
        return self.taken.popitem()[1][0] if self.taken else None


class DeadlineReadsClock(WorkQueue):
    def on_deadline(self, at):
        self.count = int(time.time())


class DeadlineIteratesSet(WorkQueue):
    def on_deadline(self, at):
        self.ready.update(dict.fromkeys(set("abcdefgh"), "a"))
        super().on_deadline(at)


class Watched(WorkQueue):
    is_changed = False

    def apply(self, command, at):
        self.is_changed = True
        return super().apply(command, at)

    def on_deadline(self, at):
        self.is_changed = True
        super().on_deadline(at)

    def load(self, state):
        self.is_changed = True
        super().load(state)

    def has_changed(self):
        is_changed, self.is_changed = self.is_changed, False
        return is_changed

    def part_of(self, request):
        return len(self.ready)

    def running_digest(self):
        return b"%d" % self.count


class SilentDeadline(Watched):
    on_deadline = WorkQueue.on_deadline


class SilentLoad(Watched):
    load = WorkQueue.load


class LivePart(Watched):
    def part_of(self, request):
        return self.ready


class DigestIsNotStored(WorkQueue):
    calls = 0

    def running_digest(self):
        self.calls += 1
        return b"%d" % self.calls


@pytest.mark.parametrize("make", [Lease, AlwaysArmed, WorkQueue, Periodic, YearsAway, Watched])
def test_a_correct_machine_passes(make):
    check(make)


@pytest.mark.parametrize(
    ("make", "cause"),
    [
        (NeverArmed, "is_armed"),
        (ForgetsTimer, "restored"),
        (RaisesIfOutdated, "AssertionError"),
        (TypoInDeadline, "discard"),
        (NoDefault, "ValueError"),
        (DeadlineChangesState, "next_deadline_ms"),
        (DeadlineReadsClock, "digest"),
        (SilentDeadline, "has_changed"),
        (SilentLoad, "has_changed"),
        (LivePart, "part_of"),
        (DigestIsNotStored, "running_digest"),
    ],
)
def test_a_bug_is_named(make, cause):
    with pytest.raises(Breach, match=cause):
        check(make)


@pytest.mark.slow
@pytest.mark.parametrize("make", [WorkQueue, Periodic])
def test_deadlines_pass_the_whole_simulation(make):
    simulate(make, draw, seeds=2, events=300, hash_seeds=(1,))


@pytest.mark.slow
def test_a_clock_in_on_deadline_is_not_blamed_on_the_hash_seed():
    with pytest.raises(SimulationFailed, match="on_deadline"):
        simulate(DeadlineReadsClock, draw, seeds=2, events=300, hash_seeds=(1,))


def test_the_answers_that_processes_compare_include_the_deadlines():
    commands = [LoggedCommand(Position(1, 0), b"put a"), LoggedCommand(Position(2, 0), b"take 300000")]
    assert answers_of(DeadlineIteratesSet, commands) != answers_of(WorkQueue, commands)
