"""A stream of failing calls slows a cluster down, but other calls wait only for a few undos."""

import asyncio
from contextlib import suppress
from itertools import count, cycle

import pytest

from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.services.machine import undo_log
from paxos_rsm.services.machine.service_machine import parts_of, upgrades_of
from tests.stage import simulated, staged_cluster
from tests.support.vault import RAISED, Order, Vault, call_of, text_of

pytestmark = [simulated, pytest.mark.slow]

UNDO_S = 0.4
"""Simulated seconds of an undo."""


def slow_down(stage):
    """Lets a member apply one slot at a time, and rest after each that needed an undo."""
    steps = stage.loop._steps
    apply_slot = steps.step
    stage.loop.clock.work_s = count().__next__

    def step():
        apply_slot()
        if upgrades_of(stage.machine).undone_slot == stage.node.released_through:
            steps._is_paused = True
            asyncio.get_running_loop().call_later(UNDO_S, steps._resume)

    steps.step = step


async def call(stage, method, text, timeout_s=60):
    request = Order(text=text).SerializeToString()
    response = await stage.channel.unary(f"/vault.Vault/{method}", request, timeout_s=timeout_s)
    return Order.FromString(response).text


async def fail(stage):
    with suppress(RpcError):
        await call(stage, "Do", "ruin", timeout_s=3)


async def keep_failing(stages):
    async with asyncio.TaskGroup() as group:
        for stage in cycle(stages):
            group.create_task(fail(stage))
            await asyncio.sleep(0.1)


async def test_the_backlog_stays_short_and_the_leader_stays():
    async with staged_cluster(3, Vault) as stages:
        await call(stages[0], "Do", "note")
        for stage in stages:
            slow_down(stage)
        leader = next(each.node for each in stages if each.node.leadership)
        ballot = leader.promised
        failing = asyncio.create_task(keep_failing(stages))
        for number, stage in enumerate(stages * 4, 2):
            await asyncio.sleep(1)
            assert await call(stage, "DoOther", "note") == str(number)
            assert leader.decided_through - leader.released_through <= 3
        failing.cancel()
        await asyncio.wait([failing])
        assert [await call(each, "Ask", "balances") for each in stages] == ["100 0"] * 3
        assert leader.promised == ballot


async def test_a_client_gets_through_a_burst_of_failing_calls_in_time_and_in_order():
    async with staged_cluster(3, Vault) as stages, stages[1].client(timeout_s=2) as client:
        calls = [call_of("Do", text) for text in ["ruin", "note"] * 30]
        results = await asyncio.gather(*map(client.submit, calls))
        assert [text_of(each) for each in results[::2]] == [RAISED] * 30
        assert [text_of(each) for each in results[1::2]] == [str(each) for each in range(1, 31)]


async def test_a_server_times_the_steps_that_an_undo_would_repeat(monkeypatch):
    monkeypatch.setattr(undo_log, "BYTES_PER_S", 1e18)  # any duration makes a dump due
    async with staged_cluster(1, Vault) as (stage,):
        for _ in range(10):
            await call(stage, "Do", "note")
        assert len(parts_of(stage.machine).steps.undo_log.steps) < 10
