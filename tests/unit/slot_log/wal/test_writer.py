"""Group commit: durable batches are reported in order, and no report follows the first error.

``thread.submit(number, writes)`` queues a batch. ``reports.durable`` gets the last batch number of each group.

``accepted(slot)`` is a vote to write. ``open_log`` returns the log and the recovered state. ``replayed(writes)`` is
the state that these writes must give.
"""

import errno
import threading
from random import Random

import pytest

from paxos_rsm.errors import DiskFull, InvariantViolation, LogIOError
from paxos_rsm.paxos.ready import WriteDecidedThrough, WritePromise
from paxos_rsm.paxos.types import Ballot
from paxos_rsm.slot_log.wal import writer
from paxos_rsm.slot_log.wal.segments import SEGMENT_BYTES_MIN
from paxos_rsm.slot_log.wal.writer import StorageThread
from paxos_rsm.testing.engine.memory import CrashMode
from tests.unit.slot_log.datadir.helpers import accepted, new_log, open_log, replayed

WAIT_S = 60


class GatedLog:
    """A log whose syncs wait until the test lets them pass. It records all calls."""

    def __init__(self):
        self.calls = []
        self.in_sync = threading.Semaphore(0)
        self.may_sync = threading.Semaphore(0)
        self.threads = set()
        self.bytes_on_disk = 0
        self.wait_for_space = lambda: False

    def append(self, writes):
        self.threads.add(threading.get_ident())
        slots = [write.slot for write in writes if not isinstance(write, WritePromise)]
        self.calls.append(f"append {slots}")

    def sync(self):
        self.in_sync.release()
        if not self.may_sync.acquire(timeout=WAIT_S):
            raise TimeoutError("the test did not let the sync through")
        self.calls.append("sync")

    def close(self):
        self.calls.append("close")


class Reports:
    """The reports of a storage thread, in order."""

    def __init__(self):
        self.durable = []
        self.failures = []
        self.failed = threading.Event()

    def on_failure(self, error):
        self.failures.append(error)
        self.failed.set()


def gated():
    """Returns a GatedLog, the reports, and a storage thread that writes to this log."""
    log, reports = GatedLog(), Reports()
    return log, reports, StorageThread(log, reports.durable.append, reports.on_failure)


def test_batches_submitted_during_a_sync_form_one_group():
    log, reports, thread = gated()
    thread.submit(1, [accepted(1)])
    assert log.in_sync.acquire(timeout=WAIT_S)

    for number in (2, 3, 4):
        thread.submit(number, [accepted(number)])
    log.may_sync.release()
    assert log.in_sync.acquire(timeout=WAIT_S)
    assert reports.durable == [1], "nothing is durable before its own sync"

    log.may_sync.release()
    thread.close()
    assert reports.durable == [1, 4]
    assert log.calls == ["append [1]", "sync", "append [2, 3, 4]", "sync", "close"]
    assert not reports.failures


def test_batches_without_the_sync_flag_force_no_sync():
    log, reports, thread = gated()
    thread.submit(1, [WriteDecidedThrough(7)], sync=False)
    thread.submit(2, [WriteDecidedThrough(8)], sync=False)
    thread.close()
    assert reports.durable[-1] == 2
    assert "sync" not in log.calls


def test_one_batch_that_needs_a_sync_is_enough():
    log, reports, thread = gated()
    thread.submit(1, [accepted(1)])
    assert log.in_sync.acquire(timeout=WAIT_S)

    thread.submit(2, [WriteDecidedThrough(1)], sync=False)
    thread.submit(3, [accepted(2)])
    thread.submit(4, [WriteDecidedThrough(2)], sync=False)
    log.may_sync.release(2)
    thread.close()
    assert reports.durable == [1, 4]
    assert log.calls == ["append [1]", "sync", "append [1, 2, 2]", "sync", "close"]


def test_the_log_is_used_by_one_thread_that_is_not_the_caller():
    log, reports, thread = gated()
    log.may_sync.release(101)
    for number in range(1, 101):
        thread.submit(number, [accepted(number)])
    thread.submit(101, [])  # waits for those before it
    thread.close()
    assert len(log.threads) == 1
    assert threading.get_ident() not in log.threads
    assert reports.durable == sorted(set(reports.durable))
    assert reports.durable[-1] == 101


def started(segment_bytes=SEGMENT_BYTES_MIN):
    """Returns a disk in memory, the reports, and a storage thread with a real log on this disk."""
    files, log = new_log(segment_bytes)
    reports = Reports()
    return files, reports, StorageThread(log, reports.durable.append, reports.on_failure)


def test_all_that_was_reported_survives_a_loss_of_power():
    files, reports, thread = started(1 << 16)
    writes = [accepted(number, Random(number).randbytes(300)) for number in range(1, 51)]
    for number, write in enumerate(writes, 1):
        thread.submit(number, [write])
    while 50 not in reports.durable:
        assert not reports.failed.wait(0.001)
    files.crash(Random(1), CrashMode.DROP)
    assert open_log(files)[1] == replayed(writes)
    thread.close()


