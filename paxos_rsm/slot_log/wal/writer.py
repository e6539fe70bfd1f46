"""The storage thread, which commits in groups so that the event loop never waits for a disk.

The thread writes all queued batches as one group, syncs once, and reports the last batch with ``on_durable``. Meanwhile
the next group accumulates. So a single batch never waits, and under load one sync serves many batches. The first error
is final: ``on_failure`` is called, and no further batch is reported as durable. All callbacks run on this thread.

If the disk is full, the log tries again every :data:`SPACE_POLL_S` seconds, and ``on_full`` reports when this begins
and ends. It becomes an error if entries of more than :data:`FULL_BYTES_MAX` wait.

The thread needs the interpreter lock four times for each group. Getting it from a busy event loop takes up to
``sys.getswitchinterval()``, so servers set that to less than the default of 5 ms.
"""

import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from queue import SimpleQueue

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.paxos.ready import Write, WriteAccepted, WriteDecided
from paxos_rsm.slot_log.wal.base import WriteBatch, as_group
from paxos_rsm.slot_log.wal.segments import SegmentLog
from paxos_rsm.util.histogram import Histogram

SPACE_POLL_S = 0.5
FULL_BYTES_MAX = 64 << 20
"""Maximum size of entries that wait for a full disk. The other members decide them meanwhile."""
SYNC_SECONDS = tuple(0.001 * 2**power for power in range(14))
"""Buckets from 1 ms to 8.2 s, as in etcd."""


class StorageThread:
    """A :class:`paxos_rsm.slot_log.wal.base.LogWriter`. The log belongs to its thread."""

    def __init__(
        self,
        log: SegmentLog,
        on_durable: Callable[[int], None],
        on_failure: Callable[[Exception], None],
        on_full: Callable[[bool], None] = lambda is_full: None,
        name: str = "storage",
    ) -> None:
        self._log = log
        self.syncs = Histogram(SYNC_SECONDS)
        """Seconds that the syncs of the log took."""
        self._sync_began = 0.0
        """When the sync in progress began; 0: there is none."""
        self._on_durable = on_durable
        self._on_failure = on_failure
        self._on_full = on_full
        self._is_full = False
        self._full_bytes = 0
        self._stop_waiting = threading.Event()
        log.wait_for_space = self._wait_for_space
        log.pause = lambda: self._stop_waiting.wait(SPACE_POLL_S)
        self._queue: SimpleQueue[WriteBatch | Callable[[], None] | None] = SimpleQueue()  # None: stop
        self._is_closed = False
        # A daemon, so that a disk which never answers cannot keep a failed server alive.
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    @property
    def syncing_s(self) -> float:
        began = self._sync_began
        return time.perf_counter() - began if began else 0.0

    def submit(self, batch_number: int, writes: Sequence[Write], sync: bool = True) -> None:
        """Queues a batch. ``writes`` must not be changed afterwards. Never blocks.

        Without ``sync`` the batch need not be durable, because its content can be learned again. Raises
        InvariantViolation after :meth:`close`.
        """
        if self._is_closed:
            raise InvariantViolation(
                f"batch {batch_number} was submitted to a storage thread that has been closed"
            )
        if self._is_full:
            entries = [write.entry for write in writes if isinstance(write, WriteAccepted | WriteDecided)]
            self._full_bytes += sum(map(entry_bytes, entries))
            if self._full_bytes > FULL_BYTES_MAX:
                self._stop_waiting.set()
        self._queue.put((batch_number, writes, sync))

    def run(self, work: Callable[[], None]) -> None:
        self._queue.put(work)

    def close(self) -> None:
        """Writes and syncs the queued batches, closes the log, and waits for that. A full disk is an error here."""
        if not self._is_closed:
            self._is_closed = True
            self._stop_waiting.set()
            self._queue.put(None)
        self._thread.join()

    def _run(self) -> None:
        try:
            while self._commit_group():
                pass
            self._log.close()
        except Exception as error:
            with suppress(Exception):  # the first error is reported
                self._log.close()
            self._on_failure(error)

    def _commit_group(self) -> bool:
        """Waits for a batch, then writes and syncs all queued ones. Returns False after the last group."""
        items = [self._queue.get()]  # a tuple is a batch, a callable is other work, None means stop
        while items[-1] is not None and not self._queue.empty():
            items.append(self._queue.get())
        if len(items) == 1 and isinstance(items[0], tuple):
            self._commit(*items[0])
            return True
        group = [batch for batch in items if isinstance(batch, tuple)]
        if group:
            self._commit(*as_group(group))
        if len(group) < len(items):
            for work in filter(callable, items):
                work()
            self._end_waiting()
        return items[-1] is not None

    def _commit(self, last_number: int, writes: Sequence[Write], must_sync: bool) -> None:
        """Writes a group, syncs it if necessary, and reports its last batch as durable."""
        self._log.append(writes)
        if must_sync:
            began = self._sync_began = time.perf_counter()
            self._log.sync()
            self._sync_began = 0.0
            self.syncs.add(time.perf_counter() - began)
        self._end_waiting()
        self._on_durable(last_number)

    def _end_waiting(self) -> None:
        if self._is_full:
            self._is_full = False
            self._on_full(False)

    def _wait_for_space(self) -> bool:
        """Called by the log while the disk is full. Waits a moment, and returns whether to try again."""
        if not self._is_full:
            self._full_bytes = 0
            self._is_full = True
            self._on_full(True)
        return not self._stop_waiting.wait(SPACE_POLL_S)
