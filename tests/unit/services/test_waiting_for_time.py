"""The passing of time wakes a waiting query that has read it."""

import asyncio

import pytest

from paxos_rsm.grpcio import ServiceChannel
from tests.stage import settle, simulated, staged
from tests.support.till import GET, Entry, Till, stubs

pytestmark = simulated


class Alarm(Till):
    due_ms = 0

    def Add(self, request, context):
        self.due_ms = self.time_ms + request.cents
        return request

    def Get(self, request, context):
        if self.time_ms < self.due_ms:
            context.retry_on_change()
        return Entry(cents=self.time_ms - self.due_ms)


async def over_port(stage):
    return Entry.FromString(await stage.channel.unary(GET, b""))


async def embedded(stage):
    return await stubs.TillStub(ServiceChannel(stage.server)).Get(Entry())


async def in_session(stage):
    async with stage.client() as client:
        return await stubs.TillStub(ServiceChannel(client)).Get(Entry())


@pytest.mark.parametrize("get", [over_port, embedded, in_session])
async def test_the_query_answers_soon_after_its_time_and_then_the_log_rests(get):
    async with staged(Alarm()) as stage:
        await stubs.TillStub(ServiceChannel(stage.server)).Add(Entry(cents=1700))
        late_ms = (await get(stage)).cents
        assert late_ms < 600

        await asyncio.sleep(1)
        time_ms = stage.machine.time_ms
        await asyncio.sleep(3)
        assert stage.machine.time_ms == time_ms


async def test_a_waiting_query_that_ignores_the_time_logs_none():
    async with staged(Till()) as stage:
        till = stubs.TillStub(ServiceChannel(stage.server))
        waiting = asyncio.ensure_future(till.Get(Entry(cents=1)))
        await settle()
        time_ms = stage.machine.time_ms
        await asyncio.sleep(3)
        assert stage.machine.time_ms == time_ms
        await till.Add(Entry(cents=1))
        await waiting
