"""What a start creates in a data directory, and what it refuses. test_crash_images.py has the crashes."""

import errno
import os
from itertools import product
from random import Random

import pytest

from paxos_rsm.errors import (
    DirectoryLocked,
    DirectoryUnusable,
    DiskFull,
    IdentityMismatch,
    LogDamaged,
    LogIOError,
    SnapshotDamaged,
)
from paxos_rsm.paxos.ready import WriteCompacted
from paxos_rsm.slot_log.datadir.identity import read_identity
from paxos_rsm.slot_log.datadir.snapshot_files import SnapshotStore
from paxos_rsm.slot_log.wal.files import RealFiles, names_in
from paxos_rsm.slot_log.wal.headers import segment_name
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles, PowerLost
from tests.unit.slot_log.datadir.helpers import (
    accepted,
    opened,
    replayed,
    snapshot_meta,
    snapshot_missing,
    take,
)

PATH = "/var/paxos/n1"
IDENTITY = f"{PATH}/identity"
FIRST = f"{PATH}/log/{segment_name(1)}"


def start(files, path=PATH, seed=1, **changes):
    """Opens the data directory as a starting server does."""
    return opened(files, path, draw_bits=Random(seed).getrandbits, **changes)


def used():
    """Returns a directory in which a server has voted and stopped cleanly."""
    files = MemoryFiles()
    directory = start(files)
    directory.log.append([accepted(1)])
    directory.close()
    return files


def test_a_first_start_makes_everything():
    directory = start(MemoryFiles())
    assert directory.recovered.is_empty
    assert directory.path == PATH
    identity = directory.identity
    assert (identity.cluster_id, identity.member_id, identity.name, identity.boot_count) == (1, 11, "n1", 1)
    assert 0 < identity.incarnation < 2**63
    drawn = iter([0, 0, 5, 6, 7])
    assert opened(MemoryFiles(), draw_bits=lambda bits: next(drawn)).identity.incarnation == 5, "never 0"


def test_the_longest_read_lease_hold_is_passed_to_every_later_start():
    """After two quick restarts, the server must still wait for the hold of the first process."""
    files = MemoryFiles()
    earlier_holds = []
    for hold_us in (0, 300, 0, 200, 500, 0):
        directory = start(files, hold_us=hold_us)
        earlier_holds.append(directory.earlier_hold_us)
        held = read_identity(files, PATH).hold_us  # durable before the process sends anything
        assert held == max([hold_us, *earlier_holds])
        directory.close()
    assert earlier_holds == [0, 0, 300, 300, 300, 500]


def test_a_log_without_its_identity_is_refused():
    files = used()
    files.remove(IDENTITY)
    with pytest.raises(LogDamaged, match=r"identity is missing, and there is a log.*member replace NAME"):
        start(files)
    assert not any(name.startswith("identity") for name in files.names(PATH))


def test_an_identity_without_its_log_is_refused():
    files, copy = used(), MemoryFiles()
    files.remove(FIRST)
    for path in ("/var", "/var/paxos", PATH):
        copy.mkdir(path)
    copy.create(IDENTITY, 0).pwrite(files.read(IDENTITY), 0)  # without the directory of the log
    for each in (files, copy):
        with pytest.raises(
            LogDamaged, match=r"the log is missing from /var/paxos/n1/log.*member replace NAME"
        ):
            start(each)
        assert not names_in(each, f"{PATH}/log")


def test_an_identity_older_than_its_log_is_refused():
    """The first start is interrupted to obtain the identity file from before the log existed."""
    files = MemoryFiles()
    files.power_off_after(11)
    with pytest.raises(PowerLost):
        start(files)

    files.crash(Random(1), CrashMode.KEEP)
    unborn = files.read(IDENTITY)
    start(files).log.append([accepted(1)])
    files.kill()
    files.create(IDENTITY, 0).pwrite(unborn, 0)
    with pytest.raises(LogDamaged, match="is older than the log"):
        start(files)


def test_a_damaged_log_is_refused_and_uses_up_no_boot_count():
    """``flip`` takes a bit offset. The second flip repairs the log."""
    files = used()
    files.flip(FIRST, 8 * 8200)
    for _ in range(2):
        with pytest.raises(LogDamaged, match=FIRST):
            start(files)
    files.flip(FIRST, 8 * 8200)
    assert start(files).identity.boot_count == 2


def test_another_member_or_cluster_is_refused_and_leaves_no_trace():
    files = used()
    before = files.read(IDENTITY)
    with pytest.raises(IdentityMismatch, match=r"member n1.*member n2"):
        start(files, name="n2")
    with pytest.raises(IdentityMismatch, match=r"cluster 1.*cluster 2"):
        start(files, cluster_id=2)
    assert files.read(IDENTITY) == before
    assert start(files).identity.boot_count == 2


def test_the_log_of_another_directory_is_refused():
    mine, other = used(), MemoryFiles()
    start(other, seed=2).close()
    mine.create(FIRST, 0).pwrite(other.read(FIRST), 0)
    with pytest.raises(IdentityMismatch, match="belongs to another member"):
        start(mine)


