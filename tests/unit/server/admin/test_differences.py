"""Whole servers compare their states in simulated time, and explain what they find."""

import asyncio
import logging
import re
from unittest.mock import AsyncMock

import pytest

from examples.counter import Counter
from paxos_rsm.machines.base import VERSION, SimpleVersionedMachine
from paxos_rsm.server.admin import differences
from paxos_rsm.slot_log.transport.transport import Transport
from tests.stage import Stage, simulated, staged_cluster, until
from tests.support.till import ADD, Entry, Till

pytestmark = simulated

FOUND_S = 15
UNWRITTEN = "/till.Till/Unwritten"


class TillWithFee(Till):
    """Only the dump shows the fee. A second method changes nothing."""

    fee = 0

    def Unwritten(self, request, context):
        return Entry()

    def dump(self):
        return b"%d %d" % (self.cents, self.fee)

    def load(self, state):
        self.cents, self.fee = map(int, state.split())


class Versioned(SimpleVersionedMachine):
    def apply(self, command, at):
        return b""

    def query(self, request):
        return b""

    def dump(self):
        return b"%d %d" % (self.cluster_version, self.time_ms)

    def load(self, state):
        self.cluster_version, self.time_ms = map(int, state.split())


async def call(stage, *paths):
    for path in paths:
        await stage.channel.unary(path, Entry(cents=1).SerializeToString())


async def statuses(stages):
    return [await each.call("Admin/Status") for each in stages]


async def get(stage, path):
    response = await stage.server._services.ports.http._monitoring.answer("GET", path, "")
    return response.status, response.body.decode()


async def slots_and_ops(stage, flags="all: true"):
    found, slot, more = [], 1, True
    while more:
        page = await stage.call(f"Admin/Log slot: {slot} {flags}")
        found += [(entry.slot, each.op) for entry in page.entries for each in entry.commands]
        slot, more = page.next_slot, page.more
    return found


async def logged(stage, flags=""):
    return [op for _, op in await slots_and_ops(stage, flags)]


async def compared(stages):
    await until(lambda: not any(each.replica.states.uncompared for each in stages))


def records(caplog, level):
    return [
        each.getMessage()
        for each in caplog.records
        if (each.name, each.levelno) == (differences.log.name, level)
    ]


@pytest.mark.slow
async def test_a_difference_is_explained_with_its_slots_and_the_rarest_method_first(caplog):
    caplog.set_level(logging.INFO, differences.log.name)
    async with staged_cluster(3, TillWithFee) as stages:
        first, _, odd = stages
        await call(first, ADD)
        await compared(stages)
        odd.machine.fee = 1
        await call(first, ADD, ADD, UNWRITTEN, ADD)
        await asyncio.sleep(FOUND_S)
        found = await statuses(stages)
        assert [list(each.differs_from) for each in found] == [["n3"], ["n3"], ["n1", "n2"]]
        (text,) = {each.difference for each in found}
        agreed, differed = (slot for slot, op in await slots_and_ops(first) if op == "mark")
        assert f"slots {agreed + 1} to {differed}" in text
        assert re.findall(r"(\w+) \((\d+)\)", text) == [("Unwritten", "1"), ("Add", "3")]
        assert not any(each.results_differ or each.not_compared for each in found)
        for stage, count in zip(stages, (1, 1, 2), strict=True):
            assert f"paxos_rsm_differing_states {count}" in (await get(stage, "/metrics"))[1]
            assert (await get(stage, "/readyz"))[0] == (await get(stage, "/health"))[0] == 200

        # n3 warns twice if it hears from its peers one after the other.
        warnings = records(caplog, logging.WARNING)
        assert [text in each for each in warnings] in ([True] * 3, [True] * 4)

        # The explanation outlasts the log, and is not logged again.
        first.node.compact((await first.replica.admin.take_snapshot())[0])
        await call(first, ADD)
        await asyncio.sleep(FOUND_S)
        assert (await first.call("Admin/Status")).difference == text
        assert records(caplog, logging.WARNING) == warnings
        assert (odd.machine.fee, records(caplog, logging.INFO)) == (1, [])

        odd.machine.fee = 0
        await call(first, ADD)
        await asyncio.sleep(FOUND_S)
        assert not any(each.differs_from for each in await statuses(stages))
        assert len(records(caplog, logging.INFO)) == 3


