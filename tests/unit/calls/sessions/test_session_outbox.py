"""Results that exceed the limit of a stream reach a client that reads them."""

import asyncio
from random import Random

import pytest

from paxos_rsm.net.builtin.limits import KIB, MIB
from paxos_rsm.net.builtin.memory_budget import MemoryPool
from tests.calls import SessionClient
from tests.stage import settle, simulated, staged
from tests.unit.server.fakes import get

pytestmark = simulated


@pytest.mark.slow
@pytest.mark.parametrize("bytes_per_s", [3e5, 1e8])
@pytest.mark.parametrize("budget_bytes", [100 * KIB, 64 * MIB])
@pytest.mark.parametrize("bytes_max", [64 * KIB, MIB])
async def test_each_result_arrives_and_the_client_continues(bytes_max, budget_bytes, bytes_per_s):
    sizes = Random(bytes_max).choices([0, 30_000, 200_000], [50, 8, 1], k=400)
    async with staged(results_bytes_max=bytes_max) as stage, stage.client(timeout_s=120) as kv:
        stage.server._services.ports.grpc.calls.budget.answers = MemoryPool(budget_bytes)
        asyncio.get_running_loop().network.slow_links[stage.host] = bytes_per_s
        for number, size in enumerate(sizes):
            stage.put(b"%d" % number, bytes(size))
        results = await asyncio.gather(*(kv.delete(str(n), prev_kv=True) for n in range(len(sizes))))
        assert [len(each.prev_kvs[0].value) for each in results] == sizes
        await kv.put("done", "yes")


async def test_a_client_that_does_not_read_gets_no_more_memory_than_the_limit():
    async with staged(results_bytes_max=2 * MIB) as stage:
        stage.put(b"k", bytes(100_000))
        client, pool = SessionClient(stage.channel), stage.server._services.ports.grpc.calls.budget.answers
        await client.open()
        await client.submit(1, [get(b"k")] * 250)
        await settle()
        assert MIB < pool.size_bytes < 4 * MIB  # the limit, the piece beyond it, and the one in transit
        await asyncio.sleep(1)
        assert not stage.server._services.api.sessions.streams
        assert pool.size_bytes <= MIB
