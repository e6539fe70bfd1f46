"""The data of a real etcd moves to our servers, and from there to a new etcd."""

import hashlib
import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random

import pytest

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.etcd.backups import APP, PATIENT, ROOT, WRONG, saved, seen
from tests.etcd.etcdctl import Etcdctl, etcdctl_at
from tests.etcd.real_etcd import RealEtcd, restoring_path
from tests.integration.command_line import restore, said
from tests.support.databases import content, database_of, random_store, store_in
from tests.support.forms import short_or_long

KEYS = 200


def write(etcdctl: Etcdctl, random: Random, transactions: int) -> None:
    """Writes and deletes keys that begin with ``k/``, twenty in each transaction."""
    for _ in range(transactions):
        keys = random.sample(range(KEYS), 20)
        lines = [f"put k/{key:04d} {random.getrandbits(40)}" for key in keys[:15]]
        lines += [f"del k/{key:04d}" for key in keys[15:]]
        etcdctl("txn", PATIENT, stdin="\n" + "\n".join(lines) + "\n\n\n")


@contextmanager
def our_servers(backup: Path) -> Iterator[Etcdctl]:
    """Starts three servers from a backup."""
    cluster = LocalCluster(3)
    for server in cluster:
        restore(cluster, server, backup, "--bump-revision", "0")
    with cluster:
        yield etcdctl_at(*cluster.endpoints)


def checked(file: Path) -> dict[str, int]:
    """Returns what etcd's tool says about a backup, after it has checked the pages."""
    line = [restoring_path(), "snapshot", "status", str(file), "-w", "json"]
    done = subprocess.run(line, capture_output=True, check=True, env={**os.environ, "ETCDCTL_API": "3"})
    status: dict[str, int] = json.loads(done.stdout)
    return status


def test_everything_moves_to_us_and_back(tmp_path: Path) -> None:
    """Reads at old revisions, leases and old watches give the same at the first etcd, at ours and at the last one."""
    random = Random(1)

    # 1. Fills an etcd with keys and leases, compacts it, and saves a backup.
    with RealEtcd() as etcd:
        theirs = etcdctl_at(*etcd.endpoints)
        write(theirs, random, 30)
        for count in (1, 2, 0):
            lease = theirs("lease", "grant", "900")[0].split()[1]
            for number in range(count):
                theirs("put", f"leased/{count}/{number}", "value", f"--lease={lease}")
        theirs("compact", "12")
        write(theirs, random, 20)
        backup = saved(theirs, tmp_path / "etcd.db")
        revisions = range(12, 55, 6)
        expected = seen(theirs, revisions)
    status = json.loads(said("snapshot", "status", str(backup), "-w", "json"))
    assert status == {name: value for name, value in checked(backup).items() if value != ""}

    # 2. Our servers start from that backup, get more writes, and save another one.
    with our_servers(backup) as ours:
        assert seen(ours, revisions) == expected
        # A backup may lack the deletions of the compacted revision, so a watch must start after it.
        with ours.start("watch", "leased/", "--prefix", f"--rev={revisions[0] + 1}") as watch:
            assert watch.lines(9)[1::3] == ["leased/1/0", "leased/2/0", "leased/2/1"]
        write(ours, random, 10)
        ours("compact", "25")
        write(ours, random, 10)
        backup = saved(ours, tmp_path / "ours.db")
        revisions = range(26, 75, 6)
        expected = seen(ours, revisions)
    assert checked(backup)["revision"] == revisions[-1]

    # 3. A new etcd starts from our backup.
    with RealEtcd(backup=backup) as etcd:
        again = etcdctl_at(*etcd.endpoints)
        assert seen(again, revisions) == expected
        write(again, random, 5)
        assert again.json("get", "k")["header"]["revision"] == revisions[-1] + 5


