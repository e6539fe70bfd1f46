"""Writing the log: recovery, limits, new segments, and errors, which are final.

``accepted(slot)`` is a vote to write. ``open_log`` returns the log and the recovered state. ``replayed(writes)`` is
the state that these writes must give.
"""

import errno
from random import Random

import pytest

from paxos_rsm.errors import DiskFull, InvariantViolation, LogDamaged, LogIOError
from paxos_rsm.paxos.ready import (
    WriteCompacted,
    WriteDecidedThrough,
    WritePromise,
)
from paxos_rsm.paxos.types import Ballot
from paxos_rsm.slot_log.wal.files import RealFiles
from paxos_rsm.slot_log.wal.headers import RECORDS_START
from paxos_rsm.slot_log.wal.log_records import PAYLOAD_BYTES_MAX
from paxos_rsm.slot_log.wal.segments import SEGMENT_BYTES_MIN, SegmentLog
from paxos_rsm.testing.engine.memory import CrashMode
from tests.support.forms import for_each
from tests.unit.slot_log.datadir.helpers import LOG, accepted, disk, new_log, open_log, replayed


@pytest.mark.slow
def test_real_files(tmp_path):
    log, recovered = open_log(RealFiles(), str(tmp_path), create=True)
    assert recovered.is_empty
    writes = [accepted(slot, Random(slot).randbytes(5000)) for slot in range(1, 31)]
    for write in writes:
        log.append([write])
        log.sync()
    log.close()
    assert len(list(tmp_path.glob("*.log"))) > 5
    assert not list(tmp_path.glob("*.new"))

    _, recovered = open_log(RealFiles(), str(tmp_path))
    assert recovered == replayed(writes)


def test_a_missing_log_is_refused_and_not_created():
    files = disk()
    with pytest.raises(LogDamaged, match=r"missing from /log.*member replace NAME"):
        open_log(files)
    assert files.names(LOG) == []


def test_one_write_and_one_sync_a_group():
    files, log = new_log()
    log.append([accepted(1)])  # this write also fills the segment with zeros
    log.sync()
    before = files.counts.copy()
    log.append([accepted(slot) for slot in range(2, 50)])
    log.sync()
    log.sync()
    log.append([])
    log.sync()
    assert files.counts - before == {"pwrite": 1, "fdatasync": 1}


def test_a_group_may_span_segments_and_a_record_may_be_longer_than_one():
    files, log = new_log()
    writes = [
        *(accepted(slot, Random(slot).randbytes(3000)) for slot in range(1, 12)),
        accepted(12, Random(12).randbytes(100_000)),
        accepted(13),
    ]
    log.append(writes)
    log.sync()
    files.crash(Random(1), CrashMode.DROP)
    assert len(files.names(LOG)) > 5

    log, recovered = open_log(files)
    assert recovered == replayed(writes)
    log.append([accepted(14)])
    log.sync()
    assert open_log(files)[1] == replayed([*writes, accepted(14)])


def test_records_fill_a_segment_to_its_last_byte():
    """Tries every size around the end of a segment."""
    capacity = SEGMENT_BYTES_MIN - RECORDS_START
    segments = set()
    for length in range(capacity - 140, capacity - 40):
        files, log = new_log()
        writes = [accepted(1, b"x" * length), accepted(2, b"y" * length)]
        for write in writes:
            log.append([write])
            log.sync()
        log.close()
        segments.add(len(files.names(LOG)))
        assert open_log(files)[1] == replayed(writes)
    assert segments == {2, 3}, "at some length the first record no longer fits the first segment"


def test_bytes_on_disk_are_those_in_use_with_one_mark_however_often_it_is_closed():
    files, log = new_log()
    log.close()
    log, _ = open_log(files)
    empty = log.bytes_on_disk
    assert empty == RECORDS_START, "an empty log needs no mark"

    log.append([accepted(1, b"x" * 5000)])
    assert empty + 5000 < log.bytes_on_disk < empty + 5200
    log.append([accepted(2, b"x" * 5000)])
    assert log.bytes_on_disk > 2 * empty + 10_000

    log.close()
    closed = log.bytes_on_disk
    for _ in range(3):
        log, _ = open_log(files)
        assert log.bytes_on_disk == closed
        log.close()