def test_closing_drains_and_closes_the_log():
    files, reports, thread = started()
    thread.submit(1, [accepted(1)])
    thread.submit(2, [WriteDecidedThrough(1)], sync=False)
    thread.close()
    thread.close()
    assert reports.durable[-1] == 2

    files.crash(Random(1), CrashMode.DROP)
    assert open_log(files)[1] == replayed([accepted(1), WriteDecidedThrough(1)])
    with pytest.raises(InvariantViolation, match="batch 7"):
        thread.submit(7, [])


def test_the_first_error_is_reported_once_and_nothing_is_durable_after_it():
    for call, code, kind in (
        ("fdatasync", errno.EIO, LogIOError),
        ("pwrite", errno.EIO, LogIOError),
        ("fdatasync", errno.ENOSPC, DiskFull),
    ):
        files, reports, thread = started()
        files.fail(call, 1, code)
        thread.submit(1, [accepted(1)])
        assert reports.failed.wait(WAIT_S)
        thread.submit(2, [accepted(2)])  # the disk would accept this write
        thread.close()
        assert [type(error) for error in reports.failures] == [kind]
        assert reports.durable == []
        assert files.counts["fdatasync"] <= 2, "the sync of the new segment, and the one that failed"


def test_a_decreasing_promise_stops_the_thread():
    files, reports, thread = started()
    thread.submit(1, [WritePromise(Ballot(2, 1)), accepted(1, round_=2)])
    thread.submit(2, [WritePromise(Ballot(1, 1))])
    thread.close()
    assert [type(error) for error in reports.failures] == [InvariantViolation]
    files.kill()
    assert len(open_log(files)[1].slots) <= 1


def test_an_error_while_closing_is_reported():
    files, reports, thread = started()
    thread.submit(1, [WriteDecidedThrough(0)], sync=False)
    files.fail("fdatasync", 1, errno.EIO)
    thread.close()
    assert [type(error) for error in reports.failures] == [LogIOError]


def test_a_callback_that_fails_stops_the_thread():
    reports = Reports()

    def on_durable(number):
        raise RuntimeError("the event loop is closed")

    thread = StorageThread(new_log()[1], on_durable, reports.on_failure)
    thread.submit(1, [accepted(1)])
    thread.close()
    assert [str(error) for error in reports.failures] == ["the event loop is closed"]


class FullDisk:
    """A storage thread over a log without space for another segment, and its reports."""

    def __init__(self, monkeypatch):
        monkeypatch.setattr(writer, "SPACE_POLL_S", 0.01)
        self.files, log = new_log()
        self.files.capacity_bytes = self.files.used_bytes
        self.reports = Reports()
        self.full = []
        self.is_full = threading.Event()
        self.thread = StorageThread(log, self.reports.durable.append, self.reports.on_failure, self.on_full)
        self.thread.submit(1, [accepted(1)])
        self.thread.submit(2, [accepted(2, bytes(SEGMENT_BYTES_MIN))])
        assert self.is_full.wait(WAIT_S)

    def on_full(self, is_full):
        self.full.append(is_full)
        self.is_full.set()

    def recovered(self):
        self.files.kill()
        return open_log(self.files)[1]


def test_a_full_disk_delays_writes_without_an_error(monkeypatch):
    disk = FullDisk(monkeypatch)
    disk.thread.submit(3, [accepted(3)])
    assert disk.reports.durable in ([], [1])

    disk.files.capacity_bytes = None
    while 3 not in disk.reports.durable:
        assert not disk.reports.failed.wait(0.001)
    disk.thread.close()
    assert disk.full == [True, False]
    assert not disk.reports.failures
    assert disk.recovered() == replayed([accepted(1), accepted(2, bytes(SEGMENT_BYTES_MIN)), accepted(3)])


def test_a_stopping_server_does_not_wait_for_a_full_disk(monkeypatch):
    disk = FullDisk(monkeypatch)
    disk.thread.close()
    assert [type(error) for error in disk.reports.failures] == [DiskFull]
    assert 2 not in disk.reports.durable
    disk.files.capacity_bytes = None
    assert disk.recovered() == replayed([accepted(1)])


def test_what_waits_for_a_full_disk_is_bounded(monkeypatch):
    monkeypatch.setattr(writer, "FULL_BYTES_MAX", 10_000)
    disk = FullDisk(monkeypatch)
    for number in range(3, 13):
        disk.thread.submit(number, [accepted(number, bytes(900)), WriteDecidedThrough(number)])
    assert not disk.reports.failures
    disk.thread.submit(13, [accepted(13, bytes(2_000))])
    assert disk.reports.failed.wait(WAIT_S)
    assert [type(error) for error in disk.reports.failures] == [DiskFull]
    disk.thread.close()
