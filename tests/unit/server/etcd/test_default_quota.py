"""Which quota a cluster has if its leader has no setting."""

import asyncio

import pytest

from paxos_rsm.server.etcd import default_quota
from paxos_rsm.server.etcd.default_quota import fitting_quota_bytes
from paxos_rsm.server.etcd.housekeeping import CHECK_S
from paxos_rsm.server.monitoring import samples
from paxos_rsm.store.machine.types import Put, SetQuota
from tests.stage import simulated, staged, staged_cluster, until
from tests.unit.server.etcd.restarts import restarted, store_after

pytestmark = simulated

MIB, GIB = 1 << 20, 1 << 30


@pytest.fixture
def set_memory(monkeypatch):
    """Returns a function that sets a server's own memory limit, and the one that members report to the leader."""

    def set_memory(own, reported=None):
        monkeypatch.setattr(default_quota, "memory_limit_bytes", lambda: own)
        monkeypatch.setattr(samples, "memory_limit_bytes", lambda: own if reported is None else reported)

    return set_memory


@pytest.mark.slow
@pytest.mark.parametrize(
    ("own", "of_peers", "expected_mib"),
    [(64 * GIB, 64 * GIB, 2048), (2 * GIB, 64 * GIB, 729), (64 * GIB, 2 * GIB, 729), (2 * GIB, 0, 729)],
    ids=["large", "small leader", "small followers", "followers of an earlier release"],
)
async def test_a_new_cluster_fits_its_smallest_member(set_memory, own, of_peers, expected_mib):
    """729 MiB is the quota that fits into 2 GiB of memory. 2048 MiB is etcd's default."""
    set_memory(own, of_peers)
    async with staged_cluster(3, quota_backend_bytes=0) as stages:
        await until(lambda: all(stage.machine.quota_bytes // MIB == expected_mib for stage in stages))
        async with stages[0].client() as client:
            assert not (await client.overview()).problems


@pytest.mark.slow
async def test_a_leader_without_the_setting_keeps_the_quota_of_another():
    async with staged_cluster(3, quota_backend_bytes=5_000) as stages:
        await until(lambda: stages[1].machine.quota_bytes == 5_000)
        stages[1].etcd._housekeeping._quota_bytes = None
        await stages[0].set_leader(False)
        await stages[1].set_leader(True)
        await asyncio.sleep(3 * CHECK_S)
        assert stages[1].machine.quota_bytes == stages[1].machine.rules.quota_bytes == 5_000


@pytest.mark.slow
@pytest.mark.parametrize("first", [0, -1, 8 * GIB])
async def test_only_the_setting_changes_the_quota_of_an_existing_cluster(set_memory, first):
    """A setting of 0 keeps the cluster's quota, and -1 removes it. A ``quota_bytes`` of 0 means no quota."""
    set_memory(64 * GIB)
    async with staged(quota_backend_bytes=first) as stage:
        await stage.call("KV/Put key: 'a'")
        await asyncio.sleep(3 * CHECK_S)
        set_memory(GIB)
        for setting, expected in (
            (0, max(first or 2 * GIB, 0)),
            (7 * MIB, 7 * MIB),
            (0, 7 * MIB),
            (-1, 0),
            (0, 0),
        ):
            stage = await restarted(stage, quota_backend_bytes=setting)
            assert stage.machine.quota_bytes == expected
        await stage._stop()


async def test_an_empty_cluster_that_was_stopped_before_it_had_a_quota_gets_one(set_memory):
    set_memory(2 * GIB)
    async with staged() as first:
        stage = await restarted(first, quota_backend_bytes=0)
        assert stage.machine.quota_bytes // MIB == 729  # the quota that fits into 2 GiB of memory
        await stage._stop()


@pytest.mark.parametrize(
    ("backup", "expected"),
    [([SetQuota(8 * GIB)], 8 * GIB), ([Put(b"a", b"")], 9_500), ([Put(b"a", bytes(10_000))], 2 * GIB)],
    ids=["has a quota", "fits", "would be full"],
)
async def test_a_cluster_that_is_founded_with_data_accepts_writes(set_memory, backup, expected):
    """The backup's quota stays. Without one, the quota fits the memory, unless the data would exceed it."""
    set_memory(80_000)
    async with staged(store_after(*backup), quota_backend_bytes=0) as stage:
        await asyncio.sleep(3 * CHECK_S)
        assert stage.machine.quota_bytes == expected


def test_more_memory_never_means_a_smaller_quota():
    quotas = [fitting_quota_bytes(mib * MIB) for mib in range(1, 8192)]
    assert quotas == sorted(quotas)
    assert quotas[0] > 0
