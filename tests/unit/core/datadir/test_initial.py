"""Reading the restored state in a directory. test_restore.py has its creation and removal."""

import pytest

from paxos_rsm.core.datadir.initial import read_initial
from paxos_rsm.errors import LogIOError, SnapshotDamaged
from paxos_rsm.lab.engine.memory import MemoryFiles
from tests.unit.core.datadir.helpers import backup_bytes

SLICES = [b"one", b"two" * 1_000]
BACKUP, OTHER = backup_bytes(SLICES), backup_bytes([b"other"])
SHA256 = BACKUP[-32:].hex()


def disk(data=BACKUP):
    files = MemoryFiles()
    files.mkdir("/d")
    files.create("/d/initial", 0).pwrite(data, 0)
    return files


def test_the_slices_come_back_as_they_were_given():
    initial = read_initial(disk(), "/d", SHA256)
    assert initial.backup.sha256 == SHA256
    assert list(initial.slices) == SLICES


@pytest.mark.parametrize(
    ("files", "says"),
    [
        (disk(BACKUP[:700] + b"\xff" + BACKUP[701:]), "is damaged: it does not match the checksum"),
        (disk(OTHER), f"is the backup {OTHER[-32:].hex()}, .* restored from {SHA256}"),
        (MemoryFiles(), "is missing"),
    ],
    ids=["damaged", "another", "missing"],
)
def test_anything_else_is_refused_and_named(files, says):
    with pytest.raises(SnapshotDamaged, match=f"/d/initial {says}"):
        read_initial(files, "/d", SHA256)


def test_what_changes_after_it_was_checked_is_found_on_the_way():
    files = disk()
    initial = read_initial(files, "/d", SHA256)
    files.create("/d/initial", 0).pwrite(BACKUP[:600], 0)
    with pytest.raises(SnapshotDamaged):
        list(initial.slices)


def test_an_error_of_the_disk_is_one():
    files = disk()
    files.fail("pread", 2, 5)
    with pytest.raises(LogIOError, match="reading /d/initial"):
        read_initial(files, "/d", SHA256)