# ------------------------------------------------------------------------------------------- the lock


@pytest.mark.parametrize("is_real", [True, False])
def test_a_second_start_is_refused_with_the_pid_of_the_first(is_real, tmp_path):
    files = RealFiles() if is_real else MemoryFiles()
    path = f"{tmp_path}/n1" if is_real else PATH
    first = start(files, path)
    with pytest.raises(DirectoryLocked, match=f"in use by the process {os.getpid()}"):
        start(files, path)
    first.close()
    second = start(files, path)
    assert second.identity.boot_count == 2
    second.close()


def test_a_lock_without_a_readable_note_is_a_lock():
    files = MemoryFiles()
    files.mkdir("/d")
    files.lock("/d/LOCK", b"\xff\xfe")
    with pytest.raises(DirectoryLocked, match="in use by another process"):
        start(files, "/d")


def test_a_start_or_an_end_that_fails_lets_go_of_the_lock():
    files = used()
    for call in ("read", "create", "fdatasync", "rename", "sync_directory", "names", "pwrite"):
        files.fail(call, 1, errno.EIO)
        with pytest.raises(LogIOError):
            start(files)
    directory = start(files)
    directory.log.append([accepted(2)])
    files.fail("fdatasync", 1, errno.EIO)
    with pytest.raises(LogIOError):
        directory.close()
    start(files).close()


# ------------------------------------------------------------------------------------------- unusable


def test_a_directory_that_cannot_be_written_is_reported():
    kinds = {errno.EACCES: DirectoryUnusable, errno.EROFS: DirectoryUnusable, errno.ENOSPC: DiskFull}
    for call, code in product(("mkdir", "lock", "create"), kinds):
        files = MemoryFiles()
        files.fail(call, 1, code)
        with pytest.raises(kinds[code], match=PATH):
            start(files)


def test_a_file_in_the_way_is_reported(tmp_path):
    (tmp_path / "file").touch()
    for path in (tmp_path / "file", tmp_path / "file" / "n1"):
        with pytest.raises(DirectoryUnusable, match=r"cannot be made or written.*--data-dir"):
            start(RealFiles(), str(path))


def test_a_log_that_may_not_be_read_is_reported():
    files = used()
    files.fail("open", 1, errno.EACCES)
    with pytest.raises(DirectoryUnusable, match="may read and write"):
        start(files)


def test_directories_above_that_are_not_ours_need_no_sync():
    files = MemoryFiles()
    files.fail("sync_directory", 3, errno.EACCES)
    assert start(files).identity.boot_count == 1


def test_relative_paths(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    directory = start(RealFiles(), "a/b")
    assert directory.path == f"{tmp_path}/a/b"
    directory.log.append([accepted(1)])
    directory.close()
    assert start(RealFiles(), f"{tmp_path}/a/b").recovered == replayed([accepted(1)])


# ------------------------------------------------------------------------------------------- log and snapshots


@pytest.mark.parametrize("is_found_by_the_start", [True, False])
def test_a_log_keeps_its_promise_and_votes_if_its_snapshot_is_damaged(is_found_by_the_start):
    files = MemoryFiles()
    directory = start(files)
    directory.log.append([accepted(1, round_=6), accepted(50, round_=6)])
    take(directory.snapshots, 10)
    path = take(directory.snapshots, 40).path
    directory.log.append([WriteCompacted(40)])
    directory.close()
    files.flip(path, 8 * (30 if is_found_by_the_start else len(files.read(path)) // 2))
    directory = start(files)
    if not is_found_by_the_start:
        assert not snapshot_missing(directory)
        with pytest.raises(SnapshotDamaged, match=path):
            list(directory.snapshots.read(40)[1])
        directory.snapshots.mark_damaged(40)
    assert snapshot_missing(directory)
    assert directory.snapshots.newest().slot == 10, "too old: the slots up to 40 are gone"
    assert directory.recovered.promised == (6, 7)
    assert sorted(directory.recovered.slots) == [50]

    take(directory.snapshots, 45)
    assert not snapshot_missing(directory)


def test_a_snapshot_of_another_cluster_is_refused():
    files = used()
    store = SnapshotStore.open(files, f"{PATH}/snapshots")
    store.begin(snapshot_meta(9, cluster_id=2)).finish()
    with pytest.raises(IdentityMismatch, match=r"is a snapshot of the cluster 2.*says 1"):
        start(files)


def test_a_joined_member_keeps_the_ids_in_its_directory():
    files = MemoryFiles()
    start(files, cluster_id=77, member_id=88, name="n4", joined=True).close()
    directory = start(files, name="n4", cluster_id=5)
    assert (directory.identity.cluster_id, directory.identity.member_id) == (77, 88)
    assert directory.identity.joined
    directory.close()
    with pytest.raises(IdentityMismatch, match=r"member n4.*member n1"):
        start(files, name="n1")
