"""A directory with a restored state is created completely or not at all, and never mistaken for an empty one."""

import errno
from random import Random

import pytest

from paxos_rsm.errors import DirectoryLocked, DirectoryUnusable, DiskFull, SnapshotDamaged
from paxos_rsm.paxos.ready import WriteCompacted, WriteDecided, WriteDecidedThrough
from paxos_rsm.paxos.types import Noop
from paxos_rsm.slot_log.datadir.identity import Identity, read_identity, write_identity
from paxos_rsm.slot_log.datadir.restore import copy_backup
from paxos_rsm.slot_log.wal.files import names_in
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles
from tests.unit.slot_log.datadir.helpers import (
    backup_bytes,
    opened,
    power_losses,
    restored,
    snapshot_missing,
    take,
)

PATH = "/var/paxos/n1"
SLICES = [b"one", b"\0" * 3_000, b"three"]
BACKUP = backup_bytes(SLICES)
SHA256 = BACKUP[-32:].hex()


def cluster_id_of(sha256):
    """Derives a cluster id from the checksum of a backup."""
    return int(sha256[:8], 16)


def restore(files, data=BACKUP):
    """Restores a backup to PATH, and returns the new identity."""
    return restored(files, data, PATH, cluster_id_of=cluster_id_of)


def start(files):
    """Opens the restored directory as a starting server does."""
    return opened(files, PATH, cluster_id=cluster_id_of(SHA256))


def slices(directory):
    """Returns the slices of the restored state, or None if the directory has none."""
    initial = directory.initial()
    return list(initial.slices) if initial is not None else None


def test_a_server_starts_with_what_was_restored():
    files = MemoryFiles()
    identity = restore(files)
    assert (identity.restored_from, identity.cluster_id, identity.boot_count) == (
        SHA256,
        cluster_id_of(SHA256),
        0,
    )
    files.crash(Random(1), CrashMode.DROP)
    for boot in (1, 2):
        directory = start(files)
        assert slices(directory) == SLICES
        assert directory.recovered.is_empty
        assert not snapshot_missing(directory)
        assert (directory.identity.boot_count, directory.identity.incarnation) == (boot, identity.incarnation)
        assert directory.identity.restored_from == SHA256
        directory.close()


@pytest.mark.parametrize("mode", list(CrashMode))
def test_a_loss_of_power_at_any_moment_leaves_a_directory_that_can_be_restored_or_is(mode):
    for _, files in power_losses(MemoryFiles(), restore, mode):
        if read_identity(files, PATH) is None:
            if {"initial", "initial.new"} & set(names_in(files, PATH)):
                with pytest.raises(DirectoryUnusable):
                    start(files)
            restore(files)
        directory = start(files)
        assert slices(directory) == SLICES
        directory.close()


def test_a_restore_that_was_cut_short_is_no_empty_directory():
    """An empty server that started on it would serve an empty store instead of the backup."""
    for name in ("initial", "initial.new"):
        files = MemoryFiles()
        restore(files)
        files.remove(f"{PATH}/identity")
        files.rename(f"{PATH}/initial", f"{PATH}/{name}")
        with pytest.raises(
            DirectoryUnusable, match=r"cut short: run the same `paxos-rsm snapshot restore` again"
        ):
            start(files)
        restore(files)
        assert slices(start(files)) == SLICES


def test_a_restore_that_fails_leaves_nothing():
    files = MemoryFiles()
    files.fail("pwrite", 1, errno.ENOSPC)
    with pytest.raises(DiskFull, match="Free some on that disk, and run the same command again"):
        restore(files)
    with pytest.raises(SnapshotDamaged):
        restore(files, b"no backup")
    assert names_in(files, PATH) == ["LOCK"]


def test_a_directory_that_holds_anything_is_refused_and_left_alone():
    files = MemoryFiles()
    for path in ("/var", "/var/paxos", PATH, f"{PATH}/lost+found"):
        files.mkdir(path)
    restore(files)  # lost+found belongs to the file system
    before = {path: files.read(path) for path in files.paths(PATH)}
    with pytest.raises(DirectoryUnusable, match=r"is not empty: it holds identity\. .* nothing was changed"):
        restore(files)
    assert {path: files.read(path) for path in files.paths(PATH)} == before

    files.remove(f"{PATH}/identity")
    files.lock(f"{PATH}/LOCK", b"12\n")
    with pytest.raises(DirectoryLocked):
        restore(files)


def test_the_restored_state_is_kept_until_the_log_is_compacted():
    files = MemoryFiles()
    restore(files)
    directory = start(files)
    directory.log.append([WriteDecided(slot, Noop()) for slot in (1, 2, 3)])
    directory.log.append([WriteDecidedThrough(3)])
    directory.close()
    directory = start(files)
    assert slices(directory) == SLICES

    take(directory.snapshots, 3)
    # The next start would refuse a snapshot of another cluster.
    meta = directory.snapshots.infos()[0].meta
    assert meta.cluster_id != directory.identity.cluster_id

    files.remove(directory.snapshots.infos()[0].path)
    directory.log.append([WriteCompacted(3)])
    directory.close()
    directory = start(files)
    assert directory.initial() is None
    assert "initial" not in files.names(PATH)
    assert snapshot_missing(directory)


def test_a_backup_that_the_identity_does_not_name_is_deleted():
    files = MemoryFiles()
    restore(files)
    identity = read_identity(files, PATH)
    write_identity(
        files, PATH, Identity(identity.cluster_id, identity.member_id, identity.name, identity.incarnation)
    )
    directory = start(files)
    assert directory.initial() is None
    assert "initial" not in files.names(PATH)


def test_a_backup_is_copied_as_it_is():
    files = MemoryFiles()
    files.create("/b", 0).pwrite(BACKUP, 0)
    copy_backup(files.open("/b"))(files.create("/c", 0))
    assert files.read("/c") == BACKUP
