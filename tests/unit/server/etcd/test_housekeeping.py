"""Automatic compaction and quota of a store."""

import asyncio
import itertools
import logging
from contextlib import closing
from dataclasses import replace

import pytest

from paxos_rsm.errors import ResourceExhausted
from paxos_rsm.server.etcd import housekeeping
from paxos_rsm.server.etcd.autocompaction import HOUR_MS
from paxos_rsm.server.etcd.housekeeping import (
    CHECK_S,
    TIDY_RECORDS,
)
from paxos_rsm.store.codec import encode_command
from paxos_rsm.store.machine.types import Compact, DeleteRange, Put
from tests.stage import simulated, staged, until

pytestmark = simulated


async def several_checks():
    """Sleeps while the housekeeping checks the store several times."""
    await asyncio.sleep(2.5 * CHECK_S)


def commands(stage):
    """Returns the number of commands that the server has submitted."""
    return stage.loop.replica.local.executed + stage.etcd._own.in_flight


async def test_a_new_leader_sets_the_quota_without_waiting_for_the_next_check(monkeypatch):
    monkeypatch.setattr(housekeeping, "CHECK_S", 3_600)
    async with staged(quota_backend_bytes=5_000) as stage:
        await stage.set_leader(False)
        await several_checks()
        await stage.set_leader(True)
        await until(lambda: stage.machine.quota_bytes == 5_000)


async def test_a_quota_of_a_few_bytes_logs_a_warning(caplog):
    for quota_bytes, is_noticed in ((8, True), (8 * 2**30, False), (-1, False)):
        caplog.clear()
        async with staged(quota_backend_bytes=quota_bytes):
            assert ("the quota of the store is only 8 bytes" in caplog.text) == is_noticed


async def test_a_follower_logs_once_that_the_quota_is_reached_and_again_when_space_is_free(caplog):
    caplog.set_level(logging.INFO)
    async with staged(quota_backend_bytes=600) as stage:
        await until(lambda: stage.machine.quota_bytes == 600)
        stage.show_status(role="follower")
        for key in (b"a", b"b"):
            await stage.etcd._own.submit(encode_command(Put(key, b"v" * 100)))
        await until(lambda: "the store has reached its quota" in caplog.text)
        await several_checks()
        assert caplog.text.count("has reached its quota") == 1
        await stage.etcd._own.submit(encode_command(DeleteRange(b"a")))
        await stage.etcd._own.submit(encode_command(Compact(4)))
        await until(lambda: "below its quota again" in caplog.text)


async def test_the_leader_sets_the_quota_once():
    async with staged(quota_backend_bytes=5_000) as stage:
        await until(lambda: stage.machine.quota_bytes == 5_000)
        await several_checks()
        assert commands(stage) == 1


async def test_while_the_log_does_not_answer_nothing_more_is_proposed():
    async with staged(quota_backend_bytes=5_000) as stage:
        await until(lambda: stage.machine.quota_bytes == 5_000)
        stage.hold()
        stage.etcd._housekeeping._quota_bytes = 6_000
        await several_checks()
        assert commands(stage) == 2  # one for each quota, with no retries
        stage.release()
        await until(lambda: stage.machine.quota_bytes == 6_000)
        assert commands(stage) == 2


async def test_a_refused_proposal_of_the_quota_is_retried(monkeypatch):
    async with staged(quota_backend_bytes=5_000) as stage:
        submit = stage.etcd._own.submit

        def refuse(command, caller):
            raise ResourceExhausted("too many")

        monkeypatch.setattr(stage.etcd._own, "submit", refuse)
        await several_checks()
        monkeypatch.setattr(stage.etcd._own, "submit", submit)
        await until(lambda: stage.machine.quota_bytes == 5_000)


async def test_the_leader_compacts_by_itself(caplog):
    caplog.set_level(logging.INFO)
    async with staged(auto_compaction_retention="50ms") as stage:
        for number in range(10):
            stage.machine.execute(Put(b"k", b"%d" % number))
        await until(lambda: "compacted by itself" in [record.message for record in caplog.records])
        assert stage.machine.compacted_revision == 11
        await several_checks()
        assert commands(stage) == 1, "there is nothing new to compact"


@pytest.mark.slow
async def test_an_idle_server_drops_what_was_compacted():
    async with staged() as stage:
        await stage.set_leader(False)
        for number in range(12 * TIDY_RECORDS):
            stage.machine.execute(Put(b"k%d" % (number % 7), b"v"))
        stage.machine.execute(Compact(stage.machine.revision))
        assert stage.machine._store.is_untidy
        await until(lambda: not stage.machine._store.is_untidy)


