"""Reading the restored state in a directory. test_restore.py has its creation and removal."""

import pytest

from paxos_rsm.errors import LogIOError, SnapshotDamaged
from paxos_rsm.slot_log.datadir.initial import read_initial
from paxos_rsm.testing.engine.memory import MemoryFiles
from tests.unit.slot_log.datadir.helpers import backup_bytes

SLICES = [b"one", b"two" * 1_000]
BACKUP, OTHER = backup_bytes(SLICES), backup_bytes([b"other"])
SHA256 = BACKUP[-32:].hex()


def disk(data=BACKUP):
    """Returns a disk with this backup as /d/initial."""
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
def test_a_damaged_different_or_missing_backup_is_refused(files, says):
    with pytest.raises(SnapshotDamaged, match=f"/d/initial {says}"):
        read_initial(files, "/d", SHA256)


def test_a_truncation_after_the_check_is_found_while_reading():
    files = disk()
    initial = read_initial(files, "/d", SHA256)
    files.create("/d/initial", 0).pwrite(BACKUP[:600], 0)
    with pytest.raises(SnapshotDamaged):
        list(initial.slices)


def test_a_disk_error_becomes_a_log_io_error():
    files = disk()
    files.fail("pread", 2, 5)
    with pytest.raises(LogIOError, match="reading /d/initial"):
        read_initial(files, "/d", SHA256)
