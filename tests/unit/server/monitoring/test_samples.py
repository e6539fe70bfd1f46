"""The figures that a server keeps of its last minutes."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from paxos_rsm.calls.figures import MachineFigures
from paxos_rsm.net.builtin.memory_budget import Allocation, MemoryBudget
from paxos_rsm.server.monitoring import samples
from paxos_rsm.server.monitoring.samples import Sampler
from tests.stage import simulated, staged, until

pytestmark = simulated


async def test_each_sample_records_the_change_since_the_last(stage, tmp_path):
    local = stage.loop.replica.local
    sampler = Sampler(stage.queries, MachineFigures(), tmp_path, {}, MemoryBudget(1, 1, 1, 1))
    running = asyncio.create_task(sampler.run())
    await until(lambda: sampler.columns().at_ms)

    # Within one sample: writes that wait 500 ms, and reads that wait 2 ms.
    local.executed += 7
    stage.queries.of_sessions += 5
    local.waits.add(0.5)
    stage.loop.read_waits.add(0.002)
    count = len(sampler.columns().at_ms)
    await until(lambda: len(sampler.columns().at_ms) >= count + 3)
    running.cancel()
    columns = sampler.columns()
    # All columns have the same length.
    assert len({len(getattr(columns, field.name)) for field in columns.DESCRIPTOR.fields}) == 1
    busy = [at for at, rate in enumerate(columns.writes_per_s) if rate]
    assert len(busy) == 1
    assert columns.reads_per_s[busy[0]] > 0
    assert 360_000 < columns.write_median_us[busy[0]] <= columns.write_p99_us[busy[0]] < 580_000
    assert 1_000 < columns.read_median_us[busy[0]] < 3_000
    assert columns.memory_bytes[0] > 1_000_000
    assert 0 < sampler.disk_free_bytes < sampler.disk_bytes
    assert sampler.descriptors > 0


async def test_without_samples_there_are_empty_columns(stage, tmp_path):
    sampler = Sampler(stage.queries, MachineFigures(), tmp_path / "missing", {}, MemoryBudget(1, 1, 1, 1))
    assert not sampler.columns().at_ms
    assert sampler.sync_p99_us == 0


@pytest.mark.parametrize("is_on", [True, False])
async def test_a_server_returns_memory_after_bursts_unless_that_is_turned_off(monkeypatch, is_on):
    return_memory = AsyncMock()
    monkeypatch.setattr(Sampler, "_return_memory", return_memory)

    async with staged(settings={"return_free_memory": is_on}):
        await asyncio.sleep(2 * samples.EVERY_S)  # simulated time

    assert return_memory.called == is_on


async def test_memory_returns_to_the_system_once_after_a_burst(stage, tmp_path, monkeypatch):
    budget, returned = MemoryBudget(1, 1, 1, 1), []
    sampler, holding = (
        Sampler(stage.queries, MachineFigures(), tmp_path, {}, budget),
        Allocation(budget.requests, "a", print),
    )
    for second, mb in enumerate((0, 100, 100, 1, 0, 0)):
        monkeypatch.setattr(
            samples, "return_free_memory", lambda at=second: asyncio.sleep(0, returned.append(at))
        )
        holding.count(mb << 20)
        holding.release()
        await sampler._return_memory()
    assert returned == [3]  # the first second after the burst of 100 MB
