"""A cluster moves while its clients write: from a real etcd to our servers, and from ours to a real etcd."""

import asyncio
import os
import signal
import threading
from collections.abc import Callable, Sequence
from pathlib import Path

from paxos_rsm.cli.mirror.mirror_cluster import MirroredCluster, is_over_a_limit
from paxos_rsm.cli.mirror.mirror_writer import OPERATIONS_MAX, nested
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.testing.local.cluster import LocalCluster
from tests.etcd.backups import PATIENT, ROOT, saved, seen
from tests.etcd.etcdctl import Etcdctl, etcdctl_at
from tests.etcd.real_etcd import RealEtcd
from tests.integration.command_line import restore, running

READER = (
    "user add ann:secret",
    "role add reader",
    "role grant-permission reader read --prefix k/",
    "role grant-permission reader write --from-key z",
    "user grant-role ann reader",
)


def test_a_mirror_moves_a_busy_cluster_from_etcd_to_ours(tmp_path: Path) -> None:
    def from_backup(file: Path) -> LocalCluster:
        cluster = LocalCluster(3)
        for server in cluster:
            restore(cluster, server, file, "--bump-revision", "0")
        return cluster

    with RealEtcd() as etcd:
        move(etcdctl_at(*etcd.endpoints), from_backup, tmp_path)


def test_a_mirror_moves_a_busy_cluster_from_ours_to_etcd(tmp_path: Path) -> None:
    with LocalCluster(1) as cluster:
        move(etcdctl_at(*cluster.endpoints), lambda file: RealEtcd(backup=file), tmp_path)


def move(source: Etcdctl, from_backup: Callable[[Path], LocalCluster | RealEtcd], directory: Path) -> None:
    """Moves a cluster while keys and leases change. At the end, old revisions and leases must be equal, too."""
    # Fills the source with 300 keys and a lease.
    lines = [f"put many/{number:03d} 1" for number in range(300)]
    for start in range(0, 300, 100):
        source("txn", PATIENT, stdin="\n" + "\n".join(lines[start : start + 100]) + "\n\n\n")
    lease = source("lease", "grant", "5")[0].split()[1]
    source("put", "service/a", "here", f"--lease={lease}")
    is_over = threading.Event()

    def write() -> None:
        while not is_over.is_set():
            source("put", "counter", "next", PATIENT)

    writer = threading.Thread(target=write)

    # The destination starts from a backup, and the mirror copies all later changes.
    with source.start("lease", "keep-alive", lease):
        destination = from_backup(saved(source, directory / "backup.db"))
        with running(
            "mirror", "--refuse-writes", ",".join(destination.endpoints), endpoints=source.endpoints
        ) as mirror:
            assert "waiting for " in mirror.lines(1)
            writer.start()
            try:
                with destination:
                    assert "copying changes from revision" in mirror.lines(1)
                    source("del", "many/1", "--prefix", PATIENT)  # a hundred keys
                    source("del", "many/", "--prefix", PATIENT)  # more than a transaction can have
                    change_many(source.endpoints)
                    for name, ends in (("b", True), ("c", False)):
                        other = source("lease", "grant", "600")[0].split()[1]
                        source("put", f"service/{name}", "there", f"--lease={other}")
                        if ends:
                            source("lease", "revoke", other)

                    # After the mirror has ended, the source refuses writes and both clusters are equal.
                    is_over.set()
                    writer.join()
                    revision = source.json("get", "k")["header"]["revision"]
                    assert mirror.end() == 0
                    assert f"both clusters are at revision {revision}\n" in mirror.output.read()
                    assert "etcdserver: corrupt cluster" in source.run("put", "late", "1").err
                    revisions = range(revision - 10, revision + 1, 2)
                    assert seen(etcdctl_at(*destination.endpoints), revisions) == seen(source, revisions)
            finally:
                is_over.set()
                writer.join()


