"""Snapshot files: creation, reading, transfer and removal, with crashes and damage at each step.

``take(store, slot)`` writes a snapshot with the slices ``state(slot)``. ``snapshot_bytes(slot)`` is such a file.
"""

import errno
from itertools import product
from random import Random

import pytest

from paxos_rsm.errors import DiskFull, InvariantViolation, LogIOError, SnapshotDamaged
from paxos_rsm.slot_log.datadir import snapshot_files
from paxos_rsm.slot_log.datadir.snapshot_files import SnapshotStore, snapshot_slot
from paxos_rsm.slot_log.wal.files import RealFiles
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles
from tests.support.forms import short_or_long
from tests.support.unsynced import unsynced_bytes
from tests.unit.slot_log.datadir.helpers import snapshot_bytes, snapshot_meta, state, take

DIRECTORY = "/snapshots"


def path_of(slot):
    """Returns the path of the snapshot of this slot."""
    return f"{DIRECTORY}/{slot:019d}.snapshot"


def opened(files):
    """Opens the snapshot store, as a starting server does."""
    return SnapshotStore.open(files, DIRECTORY)


def content(store, slot):
    """Returns the slices of the snapshot of this slot."""
    meta, slices = store.read(slot)
    assert meta == snapshot_meta(slot)
    return list(slices)


# ---- taking and reading --------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("is_real", [True, False])
def test_a_snapshot_round_trips_also_after_reopening(is_real, tmp_path):
    files = RealFiles() if is_real else MemoryFiles()
    directory = f"{tmp_path}/snapshots" if is_real else DIRECTORY
    store = SnapshotStore.open(files, directory)
    assert store.newest() is None

    slices = [*state(40), Random(1).randbytes(3 << 20)]
    info = take(store, 40, slices)
    assert store.newest() == info
    assert (info.slot, info.meta) == (40, snapshot_meta(40))

    for each in (store, SnapshotStore.open(files, directory)):
        assert each.infos() == [info]
        meta, read = each.read(40)
        assert (meta, list(read)) == (snapshot_meta(40), slices)
        whole = files.read(info.path)
        assert info.bytes == len(whole)
        assert each.read_range(40, 10, 90) == whole[10:100]
        assert each.read_range(40, len(whole), 90) == b""


def test_only_the_newest_two_snapshots_are_kept_even_if_a_crash_restores_an_older_one():
    files = MemoryFiles()
    store = opened(files)
    for slot in (10, 20, 30, 40):
        take(store, slot)
    assert [info.slot for info in store.infos()] == [30, 40]
    assert files.paths(DIRECTORY) == [path_of(30), path_of(40)]
    assert store.read_range(20, 0, 10) is None
    with pytest.raises(SnapshotDamaged, match="is missing"):
        store.read(20)

    files.crash(Random(1), CrashMode.DROP)
    assert len(files.paths(DIRECTORY)) == 3, "the power failure has brought no snapshot back"
    store = opened(files)
    assert [info.slot for info in store.infos()] == [30, 40]
    assert content(store, 40) == state(40), "a finished snapshot is durable"
    assert len(files.paths(DIRECTORY)) == 2


def test_a_second_snapshot_of_a_slot_replaces_the_first():
    store = opened(MemoryFiles())
    take(store, 10)
    take(store, 10, [b"other"])
    assert len(store.infos()) == 1
    assert content(store, 10) == [b"other"]


def test_a_snapshot_that_is_pruned_during_a_read_is_read_to_its_end(tmp_path):
    store = SnapshotStore.open(RealFiles(), f"{tmp_path}/snapshots")
    take(store, 10)
    _, slices = store.read(10)
    first = next(slices)
    for slot in (20, 30):
        take(store, slot)
    assert [first, *slices] == state(10)


def test_an_aborted_snapshot_leaves_no_file():
    files = MemoryFiles()
    store = opened(files)
    writer = store.begin(snapshot_meta(10))
    writer.write(b"x")
    writer.abort()
    writer.abort()
    assert files.paths(DIRECTORY) == []
    with pytest.raises(InvariantViolation, match="after its end"):
        writer.write(b"y")

    writer = store.begin(snapshot_meta(10))
    writer.finish()
    writer.abort()
    assert content(store, 10) == []


def test_a_long_snapshot_is_synced_as_it_grows(monkeypatch):
    monkeypatch.setattr(snapshot_files, "_WRITE_BYTES", 1_000)
    monkeypatch.setattr(snapshot_files, "_SYNC_BYTES", 10_000)
    files = MemoryFiles()
    writer = opened(files).begin(snapshot_meta(10))
    for _ in range(100):
        writer.write(bytes(1_000))
        assert sum(unsynced_bytes(files, path) for path in files.paths(DIRECTORY)) < 11_500
    assert files.counts["fdatasync"] >= 9
    writer.finish()


