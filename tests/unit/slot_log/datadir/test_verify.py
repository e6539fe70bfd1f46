"""Checking a directory without a server: the report on each file, and whether a start comes to the same result."""

import errno
from itertools import product

import pytest

from paxos_rsm.errors import DirectoryLocked, DirectoryUnusable, LogIOError
from paxos_rsm.paxos.ready import WriteDecided
from paxos_rsm.paxos.types import Noop
from paxos_rsm.slot_log.datadir.identity import Identity
from paxos_rsm.slot_log.datadir.replacement import decide_replacement
from paxos_rsm.slot_log.datadir.snapshot_files import SnapshotStore
from paxos_rsm.slot_log.datadir.verify import DirectoryVerdict, verify
from paxos_rsm.slot_log.wal.files import RealFiles
from paxos_rsm.slot_log.wal.headers import RECORDS_START, segment_name
from paxos_rsm.testing.engine.memory import MemoryFiles
from tests.unit.slot_log.datadir.helpers import PATH, accepted, backup_bytes, opened, restored, take
from tests.unit.slot_log.datadir.used_directory import FIRST, SECOND, used
from tests.unit.slot_log.datadir.version_1 import version_1


def files_of(report):
    """Returns the problem of each file in a report, or None."""
    return {file.name: file.problem for file in report.files}


def test_the_report_of_an_intact_directory():
    report = verify(used(), PATH)
    assert report.verdict is DirectoryVerdict.INTACT
    assert report.first_problem is None
    assert files_of(report) == dict.fromkeys(
        [
            "identity",
            "log/start",
            *(f"log/{segment_name(sequence)}" for sequence in (3, 4, 5, 6)),
            f"snapshots/{4:019d}.snapshot",
            f"snapshots/{6:019d}.snapshot",
        ]
    )
    assert (report.promised, report.decided_through, report.compacted_through) == ((2, 7), 9, 4)
    assert (report.snapshot, report.unreadable) == (6, ())
    assert report.identity.name == "n1"

    by_name = {file.name: file.content for file in report.files}
    assert by_name["identity"].startswith("member n1 (b) of cluster 1, incarnation ")
    assert by_name[f"log/{segment_name(3)}"] == "records 5 to 6, slots 5 to 6"
    assert by_name[f"log/{segment_name(6)}"] == "records 11 to 13, slots 9 to 11"
    assert report.meaning == ("everything that this server has acknowledged is there",)


def test_nothing_is_changed():
    files = used()
    before = {path: files.read(path) for path in files.paths(PATH) if not path.endswith("LOCK")}
    assert verify(files, PATH) == verify(files, PATH)
    assert {path: files.read(path) for path in files.paths(PATH) if not path.endswith("LOCK")} == before
    opened(files).close()


def test_a_lost_entry_is_named():
    files = used()
    files.flip(FIRST, (RECORDS_START + 500) * 8)
    report = verify(files, PATH)
    assert report.verdict is DirectoryVerdict.REPAIRABLE
    assert len(report.unreadable) == 1

    problem = report.first_problem
    assert (problem.name, problem.offset) == (f"log/{segment_name(3)}", RECORDS_START)
    assert "does not match its checksum" in str(problem.problem)
    assert problem.content.endswith("1 of them cannot be read")
    assert f"1 slots cannot be read ({report.unreadable[0]})" in report.meaning[0]
    assert "No promise and no vote is in doubt" in report.meaning[-1]


def test_repaired_damage_is_reported_but_the_directory_is_intact():
    files = used()
    files.flip(FIRST, (RECORDS_START + 500) * 8)
    (lost,) = verify(files, PATH).unreadable
    directory = opened(files, repair=True)
    directory.log.append([WriteDecided(lost, Noop())])
    directory.log.append([])
    directory.close()
    report = verify(files, PATH)
    assert (report.verdict, report.unreadable) == (DirectoryVerdict.INTACT, ())
    assert report.first_problem is not None
    assert "has a second copy" in report.meaning[1]


def test_damage_in_one_file_does_not_hide_that_in_another():
    files = used()
    for path in (FIRST, SECOND, f"{PATH}/snapshots/{6:019d}.snapshot"):
        files.flip(path, 8 * ((RECORDS_START if path.endswith("log") else 600) + 20))
    report = verify(files, PATH)
    assert report.verdict is DirectoryVerdict.REFUSED
    assert [name for name, problem in files_of(report).items() if problem] == [
        f"log/{segment_name(3)}",
        f"log/{segment_name(4)}",
        f"snapshots/{6:019d}.snapshot",
    ]
    assert report.snapshot == 4
    assert FIRST in report.meaning[0]


def test_damaged_small_files_and_missing_files_make_a_start_refuse():
    segment = f"log/{segment_name(3)}"
    for name, problem in (("identity", "it cannot be read"), ("log/start", "it does not match its checksum")):
        files = used()
        files.flip(f"{PATH}/{name}", 8 * 30)
        report = verify(files, PATH)
        assert (report.verdict, files_of(report)[name]) == (DirectoryVerdict.REFUSED, problem)
        assert f"{PATH}/{name}" in report.meaning[0]
    for names, sentence in (
        (["identity"], "identity is missing"),
        ([segment], "the segment is missing"),
        (["log/start"], "the segment is missing"),
        ([path.removeprefix(f"{PATH}/") for path in files.paths(f"{PATH}/log")], "the log is missing"),
    ):
        files = used()
        for name in names:
            files.remove(f"{PATH}/{name}")
        report = verify(files, PATH)
        assert report.verdict is DirectoryVerdict.REFUSED
        assert sentence in report.meaning[0]


