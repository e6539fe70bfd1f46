"""The file ``results`` returns a record as it was written, or none."""

import errno
from random import Random

import pytest

from paxos_rsm.slot_log.datadir import results_file
from paxos_rsm.slot_log.datadir.results_file import RECORDS, ResultRecord, ResultsFile, Weight
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles

PATH = "/data/results"
WRITTEN = {slot: ResultRecord(slot * 7919, Weight.GIVEN, slot * 31) for slot in range(1, 70)}
ALL = range(1, 100)


def opened(files, incarnation=1):
    return ResultsFile(files, "/data", incarnation)


@pytest.fixture
def files():
    files = MemoryFiles()
    files.mkdir("/data")
    files.sync_directory("/")
    file = opened(files)
    assert file.was_deleted
    for slot, record in WRITTEN.items():
        file.write(slot, record)
    return files


def test_records_outlast_the_process_without_a_sync(files):
    files.kill()
    assert opened(files).read_all(ALL) == WRITTEN
    assert not files.counts["fdatasync"]


@pytest.mark.parametrize("mode", CrashMode)
def test_a_power_failure_leaves_the_file_and_no_wrong_record(files, mode):
    for seed in range(20):
        disk = files.clone()
        disk.crash(Random(seed), mode)
        file = opened(disk)
        assert not file.was_deleted
        assert file.read_all(ALL).items() <= WRITTEN.items()


def test_a_flipped_bit_voids_only_its_record(files):
    for bit in range(8 * 32, 8 * 48):
        files.flip(PATH, bit)
        assert opened(files).read_all(ALL) == {slot: WRITTEN[slot] for slot in range(2, 70)}
        files.flip(PATH, bit)


def test_a_full_disk_tears_one_record_and_warns(files, caplog):
    file = opened(files)
    files.fail("pwrite", 1, errno.ENOSPC)
    for slot in 5, 6:
        file.write(slot, ResultRecord(1, Weight.LATE))
    assert (file.read(5), file.read(6)) == (None, ResultRecord(1, Weight.LATE))
    assert "would not be checked" in caplog.text


def test_the_file_is_created_once_there_is_space(files):
    files.delete(PATH)
    files.fail("create", 1, errno.ENOSPC)
    file = opened(files)
    file.write(1, WRITTEN[1])
    file.write(2, WRITTEN[2])
    assert opened(files).read_all(ALL) == {2: WRITTEN[2]}


def test_the_ring_wraps_and_forgets_the_earlier_round(files):
    file = opened(files)
    later = dict.fromkeys(range(RECORDS - 1, RECORDS + 2), ResultRecord(1, Weight.GIVEN))
    for slot, record in later.items():
        file.write(slot, record)
    assert file.read_all(range(RECORDS - 5, RECORDS + 5)) == later
    assert (file.read(1), file.read(2)) == (None, WRITTEN[2])


def test_the_records_of_another_member_do_not_count(files):
    assert not opened(files, incarnation=2).read_all(ALL)


def test_another_implementation_of_protobuf_discards_the_records(files, monkeypatch, caplog):
    monkeypatch.setattr(results_file, "HEADER", b"results1 other  ")
    file = opened(files)
    assert not file.was_deleted
    assert not file.read_all(ALL)
    assert "unchecked" in caplog.text