def test_a_write_error_is_raised_and_keeps_the_previous_snapshot():
    kinds = {errno.EIO: LogIOError, errno.ENOSPC: DiskFull}
    for call, code in product(("create", "pwrite", "fdatasync", "rename", "sync_directory"), kinds):
        files = MemoryFiles()
        store = opened(files)
        take(store, 10)
        files.fail(call, 1, code)
        with pytest.raises(kinds[code], match=r"snapshots/0000000000000000020\.snapshot") as caught:
            take(store, 20)
        assert "stopped voting" not in str(caught.value), "no vote depends on a snapshot"
        if call != "sync_directory":
            assert files.paths(DIRECTORY) == [path_of(10)], call
        assert content(store, 10) == state(10)
        take(store, 30)
        files.crash(Random(1), CrashMode.DROP)
        assert content(opened(files), 30) == state(30)


# ---- damage --------------------------------------------------------------------------------------------------


def test_a_damaged_snapshot_is_set_aside_and_the_previous_one_is_the_newest():
    files = MemoryFiles()
    store = opened(files)
    for slot in (10, 20):
        take(store, slot)
    assert store.mark_damaged(20) == f"{path_of(20)}.damaged"
    assert store.mark_damaged(20) is None
    for each in (store, opened(files)):
        assert each.newest().slot == 10
    assert store.mark_damaged(10) == f"{path_of(10)}.damaged"
    assert files.names(DIRECTORY) == [f"{path_of(10)}.damaged".split("/")[-1]], "only the last one is kept"


def test_a_truncated_snapshot_is_set_aside_at_the_start():
    for size in (0, 10, 100, -1):
        files = MemoryFiles()
        path = take(opened(files), 10).path
        data = files.read(path)[:size]
        files.create(path, 0).pwrite(data, 0)
        store = opened(files)
        assert store.newest() is None
        assert len(store.damaged) == 1
        assert files.paths(DIRECTORY) == [f"{path}.damaged"]


def test_a_snapshot_under_the_name_of_another_slot_is_set_aside():
    files = MemoryFiles()
    files.rename(take(opened(files), 10).path, path_of(11))
    assert opened(files).newest() is None


def test_a_snapshot_that_was_replaced_by_another_slots_file_is_not_read():
    files = MemoryFiles()
    store = opened(files)
    take(store, 10)
    take(store, 20)
    files.rename(path_of(10), path_of(20))
    with pytest.raises(SnapshotDamaged, match="it is that of slot 10"):
        store.read(20)


def test_unrelated_files_are_left_alone():
    files = MemoryFiles()
    take(opened(files), 10)
    files.create(f"{DIRECTORY}/notes.txt", 10)
    assert [info.slot for info in opened(files).infos()] == [10]
    assert "notes.txt" in files.names(DIRECTORY)


def test_only_well_formed_file_names_have_a_slot():
    slots = {
        f"{7:019d}.snapshot": 7,
        f"{2**63 - 1}.snapshot": 2**63 - 1,
        "7.snapshot": None,
        f"{7:019d}.snapshot.new": None,
        f"{7:019d}": None,
        "²".rjust(19, "0") + ".snapshot": None,
    }
    assert {name: snapshot_slot(name) for name in slots} == slots


# ---- fetching ------------------------------------------------------------------------------------------------


def fetched(store, slot, data):
    """Fetches a snapshot in one part."""
    fetch = store.fetch(slot, len(data))
    fetch.write(0, data)
    return fetch.finish()


def test_only_an_interrupted_fetch_with_valid_data_is_partial():
    store, data = opened(MemoryFiles()), snapshot_bytes(40)
    assert store.partial() is None
    fetch = store.fetch(40, len(data))
    fetch.write(0, data[:10])
    fetch.close()
    assert store.partial() is None  # the partial file has no valid data

    fetch = store.fetch(40, len(data))
    fetch.write(0, data)
    fetch.finish()
    assert store.partial() is None


def test_bytes_that_are_not_the_next_are_not_written():
    store, data = opened(MemoryFiles()), snapshot_bytes(40)
    fetch = store.fetch(40, len(data))
    assert fetch.write(0, data[:100])
    assert not fetch.write(0, data[:100])
    assert not fetch.write(101, data[101:])
    assert not fetch.write(100, data[100:] + b"x")
    assert fetch.offset == 100
    assert fetch.write(100, data[100:])
    fetch.finish()


