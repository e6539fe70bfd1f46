"""Another program deletes, moves or changes files of a data directory that is in use.

``directory.check()`` is the periodic check for lost files. The log calls ``wait_for_space`` while it is blocked,
and gives up if that returns False.
"""

import errno
import os
import shutil
from random import Random

import pytest

from paxos_rsm.errors import DirectoryLocked, DirectoryUnusable, LogDamaged, SnapshotDamaged
from paxos_rsm.paxos.ready import WriteCompacted, WriteDecided, WriteDecidedThrough, WritePromise
from paxos_rsm.paxos.types import Ballot, Batch
from paxos_rsm.slot_log.wal.files import RealFiles
from paxos_rsm.slot_log.wal.headers import RECORDS_START, segment_name
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles, PowerLost
from tests.unit.slot_log.datadir.helpers import (
    PATH,
    accepted,
    backup_bytes,
    opened,
    replayed,
    restored,
    snapshot_meta,
    spoil,
    take,
)

LOG = f"{PATH}/log"
BODY = Random(1).randbytes(3000)
VOTES = [
    *(accepted(slot, BODY) for slot in range(1, 9)),
    WriteDecidedThrough(6),
    WriteDecided(10, Batch(b"learned")),
    accepted(7, b"another", round_=2),
    WritePromise(Ballot(3, 7)),
]
COMPACTED = [*VOTES, WriteCompacted(1)]
NEXT = accepted(11, round_=3)
FIRST, OPEN = (f"{LOG}/{segment_name(sequence)}" for sequence in (1, 4))


def running(writes=COMPACTED, files=None, path=PATH):
    """Returns a disk, its directory with four segments, and the list of files that this reports as lost."""
    files = files or MemoryFiles()
    directory, lost = opened(files, path), []
    directory.on_lost = lost.extend
    directory.log.append(writes)
    directory.log.sync()
    return files, directory, lost


def after_power_failure(files, **changes):
    """Opens a copy of the disk that has lost all unsynced writes."""
    disk = files.clone()
    disk.crash(Random(1), CrashMode.DROP)
    return opened(disk, **changes)


def replace(files, path, data):
    """Replaces a file by a new one with this content."""
    files.delete(path)
    files.create(path, 0).pwrite(data, 0)


HARMS = {
    "open segment": lambda files: files.delete(OPEN),
    "older segment": lambda files: files.delete(FIRST),
    "start": lambda files: files.delete(f"{LOG}/start"),
    "log": lambda files: files.delete(LOG),
    "open segment replaced by its copy": lambda files: replace(files, OPEN, files.read(OPEN)),
}
OTHER_HARMS = {
    "identity": lambda files: files.delete(f"{PATH}/identity"),
    "lock": lambda files: files.delete(f"{PATH}/LOCK"),
    "directory": lambda files: files.delete(PATH),
    "log and identity": lambda files: [files.delete(each) for each in (LOG, f"{PATH}/identity")],
    "open segment truncated": lambda files: files.truncate(OPEN),
    "older segment truncated": lambda files: files.truncate(FIRST, RECORDS_START + 5000),
    "identity truncated": lambda files: files.truncate(f"{PATH}/identity"),
    "start truncated": lambda files: files.truncate(f"{LOG}/start", 9),
    "older segment replaced by another": lambda files: replace(files, FIRST, files.read(OPEN)),
}


def content(files):
    """Returns the content of all files, by path."""
    return {path: files.read(path) for path in files.paths(PATH)}


@pytest.mark.parametrize("harm", OTHER_HARMS)
def test_after_any_other_harm_the_log_waits_and_writes_nothing(harm):
    files, directory, lost = running()
    OTHER_HARMS[harm](files)
    before, answers = content(files), [False, True, True]
    directory.log.wait_for_space = answers.pop
    with pytest.raises(DirectoryUnusable):
        directory.check()

    directory.close()
    assert lost
    assert not answers
    assert PATH in directory.log.blocked_by
    assert content(files) == before