def test_a_directory_without_its_snapshots_is_repairable():
    files = used()
    for slot in (4, 6):
        files.remove(f"{PATH}/snapshots/{slot:019d}.snapshot")
    report = verify(files, PATH)
    assert (report.verdict, report.snapshot) == (DirectoryVerdict.REPAIRABLE, 0)
    assert "no valid snapshot contains these slots" in report.meaning[0]


def test_a_snapshot_is_read_to_its_end():
    files = used()
    path = f"{PATH}/snapshots/{6:019d}.snapshot"
    files.flip(path, 8 * (len(files.read(path)) // 2))
    report = verify(files, PATH)
    assert (report.verdict, report.snapshot) == (DirectoryVerdict.REPAIRABLE, 4)

    problem = report.first_problem
    assert problem.problem == "a chunk does not match its checksum"
    assert 0 < (problem.offset or 0) <= len(files.read(path)) // 2
    assert report.meaning[0] == "snapshots are damaged: 1; an older one, of slot 4, has the state"


def test_what_is_left_over_or_set_aside_is_no_problem():
    files = used()
    store = SnapshotStore.open(files, f"{PATH}/snapshots")
    store.mark_damaged(4)
    store.fetch(9, 500).close()
    files.create(f"{PATH}/log/{segment_name(1)}", 10)
    report = verify(files, PATH)
    assert report.verdict is DirectoryVerdict.INTACT

    by_name = {file.name: file.content for file in report.files}
    assert by_name[f"log/{segment_name(1)}"] == "left over from a compaction, and no part of the log"
    assert by_name[f"snapshots/{4:019d}.snapshot.damaged"] == "set aside, because it is damaged"
    assert by_name[f"snapshots/{9:019d}-500.part"] == "incomplete, and not used"


def test_a_directory_of_format_1():
    report = verify(version_1(PATH), PATH)
    assert report.verdict is DirectoryVerdict.INTACT
    assert report.promised == (5, 9)


def test_an_unused_directory_is_an_error_and_stays_empty(tmp_path):
    for path in (tmp_path, tmp_path / "none"):
        with pytest.raises(DirectoryUnusable, match="there is no data directory at"):
            verify(RealFiles(), path)
    assert list(tmp_path.iterdir()) == []


def test_a_directory_in_use_cannot_be_verified():
    files = MemoryFiles()
    opened(files)
    with pytest.raises(DirectoryLocked, match="in use by the process"):
        verify(files, PATH)


def test_a_read_error_is_raised_and_releases_the_lock():
    files = used()
    files.fail("read", 3, errno.EIO)
    with pytest.raises(LogIOError, match="verifying the data directory"):
        verify(files, PATH)
    verify(files, PATH)


def test_on_a_real_disk(tmp_path):
    directory = opened(RealFiles(), str(tmp_path))
    directory.log.append([accepted(1)])
    take(directory.snapshots, 1)
    directory.close()
    assert verify(RealFiles(), tmp_path).verdict is DirectoryVerdict.INTACT


RESTORED = backup_bytes([b"state"])


def started_from_backup(*writes):
    """Returns a directory that began with a restored state and may have been used."""
    files = MemoryFiles()
    restored(files, RESTORED)
    if writes:
        directory = opened(files)
        directory.log.append(writes)
        directory.close()
    return files


def test_a_restored_directory_is_intact():
    report = verify(started_from_backup(), PATH)
    assert report.verdict is DirectoryVerdict.INTACT
    assert [(f.name, f.problem) for f in report.files] == [("identity", None), ("initial", None)]
    assert RESTORED[-32:].hex() in report.files[1].content


def test_a_damaged_restored_state_is_repairable_only_if_the_server_has_a_log():
    for is_missing, is_used in product((True, False), repeat=2):
        files = started_from_backup(*([WriteDecided(1, Noop())] if is_used else []))
        if is_missing:
            files.remove(f"{PATH}/initial")
        else:
            files.flip(f"{PATH}/initial", 8 * 520)
        report = verify(files, PATH)
        assert report.verdict is (DirectoryVerdict.REPAIRABLE if is_used else DirectoryVerdict.REFUSED)
        assert report.first_problem.name == "initial"
        assert ("the other members have the state" if is_used else "restore it again") in report.meaning[0]


def test_an_interrupted_replacement_is_repairable_unless_the_new_identity_is_damaged():
    files = started_from_backup(WriteDecided(1, Noop()))
    decide_replacement(files, PATH, Identity(0xABC, 11, "n1", 5, joined=True))
    report = verify(files, PATH)
    assert report.verdict is DirectoryVerdict.REPAIRABLE
    assert "becomes that of the new cluster abc: the next start of a server finishes it" in report.meaning[0]
    files.flip(f"{PATH}/identity.next", 200)
    report = verify(files, PATH)
    assert (report.verdict, report.files[-1].problem) == (DirectoryVerdict.REFUSED, "it cannot be read")
