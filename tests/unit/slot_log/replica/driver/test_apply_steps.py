"""A raw machine applies a backlog in steps, and its member counts as lagging meanwhile."""

import asyncio
import time

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.slot_log.replica.surroundings import Clock
from tests.stage import Stage, joining, simulated, staged, staged_cluster, until
from tests.unit.slot_log.replica.harness import Journal
from tests.unit.slot_log.replica.journals import opened, read, status, stopped_by, write

pytestmark = simulated

COMMANDS = 30


@pytest.fixture
async def stages(simulated_loop):
    async with staged_cluster(3, Journal) as stages:
        yield stages


def slow_down(stage, command_s=1.0):
    """Lets each command take this long, and leaves the member with a backlog from its next decision on."""
    stage.loop.clock.work_s = lambda: command_s * len(stage.machine.commands)
    stage.loop.clock.pause_s = lambda: 1.0
    stage.loop._steps._is_paused = True
    asyncio.get_running_loop().call_later(1, stage.loop._steps._resume)


async def leave_behind(leader, stage, command_s=1.0):
    slow_down(stage, command_s)
    await write(leader.loop, COMMANDS)
    await until(lambda: stage.node.decided_through == leader.node.decided_through)


@pytest.mark.slow
async def test_a_step_ends_after_50_ms_and_a_read_waits_for_all_steps(stages):
    slow = stages[2]
    await leave_behind(stages[0], slow, command_s=0.02)
    reading, counts = asyncio.create_task(slow.server.query(b"", timeout_s=60)), set()
    while not reading.done():
        counts.add(len(slow.machine.commands))
        assert slow.node.released_through == status(slow.loop).applied_slot
        await asyncio.sleep(0.1)
    assert counts | {COMMANDS} == set(range(0, COMMANDS + 1, 3))
    assert len(reading.result().split()) == COMMANDS


@pytest.mark.slow
async def test_a_backlog_above_the_limit_is_applied_at_once():
    bytes_max = 1 << 20
    async with staged_cluster(3, Journal, pending_bytes_max=bytes_max) as (leader, _, slow):
        slow_down(slow)
        await write(leader.loop, COMMANDS, size=60_000)
        await until(lambda: slow.node.decided_through == leader.node.decided_through)
        backlog = range(slow.node.released_through + 1, slow.node.decided_through + 1)
        assert bytes_max / 2 < sum(entry_bytes(slow.node.entry_at(slot)) for slot in backlog) <= bytes_max


@pytest.mark.slow
async def test_a_clean_stop_finishes_the_backlog(stages):
    slow = stages[2]
    await leave_behind(stages[0], slow)
    await slow.server.stop(0)
    assert len(slow.machine.commands) == COMMANDS
    assert status(slow.loop).snapshot_slot == slow.node.decided_through


async def test_a_command_that_fails_during_the_stop_is_reported():
    async with stopped_by(MachineFailed) as stage:
        _, submit = await opened(stage.loop)
        slow_down(stage)
        stage.machine.commands = ()
        submit(1, b"1")
        await until(lambda: stage.loop._steps.has_backlog)
        assert not await stage.loop.take_last_snapshot()


@pytest.mark.slow
async def test_a_start_finishes_the_backlog(monkeypatch):
    async with staged(Journal()) as first:
        first.loop.replica.snapshot_policy.wants_first_snapshot = False
        await write(first.loop, COMMANDS)
        await asyncio.sleep(1)
        first.server._code = None  # no last snapshot, as after a crash
    machine = Journal()
    monkeypatch.setattr(Clock, "work_s", lambda _: len(machine.commands))
    monkeypatch.setattr(Clock, "pause_s", lambda _: 1.0)
    second = Stage(first.host, first.config, machine)
    await second._start()
    assert (len(machine.commands), status(second.loop).snapshot_slot) == (COMMANDS, 0)
    await until(lambda: status(second.loop).snapshot_slot)
    await second._stop()


@pytest.mark.slow
@pytest.mark.parametrize(("slow", "fast"), [(1, 2), (2, 1)])
async def test_clients_and_a_hand_over_avoid_a_member_with_a_backlog(stages, slow, fast):
    await leave_behind(stages[0], stages[slow])
    await until(lambda: stages[slow].replica.delays_writes)
    assert await ReplicaHandle(stages[0].loop).admin.hand_over() == stages[fast].node.me
    await read(stages[slow].loop)
    await until(lambda: not stages[slow].replica.delays_writes)


@pytest.mark.slow
async def test_no_member_lags_if_all_have_the_same_backlog(stages):
    _, submit = await opened(stages[0].loop)
    await asyncio.sleep(1)
    for stage in stages:
        slow_down(stage)
    for seq in range(1, COMMANDS + 1):
        submit(seq, b"1")
        await asyncio.sleep(0.02)
    while len(stages[0].machine.commands) < COMMANDS:
        assert not any(stage.replica.is_lagging for stage in stages)
        await asyncio.sleep(0.1)


@pytest.mark.slow
async def test_a_learner_with_a_backlog_is_not_promoted():
    async with staged(Journal()) as leader, joining(leader, learner=True, machine=Journal()) as learner:
        await leave_behind(leader, learner)
        await asyncio.sleep(2)
        promote = f"Cluster/MemberPromote ID: {learner.config.member_id}"
        assert "sync" in (await leader.refused(promote))[1]
        await read(learner.loop)
        await asyncio.sleep(2)
        await leader.call(promote)


async def test_the_first_snapshot_follows_the_first_command_and_the_next_follows_the_work():
    async with staged(Journal()) as stage:
        stage.loop.clock.work_s = lambda: len(stage.machine.commands)

        async def snapshot_slot_after(commands):
            await write(stage.loop, commands)
            await asyncio.sleep(1)
            return status(stage.loop).snapshot_slot

        none, first, same, second = [await snapshot_slot_after(count) for count in (0, 1, 9, 5)]
        assert 0 == none < first == same < second


async def test_the_store_takes_no_early_snapshot(stage):
    await stage.call("KV/Put key: 'k'")
    await asyncio.sleep(1)
    assert not status(stage.loop).snapshot_slot


async def test_work_is_timed_although_the_clock_of_the_event_loop_stands_still():
    clock = Clock(25)
    work_s, began = clock.work_s(), time.monotonic()
    while time.monotonic() < began + 0.001:
        pass
    assert clock.work_s() > work_s
