"""A query sees the present time although nobody calls a command, and no later command sees an earlier one.

``stage`` is a running server in simulated time. ``stage.hold()`` delays decisions and read confirmations until
``stage.release()``.
"""

import asyncio
from datetime import datetime, timedelta

import pytest

from paxos_rsm import Replicated, command, query
from paxos_rsm.calls.reads.query_time import AGE_MS
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.with_objects import StoreWithObjects
from paxos_rsm.store.codec import KvCodec
from tests.stage import simulated, staged, staged_cluster, until

pytestmark = simulated

SHORT = timedelta(milliseconds=3 * AGE_MS)


class Shift(Replicated):
    """An object whose queries depend on the current time."""

    started: datetime | None = None

    @command
    def start(self) -> datetime:
        self.started = self.now
        return self.now

    @query
    def lasts(self) -> timedelta:
        return timedelta() if self.started is None else self.now - self.started

    @query
    def hour(self) -> int:
        return self.now.hour

    @query
    def has_ended(self) -> bool:
        return self.lasts() > SHORT


@pytest.mark.slow
@pytest.mark.parametrize("name", ["", "shift"])
async def test_time_passes_for_queries(name):
    def make_machine():
        return StoreWithObjects(KvCodec(), {name: ObjectMachine(Shift())}) if name else ObjectMachine(Shift())

    async with staged_cluster(2, make_machine) as stages, stages[1].client() as client:
        shifts = [each.object(Shift, name) for each in (client, *(stage.server for stage in stages))]
        started = await shifts[0].start()
        for shift in shifts:
            while not await shift.has_ended():  # noqa: ASYNC110
                await asyncio.sleep(0.05)  # each turn asks for the time, but calls no command
            lasted = await shift.lasts()
            assert await shift.wait_for(Shift.has_ended)
            assert await shift.start() >= started + lasted
            started = await shift.start()


async def test_queries_do_not_wait_for_the_time_of_a_clock_that_was_set_back():
    """The first renewal waits for a time far ahead. It ends when the second one logs the corrected time."""
    async with staged(ObjectMachine(Shift())) as stage:
        time, clock, renewed = stage.queries.waiting.time, stage.loop.clock, []
        day_ms = clock.day_ms
        clock.day_ms, stage.replica.timers.propose_time = (
            lambda: day_ms() + 10**9,
            lambda: None,
        )  # the proposal is lost
        time.renew(lambda: renewed.append("first"))
        clock.day_ms = day_ms
        del stage.replica.timers.propose_time
        time.renew(lambda: renewed.append("second"))
        await until(lambda: renewed == ["first", "second"])


async def test_a_time_that_is_lost_with_a_leader_is_proposed_again():
    async with staged(ObjectMachine(Shift())) as stage:
        time, methods = stage.queries.waiting.time, definition_of(Shift).methods

        # A query reports an old time only if it has read the time.
        await asyncio.sleep(2 * AGE_MS / 1000)
        stage.machine.query(methods["has_ended"].call((), {}))
        assert not time.was_old(), "it has not started, so its time does not matter"
        stage.machine.query(methods["hour"].call((), {}))
        assert time.was_old()
        assert not time.was_old(), "since the last call"

        # The proposal is repeated until one is decided.
        lost, renewed = [], []
        stage.hold()
        stage.replica.timers.propose_time = lambda: lost.append("time")
        time.renew(lambda: renewed.append("in time"))
        await until(lambda: len(lost) > 1)
        assert not renewed
        del stage.replica.timers.propose_time
        stage.release()
        await until(lambda: renewed)
        time.renew(lambda: renewed.append("never"))
        time.close()
        assert time._repeat is None