def test_a_fetch_goes_on_after_its_last_whole_chunk():
    files = MemoryFiles()
    data = snapshot_bytes(40)
    fetch = opened(files).fetch(40, len(data))
    fetch.write(0, data[: len(data) // 2])
    fetch.close()
    files.kill()
    store = opened(files)
    partial = store.partial()
    fetch = store.fetch(40, len(data))
    assert partial == (40, len(data), fetch.offset)
    assert len(data) // 4 < fetch.offset <= len(data) // 2

    fetch.write(fetch.offset, data[fetch.offset :])
    fetch.finish()


def test_a_fetch_of_another_snapshot_starts_at_zero_and_deletes_the_old_part():
    files = MemoryFiles()
    data, store = snapshot_bytes(40), opened(files)
    fetch = store.fetch(40, len(data))
    fetch.write(0, data)
    fetch.close()
    assert store.fetch(40, len(data) + 1).offset == 0
    assert store.fetch(41, len(data)).offset == 0
    assert len(files.paths(DIRECTORY)) == 1


def test_a_flipped_bit_in_what_was_sent_is_found():
    data = snapshot_bytes(40)
    for byte in range(0, len(data), short_or_long(31, 1)):
        files = MemoryFiles()
        store = opened(files)
        take(store, 10)
        damaged = bytearray(data)
        damaged[byte] ^= 1 << byte % 8
        fetch = store.fetch(40, len(data))
        assert fetch.write(0, bytes(damaged))
        with pytest.raises(SnapshotDamaged):
            fetch.finish()
        assert files.paths(DIRECTORY) == [path_of(10)], "the damaged snapshot is removed"


def large_snapshot():
    """Returns the slices and the bytes of a snapshot with several full chunks."""
    slices, files = [Random(number).randbytes(300_000) for number in range(6)], MemoryFiles()
    return slices, files.read(take(opened(files), 40, slices).path)


def fetch_in_parts(store, data):
    """Writes ``data`` as a fetch of slot 40, and returns the unfinished fetch."""
    fetch = store.fetch(40, len(data))
    for offset in range(0, len(data), 100_000):
        assert fetch.write(offset, data[offset : offset + 100_000])
    return fetch


def test_a_fetch_is_checked_while_it_arrives():
    (slices, data), store = large_snapshot(), opened(MemoryFiles())
    fetch = fetch_in_parts(store, data)
    assert len(data) - fetch._scan.offset < 300_000
    fetch.finish()
    assert list(store.read(40, was_checked=True)[1]) == slices


@pytest.mark.slow
@pytest.mark.parametrize("byte", [20, 1_000, 1_000_000, -1_000, -1])
def test_a_flipped_bit_in_a_large_snapshot_is_found_in_a_fetch_and_after_it(byte):
    data, files = bytearray(large_snapshot()[1]), MemoryFiles()
    store = opened(files)
    fetch_in_parts(store, bytes(data)).finish()
    data[byte] ^= 1
    files.open(path_of(40)).pwrite(bytes(data), 0)
    with pytest.raises(SnapshotDamaged):
        list(store.read(40, was_checked=True)[1])
    fetch = fetch_in_parts(opened(MemoryFiles()), bytes(data))
    with pytest.raises(SnapshotDamaged):
        fetch.finish()


def test_a_fetch_that_is_not_whole_or_has_another_slot_is_not_finished():
    whole, other = snapshot_bytes(40), snapshot_bytes(41)
    for data, said in ((whole[:-1], "a chunk does not match its checksum"), (other, "it is that of slot 41")):
        fetch = opened(MemoryFiles()).fetch(40, len(whole))
        fetch.write(0, data)
        with pytest.raises(SnapshotDamaged, match=said):
            fetch.finish()


def test_an_error_while_fetching_leaves_nothing_of_it():
    """After a failed sync, the readable bytes may not be on the disk."""
    for call in ("create", "pwrite", "fdatasync", "rename"):
        files = MemoryFiles()
        data, store = snapshot_bytes(40), opened(files)
        take(store, 10)
        files.fail(call, 1, errno.EIO)
        with pytest.raises(LogIOError, match="fetching the snapshot"):
            fetched(store, 40, data)
        assert files.paths(DIRECTORY) == [path_of(10)], call


def test_no_space_is_found_out_before_anything_is_sent():
    files = MemoryFiles(capacity_bytes=1_000)
    with pytest.raises(DiskFull):
        opened(files).fetch(40, 2_000)
    assert files.paths(DIRECTORY) == []


def test_an_aborted_fetch_leaves_no_file_and_takes_no_more_data():
    files = MemoryFiles()
    fetch = opened(files).fetch(40, 1_000)
    fetch.abort()
    fetch.abort()
    assert files.paths(DIRECTORY) == []
    with pytest.raises(InvariantViolation):
        fetch.write(0, b"x")
