"""Takes snapshots, fetches them from peers, and installs them. The :class:`SnapshotHost` is the ``ReplicaLoop``.

The host does the work on files in small pieces, between which the server continues to vote and to apply slots. While a
fetched snapshot is restored, the server still votes, and reads wait or fail. A SimpleMachine is the exception: it is
called by one thread only, so its ``load`` blocks the server.

A snapshot is checked and durable before the log records that it may start later, and then drops slots. So a crash
leaves one state and a log that continues it (rule 7). If another program deletes the snapshot, the keeper takes a new
one, and the server's votes wait for it (:meth:`SnapshotKeeper.check_files`). If that snapshot fails, the server votes
again, and a later check retries.
"""

import logging
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Iterator, Sequence
from contextlib import closing
from functools import partial
from typing import Any, Protocol, TypeAlias, TypeVar

from paxos_rsm.errors import DiskFull, InvariantViolation, MachineFailed, SnapshotDamaged
from paxos_rsm.machines.slices import SnapshotAbandoned, preloaded
from paxos_rsm.paxos.membership import Base
from paxos_rsm.paxos.types import Slot
from paxos_rsm.slot_log.datadir.snapshot_files import SnapshotFetch, SnapshotInfo, SnapshotStore
from paxos_rsm.slot_log.datadir.snapshot_format import SnapshotMeta
from paxos_rsm.slot_log.replica.replica import Replica
from paxos_rsm.slot_log.replica.snapshots.transfer import (
    DropSnapshots,
    FinishFetch,
    ReadPart,
    SnapshotTask,
    WritePart,
)

log = logging.getLogger(__name__)

RETRY_MS = 10_000
"""Milliseconds until the next snapshot after one that could not be written."""
SLOW_DUMP = (
    "Run a service with `paxos-rsm server` on Linux, and set `dump_in_child = True` if it has its own dump. The "
    "server's log says if a child has failed. In a raw state machine, write the snapshot in chunks "
    "(docs/reference/state-format.md#large-states)"
)

T = TypeVar("T")

Work: TypeAlias = Callable[[], Any]
Done: TypeAlias = Callable[..., None]
"""Called with the result of some work and, if it failed, with the error."""
Outcome: TypeAlias = SnapshotInfo | DiskFull | SnapshotDamaged | MachineFailed | None
"""Result of a requested snapshot. None if nothing was applied since the last one."""


class _Pause:
    """Pauses the job that awaits it. ``begin(done)`` starts what the job waits for, and ``done`` continues the job."""

    def __init__(self, begin: Callable[[Done], None]) -> None:
        self._begin = begin

    def __await__(self) -> Generator[Callable[[Done], None], Any, Any]:
        return (yield self._begin)


Job: TypeAlias = Coroutine[Callable[[Done], None], Any, None]
"""A coroutine that awaits only a pause. So it needs no asyncio."""


class SnapshotHost(Protocol):
    """What a server provides to its keeper."""

    def work_on_files(self, work: Work, done: Done) -> None:
        """Does ``work`` after all earlier work, then calls ``done`` between two turns."""

    def cut(self, slices: Iterator[bytes]) -> Iterator[bytes]:
        """Regroups the state machine's snapshot slices into the pieces that are written to the file one at a time."""

    def loading(self, begins: bool) -> None:
        """Called before and after the state machine loads a fetched snapshot."""

    def installing(self, begins: bool) -> None:
        """Called right before a snapshot replaces the state, and right after, before anything is answered from it."""

    def report(self, event: str, detail: SnapshotInfo | Exception | None = None) -> None:
        """Reports an event to the operator."""

    def files_lost(self, paths: Sequence[str]) -> None:
        """Reports that another program has deleted or changed these files of the data directory."""


