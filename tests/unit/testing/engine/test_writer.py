"""The simulated storage thread: one sync for each group, and no report before it."""

import asyncio
import errno
from random import Random

import pytest

from paxos_rsm.errors import DiskFull, LogIOError
from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.paxos.ready import WriteDecidedThrough
from paxos_rsm.testing.engine.bandwidth import Bandwidth
from paxos_rsm.testing.engine.loop import Process, SimulatedLoop
from paxos_rsm.testing.engine.machine import Machine
from paxos_rsm.testing.engine.memory import CrashMode, PowerLost
from paxos_rsm.testing.engine.writer import SimulatedWriter
from tests.unit.slot_log.datadir.helpers import accepted, new_log, open_log, replayed

ONE, TWO, THREE, FOUR = (accepted(slot) for slot in range(1, 5))


class Writing:
    """A writer over a real log. ``reports`` has durable batch numbers, errors, and whether the disk is full."""

    def __init__(self, loop):
        self.process = Process(loop, "n1", Machine("n1", "", Random(1)))
        self.disk = self.process.machine.disk
        self.disk.files, log = new_log()
        self.disk.files.counts.clear()
        self.reports = []
        self.writer = self.process.context.run(SimulatedWriter, log, *[self.reports.append] * 3)

    def wait(self):
        """Lets one simulated second pass."""
        self.process.loop.run_until_complete(asyncio.sleep(1))

    def after_power_failure(self, mode):
        """Cuts the power, and returns what the log recovers."""
        self.disk.files.crash(Random(1), mode)
        return open_log(self.disk.files)[1]


@pytest.fixture
def storage():
    """A simulated writer over an empty log."""
    loop = SimulatedLoop(Random(1))
    yield Writing(loop)
    loop.close()


@pytest.mark.parametrize(("mode", "left"), [(CrashMode.DROP, []), (CrashMode.KEEP, [ONE])])
def test_a_batch_is_appended_at_once_and_synced_later(storage, mode, left):
    storage.writer.submit(1, [ONE])
    storage.writer.submit(2, [TWO])
    assert storage.reports == []
    assert storage.after_power_failure(mode) == replayed(left)


def test_a_limited_disk_takes_time_for_each_entry(storage):
    storage.disk.limit = Bandwidth(entry_bytes(ONE.entry) / 0.9)
    storage.writer.submit(1, [ONE])
    storage.writer.submit(2, [TWO, THREE, WriteDecidedThrough(1)])
    for durable in ([1], [1], [1, 2]):
        storage.wait()
        assert storage.reports == durable


def test_queued_batches_form_one_group_that_is_synced_if_any_batch_needs_it(storage):
    storage.writer.submit(1, [ONE])
    storage.writer.submit(2, [TWO, THREE, FOUR])
    storage.writer.submit(3, [WriteDecidedThrough(1)], sync=False)
    storage.wait()
    storage.writer.submit(4, [WriteDecidedThrough(2)], sync=False)
    storage.wait()
    # 2 and 3 are one group, and 4 needs no sync.
    assert (storage.reports, storage.disk.files.counts["fdatasync"]) == ([1, 3, 4], 2)
    assert storage.after_power_failure(CrashMode.DROP) == replayed(
        [ONE, TWO, THREE, FOUR, WriteDecidedThrough(1)]
    )


@pytest.mark.parametrize(
    ("inject", "error"),
    [
        (lambda disk: disk.fail_next_sync(), LogIOError),
        (lambda disk: disk.files.fail("pwrite", 1, errno.ENOSPC), DiskFull),
        (lambda disk: disk.lose_power_after(0), PowerLost),
    ],
)
def test_the_first_error_is_final(storage, inject, error):
    inject(storage.disk)
    for number in (1, 2):
        storage.writer.submit(number, [accepted(number)])
        storage.wait()
    assert [type(each) for each in storage.reports] == [error]


def test_the_log_waits_for_space(storage):
    storage.disk.fill(copies_on_write=True)
    storage.writer.submit(7, [ONE])
    storage.wait()
    assert storage.reports == [True]
    storage.disk.free_space()
    storage.wait()
    assert storage.reports == [True, False, 7]  # full, no longer full, batch 7 durable


def test_closing_makes_all_batches_durable(storage):
    storage.writer.submit(1, [ONE])
    storage.writer.submit(2, [TWO])
    storage.writer.close()
    assert storage.after_power_failure(CrashMode.DROP) == replayed([ONE, TWO])
