"""``restore --set-aside`` never loses a file of the old member, and never lets a server start empty."""

import errno
from random import Random

import pytest

from paxos_rsm.errors import DirectoryLocked, DirectoryUnusable, DiskFull, SnapshotDamaged, StorageError
from paxos_rsm.paxos.ready import WriteDecided, WriteDecidedThrough
from paxos_rsm.paxos.types import Noop
from paxos_rsm.slot_log.datadir.identity import read_identity
from paxos_rsm.slot_log.datadir.set_aside import finish_setting_aside, set_aside
from paxos_rsm.slot_log.wal.files import names_in
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles
from tests.unit.slot_log.datadir.helpers import backup_bytes, opened, power_losses, restored, take

PATH = "/disk"
SLICES = [b"one", b"\0" * 3_000]
BACKUP = backup_bytes(SLICES)
OLD_CLUSTER, NEW_CLUSTER = 1, 2


def write(files, path):
    file = files.create(path, 0)
    file.pwrite(path.encode(), 0)
    file.fdatasync()
    files.sync_directory(path.rpartition("/")[0])


def used_disk():
    """Returns a mounted disk with another program's file, and a member that has a log, a snapshot and a backup."""
    files = MemoryFiles()
    files.mkdir(PATH)
    files.mkdir(f"{PATH}/lost+found")
    restored(files, backup_bytes([b"old"]), PATH)
    directory = opened(files, PATH)
    directory.log.append([WriteDecided(1, Noop()), WriteDecided(2, Noop()), WriteDecidedThrough(2)])
    take(directory.snapshots, 1)
    directory.close()
    write(files, f"{PATH}/notes.txt")
    return files


def member_in(files, directory):
    """Returns the content of the member's files in a directory, by name."""
    paths = {path.removeprefix(f"{directory}/"): path for path in files.paths(directory)}
    ours = ("identity", "initial", "log", "snapshots")
    return {name: files.read(path) for name, path in paths.items() if name.partition("/")[0] in ours}


def restore(files, data=BACKUP):
    """Returns the folders that the restore has announced."""
    moved = []
    restored(files, data, PATH, cluster_id_of=lambda _: NEW_CLUSTER, on_set_aside=moved.append)
    return moved


def start(files):
    """Starts a server on a copy of the disk. Returns "old", "new" or "refused"."""
    files = files.clone()
    finish_setting_aside(files, PATH)
    identity = read_identity(files, PATH)
    if identity is None:
        with pytest.raises(DirectoryUnusable, match="cut short"):
            opened(files, PATH)
        return "refused"
    directory = opened(files, PATH, cluster_id=identity.cluster_id)
    assert not [name for name in files.names(PATH) if name.startswith("restoring")]
    if identity.cluster_id == OLD_CLUSTER:
        assert directory.recovered.decided_through == 2
        return "old"
    assert list(directory.initial().slices) == SLICES
    assert directory.recovered.is_empty
    return "new"


def check_repeat(files, old):
    """Repeats the restore unless it has completed. The old member must then be whole, in the only folder."""
    if start(files) != "new":
        restore(files)
    assert start(files) == "new"
    assert files.names(f"{PATH}/set-aside") == ["1"]
    assert member_in(files, f"{PATH}/set-aside/1") == old


def test_the_old_member_becomes_a_complete_directory_and_other_files_stay():
    files = used_disk()
    old = member_in(files, PATH)
    assert restore(files) == [f"{PATH}/set-aside/1"]
    files.crash(Random(1), CrashMode.DROP)
    assert start(files) == "new"
    assert {"lost+found", "notes.txt"} < set(files.names(PATH))

    assert restore(files) == [f"{PATH}/set-aside/2"]
    assert start(files) == "new"
    assert member_in(files, f"{PATH}/set-aside/1") == old
    assert opened(files, f"{PATH}/set-aside/1").recovered.decided_through == 2


def test_a_missing_directory_is_created_and_nothing_is_set_aside():
    files = MemoryFiles()
    assert restore(files) == []
    files.crash(Random(1), CrashMode.DROP)
    assert start(files) == "new"


@pytest.mark.slow
@pytest.mark.parametrize("mode", list(CrashMode))
def test_after_a_power_failure_the_server_is_old_or_new_or_refuses_to_start(mode):
    disk = used_disk()
    old, outcomes = member_in(disk, PATH), set()
    for _, files in power_losses(disk, restore, mode):
        outcomes.add(start(files))
        check_repeat(files, old)
    assert outcomes == {"old", "refused", "new"}


@pytest.mark.parametrize(
    "call", ["create", "pwrite", "fdatasync", "mkdir", "rename", "remove", "sync_directory"]
)
def test_a_failure_of_any_step_can_be_repeated(call):
    disk = used_disk()
    old, counted = member_in(disk, PATH), disk.clone()
    before = counted.counts[call]
    restore(counted)
    assert counted.counts[call] > before
    for nth in range(1, counted.counts[call] - before + 1):
        files = disk.clone()
        files.fail(call, nth, errno.ENOSPC)
        try:
            restore(files)
        except DiskFull:
            if call in ("create", "pwrite", "fdatasync"):
                assert member_in(files, PATH) == old
                assert start(files) == "old"
                assert "restoring" not in files.names(PATH), "it would keep the disk full"
        check_repeat(files, old)


def test_a_repeat_that_fails_still_keeps_a_server_from_starting_empty():
    refused = (
        each for _, each in power_losses(used_disk(), restore, CrashMode.KEEP) if start(each) == "refused"
    )
    for files in refused:
        files.fail("pwrite", 1, errno.ENOSPC)
        with pytest.raises(StorageError):
            restore(files)
        assert start(files) == "refused"


def test_a_member_can_be_replaced_after_an_interrupted_restore():
    for _, files in power_losses(used_disk(), restore, CrashMode.KEEP):
        finish_setting_aside(files, PATH)
        set_aside(files, PATH)
        assert opened(files, PATH).recovered.is_empty


def test_a_damaged_backup_or_a_running_server_changes_nothing():
    files = used_disk()
    old, names = member_in(files, PATH), files.names(PATH)
    with pytest.raises(SnapshotDamaged):
        restore(files, BACKUP[:-1])
    files.lock(f"{PATH}/LOCK", b"12\n")
    with pytest.raises(DirectoryLocked):
        restore(files)
    assert (member_in(files, PATH), files.names(PATH)) == (old, names)


def test_the_log_folder_of_another_program_is_not_moved():
    files = MemoryFiles()
    files.mkdir(PATH)
    files.mkdir(f"{PATH}/log")
    write(files, f"{PATH}/log/syslog")
    with pytest.raises(DirectoryUnusable, match="not a data directory"):
        restore(files)
    assert names_in(files, PATH) == ["log"]