@pytest.mark.parametrize("first", [OPEN, LOG, f"{PATH}/snapshots"])
def test_a_program_that_is_emptying_the_directory_may_finish(first):
    files, directory, _ = running()
    take(directory.snapshots, 2)
    files.delete(first)
    directory.log.pause = lambda: [files.delete(f"{PATH}/{name}") for name in files.names(PATH)]
    with pytest.raises(DirectoryUnusable):
        directory.check()
    assert files.names(PATH) == []


@pytest.mark.parametrize("writes", [COMPACTED, VOTES], ids=["compacted", "whole"])
@pytest.mark.parametrize("harm", HARMS)
def test_a_check_rewrites_a_lost_log_and_record_numbers_continue(harm, writes):
    files, directory, lost = running(COMPACTED if "start" in harm else writes)
    before = directory.log.durable_record
    expected = replayed(COMPACTED if "start" in harm else writes)
    HARMS[harm](files)
    directory.check()
    assert lost

    found = after_power_failure(files)
    assert found.recovered == expected
    assert found.identity.incarnation == directory.identity.incarnation
    assert found.log.durable_record == directory.log.durable_record >= before
    with pytest.raises(DirectoryLocked):
        opened(files)

    lost.clear()
    directory.check()
    assert not lost


@pytest.mark.parametrize("harm", ["open segment", "log"])
def test_the_next_vote_rewrites_a_lost_log_without_a_check(harm):
    files, directory, _ = running()
    HARMS[harm](files)
    directory.log.append([NEXT])
    directory.log.sync()
    assert after_power_failure(files).recovered == replayed([*COMPACTED, NEXT])


def test_a_log_that_was_written_again_grows_is_compacted_and_is_written_again_after_a_restart():
    files, directory, _ = running(VOTES)
    files.delete(LOG)
    later = [*(accepted(slot, BODY, 3) for slot in range(9, 22) if slot != 10), WriteCompacted(5)]
    for write in later:
        directory.log.append([write])
    directory.close()
    directory = opened(files)
    files.delete(LOG)
    directory.check()
    assert after_power_failure(files).recovered == replayed([*VOTES, *later])


def test_its_own_compaction_is_no_loss_even_if_another_program_helps():
    files, directory, lost = running(VOTES)
    for slot in (4, 5, 6):
        take(directory.snapshots, slot)
    directory.log.append([WriteCompacted(6)])
    directory.check()
    files.delete(f"{LOG}/{segment_name(3)}")  # it waits for its removal
    for _ in range(3):
        directory.log.append([NEXT])
        directory.check()
    assert lost + directory.snapshots.forget_lost() == []


def test_votes_between_a_loss_and_the_next_check_are_saved_too():
    files, directory, _ = running()
    HARMS["open segment replaced by its copy"](files)
    directory.log.append([NEXT])
    directory.log.sync()
    directory.check()
    assert after_power_failure(files).recovered == replayed([*COMPACTED, NEXT])


def test_an_older_copy_written_over_the_open_segment_is_noticed_although_the_log_has_gone_on():
    files, directory, _ = running()
    copy = files.read(OPEN)
    directory.log.append([NEXT])
    directory.check()
    spoil(files, OPEN, 0, copy)
    directory.log.append([accepted(12, round_=3)])
    waits = []

    def delete_it_later():
        waits.append(directory.log.blocked_by)
        if len(waits) == 2:
            files.delete(OPEN)
        return True

    directory.log.wait_for_space = delete_it_later
    directory.check()
    assert ["overwritten" in each for each in waits] == [True, True]
    assert after_power_failure(files).recovered == replayed([*COMPACTED, NEXT, accepted(12, round_=3)])