def test_users_and_their_rights_come_along(tmp_path: Path) -> None:
    with RealEtcd() as etcd:
        theirs = etcdctl_at(*etcd.endpoints)
        for line in (
            "user add root:secret",
            "user grant-role root root",
            "user add app:word",
            "role add keys",
            "role grant-permission keys readwrite --prefix k/",
            "user grant-role app keys",
            "put k/a 1",
            "auth enable",
        ):
            theirs(*line.split())
        backup = saved(theirs, tmp_path / "etcd.db", *ROOT)

    def check(etcdctl: Etcdctl) -> None:
        assert "permission denied" in etcdctl.run(*APP, "put", "other", "1").err
        assert etcdctl(*APP, "get", "k/a") == ["k/a", "1"]
        assert "invalid user ID or password" in etcdctl.run(*WRONG, "get", "k/a").err
        assert etcdctl(*ROOT, "user", "list") == ["app", "root"]

    with our_servers(backup) as ours:
        check(ours)
        backup = saved(ours, tmp_path / "ours.db", *ROOT)
    with RealEtcd(backup=backup) as etcd:
        check(etcdctl_at(*etcd.endpoints))


def test_our_servers_start_from_the_database_file_of_a_stopped_etcd(tmp_path: Path) -> None:
    with RealEtcd() as etcd:
        theirs = etcdctl_at(*etcd.endpoints)
        write(theirs, Random(2), 5)
        expected = seen(theirs, range(2, 7))
        etcd.stop()
        with our_servers(etcd.database) as ours:
            assert seen(ours, range(2, 7)) == expected


def test_etcd_does_not_start_in_our_directory(tmp_path: Path) -> None:
    with LocalCluster(1, directory=tmp_path / "etcd") as ours:
        ours.wait_for_leader()
    etcd = RealEtcd(1, "--data-dir", str(ours["n1"].data_dir))
    with closing(etcd), pytest.raises(RuntimeError, match="member"):
        etcd.start()


def test_random_stores_pass_through_a_real_etcd(tmp_path: Path) -> None:
    """A real etcd loads a database that we have written and saves it again. The content must be unchanged."""
    for seed in range(int(os.environ.get("ETCD_STORES", short_or_long(3, 100)))):
        machine = random_store(Random(seed), 200)
        data = database_of(machine)
        file = tmp_path / f"{seed}.db"
        file.write_bytes(data + hashlib.sha256(data).digest())
        with RealEtcd(backup=file) as etcd:
            user = (PATIENT, "--user", "root:pw") if machine.access.is_enabled else ()
            loaded = saved(etcdctl_at(*etcd.endpoints), tmp_path / "loaded.db", *user)
        assert content(store_in(loaded.read_bytes())) == content(machine), f"seed {seed}"


def test_our_command_saves_a_backup_of_etcd(tmp_path: Path) -> None:
    file = tmp_path / "etcd.db"
    with RealEtcd() as etcd:
        etcdctl_at(*etcd.endpoints)("put", "a", "1", PATIENT)
        printed = said("snapshot", "save", str(file), "--endpoints", etcd.endpoints[0], PATIENT)
    assert printed == f"Snapshot saved at {file}\n"
    assert checked(file)["revision"] == 2


def test_keep_removes_only_earlier_backups_of_the_same_etcd(tmp_path: Path) -> None:
    def back_up(etcd: RealEtcd) -> str:
        etcdctl_at(*etcd.endpoints)("put", "key", "value")
        return said("backup", "--to", str(tmp_path), "--keep", "1", "--endpoints", etcd.endpoints[0])

    with RealEtcd() as one, RealEtcd() as other:
        assert "Warning" not in back_up(one)
        (first,) = tmp_path.glob("*.db")
        of_one = first.rename(tmp_path / "paxos-20240101T000000Z-r2.db")
        assert "another cluster" in back_up(other)
        back_up(other)
    (latest,) = set(tmp_path.glob("*.db")) - {of_one}
    assert latest.name.endswith("-r3.db")
    assert of_one.exists()
