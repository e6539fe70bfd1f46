"""SimpleTimedMachine runs ``on_deadline`` when a logged time reaches the deadline."""

import asyncio
import math
from importlib import import_module

import pytest

from examples.work_queue import WorkQueue
from paxos_rsm.machines.base import CLOCK, VERSION, Position, Timeout
from tests.stage import simulated, staged

AT = Position(1, 0)


def test_a_job_returns_exactly_at_its_deadline_also_after_a_restore():
    queue, restored = WorkQueue(), WorkQueue()
    queue.apply(b"put caf\xe9 \xc3\xa9", AT)
    assert queue.apply(b"take 500", AT) == b"1 caf\xe9 \xc3\xa9"
    restored.restore(queue.snapshot())
    for time_ms, job in ((499, b""), (500, b"1 caf\xe9 \xc3\xa9")):
        restored.time_out([Timeout(CLOCK, time_ms)], AT)
        assert restored.apply(b"take 500", AT) == job


@pytest.mark.parametrize(("version", "expected"), [(1, [1, 2, 1, 2]), (2, [5000, 5001, 6000, 6001])])
def test_from_version_2_job_numbers_do_not_repeat_after_a_restore(version, expected):
    queue, numbers = WorkQueue(), []
    backup = queue.dump()
    for time_ms in (5, 6):
        queue.load(backup)
        queue.time_out([Timeout(CLOCK, time_ms), Timeout(VERSION, version)], AT)
        numbers += [int(queue.apply(b"put a", AT)) for _ in range(2)]
    assert numbers == expected


def test_deadlines_added_in_an_upgrade_wait_for_the_version_and_then_catch_up():
    class Upgraded(WorkQueue):
        code_version = 2

        def next_deadline_ms(self):
            return super().next_deadline_ms() if self.cluster_version >= 2 else None

    queue = Upgraded()
    queue.apply(b"put a", AT)
    queue.apply(b"take 500", AT)
    queue.time_out([Timeout(CLOCK, 900)], AT)
    assert queue.taken
    assert not queue.take_timers()
    queue.time_out([Timeout(VERSION, 2)], AT)
    (timer,) = queue.take_timers()
    queue.time_out([Timeout(CLOCK, timer.due_ms)], AT)
    assert not queue.taken


@simulated
async def test_an_earlier_deadline_overtakes_a_later_one_and_wakes_a_waiting_query():
    now = asyncio.get_running_loop().time
    async with staged(WorkQueue()) as stage:
        first, second = [int(await stage.server.submit(b"put a")) for _ in range(2)]
        for command in (b"take 3000", b"take 1000"):
            await stage.server.submit(command)
        began = now()
        for number, due_s in ((second, 1), (first, 3)):
            assert await stage.server.query(b"ready", wait_s=30)
            assert now() - began == pytest.approx(due_s, abs=0.3)
            assert await stage.server.submit(b"done %d" % number) == b"ok"


@pytest.mark.slow
@simulated
@pytest.mark.parametrize(("ahead_ms", "calls"), [(-math.inf, 4), (-0.5, 4), (0, 4), (math.inf, 0)])
async def test_a_deadline_that_stays_due_runs_once_a_second(ahead_ms, calls):
    class Chores(WorkQueue):
        def next_deadline_ms(self):
            return self.time_ms + ahead_ms

        def on_deadline(self, at):
            self.count += 1

    async with staged(Chores()) as stage:
        await stage.server.submit(b"")
        before = stage.machine.count
        await asyncio.sleep(4)
        assert stage.machine.count - before == pytest.approx(calls, rel=0.25)


def test_the_package_exports_the_classes_for_a_raw_machine():
    for name in ("Position", "SimpleMachine", "SimpleTimedMachine", "SimpleVersionedMachine"):
        assert getattr(import_module("paxos_rsm"), name) is getattr(
            import_module("paxos_rsm.machines.base"), name
        )