@pytest.mark.slow
@pytest.mark.parametrize("mode", list(CrashMode))
@pytest.mark.parametrize("harm", ["open segment", "log", "open segment replaced by its copy"])
def test_a_power_failure_during_the_repair_never_leaves_a_server_that_has_forgotten(harm, mode):
    starts = []
    for changes in range(100):
        files, directory, _ = running()
        HARMS[harm](files)
        files.sync_directory(PATH if harm == "log" else LOG)
        if "copy" in harm:
            files.open(OPEN).fdatasync()
        files.power_off_after(changes)
        try:
            directory.check()
            break
        except PowerLost:
            files.crash(Random(changes), mode)
        try:
            starts.append(opened(files).recovered == replayed(COMPACTED))
        except LogDamaged:
            starts.append(None)
    assert False not in starts
    assert starts[-2:] == [True] * 2, "the log is whole as soon as `start` names the new segment"
    assert "copy" not in harm or all(starts), "a log that was whole stays whole"


def test_a_slot_that_was_unreadable_does_not_become_empty():
    files, directory, _ = running(VOTES)
    directory.close()
    files.flip(FIRST, 8 * (RECORDS_START + 500))
    directory = opened(files, repair=True)
    files.delete(LOG)
    directory.check()
    found = after_power_failure(files, repair=True).recovered
    assert (found.unreadable, found) == ({1}, directory.recovered)


def test_a_full_disk_and_a_directory_that_cannot_be_made_are_waited_for():
    files, directory, _ = running()
    files.delete(LOG)
    files.capacity_bytes = 2000
    for nth in range(1, 3):
        files.fail("mkdir", nth, errno.EACCES)
    waits = []

    def wait():
        waits.append(directory.log.blocked_by)
        files.capacity_bytes *= 4 if len(waits) > 2 else 1
        return True

    directory.log.wait_for_space = wait
    directory.check()
    assert [each.rpartition(": ")[2] for each in waits] == 2 * ["Permission denied"] + 2 * [
        "No space left on device"
    ]
    assert not directory.log.blocked_by
    assert after_power_failure(files).recovered == replayed(COMPACTED)


def test_segments_that_are_deleted_to_free_a_full_disk_are_noticed_while_the_log_waits():
    files, directory, lost = running()
    files.capacity_bytes = files.used_bytes

    def wait():
        files.delete(OPEN)
        if lost:
            files.capacity_bytes = None
        else:
            files.capacity_bytes = files.used_bytes
        return True

    directory.log.wait_for_space = wait
    large = accepted(11, BODY * 3, round_=3)
    directory.log.append([large])
    assert after_power_failure(files).recovered == replayed([*COMPACTED, large])


def test_a_lack_of_descriptors_is_no_loss():
    files, directory, lost = running()
    for call in ("open", "read"):
        files.fail(call, 1, errno.EMFILE)
    directory.check()
    assert not lost


def test_the_initial_state_is_reported_once():
    files = MemoryFiles()
    restored(files, backup_bytes([b"state"]))
    _, directory, lost = running(VOTES, files)
    files.delete(f"{PATH}/initial")
    directory.check()
    directory.check()
    assert lost == [f"{PATH}/initial"]


class TestSnapshots:
    @pytest.mark.parametrize("harm", [MemoryFiles.delete, MemoryFiles.truncate])
    def test_a_lost_snapshot_is_forgotten(self, harm):
        files, directory, _ = running()
        older, newer = (take(directory.snapshots, slot) for slot in (2, 3))
        harm(files, newer.path)
        assert directory.snapshots.forget_lost() == [newer.path]
        assert directory.snapshots.infos() == [older]

    def test_one_that_is_deleted_while_it_is_written_fails_and_the_next_makes_the_directory(self):
        files, directory, _ = running()
        for slot in (1, 2):
            take(directory.snapshots, slot)
        writer = directory.snapshots.begin(snapshot_meta(3))
        files.delete(f"{PATH}/snapshots")
        with pytest.raises(SnapshotDamaged, match="another program has deleted"):
            writer.finish()
        info = take(directory.snapshots, 4)
        assert after_power_failure(files).snapshots.newest() == info


def tree(path):
    """Returns the content of all files below a path."""
    return {each: each.is_file() and each.read_bytes() for each in path.rglob("*")}


def unmount(path):
    """Hides a directory behind an empty one. Returns the function that brings it back."""
    away = path.rename(f"{path}.away")
    path.mkdir()
    return lambda: away.rename(path)


