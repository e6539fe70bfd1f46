"""Commits in groups like ``slot_log/wal/writer.py``, on the simulated event loop instead of a thread."""

from collections.abc import Callable, Sequence

from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.paxos.ready import Write, WriteAccepted, WriteDecided
from paxos_rsm.slot_log.wal.base import WriteBatch, as_group
from paxos_rsm.slot_log.wal.segments import SegmentLog
from paxos_rsm.slot_log.wal.writer import SPACE_POLL_S, SYNC_SECONDS
from paxos_rsm.testing.engine.loop import here
from paxos_rsm.util.histogram import Histogram


class SimulatedWriter:
    """A :class:`paxos_rsm.slot_log.wal.base.LogWriter` with the callbacks of the storage thread.

    It appends a group at once, and syncs it after the time that the disk takes. A power failure in between finds data
    that is not synced. Meanwhile the next group accumulates.
    """

    def __init__(
        self,
        log: SegmentLog,
        on_durable: Callable[[int], None],
        on_failure: Callable[[Exception], None],
        on_full: Callable[[bool], None],
    ) -> None:
        self.syncs, self.syncing_s = Histogram(SYNC_SECONDS), 0.0
        self._process = here()
        self._disk = self._process.machine.disk
        self._log = log
        self._on_durable = on_durable
        self._on_failure = on_failure
        self._on_full = on_full
        self._queue: list[WriteBatch] = []
        self._is_busy = self._is_closed = self._is_full = False

    def submit(self, batch_number: int, writes: Sequence[Write], sync: bool = True) -> None:
        self._queue.append((batch_number, writes, sync))
        if not self._is_busy:
            self.run(self._begin_group)

    def run(self, work: Callable[[], None]) -> None:
        """Calls ``work`` unless the writer is closed. An exception closes the writer and goes to ``on_failure``."""
        if not self._is_closed:
            try:
                work()
            except Exception as error:
                self._is_closed = True
                self._on_failure(error)

    def close(self) -> None:
        self.run(self._close)

    def _close(self) -> None:
        if self._queue:
            self._log.append(as_group(self._queue)[1])
        self._log.sync()
        self._log.close()
        self._is_closed = True

    def _begin_group(self) -> None:
        """Appends all queued batches and schedules their sync. Retries later while the disk is full."""
        self._is_busy = bool(self._queue)
        if not self._queue:
            return
        if self._disk.blocks_log is not self._is_full:
            self._is_full = not self._is_full
            self._on_full(self._is_full)
        if self._is_full:
            self._later(SPACE_POLL_S, self._begin_group)
            return
        last_number, writes, must_sync = as_group(self._queue)
        self._queue = []
        self._log.append(writes)
        delay_s = self._disk.draw_delay_s()
        if self._disk.limit is not None:
            entries = (each.entry for each in writes if isinstance(each, WriteAccepted | WriteDecided))
            delay_s += self._disk.limit.carry(sum(map(entry_bytes, entries)), self._process.loop.now)
        self._later(delay_s, lambda: self._finish_group(last_number, must_sync))

    def _finish_group(self, last_number: int, must_sync: bool) -> None:
        if must_sync:
            self._log.sync()
        self._on_durable(last_number)
        self._begin_group()

    def _later(self, delay_s: float, work: Callable[[], None]) -> None:
        self._process.loop.call_later(delay_s, self.run, work)
