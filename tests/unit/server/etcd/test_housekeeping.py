"""Automatic compaction and quota of a store."""

import asyncio
import logging

import pytest

from paxos_rsm.codec.kv import encode_command
from paxos_rsm.errors import ResourceExhausted
from paxos_rsm.machines.kv.autocompaction import HOUR_MS
from paxos_rsm.machines.kv.types import Compact, DeleteRange, Put, SetRules
from paxos_rsm.replica.own_sessions import OwnSessions
from paxos_rsm.server.etcd import housekeeping
from paxos_rsm.server.etcd.housekeeping import (
    QUOTA_LEVEL,
    RULES_LEVEL,
    RULES_ROOM_BYTES,
    TIDY_RECORDS,
    Housekeeping,
)
from tests.unit.server.fakes import FakeReplica, config, until

LOOK_S = 0.005


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(housekeeping, "LOOK_S", LOOK_S)
    monkeypatch.setattr(housekeeping, "UNSET_LOOK_S", LOOK_S)


class Stage:
    def __init__(self, quota_bytes=0, retention="0", **settings):
        self.replica = FakeReplica()
        machine = self.replica.kv
        self.machine = machine
        tuning = config(
            quota_backend_bytes=quota_bytes or -1, auto_compaction_retention=retention, **settings
        ).tuning
        self.own = OwnSessions(self.replica, tuning)
        self.keeper = Housekeeping(self.replica, machine, self.own, tuning)
        self.keeper.start()

    async def looks(self):
        """Sleeps while the housekeeping checks the store several times."""
        await asyncio.sleep(10 * LOOK_S)

    @property
    def commands(self):
        return sum(count for _, _, count in self.replica.submitted)

    def end(self):
        self.keeper.stop()
        self.own.close()


async def test_a_quota_is_not_put_off_until_the_next_look(monkeypatch):
    monkeypatch.setattr(housekeeping, "LOOK_S", 3_600)
    stage = Stage(quota_bytes=5_000)
    stage.replica.role = "follower"
    await stage.looks()
    stage.replica.role = "leader"
    await until(lambda: stage.machine.quota_bytes == 5_000)
    stage.end()


async def test_a_quota_that_lacks_its_unit_is_noticed(caplog):
    for quota_bytes, is_noticed in ((8, True), (8 * 2**30, False), (-1, False)):
        caplog.clear()
        Stage(quota_bytes).end()
        assert ("the quota of the store is only 8 bytes" in caplog.text) == is_noticed


async def test_a_state_that_comes_to_its_quota_is_told_by_every_server_once(caplog):
    caplog.set_level(logging.INFO)
    stage = Stage(quota_bytes=600)
    await until(lambda: stage.machine.quota_bytes == 600)
    stage.replica.role = "follower"
    for key in (b"a", b"b"):
        await stage.own.submit(encode_command(Put(key, b"v" * 100)))
    await until(lambda: "the store has reached its quota" in caplog.text)
    await stage.looks()
    assert caplog.text.count("has reached its quota") == 1
    await stage.own.submit(encode_command(DeleteRange(b"a")))
    await stage.own.submit(encode_command(Compact(4)))
    await until(lambda: "below its quota again" in caplog.text)
    stage.end()


async def test_the_leader_sets_the_quota_once_when_every_member_knows_the_command():
    stage = Stage(quota_bytes=5_000)
    stage.replica.level = 0
    await stage.looks()
    assert stage.commands == 0
    stage.replica.level = QUOTA_LEVEL + 1
    await until(lambda: stage.machine.quota_bytes == 5_000)
    await stage.looks()
    assert stage.commands == 1
    stage.end()


async def test_while_the_log_does_not_answer_nothing_more_is_proposed():
    stage = Stage(quota_bytes=5_000)
    await until(lambda: stage.machine.quota_bytes == 5_000)
    stage.replica.hold()
    stage.keeper._quota_bytes = 6_000
    await stage.looks()
    assert stage.commands == 2
    stage.replica.release()
    await until(lambda: stage.machine.quota_bytes == 6_000)
    assert stage.commands == 2
    stage.end()


async def test_what_is_refused_is_put_off(monkeypatch):
    stage = Stage(quota_bytes=5_000)
    submit = stage.own.submit

    def refuse(command):
        raise ResourceExhausted("too many")

    monkeypatch.setattr(stage.own, "submit", refuse)
    await stage.looks()
    monkeypatch.setattr(stage.own, "submit", submit)
    await until(lambda: stage.machine.quota_bytes == 5_000)
    stage.end()