def change_many(endpoints: Sequence[str]) -> None:
    """Makes revisions that no plain transaction can copy. One of them has 5,000 puts."""
    puts = [{"request_put": {"key": b"large/%04d" % number}} for number in range(5_000)]
    twice = [{"request_delete_range": {"key": b"z", "range_end": b"\0"}}, {"request_put": {"key": b"z"}}]
    deletions = [{"request_delete_range": {"key": b"large/%04d" % number}} for number in range(0, 400, 2)]
    rest = [{"request_delete_range": {"key": b"large/", "range_end": b"large0"}}]

    async def change() -> None:
        cluster = MirroredCluster(GlobalOptions(endpoints=tuple(endpoints), command_timeout_s=60))
        for operations in (puts, twice, twice, deletions, rest):
            await cluster.call("KV/Txn", success=nested(operations, OPERATIONS_MAX))
        await cluster.close()

    asyncio.run(change())


def test_a_mirror_copies_the_largest_requests_from_an_etcd_that_has_lost_a_member(tmp_path: Path) -> None:
    with RealEtcd(3, "--max-txn-ops=1000") as etcd:
        source, cluster = etcdctl_at(*etcd.endpoints[1:]), LocalCluster(1)
        source("put", "a", "1", PATIENT)
        restore(
            cluster,
            cluster["n1"],
            saved(etcdctl_at(etcd.endpoints[0]), tmp_path / "backup.db"),
            "--bump-revision",
            "0",
        )
        asyncio.run(reach_limits(etcd.endpoints, 1_000))
        os.kill(etcd.pids[0], signal.SIGKILL)
        with cluster:
            finish(etcd.endpoints, cluster.endpoints)
        # The source now refuses writes.
        assert "etcdserver: corrupt cluster" in source.run("put", "late", "1", PATIENT).err


def test_a_mirror_copies_our_largest_requests_to_an_etcd_that_allows_fewer_operations(tmp_path: Path) -> None:
    with LocalCluster(1) as cluster:
        backup = saved(etcdctl_at(*cluster.endpoints), tmp_path / "backup.db")
        asyncio.run(reach_limits(cluster.endpoints, OPERATIONS_MAX))
        with RealEtcd(1, "--max-txn-ops=16", "--max-request-bytes=1600000", backup=backup) as etcd:
            finish(cluster.endpoints, etcd.endpoints)


async def reach_limits(endpoints: Sequence[str], operations_max: int) -> None:
    """Writes the largest put and the longest transaction that the cluster accepts."""
    cluster = MirroredCluster(GlobalOptions(endpoints=tuple(endpoints), command_timeout_s=60))
    for size_bytes in range(1_572_864, 0, -1):
        try:
            await cluster.call("KV/Put", key=b"largest", value=bytes(size_bytes))
            break
        except RpcError as error:
            if not is_over_a_limit(error):
                raise
    puts = [{"request_put": {"key": b"%d" % number}} for number in range(operations_max)]
    await cluster.call("KV/Txn", success=puts)
    await cluster.close()


def finish(source: Sequence[str], destination: Sequence[str]) -> None:
    """Copies all changes, and makes the source refuse writes."""
    with running("mirror", "--refuse-writes", ",".join(destination), endpoints=source) as mirror:
        assert any("copying changes from revision" in line for line in mirror.output)
        assert mirror.end() == 0


def test_a_mirror_works_between_clusters_with_access_control(tmp_path: Path) -> None:
    with RealEtcd() as etcd:
        source, cluster = etcdctl_at(*etcd.endpoints), LocalCluster(1)
        for line in ("user add root:secret", "user grant-role root root", *READER, "auth enable"):
            source(*line.split())
        restore(cluster, cluster["n1"], saved(source, tmp_path / "backup.db", *ROOT), "--bump-revision", "0")
        source(*ROOT, "put", "a", "1")
        users = ("--user", "root:secret", "--dest-user", "root:secret")
        with cluster, running("mirror", *users, *cluster.endpoints, endpoints=source.endpoints) as mirror:
            assert "copying changes from revision 2 on" in mirror.lines(1)
            assert mirror.end() == 0
            assert etcdctl_at(*cluster.endpoints)(*ROOT, "get", "a") == ["a", "1"]

            # A deleted user must not survive the move.
            source(*ROOT, "user", "delete", "ann")
            with running(
                "mirror", *users, "--refuse-writes", *cluster.endpoints, endpoints=source.endpoints
            ) as again:
                assert "copying changes" in again.lines(1)
                assert again.end() == 1
                assert "user ann exists only at the destination" in again.output.read()