class SnapshotKeeper:
    """Takes, fetches and installs snapshots as background jobs, so that the server keeps voting meanwhile.

    Invariants:

    - At most one snapshot is taken at a time, and no fetched snapshot is installed meanwhile.
    - A snapshot is durable before the log is compacted up to it or continues from it (rule 7).
    - After startup, ``store`` is used only through ``host.work_on_files``, which runs one operation at a time.
    """

    def __init__(
        self,
        replica: Replica,
        store: SnapshotStore,
        cluster_id: int,
        host: SnapshotHost,
        work_s: Callable[[], float] = float,
    ) -> None:
        """``work_s`` is the clock that times the state machine."""
        self._work_s = work_s
        self._replica = replica
        self._store = store
        self._cluster_id = cluster_id
        self._host = host
        self._fetch: SnapshotFetch | None = None
        self._retry_at = 0
        """The tick until which no snapshot is taken, because the last one could not be written."""
        self._was_deleted = False
        """Whether a deleted file caused the last snapshot failure. If so, a repair skips the back-off."""
        self._until_taken: list[Callable[[Outcome], None]] = []
        """Called with the outcome of the snapshot that is being taken."""
        self._needed_slot: Slot = 0
        """After a loss of files: the lowest slot that a new snapshot must cover to replace them."""
        self.saving = 0
        """Number of jobs that may have to save a lost state. Votes wait while there is one."""
        self.failure = ""
        """How the state machine failed in the last snapshot. If it is set, the keeper retries."""
        self.blocked_s = 0.0
        """Seconds for which the beginning of the last snapshot or backup, such as a ``dump``, blocked the server."""
        self.pieces = 0
        """Number of pieces of snapshots that were written, verified or restored. It shows that a stop progresses."""
        self.taking = False
        self.installing = False
        """Whether the state is being replaced, so that the state machine must not be queried."""

    def read_base(self) -> Iterator[bytes]:
        """Yields the slices of the snapshot that the log continues from, if any. The caller has verified it."""
        if slot := self._base_slot:
            yield from self._store.read(slot, was_checked=True)[1]

    def restore(self, slices: Iterator[bytes]) -> None:
        """Loads the snapshot from :meth:`read_base` into the state machine at startup. Does nothing without one."""
        if slot := self._base_slot:
            info = next(info for info in self._store.infos() if info.slot == slot)
            self._replica.machine.restore(slices)
            self._replica.machine.checkpoint = info.meta.checkpoint
            self._replica.snapshot_policy.restored(slot, info.bytes)

    @property
    def _base_slot(self) -> Slot:
        """At startup, the slot of the snapshot that the log continues from; 0 if there is no usable one."""
        node = self._replica.node
        return 0 if node.waits_for_state else node.released_through

    def resume(self) -> None:
        """Tells the transfer about a snapshot that was partly fetched before the restart, so that it can continue."""
        fetched = self._store.partial()
        if fetched is not None:
            self._host.report("resuming the fetch of a snapshot")
            self._replica.transfer.resume(*fetched)

    def tick(self) -> None:
        """Takes a snapshot if one is due. Called at most once per tick."""
        if self._replica.node.ticks.now >= self._retry_at and (
            self.failure or self._replica.snapshot_policy.is_due
        ):
            self.take()

    def take(self, done: Callable[[Outcome], None] = lambda outcome: None) -> None:
        """Takes a snapshot of the current state, or waits for the one that is being taken."""
        if self.taking:
            self._until_taken.append(done)
        elif (
            self.installing
            or self._replica.machine.applied_slot <= self._replica.transfer.newest
            or not (self._replica.policy.may_take_snapshot or self._is_needed())
        ):
            done(None)
        else:
            self.taking = True
            self._until_taken.append(done)
            self._run(self._take())

    def _is_needed(self) -> bool:
        """Whether a snapshot must not be postponed: it replaces a lost one, or a peer has no other way to its state."""
        return self._can_save() or self._replica.snapshot_policy.is_awaited

    async def _take(self) -> None:
        """Takes a snapshot, and reports the outcome to all who wait for it."""
        replica = self._replica
        outcome: Outcome = None
        try:
            info = await self._write_snapshot()
        except (DiskFull, SnapshotDamaged, MachineFailed) as error:
            outcome = error
            self._retry_at = replica.node.ticks.now + RETRY_MS // replica.settings.tick_ms
            self._was_deleted = isinstance(error, SnapshotDamaged)
            event = "no space for a snapshot" if isinstance(error, DiskFull) else "a new snapshot is gone"
            if isinstance(error, MachineFailed):
                event, self.failure = "the state machine cannot take a snapshot", str(error)
            self._host.report(event, error)
        else:
            self.failure = ""
            # If the state was found to be wrong meanwhile, the snapshot is wrong, too.
            if not self.installing:
                outcome = info
                replica.snapshot_policy.taken(info.slot, info.bytes)
                self._host.report("took a snapshot", info)
        self.taking = False
        until_taken, self._until_taken = self._until_taken, []
        for done in until_taken:
            done(outcome)

    async def _write_snapshot(self) -> SnapshotInfo:
        """Writes a snapshot piece by piece. After an error, no file is left."""
        base, slices = self.timed(self._replica.snapshot_policy.begin)
        pieces = map(self._count, self._host.cut(slices))
        checkpoint = self._replica.machine.checkpoint
        meta = SnapshotMeta(self._cluster_id, base.slot, base.changed_in, base.configuration, checkpoint)
        with closing(slices):
            while slices.wait is not None and not await self._on_files(slices.wait):
                self.pieces += 1
            writer = await self._on_files(partial(self._store.begin, meta))
            try:
                for piece in pieces:
                    await self._on_files(partial(writer.write, piece))
            except MachineFailed:
                await self._on_files(writer.abort)
                raise
            except SnapshotAbandoned:
                await self._on_files(writer.abort)
            else:
                return await self._on_files(writer.finish)
        return await self._write_snapshot()

    def timed(self, begin: Callable[[], T]) -> T:
        """Calls the function that begins a snapshot or a backup, and sets ``blocked_s``."""
        began_at = self._work_s()
        result = begin()
        self.blocked_s = self._work_s() - began_at
        return result

    def _count(self, piece: bytes) -> bytes:
        self.pieces += 1
        return piece

    def check_files(self, done: Callable[[], object] = lambda: None) -> None:
        """Takes a snapshot if another program has deleted or changed the newest one. Then calls ``done``."""
        self._run(self._check_files(done))

    def check_after_loss(self, *, has_initial_state: bool) -> None:
        """Checks the snapshots after other files were lost, and defers this server's votes until that is done.

        ``has_initial_state`` means that the cluster was founded from a backup. That file may be lost too, so a snapshot
        must replace it.
        """
        self._needed_slot = max(self._needed_slot, int(has_initial_state))
        self._retry_at = 0
        self.saving += 1
        self.check_files(self._end_saving)

    def _end_saving(self) -> None:
        """Ends one job that replaces a lost snapshot. After the last one, the server sends its votes again."""
        self.saving -= 1

    async def _check_files(self, done: Callable[[], object]) -> None:
        """Reports lost snapshots, and takes a new one if the disk no longer has the state. Then calls ``done``."""
        replica = self._replica
        lost, newest = await self._on_files(self._forget_lost)
        if lost:
            self._host.files_lost(lost)
        if newest < replica.transfer.newest:
            lost_slot = min(replica.transfer.newest, replica.node.released_through)
            self._needed_slot = max(self._needed_slot, lost_slot)
            self._retry_at = 0
            replica.snapshot_policy.lost(newest)
        if self._can_save() and (self._was_deleted or replica.node.ticks.now >= self._retry_at):
            self.saving += 1
            outcome = await _Pause(self.take)
            if self._can_save() and not isinstance(outcome, DiskFull):
                await _Pause(self.take)  # the first one had begun before the loss
            self._end_saving()
        done()

    def _can_save(self) -> bool:
        """Whether a snapshot should be taken now to replace lost files.

        One is needed while the newest snapshot is older than ``_needed_slot``. It can be taken once that slot is
        applied, unless the state in memory is missing or being replaced.
        """
        replica = self._replica
        has_state = not (self.installing or replica.node.waits_for_state)
        return has_state and replica.transfer.newest < self._needed_slot <= replica.machine.applied_slot

    def _forget_lost(self) -> tuple[list[str], Slot]:
        """Returns the paths of the lost snapshots, and the slot of the newest remaining one or 0."""
        lost, newest = self._store.forget_lost(), self._store.newest()
        return lost, 0 if newest is None else newest.slot

    def perform(self, tasks: list[SnapshotTask]) -> None:
        """Performs the tasks of a turn, after all earlier ones."""
        for task in tasks:
            match task:
                case ReadPart():
                    self._run(self._read(task))
                case WritePart():
                    self._run(self._write(task))
                case FinishFetch():
                    self._run(self._finish(task))
                case DropSnapshots():
                    self.begin_installing()
                    self._run(self._drop())

    def _run(self, job: Job, result: Any = None, error: Exception | None = None) -> None:
        """Resumes the coroutine ``job`` with a result or an error, and runs it until its next ``_Pause``.

        Then starts the operation that the job waits for, whose completion calls this method again.
        """
        try:
            begin = job.send(result) if error is None else job.throw(error)
        except StopIteration:
            return
        except DiskFull as full:
            self._host.report("no space for a snapshot", full)
            self._fetch = None
            self._replica.transfer.finished()
            return
        begin(partial(self._run, job))

    async def _on_files(self, work: Callable[[], T]) -> T:
        """Runs ``work`` on the host's snapshot thread and returns its result. The server keeps running meanwhile."""
        result: T = await _Pause(partial(self._host.work_on_files, work))
        return result

    async def _wait_until_taken(self) -> None:
        """Pauses the calling job until no snapshot is being taken."""
        while self.taking:
            await _Pause(self._until_taken.append)

    async def _read(self, task: ReadPart) -> None:
        """Sends a part of a snapshot to a peer. After the last part, verifies the file."""
        size, data = await self._on_files(partial(self._read_part, task))
        if not data:
            self._host.report("a peer asks for a snapshot that is gone")
        self._replica.transfer.send_part(task.to, task.slot, size, task.offset, data)
        if data and task.offset + len(data) == size:
            try:
                await self._on_files(partial(self._verify, task.slot))
            except SnapshotDamaged as error:
                self._host.report("a snapshot of this server is damaged", error)
                self.check_files()

    def _verify(self, slot: Slot) -> None:
        """Raises SnapshotDamaged, and sets the file aside, if it has changed since it was written."""
        try:
            if any(info.slot == slot for info in self._store.infos()):
                _, slices = self._store.read(slot, was_checked=True)
                deque(map(self._count, slices), maxlen=0)  # reading verifies
        except SnapshotDamaged:
            self._store.mark_damaged(slot)
            raise

    def _read_part(self, task: ReadPart) -> tuple[int, bytes]:
        """Returns the size of the snapshot and the requested part, or ``(0, b"")`` if the snapshot is gone."""
        size = next((info.bytes for info in self._store.infos() if info.slot == task.slot), 0)
        part_bytes = self._replica.settings.snapshot_part_bytes
        data = self._store.read_range(task.slot, task.offset, part_bytes) if size else None
        return (size, data) if data else (0, b"")

    async def _write(self, task: WritePart) -> None:
        """Writes a fetched part, and tells the transfer where the file now ends."""
        try:
            through = await self._on_files(partial(self._write_part, task))
        except SnapshotDamaged as error:
            self._host.report("a fetched snapshot is damaged", error)
            self._replica.transfer.finished()
        else:
            self._replica.transfer.written(task.slot, through)

    def _write_part(self, task: WritePart) -> int:
        """Writes a fetched part on the snapshot thread. Returns the offset at which the file now ends."""
        fetch = self._open_fetch(task.slot, task.size)
        fetch.write(task.offset, task.data)
        return fetch.offset

    def _open_fetch(self, slot: Slot, size: int) -> SnapshotFetch:
        """Returns the open file for the fetch of this snapshot. Closes that of any other fetch."""
        if self._fetch is None or (self._fetch.slot, self._fetch.size) != (slot, size):
            self.close()
            self._fetch = None
            self._fetch = self._store.fetch(slot, size)
        return self._fetch

    def close(self) -> None:
        """Closes the file of an unfinished fetch. A later fetch, or the next start, continues it."""
        if self._fetch is not None:
            self._fetch.close()

    async def _drop(self) -> None:
        """Discards the partial fetch, and sets all snapshots aside, because the state was found to be wrong."""
        await self._on_files(self._abort_fetch)  # at once, or it would abort a later fetch
        await self._wait_until_taken()
        await self._on_files(self._put_aside)

    def _abort_fetch(self) -> None:
        if self._fetch is not None:
            self._fetch.abort()
            self._fetch = None

    def _put_aside(self, kept_slot: Slot = 0) -> None:
        """Marks all other snapshots as damaged, so that they are neither loaded nor sent to peers."""
        self._store.forget_lost()
        for info in self._store.infos():
            if info.slot != kept_slot:
                self._store.mark_damaged(info.slot)

    async def _finish(self, task: FinishFetch) -> None:
        """Makes a completely fetched snapshot durable and installs it. Ends the transfer even if it is damaged."""
        if self.installing or self._replica.repair.is_copying:
            # This snapshot must be kept. _drop() sets the old ones aside first, and an own one may get the same name.
            await self._wait_until_taken()
        try:
            info = await self._on_files(partial(self._finish_fetch, task))
            # If the file turns out damaged during the restore, the server has no state until the next fetch ends.
            await self._install(info)
        except SnapshotDamaged as error:
            self._host.report("a fetched snapshot is damaged", error)
            self._replica.transfer.damaged()
        else:
            # A leader has not installed the snapshot, but it is on disk, where it may have replaced an older one.
            self._replica.transfer.offer(info.slot)
        self._replica.transfer.finished()

    def _finish_fetch(self, task: FinishFetch) -> SnapshotInfo:
        """Verifies the fetched file and makes it durable, on the snapshot thread. Raises SnapshotDamaged."""
        fetch = self._open_fetch(task.slot, task.size)
        self._fetch = None
        return fetch.finish()

    async def _install(self, info: SnapshotInfo) -> None:
        """Replaces the state by a fetched snapshot, unless the node may no longer install it."""
        self._host.loading(True)  # this early, so that its watchers can report before the event loop blocks
        try:
            await self._load_fetched(info)
        finally:
            self._host.loading(False)

    async def _load_fetched(self, info: SnapshotInfo) -> None:
        replica = self._replica
        meta, slices = await self._on_files(partial(self._store.read, info.slot, was_checked=True))
        if meta.cluster_id != self._cluster_id:
            raise InvariantViolation(f"a peer has sent a snapshot of another cluster, {meta.cluster_id:x}")
        await self._wait_until_taken()
        if not replica.node.may_install(info.slot):
            return
        replica.node.wait_for_state(True)
        self.begin_installing()
        if replica.repair.is_copying:
            await self._on_files(partial(self._put_aside, info.slot))
        if replica.machine.restores_on_loop:
            replica.machine.restore(
                await self._on_files(partial(self._read_fetched, info, slices, preloaded))
            )
        else:
            await self._on_files(partial(self._read_fetched, info, slices, replica.machine.restore))
        self.failure = ""
        replica.machine.checkpoint = meta.checkpoint
        replica.installed(Base(meta.slot, meta.changed_in, meta.configuration), info.bytes)
        self.installing = False
        self._host.installing(False)
        replica.answer_from_snapshot()
        self._host.report("installed a snapshot", info)

    def _read_fetched(
        self, info: SnapshotInfo, slices: Iterator[bytes], read: Callable[[Iterator[bytes]], T]
    ) -> T:
        """Passes the slices of a fetched snapshot to ``read``, and returns its result.

        If that fails, verifies the file to find the cause. A corrupt file is set aside and raises SnapshotDamaged, so
        that the state machine is not blamed for it.
        """
        try:
            return read(map(self._count, slices))
        except (MachineFailed, SnapshotDamaged) as error:
            if newest_valid_snapshot(self._store, info.slot) is None:
                raise SnapshotDamaged(f"the snapshot {info.path} has changed since it was fetched") from error
            raise

    def begin_installing(self) -> None:
        """Takes the state out of service until a fetched snapshot replaces it. The node must wait for its state."""
        if not self.installing:
            self.installing = True
            self._host.installing(True)

    def cancel_installing(self) -> None:
        """Puts the untouched state back into service. No fetch may be running."""
        self.installing = False
        self._host.installing(False)
        self._replica.answer_from_snapshot()


def newest_valid_snapshot(store: SnapshotStore, at_least: Slot) -> SnapshotMeta | None:
    """Returns the newest valid snapshot of slot ``at_least`` or later. Reads it completely. Sets damaged ones aside."""
    while (newest := store.newest()) is not None and newest.slot >= at_least:
        try:
            meta, slices = store.read(newest.slot)
            for _ in slices:
                pass
        except SnapshotDamaged as error:
            log.error("%s", error)
            store.mark_damaged(newest.slot)
        else:
            return meta
    return None
