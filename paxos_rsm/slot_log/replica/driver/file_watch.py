"""Handles faults of the data directory: deleted or changed files, a full disk, and a refusal by the cluster.

Once a second, and before a server stops, the storage thread checks the log and the small files, and then the snapshot
thread checks the snapshots. Each thread writes its deleted files again. Compaction runs on the same threads, so it is
never mistaken for a loss.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Sequence
from functools import partial

from paxos_rsm.errors import StorageError
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.replica.driver.snapshot_keeper import SnapshotKeeper
from paxos_rsm.slot_log.wal.base import LogWriter
from paxos_rsm.slot_log.wal.files import SMALL_DISK
from paxos_rsm.util.ordered_set import OrderedSet
from paxos_rsm.util.tasks import start_task

log = logging.getLogger(__name__)

CHECK_INTERVAL_S = 1.0
"""Seconds between two checks of the files."""


class FileWatch:
    """Notices lost files while the server still has their content in memory, and has them written again.

    It also records disk problems for the server's status. All file I/O runs on other threads, which report to the event
    loop through ``from_thread(callback, *arguments)``.
    """

    def __init__(
        self,
        directory: DataDirectory,
        writer: LogWriter,
        snapshots: SnapshotKeeper,
        from_thread: Callable[..., None],
        failed: "asyncio.Future[None]",
    ) -> None:
        """``writer`` owns the storage thread. ``failed`` completes when the replica fails, which ends the checks."""
        self._directory = directory
        self._writer = writer
        self._snapshots = snapshots
        self._from_thread = from_thread
        self._failed = failed
        self._task: asyncio.Task[None] | None = None
        self._running_checks: OrderedSet[asyncio.Future[None]] = OrderedSet()
        self.is_log_waiting = self.disk_full = False
        self._marking: asyncio.Task[None] | None = None
        """Records in the data directory that it was refused as a copy, or that its log has forked."""
        self.lost_at = 0.0
        """When a file was last found lost, in seconds since 1970; 0: not since the start."""
        self.lost_path = ""
        """The first of the files that were lost then."""
        directory.report_to(partial(from_thread, self.lost), partial(from_thread, self._repaired))

    def start(self, interval_s: float) -> None:
        self._task = start_task(self._run(interval_s))

    async def stop(self) -> None:
        """Stops after a last check, so that the next start finds all files."""
        if self._task is not None:
            self._task.cancel()
            await self.check()
            self._task = None

    async def _run(self, interval_s: float) -> None:
        while not self._failed.done():
            await asyncio.sleep(interval_s)
            await self.check()

    async def check(self) -> None:
        """Checks the files, and waits until lost ones are rewritten, the replica fails or the log has to wait."""
        if self._task is None or self._failed.done() or self.is_log_waiting:
            return
        checked: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def on_storage_thread() -> None:
            self._directory.check()
            self._from_thread(self._snapshots.check_files, checked.cancel)  # cancelling ends the wait

        self._running_checks.add(checked)
        try:
            self._writer.run(on_storage_thread)
            await asyncio.wait({checked, self._failed}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._running_checks.remove(checked)

    def lost(self, paths: Sequence[str]) -> None:
        """Logs that these files were deleted or changed, and records the loss for the server's status."""
        self.lost_at, self.lost_path = time.time(), paths[0]
        log.error("another program has deleted or changed files of the data directory: %s", ", ".join(paths))

    def log_waits(self, waits: bool) -> None:
        """Records and logs that the write-ahead log is blocked by a full disk or lost files, or is writable again.

        A blocked storage thread cannot check the files, so the callers of :meth:`check` stop waiting for it.
        """
        self.is_log_waiting = waits
        for checked in self._running_checks if waits else ():
            checked.cancel()
        if waits and self._directory.log.blocked_by:
            log.error(
                "this server neither votes nor leads until its files are back (%s). If they are lost, run "
                "`paxos-rsm snapshot save` against this server before you stop it",
                self._directory.log.blocked_by,
            )
        was_full, self.disk_full = self.disk_full, waits and not self._directory.log.blocked_by
        if was_full and not waits:
            log.info("there is disk space for the log again; this server votes as before")
        if self.disk_full:
            log.error(
                "no space left for the log: this server neither votes nor leads until you free some space on its "
                f"disk. It then continues automatically. On a small disk, restart it with {SMALL_DISK}"
            )

    def _repaired(self) -> None:
        """Called when lost files are durable again, before any later batch is reported as durable."""
        log.warning("the log is complete again", extra={"data_dir": self._directory.path})
        self._snapshots.check_after_loss(has_initial_state=bool(self._directory.identity.restored_from))

    def mark_refused_once(self, why: str) -> None:
        """Starts to record in the data directory that no server may use it again."""
        if self._marking is None:
            self._marking = start_task(self._mark_refused(why))

    async def _mark_refused(self, why: str) -> None:
        try:
            await asyncio.to_thread(self._directory.mark_refused, why)
        except StorageError as error:
            log.error("%s. Do not start a server on this directory again", error)

    async def finish_marking(self) -> None:
        """Waits for the write that :meth:`mark_refused_once` has started, if any."""
        if self._marking is not None:
            await self._marking