@pytest.mark.slow
async def test_only_the_rarest_methods_are_listed(monkeypatch):
    monkeypatch.setattr(differences, "METHODS_MAX", 1)
    async with staged_cluster(2, TillWithFee) as (first, odd):
        odd.machine.fee = 1
        await call(first, ADD, UNWRITTEN, ADD)
        await asyncio.sleep(FOUND_S)
        text = (await first.call("Admin/Status")).difference
        assert ("Unwritten" in text, "Add" in text, "1 more" in text) == (True, False, True)


@pytest.mark.slow
async def test_the_error_of_a_digest_reaches_the_status_as_short_valid_text():
    class Broken(Counter):
        def digest(self):
            raise ValueError("no digest \udc80" + "x" * 10_000)

    async with staged_cluster(3, Broken) as stages:
        async with stages[0].client() as client:
            await client.submit(b"1")
            await asyncio.sleep(FOUND_S)
            assert await client.submit(b"1") == b"2"
        excuses = [each.not_compared for each in await statuses(stages) if each.not_compared]
        assert excuses
        assert all("no digest" in each and len(each) < 2_000 for each in excuses)
        assert "paxos_rsm_uncompared_states 2" in (await get(stages[0], "/metrics"))[1]
        assert "mark" not in await logged(stages[0], "all: true")


@pytest.mark.parametrize(
    ("tuning", "limit_ms"), [({}, 250), ({"compare_states_ms": 20}, 20), ({"election_timeout_ms": 300}, 150)]
)
async def test_the_limit_is_the_setting_and_at_most_half_an_election_timeout(tuning, limit_ms):
    async with staged_cluster(1, Counter, **tuning) as (stage,):
        assert stage.loop.replica.settings.hash_ms_max == limit_ms


@pytest.mark.slow
async def test_a_mark_is_a_routine_entry_that_brings_no_notice_and_keeps_the_version():
    async with staged_cluster(3, Versioned) as stages:
        await compared(stages)
        await asyncio.sleep(4 * FOUND_S)
        assert await logged(stages[0], "all: true") == ["members", "mark"]
        assert await logged(stages[0]) == ["members"]
        assert [each.machine.cluster_version for each in stages] == [0, 0, 0]
        async with stages[1].client() as client:
            await client.submit(b"")
        assert stages[1].machine.cluster_version == 1


@pytest.mark.slow
async def test_a_member_that_restarts_before_its_snapshot_of_a_new_version_still_takes_it(monkeypatch):
    async with staged_cluster(3, Versioned) as stages, stages[0].client() as client:
        monkeypatch.setattr(Transport, "least_versions", lambda _: {VERSION: 0})  # as if a member were down
        await client.submit(b"")
        await until(lambda: all(each.replica.status().snapshot_slot for each in stages))
        monkeypatch.undo()
        await client.submit(b"")
        rise = stages[0].node.decided_through
        await asyncio.sleep(1)
        stages.sort(key=lambda each: each.node.me)
        assert [each.upgrade_is_unsaved for each in await statuses(stages)] == [False, True, True]

        last = stages[-1]
        last.loop.take_last_snapshot = AsyncMock(return_value=False)  # as after a kill
        await last.crash()
        again = Stage(last.host, last.config, Versioned())
        await again._start()
        try:
            assert (await again.call("Admin/Status")).upgrade_is_unsaved
            await asyncio.sleep(5)
            for status in await statuses([*stages[:2], again]):
                assert (status.upgrade_is_unsaved, status.compacted_slot >= rise) == (False, True)
        finally:
            await again._stop()


@pytest.mark.slow
async def test_the_store_logs_no_marks_and_has_no_gauges():
    async with staged_cluster(3) as stages:
        await stages[0].call("KV/Put key: 'k'")
        await asyncio.sleep(FOUND_S)
        assert "mark" not in await logged(stages[0], "all: true")
        assert "_states" not in (await get(stages[0], "/metrics"))[1]
        assert not any(each.not_compared for each in await statuses(stages))
