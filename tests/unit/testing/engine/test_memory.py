"""The disk in memory loses, tears and flips data. Tests with a fault that never happens would prove nothing."""

import errno
from random import Random

import pytest

from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles
from tests.support.unsynced import crash_keeping, unsynced_bytes

SIZE = 4096
OLD, NEW = b"o" * SIZE, b"n" * SIZE


def half_written(size=SIZE):
    """Returns a durable file of o's, partly overwritten with n's that were not synced."""
    files = MemoryFiles()
    file = files.create("/a", size)
    file.pwrite(OLD[:size], 0)
    file.fdatasync()
    files.sync_directory("/")
    file.pwrite(NEW[:size], 0)
    return files, file


def after_crashes(mode, seeds=200):
    """Returns all contents that the half-written file has after a crash in this mode, over many seeds."""
    files, _ = half_written()
    outcomes = set()
    for seed in range(seeds):
        clone = files.clone()
        clone.crash(Random(seed), mode)
        outcomes.add(clone.read("/a"))
    return outcomes


def test_unsynced_bytes_are_readable_but_only_synced_bytes_survive_every_crash():
    files, file = half_written()
    assert files.read("/a") == NEW
    assert unsynced_bytes(files, "/a") == SIZE
    assert after_crashes(CrashMode.DROP) == {OLD}
    assert after_crashes(CrashMode.KEEP) == {NEW}
    file.fdatasync()
    assert unsynced_bytes(files, "/a") == 0
    for mode in CrashMode:
        copy = files.clone()
        copy.crash(Random(1), mode)
        assert copy.read("/a") == NEW, "synced bytes survive everything"


def test_a_tear_keeps_a_prefix_cut_at_any_byte():
    outcomes = after_crashes(CrashMode.TEAR)
    cuts = {outcome.count(b"n") for outcome in outcomes}
    assert all(outcome == NEW[: outcome.count(b"n")] + OLD[outcome.count(b"n") :] for outcome in outcomes)
    assert len(cuts) > 100
    assert any(cut % 512 for cut in cuts)


def test_a_scatter_keeps_any_subset_of_the_512_byte_sectors():
    outcomes = after_crashes(CrashMode.SCATTER)
    kept = set()
    for outcome in outcomes:
        sectors = [outcome[at : at + 512] for at in range(0, SIZE, 512)]
        assert all(sector in (OLD[:512], NEW[:512]) for sector in sectors)
        kept.add("".join(chr(sector[0]) for sector in sectors))
    assert len(kept) > 50
    assert any("on" in each for each in kept), "a later sector without an earlier one"


def test_mixed_mode_has_many_outcomes_and_is_repeatable():
    outcomes = after_crashes(CrashMode.MIXED)
    assert {OLD, NEW} <= outcomes
    assert len(outcomes) > 50
    assert after_crashes(CrashMode.MIXED) == outcomes


def test_crash_keeping_keeps_a_chosen_prefix_or_chosen_sectors():
    for keep in (0, 1, 700, SIZE):
        files, _ = half_written()
        crash_keeping(files, "/a", keep)
        assert files.read("/a") == NEW[:keep] + OLD[keep:]
    files, file = half_written()
    file.pwrite(b"x" * 600, 1000)
    crash_keeping(files, "/a", lambda sector: sector in (0, 2))
    assert files.read("/a") == NEW[:512] + OLD[512:1024] + b"x" * 512 + OLD[1536:]


def test_the_size_of_an_unsynced_file_may_be_lost():
    files = MemoryFiles()
    files.create("/a", 1000)
    files.sync_directory("/")
    copy = files.clone()
    files.crash(Random(1), CrashMode.DROP)
    assert files.read("/a") == b""
    copy.crash(Random(1), CrashMode.KEEP)
    assert copy.read("/a") == bytes(1000)


def test_names_are_lost_without_a_sync_of_their_directory():
    files = MemoryFiles()
    for name in ("kept", "removed", "renamed"):
        files.create(f"/{name}", 1).fdatasync()
    files.sync_directory("/")
    files.create("/created", 1).fdatasync()
    files.remove("/removed")
    files.rename("/renamed", "/other")
    assert files.names("/") == ["created", "kept", "other"]
    seen = set()
    for seed in range(100):
        clone = files.clone()
        clone.crash(Random(seed), CrashMode.SCATTER)
        seen.add(tuple(clone.names("/")))
    assert len(seen) == 8, "any of the three may be lost"
    copy = files.clone()
    files.crash(Random(1), CrashMode.DROP)
    assert files.names("/") == ["kept", "removed", "renamed"]
    copy.sync_directory("/")
    copy.crash(Random(1), CrashMode.DROP)
    assert copy.names("/") == ["created", "kept", "other"]


def test_a_lost_directory_takes_its_files_with_it():
    files = MemoryFiles()
    files.mkdir("/d")
    files.create("/d/a", 1)
    files.sync_directory("/d")
    files.crash(Random(1), CrashMode.DROP)
    assert files.names("/") == []
    with pytest.raises(FileNotFoundError):
        files.read("/d/a")


def test_a_kill_invalidates_handles_and_locks_but_keeps_unsynced_data():
    files, file = half_written()
    lock = files.lock("/LOCK", b"1")
    files.kill()
    for act in (lambda: file.pwrite(b"x", 0), file.fdatasync, lambda: file.pread(1, 0)):
        with pytest.raises(OSError, match="Bad file descriptor"):
            act()
    assert files.read("/a") == NEW, "the page cache outlives the process"
    assert unsynced_bytes(files, "/a") == SIZE
    second = files.lock("/LOCK", b"2")
    lock.close()  # of the killed process
    with pytest.raises(BlockingIOError):
        files.lock("/LOCK", b"3")
    second.close()
    file = files.open("/a")
    file.close()
    with pytest.raises(OSError, match="Bad file descriptor"):
        file.pwrite(b"x", 0)


def test_a_flipped_bit_is_flipped_permanently():
    files, file = half_written()
    file.fdatasync()
    files.flip("/a", 8 * 100 + 3)  # bit 3 of byte 100
    expected = NEW[:100] + bytes([NEW[100] ^ 8]) + NEW[101:]
    assert files.read("/a") == expected
    files.crash(Random(1), CrashMode.DROP)
    assert files.read("/a") == expected


def test_data_of_a_failed_sync_stays_readable_but_is_lost_in_a_crash():
    files, file = half_written()
    files.fail("fdatasync", 2, errno.EIO)  # the second sync from now fails
    file.fdatasync()
    file.pwrite(OLD, 0)
    with pytest.raises(OSError, match="Input/output"):
        file.fdatasync()
    file.fdatasync()
    assert files.read("/a") == OLD
    files.crash(Random(1), CrashMode.KEEP)
    assert files.read("/a") == NEW


def test_a_failed_write_leaves_half():
    files, file = half_written()
    files.fail("pwrite", 1, errno.ENOSPC)
    with pytest.raises(OSError, match="No space"):
        file.pwrite(b"xxxx", 0)
    assert files.read("/a") == b"xx" + NEW[2:]