async def test_slots_that_do_not_reach_the_store_do_not_delay_the_dropping(monkeypatch):
    """Keep-alives of sessions and calls of objects are such slots."""
    async with staged() as stage:
        await stage.set_leader(False)
        status, slots = stage.replica.status(), itertools.count(1)
        monkeypatch.setattr(
            type(stage.replica), "status", lambda _: replace(status, applied_slot=next(slots))
        )
        for _ in range(12 * TIDY_RECORDS):
            stage.machine.execute(Put(b"k", b"v"))
        stage.machine.execute(Compact(stage.machine.revision))
        assert stage.machine.is_untidy
        await until(lambda: not stage.machine.is_untidy)


async def test_no_quota_is_proposed_during_a_snapshot_install_or_after_the_stop():
    async with staged(quota_backend_bytes=5_000) as stage:
        stage.loop.installing(True)
        await several_checks()
        assert commands(stage) == 0
        stage.loop.installing(False)
        await until(lambda: stage.machine.quota_bytes == 5_000)
        stage.etcd._housekeeping.stop()
        stage.etcd._housekeeping._quota_bytes = 7_000
        await several_checks()
        assert stage.machine.quota_bytes == 5_000


async def test_every_server_logs_a_compaction_by_a_full_store_once(caplog):
    caplog.set_level(logging.INFO)
    async with staged(
        quota_backend_bytes=5_000, auto_compaction_retention="2", auto_compaction_mode="revision"
    ) as stage:
        await until(lambda: stage.machine.rules is not None)
        await stage.set_leader(False)
        while stage.machine.compacted_revision < 0:
            stage.machine.execute(Put(b"k", b"v"))
        await until(lambda: "because the store reached its quota" in caplog.text)
        await several_checks()
        logged = [each.revision for each in caplog.records if "compacted old history" in each.message]
        assert logged == [stage.machine.compacted_revision]


async def test_a_retention_in_revisions_is_a_rule_and_ends_with_a_leader_that_has_none():
    async with staged(
        quota_backend_bytes=5_000, auto_compaction_retention="7", auto_compaction_mode="revision"
    ) as stage:
        await until(lambda: stage.machine.rules is not None)
        assert stage.machine.rules.kept_revisions == 7
        stage.etcd._housekeeping.compaction = None
        await until(lambda: stage.machine.rules.kept_revisions == 0)


async def test_a_new_leader_compacts_a_full_store_using_what_it_noted_as_a_follower():
    async with staged(quota_backend_bytes=5_000, auto_compaction_retention="1") as stage:
        await until(lambda: stage.machine.rules is not None)
        await stage.set_leader(False)
        while not stage.machine.is_over_quota:
            stage.machine.execute(Put(b"k", b"v"))
        # The store was at revision 9 an hour ago, and the retention is one hour.
        stage.etcd._housekeeping.compaction.notes.appendleft(
            (int(asyncio.get_running_loop().time() * 1000) - HOUR_MS, 9)
        )
        await stage.set_leader(True)
        await until(lambda: not stage.machine.is_over_quota)
        await several_checks()
        assert (stage.machine.compacted_revision, commands(stage)) == (9, 2)


@pytest.mark.slow
@pytest.mark.parametrize("is_on", [True, False])
async def test_a_large_compaction_triggers_a_snapshot_and_returns_memory_if_enabled(monkeypatch, is_on):
    returned = []

    async def return_free_memory():
        returned.append(stage.machine.is_untidy)

    monkeypatch.setattr(housekeeping, "return_free_memory", return_free_memory)
    monkeypatch.setattr(housekeeping, "RETURN_BYTES_MIN", 10_000)
    async with staged(settings={"return_free_memory": is_on}, snapshot_log_bytes=64 * 1024) as stage:
        for _ in range(40):
            await stage.etcd._own.submit(encode_command(Put(b"k", bytes(50_000))))
        await stage.replica.admin.take_snapshot()
        for _ in range(2):
            await stage.etcd._own.submit(encode_command(Put(b"k", bytes(50_000))))
        await several_checks()
        slot = stage.replica.status().snapshot_slot
        assert stage.replica.status().bytes_since_snapshot > 100_000

        # Compact 2 MB of old versions.
        returned.clear()
        with closing(stage.machine.view()):  # keeps the old versions in memory
            await stage.etcd._own.submit(encode_command(Compact(stage.machine.revision)))
            await until(lambda: stage.replica.status().snapshot_slot > slot)
            await several_checks()
        await until(lambda: not stage.machine.is_untidy)
        await several_checks()
        assert returned == ([False] if is_on else [])  # once, and only after the old versions were dropped