async def test_the_leader_compacts_by_itself(caplog):
    caplog.set_level(logging.INFO)
    stage = Stage(retention="50ms")
    for number in range(10):
        stage.machine.execute(Put(b"k", b"%d" % number))
    await until(lambda: "compacted by itself" in [record.message for record in caplog.records])
    assert stage.machine.compacted_revision == 11
    await stage.looks()
    assert stage.commands == 1, "there is nothing new to compact"
    stage.end()


async def test_who_leads_no_more_forgets_what_it_saw():
    stage = Stage(retention="60ms")
    forgotten = []
    compaction = stage.keeper._compaction
    compaction.forget = lambda: forgotten.append(True)
    await stage.looks()
    assert not forgotten
    stage.replica.role = "follower"
    await until(lambda: bool(forgotten))
    assert stage.machine.compacted_revision == -1
    stage.end()


async def test_an_idle_server_drops_what_was_compacted():
    stage = Stage()
    stage.replica.role = "follower"
    for number in range(12 * TIDY_RECORDS):
        stage.machine.execute(Put(b"k%d" % (number % 7), b"v"))
    stage.machine.execute(Compact(stage.machine.revision))
    assert stage.machine._store.is_untidy
    await until(lambda: not stage.machine._store.is_untidy)
    stage.end()


async def test_nothing_is_done_while_the_state_is_replaced_nor_after_the_end():
    stage = Stage(quota_bytes=5_000)
    stage.replica.installing(True)
    await stage.looks()
    assert stage.commands == 0
    stage.replica.installing(False)
    await until(lambda: stage.machine.quota_bytes == 5_000)
    stage.keeper.stop()
    stage.keeper._quota_bytes = 7_000
    await stage.looks()
    assert stage.machine.quota_bytes == 5_000
    stage.end()


async def test_the_rules_begin_when_every_member_knows_them_and_then_change_without_all():
    stage = Stage(quota_bytes=2**30, max_txn_ops=500)
    stage.replica.level = RULES_LEVEL - 1
    await until(lambda: stage.machine.quota_bytes == 2**30)
    await stage.looks()
    assert (stage.machine.rules, stage.machine.txn_ops_max) == (None, 128)
    stage.replica.level = RULES_LEVEL
    await until(lambda: stage.machine.rules == SetRules(2**30, 2**30 // 100, 500))
    stage.replica.level = 0  # a member is down
    stage.keeper._txn_ops_max = 20
    await until(lambda: stage.machine.txn_ops_max == 20)
    assert stage.commands == 3
    stage.end()


async def test_earlier_releases_are_only_excluded_when_the_store_nears_its_quota(caplog):
    caplog.set_level(logging.INFO)
    quota_bytes = RULES_ROOM_BYTES + 1_000
    stage = Stage(quota_bytes, retention="7", auto_compaction_mode="revision")
    await until(lambda: stage.machine.quota_bytes == quota_bytes)
    await stage.looks()
    assert stage.machine.rules is None
    stage.machine.execute(Put(b"k", b"v" * 1_000))
    await until(lambda: "servers of earlier releases are refused" in caplog.text)
    assert stage.machine.rules.kept_revisions == 7
    stage.end()


async def test_every_server_logs_a_compaction_by_a_full_store_once(caplog):
    caplog.set_level(logging.INFO)
    stage = Stage(quota_bytes=5_000, retention="2", auto_compaction_mode="revision")
    await until(lambda: stage.machine.rules is not None)
    stage.replica.role = "follower"
    while stage.machine.compacted_revision < 0:
        stage.machine.execute(Put(b"k", b"v"))
    await until(lambda: "because the store reached its quota" in caplog.text)
    await stage.looks()
    logged = [each.revision for each in caplog.records if "beyond the retention" in each.message]
    assert logged == [stage.machine.compacted_revision]
    stage.end()


async def test_a_retention_in_revisions_is_a_rule_and_ends_with_a_leader_that_has_none():
    stage = Stage(quota_bytes=5_000, retention="7", auto_compaction_mode="revision")
    await until(lambda: stage.machine.rules is not None)
    assert stage.machine.rules.kept_revisions == 7
    stage.keeper._compaction = None
    await until(lambda: stage.machine.rules.kept_revisions == 0)
    stage.end()


async def test_a_new_leader_makes_room_with_what_it_saw_expire_as_a_follower():
    stage = Stage(quota_bytes=5_000, retention="1")
    await until(lambda: stage.machine.rules is not None)
    stage.replica.role = "follower"
    while not stage.machine.is_over_quota:
        stage.machine.execute(Put(b"k", b"v"))
    stage.keeper._compaction.forget()
    stage.keeper._compaction._notes.appendleft((int(asyncio.get_running_loop().time() * 1000) - HOUR_MS, 9))
    stage.replica.role = "leader"
    await until(lambda: not stage.machine.is_over_quota)
    await stage.looks()
    assert (stage.machine.compacted_revision, stage.commands) == (9, 2)
    stage.end()
