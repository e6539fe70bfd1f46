"""``paxos-rsm mirror`` copies a cluster revision by revision, and compares the result.

``clusters`` has clients of the source and the destination, and the options for both. ``copy_all`` runs the
mirror.
"""

import pytest

from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.mirror import mirroring
from paxos_rsm.cli.mirror.mirror_cluster import MirroredCluster
from paxos_rsm.cli.mirror.mirror_writer import RevisionWriter
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.testing import InProcessCluster
from tests.unit.cli.mirror import two_clusters
from tests.unit.cli.mirror.two_clusters import copy_all, intercept, put, put_many, transact

clusters = two_clusters.clusters


@pytest.mark.slow
async def test_each_revision_of_the_source_becomes_the_same_revision_of_the_destination(clusters, capsys):
    source, copied, settings = clusters
    lease = await source.grant(600)
    await source.put("leased", "1", lease=lease.id)
    await put_many(source, "many/{:03d}")
    await source.put("many/1+", "deleted alone")
    await source.delete("many/1+")
    await source.delete(prefix="many/")
    await source.revoke((await source.grant(600)).id)
    revisions = range(2, 9)
    expected = [(await source.range(prefix="", revision=each)).kvs for each in revisions]
    await copy_all(settings, refuse_writes=True)
    assert "both clusters are at revision 8\n" in capsys.readouterr().out
    assert [(await copied.range(prefix="", revision=each)).kvs for each in revisions] == expected
    assert await copied.leases() == await source.leases() == [lease.id]

    # Afterwards, an alarm makes the source refuse writes. The destination accepts them.
    with pytest.raises(Exception, match="corrupt cluster"):
        await source.put("late", "1")
    await copied.put("a", "1")


@pytest.mark.slow
async def test_a_destination_with_other_writes_is_refused(clusters):
    source, copied, settings = clusters
    await copied.put("own", "1")
    with pytest.raises(Failure, match="revision 2 with other keys than the source, which is at 1"):
        await copy_all(settings)
    await source.put("a", "1")
    await source.put("b", "1")
    await copied.put("own", "2")
    with pytest.raises(Failure, match="revision 3 with other keys than the source, which is at 3"):
        await copy_all(settings)


@pytest.mark.slow
async def test_a_destination_with_other_values_is_refused_before_it_gets_a_change(clusters):
    source, copied, settings = clusters
    for client, value in ((source, "right"), (copied, "wrong")):
        await put_many(client, "{:03d}")
        await client.put("last", value)
    await source.put("next", "1")
    with pytest.raises(Failure, match="differs from the source at revision 5, first in the key b'last'"):
        await copy_all(settings)
    assert (await copied.get("next")).value is None


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_last", "words"),
    [
        (False, "differs from the source at revision 2, first in the key b'a'"),
        (True, "became 3 at the destination"),
    ],
)
async def test_success_is_only_reported_after_a_comparison(clusters, monkeypatch, capsys, is_last, words):
    """Another client writes to the destination, right before or after the last change."""
    source, copied, settings = clusters
    copy = RevisionWriter.write

    async def disturbed(self, revisions):
        for step in sorted(["another", "mirror"], reverse=is_last):
            await (copy(self, revisions) if step == "mirror" else copied.put("a", "wrong"))

    monkeypatch.setattr(RevisionWriter, "write", disturbed)
    await source.put("a", "right")
    with pytest.raises(Failure, match=words):
        await copy_all(settings)
    assert "both clusters" not in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize(
    "moment", ["before the start", "during the comparison", "before the watch", "while disconnected"]
)
async def test_a_compaction_of_the_source_at_any_moment_is_reported(clusters, monkeypatch, moment):
    source, _, settings = clusters
    watch = MirroredCluster.watch

    async def compact(*_):
        for value in "12":
            revision = (await source.put("a", value)).revision
        await source.compact(revision)

    async def compact_before_a_page(_, fields):
        if "limit" in fields:
            await compact()

    async def watch_late(cluster, start_revision):
        await compact()
        if moment == "while disconnected":
            raise RpcError(StatusCode.UNAVAILABLE, "connection lost")
        return await watch(cluster, start_revision)

    monkeypatch.setattr(mirroring, "PAUSE_S", 0.01)
    if moment == "before the start":
        await compact()
    elif moment == "during the comparison":
        intercept(monkeypatch, "KV/Range", compact_before_a_page)
    else:
        monkeypatch.setattr(MirroredCluster, "watch", watch_late)
    with pytest.raises(Failure, match=r"has compacted revision 2 before .* --etcd-compaction-interval=0"):
        await copy_all(settings)


@pytest.mark.slow
async def test_a_source_that_has_jumped_since_the_backup_is_refused():
    store = KeyValueMachine(KvCodec())
    async with InProcessCluster(1, machine=lambda: store) as source, InProcessCluster(1) as copy:
        store.jump(1_800_000_000_000)
        with pytest.raises(Failure, match="skipped"):
            await copy_all([GlobalOptions(endpoints=tuple(each.endpoints)) for each in (source, copy)])


@pytest.mark.slow
async def test_a_revision_that_the_watch_skips_is_reported_as_compacted(clusters, monkeypatch):
    source, copied, settings = clusters
    watch = MirroredCluster.watch
    monkeypatch.setattr(MirroredCluster, "watch", lambda cluster, start: watch(cluster, start + 1))
    for key in "ab":
        await source.put(key, "1")
    with pytest.raises(Failure, match="has compacted revision 2 before"):
        await copy_all(settings)
    assert (await copied.get("b")).value is None


@pytest.mark.slow
async def test_pages_of_the_comparison_shrink_until_they_arrive_in_time(clusters, monkeypatch, capsys):
    *_, settings = clusters

    async def only_single_keys(_, fields):
        if fields.get("limit", 0) > 1:
            raise RpcError(StatusCode.DEADLINE_EXCEEDED, "the deadline has passed")

    await transact(settings, put("a"), put("b"), put("c"))
    intercept(monkeypatch, "KV/Range", only_single_keys)
    await copy_all(settings)
    assert "both clusters are at revision 2" in capsys.readouterr().out


@pytest.mark.slow
async def test_writes_are_refused_while_a_member_is_down(monkeypatch, capsys):
    """The first server sets the alarm, although it has not met the missing member since its restart."""
    monkeypatch.setattr(mirroring, "PAUSE_S", 0.01)
    async with InProcessCluster(3) as source, InProcessCluster(1) as copy, source.client() as client:
        await client.put("a", "1")
        await source["n3"].stop()
        await source["n1"].restart()
        await source.wait_for_leader()
        await copy_all(
            [GlobalOptions(endpoints=tuple(each.endpoints)) for each in (source, copy)], refuse_writes=True
        )
        printed = capsys.readouterr()
        assert "the source refuses writes now" in printed.err
        assert "both clusters are at revision 2" in printed.out
        with pytest.raises(Exception, match="corrupt cluster"):
            await client.put("late", "1")