def test_a_closed_log_is_closed():
    _, log = new_log()
    log.append([accepted(1)])
    log.close()
    log.close()
    with pytest.raises(LogIOError, match="closed"):
        log.append([accepted(2)])
    with pytest.raises(LogIOError, match="closed"):
        log.sync()


@pytest.mark.parametrize(
    "down", [WritePromise(Ballot(2, 6)), accepted(9, round_=1), WritePromise(Ballot(1, 8))]
)
def test_a_promise_never_goes_down(down):
    files, log = new_log()
    log.append([WritePromise(Ballot(2, 7))])
    with pytest.raises(InvariantViolation, match="rule 3"):
        log.append([accepted(1, round_=2), down])
    log.append([accepted(1, round_=2)])
    log.close()
    log, recovered = open_log(files)
    assert recovered == replayed([accepted(1, round_=2)]), "nothing of the refused group was written"
    with pytest.raises(InvariantViolation, match="rule 3"):
        log.append([down])


def test_an_entry_out_of_bounds_is_refused():
    _, log = new_log()
    with pytest.raises(InvariantViolation, match="bounded before"):
        log.append([accepted(1, bytes(PAYLOAD_BYTES_MAX))])
    log.append([accepted(1)])


def append_and_roll(log):
    """Appends a record so large that the log needs a new segment."""
    log.append([accepted(100, b"x" * SEGMENT_BYTES_MIN)])


@for_each(
    ("sync", "fdatasync", 1, SegmentLog.sync),
    ("write", "pwrite", 1, lambda log: log.append([accepted(100)])),
    ("sync of the full segment", "fdatasync", 1, append_and_roll),
    ("new segment", "create", 1, append_and_roll),
    ("its header", "pwrite", 1, append_and_roll),
    ("its sync", "fdatasync", 2, append_and_roll),
    ("its name", "rename", 1, append_and_roll),
    ("sync of its name", "sync_directory", 1, append_and_roll),
    ("seal", "pwrite", 2, append_and_roll),
    ("sync of the seal", "fdatasync", 3, append_and_roll),
    ("write to the new segment", "pwrite", 3, append_and_roll),
    ("mark of a clean stop", "pwrite", 1, SegmentLog.close),
    ("sync at a clean stop", "fdatasync", 1, SegmentLog.close),
)
def test_the_first_error_is_final(call, nth, step):
    for code, kind in ((errno.EIO, LogIOError), (errno.ENOSPC, DiskFull)):
        if code == errno.ENOSPC and step is SegmentLog.close and call == "pwrite":
            continue  # the mark may be missing
        files, log = new_log()
        log.append([accepted(1)])
        log.sync()
        log.append([accepted(2)])
        files.fail(call, nth, code)
        with pytest.raises(kind, match="log in /log"):
            step(log)
        before = files.counts.copy()
        for refused in ([accepted(101)], []):
            with pytest.raises(kind, match="takes no more"):
                log.append(refused)
        with pytest.raises(kind, match="takes no more"):
            log.sync()
        log.close()
        assert files.counts == before, "nothing reached the disk after the error"
        files.kill()
        files.crash(Random(1), CrashMode.DROP)
        assert open_log(files)[1].slots[1] == replayed([accepted(1)]).slots[1]


def test_a_full_disk_stops_the_log_until_space_is_freed():
    files, log = new_log()
    files.capacity_bytes = SEGMENT_BYTES_MIN + 1000
    log.append([accepted(1)])
    log.sync()
    longer = accepted(2, b"x" * SEGMENT_BYTES_MIN)
    for _ in range(2):  # restarting does not help before there is space
        with pytest.raises(DiskFull, match="free some space"):
            log.append([longer])
        log.close()
        files.kill()
        log, recovered = open_log(files)
        assert recovered == replayed([accepted(1)])
    files.capacity_bytes = None
    log.append([longer])
    log.sync()
    files.crash(Random(1), CrashMode.DROP)
    assert open_log(files)[1] == replayed([accepted(1), longer])


