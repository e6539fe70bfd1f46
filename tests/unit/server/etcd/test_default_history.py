"""Which clusters discard history without a setting, and that restarts do not postpone a retention."""

import asyncio
from types import SimpleNamespace

import pytest

from paxos_rsm import ResourceExhausted
from paxos_rsm.server.etcd import revision_notes
from paxos_rsm.server.etcd.housekeeping import CHECK_S
from paxos_rsm.store.machine.types import HALVE_LATER, Put, SetQuota, SetRules
from tests.stage import simulated, staged, until
from tests.support.databases import database_of, store_in
from tests.unit.server.etcd.restarts import restarted, store_after

pytestmark = simulated

QUOTA_BYTES = 50_000


async def survives_overwrites(stage):
    """Overwrites one key with four times the quota in total. Returns whether all puts were accepted."""
    await asyncio.sleep(3 * CHECK_S)
    async with stage.client() as kv:
        try:
            for _ in range(20):
                await kv.put("k", bytes(QUOTA_BYTES // 5))
        except ResourceExhausted as error:
            refusal = str(error)
        else:
            return True
    assert "paxos-rsm doctor" in refusal
    return False


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "then", "survives"), [("", "", True), ("", "0", False), ("0", "", False), ("", "1h", False)]
)
async def test_only_a_cluster_that_has_never_had_the_setting_halves_its_history(first, then, survives):
    """``first`` and ``then`` are the retention before and after a restart. "" means that it is not set."""
    async with staged(quota_backend_bytes=QUOTA_BYTES, auto_compaction_retention=first) as stage:
        await until(lambda: stage.machine.quota_bytes)
        stage = await restarted(stage, auto_compaction_retention=then)
        assert await survives_overwrites(stage) is survives
        await stage._stop()


@pytest.mark.slow
@pytest.mark.parametrize("source", [[], [Put(b"imported")], [SetQuota(QUOTA_BYTES)]])
async def test_a_restored_cluster_keeps_its_history_like_its_source(source):
    settings = {"restored_from": "ab" * 32}
    async with staged(store_after(*source), settings, quota_backend_bytes=QUOTA_BYTES) as stage:
        assert not await survives_overwrites(stage)


@pytest.mark.slow
@pytest.mark.parametrize("is_of_etcdctl", [False, True])
async def test_a_restored_cluster_halves_its_history_like_its_source(is_of_etcdctl):
    machine = store_after()
    machine._store.set_rules(SetRules(2**31, 0, 128, HALVE_LATER))
    if is_of_etcdctl:
        machine = store_in(database_of(machine))
    async with staged(machine, {"restored_from": "ab" * 32}, quota_backend_bytes=QUOTA_BYTES) as stage:
        assert await survives_overwrites(stage)


@pytest.mark.slow
@pytest.mark.parametrize(
    "spoiled", [None, b"[1, [", b"[1, [[0, 2]]]"], ids=["valid", "torn", "of another member"]
)
async def test_restarts_do_not_postpone_a_compaction(monkeypatch, spoiled):
    """The server restarts more often than its retention of 30 s. Only an intact file of notes lets it compact."""
    loop = asyncio.get_running_loop()
    monkeypatch.setattr(revision_notes, "time", SimpleNamespace(time=lambda: 1e9 + loop.time()))
    async with staged(auto_compaction_retention="30s") as stage:
        await stage.call("KV/Put key: 'a'")
        began = loop.time()
        while stage.machine.compacted_revision < 2 and loop.time() < began + 60:
            await stage._stop()
            if spoiled:
                stage.host.files.create(f"/data/{revision_notes.NOTES_NAME}", 0).pwrite(spoiled, 0)
            stage = await restarted(stage)
        assert loop.time() > began + 30
        assert (stage.machine.compacted_revision == 2) == (spoiled is None)
        await stage._stop()
