"""Increments that share writes, on real servers. The checker judges their history."""

import asyncio
import random
import time
from contextlib import AsyncExitStack

from paxos_rsm import AsyncClient, DeadlineExceeded, Unavailable, UnknownOutcome
from paxos_rsm.checker import Recorder, Verdict, check
from paxos_rsm.checker.models import Counter

CLIENTS = 3
TASKS = 6
"""Concurrent callers of each client."""
CALLS = 150
"""Successful calls before the kill, and again after it."""
CANCEL_EVERY = 25


async def test_increments_stay_unique_and_in_order_through_cancellations_and_a_killed_leader(new_cluster):
    cluster = new_cluster(3)
    cluster.start()
    leader = cluster[cluster.wait_for_leader()]
    history, numbers, cancelled, chance = Recorder(time.monotonic), [], [], random.Random(1)
    pending = []

    async def call(kv, process):
        operation = history.call(process, "add", input=1)
        try:
            number = await kv.increment("n")
        except (Unavailable, DeadlineExceeded):
            history.fail(operation)
            return
        except UnknownOutcome:
            return
        history.ok(operation, number)
        numbers.append(number)
        if len(numbers) == CALLS:
            leader.kill()
        others = [task for task in pending if task is not asyncio.current_task() and not task.done()]
        if len(numbers) % CANCEL_EVERY == 0 and others:
            cancelled.append(chance.choice(others))
            cancelled[-1].cancel()

    async def caller(kv, process):
        while len(numbers) < 2 * CALLS:
            pending.append(task := asyncio.create_task(call(kv, process)))
            await asyncio.wait([task])
            if not task.cancelled():
                task.result()

    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(AsyncClient(cluster.endpoints, timeout_s=60))
            for _ in range(CLIENTS)
        ]
        await asyncio.gather(*(caller(kv, number) for number, kv in enumerate(clients * TASKS)))
        read = history.call("reader", "get")
        found = await clients[0].get("n")
        history.ok(read, int(found.value))

    assert any(task.cancelled() for task in cancelled)
    assert not leader.running
    assert found.version < len(numbers), "writes were shared"
    assert len(set(numbers)) == len(numbers)
    result = check(history.operations, Counter)
    assert result.verdict is Verdict.LINEARIZABLE, result