def wait_until_freed(files, log, checks):
    """Frees space at the given check. Returns a list that gets a copy of the disk at each check."""
    seen = []

    def wait():
        seen.append(files.clone())
        if len(seen) == checks:
            files.capacity_bytes = None
        return len(seen) <= checks

    log.wait_for_space = wait
    return seen


def test_a_full_disk_can_be_waited_out():
    files, log = new_log()
    files.capacity_bytes = SEGMENT_BYTES_MIN + 1000
    seen = wait_until_freed(files, log, 3)
    writes = [accepted(1), accepted(2, b"x" * SEGMENT_BYTES_MIN), accepted(3)]
    log.append(writes)
    assert len(seen) == 3
    assert len({disk.used_bytes for disk in seen}) == 1, "failed attempts leave no files"

    seen[0].crash(Random(1), CrashMode.DROP)
    assert open_log(seen[0])[1] == replayed([accepted(1)]), "earlier writes are durable while it waits"
    log.append([accepted(4)])
    log.sync()
    files.crash(Random(1), CrashMode.DROP)
    assert open_log(files)[1] == replayed([*writes, accepted(4)])


def test_a_log_that_is_to_be_compacted_waits_for_space_too():
    files, log = new_log()
    log.append([accepted(1), accepted(2, b"x" * SEGMENT_BYTES_MIN), WriteDecidedThrough(2)])
    files.capacity_bytes = files.used_bytes
    seen = wait_until_freed(files, log, 2)
    log.append([WriteCompacted(1)])
    assert len(seen) == 2
    files.crash(Random(1), CrashMode.DROP)
    assert open_log(files)[1].compacted_through == 1


@for_each(
    ("new segment", "create", 1),
    ("its header", "pwrite", 1),
    ("its sync", "fdatasync", 1),
    ("its name", "rename", 1),
    ("sync of its name", "sync_directory", 1),
    ("seal", "pwrite", 2),
    ("sync of the seal", "fdatasync", 2),
    ("write to the new segment", "pwrite", 3),
    ("zeros ahead", "pwrite", 4),
)
def test_a_file_system_that_copies_on_write_may_need_space_at_each_step(call, nth):
    files, log = new_log()
    checks = []
    log.wait_for_space = lambda: not checks.append(1)
    first, *others = writes = [accepted(1), accepted(2, b"x" * SEGMENT_BYTES_MIN), accepted(3)]
    log.append([first])
    log.sync()
    files.fail(call, nth, errno.ENOSPC)
    log.append(others)
    log.sync()
    assert len(checks) == 1

    files.crash(Random(1), CrashMode.DROP)
    assert open_log(files)[1] == replayed(writes)


def test_records_whose_sync_finds_no_space_may_be_lost():
    files, log = new_log()
    log.wait_for_space = lambda: True
    log.append([accepted(1)])
    files.fail("fdatasync", 1, errno.ENOSPC)
    with pytest.raises(DiskFull):
        log.sync()


def test_a_log_is_closed_without_its_mark_if_the_disk_is_full():
    files, log = new_log()
    log.append([accepted(1)])
    files.fail("pwrite", 1, errno.ENOSPC)
    log.close()
    files.kill()
    assert open_log(files)[1] == replayed([accepted(1)])


def test_an_interruption_is_final_too():
    files, log = new_log()
    files.power_off_after(0)
    with pytest.raises(Exception, match="the power went"):
        log.append([accepted(1)])
    with pytest.raises(LogIOError, match="cut short"):
        log.sync()


def test_an_error_while_opening_is_reported():
    for call in ("open", "read", "names", "pwrite", "fdatasync", "sync_directory"):
        files, log = new_log()
        log.append([accepted(1)])
        log.sync()
        log.append([accepted(2)])
        files.kill()
        files.fail(call, 1, errno.EIO)
        with pytest.raises(LogIOError, match=r"(reading|opening) the log in /log"):
            open_log(files)
        files.kill()
        assert len(open_log(files)[1].slots) == 2