def move(path):
    """Moves a directory away. Returns the function that brings it back."""
    away = path.rename(f"{path}.away")
    return lambda: away.rename(path)


def swap_for_a_copy(path):
    """Replaces a directory by its copy. Returns the function that brings it back."""
    away = path.rename(f"{path}.away")
    shutil.copytree(away, path)
    return lambda: (shutil.rmtree(path), away.rename(path))


class TestRealFiles:
    @pytest.fixture
    def directory(self, tmp_path):
        directory = running(files=RealFiles(), path=tmp_path / "above/n1")[1]
        yield directory
        directory.close()

    def recovered(self, directory, path=None):
        """Closes the directory, and returns what the next start recovers."""
        directory.close()
        again = opened(RealFiles(), path or directory.path)
        again.close()
        return again.recovered

    @pytest.mark.parametrize("part", ["above", "above/n1", "above/n1/log"])
    @pytest.mark.parametrize("take_away", [move, unmount, swap_for_a_copy])
    def test_the_log_continues_when_its_directory_is_back(self, tmp_path, directory, take_away, part):
        bring_back = take_away(tmp_path / part)
        before, seen = tree(tmp_path), []

        def wait():
            seen.append(tree(tmp_path))
            bring_back()
            return True

        directory.log.wait_for_space = wait
        directory.check()
        assert seen == [before]
        assert not directory.log.blocked_by
        directory.log.append([NEXT])
        assert self.recovered(directory) == replayed([*COMPACTED, NEXT])

    @pytest.mark.parametrize(
        "writes", [[NEXT], [WriteCompacted(5)], [accepted(11, BODY * 6, 3), accepted(12, round_=3)]]
    )
    @pytest.mark.parametrize("take_away", [move, unmount])
    def test_a_group_waits_for_the_directory(self, tmp_path, directory, take_away, writes):
        bring_back = take_away(tmp_path / "above/n1")
        directory.log.wait_for_space = lambda: bool(bring_back())
        directory.log.append(writes)
        assert self.recovered(directory) == replayed([*COMPACTED, *writes])

    def test_a_server_starts_on_a_directory_that_was_moved_before_the_stop(self, tmp_path, directory):
        move(tmp_path / "above")
        with pytest.raises(DirectoryUnusable, match="moved"):
            directory.log.append([NEXT])
        assert self.recovered(directory, tmp_path / "above.away/n1") == replayed(COMPACTED)
        assert not (tmp_path / "above").exists()

    @pytest.mark.parametrize("take_away", [unmount, swap_for_a_copy])
    def test_nothing_is_written_to_another_directory_before_the_next_check(
        self, tmp_path, directory, take_away
    ):
        path = tmp_path / "above/n1"
        take_away(path)
        before = tree(path)
        with pytest.raises(SnapshotDamaged):
            take(directory.snapshots, 2)
        with pytest.raises(DirectoryUnusable):
            directory.mark_refused("it is a copy")
        with pytest.raises(DirectoryUnusable):
            directory.log.append([WriteCompacted(5)])
        assert tree(path) == before

    def test_files_that_keep_their_content_are_not_lost(self, tmp_path, directory):
        path, lost = tmp_path / "above/n1", []
        directory.on_lost = lost.extend
        shutil.copytree(path, tmp_path / "backup", copy_function=os.link)
        for each in path.rglob("*"):
            os.utime(each)
            each.chmod(0o750)
        path.symlink_to(path.rename(tmp_path / "elsewhere"))
        directory.check()
        directory.log.append([NEXT])
        assert not lost

    @pytest.mark.parametrize("has_hard_links", [False, True])
    def test_deleted_segments_are_written_again(self, tmp_path, directory, has_hard_links):
        if has_hard_links:
            shutil.copytree(directory.path, tmp_path / "backup", copy_function=os.link)
        for each in tmp_path.glob("above/n1/log/*.log"):
            each.unlink()
        directory.log.append([NEXT])
        assert self.recovered(directory) == replayed([*COMPACTED, NEXT])
