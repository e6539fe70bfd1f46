"""Opens a data directory: locks it, checks its identity and reads its log.

    LOCK        held by the process that uses the directory; contains its process id
    identity    identity.py
    initial     initial.py, if the initial state came from a backup
    log/        segments.py, start.py
    member      etcd_directory.py, if the path contains "etcd"
    new-cluster new_cluster.py, until the first start
    restoring   restore.py, while a restore replaces the member
    results     results_file.py, for a service or a raw state machine
    snapshots/  snapshot_files.py
    set-aside/  set_aside.py, if the directory has had another member

At the first start each step is durable before the next one. The boot count is increased last, before any other server
hears of this member. So an interrupted first start is repeated, and a used directory is never treated as new: an
identity without its log, or a log without its identity, is refused (rule 9).

After a crash, a snapshot may be ahead of the log. Then the log is compacted through the snapshot first. The log may be
ahead of every snapshot if the one that it was compacted for is damaged. Then the server votes, but it must fetch a
snapshot before it applies or serves anything.

A running server writes log and snapshot files again that another program has deleted, but only while its lock and its
identity are in place (:meth:`DataDirectory.check`). Otherwise it writes nothing and waits for them.
"""

import contextlib
import dataclasses
import os
import threading
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, cast

from paxos_rsm.errors import DirectoryLocked, DirectoryUnusable, DiskFull, IdentityMismatch, LogDamaged
from paxos_rsm.paxos.ready import WriteCompacted
from paxos_rsm.paxos.types import NO_BALLOT
from paxos_rsm.slot_log.codec.boots import Boot
from paxos_rsm.slot_log.datadir.identity import (
    IDENTITY_NAME,
    Identity,
    draw_incarnation,
    read_identity,
    write_identity,
)
from paxos_rsm.slot_log.datadir.initial import (
    INITIAL_NAME,
    NEXT_INITIAL_NAME,
    RESTORING_NAME,
    InitialState,
    discard_restoring,
    read_initial,
)
from paxos_rsm.slot_log.datadir.replacement import finish_replacement
from paxos_rsm.slot_log.datadir.results_file import ResultsFile
from paxos_rsm.slot_log.datadir.snapshot_files import SNAPSHOTS_NAME, SnapshotStore
from paxos_rsm.slot_log.wal.base import REPLACE_MEMBER, DrawBits, Recovered
from paxos_rsm.slot_log.wal.files import FileLock, FileSystem, is_lost, is_no_space, missing, storage_error
from paxos_rsm.slot_log.wal.recovery import LOG_NAME, segment_sequences
from paxos_rsm.slot_log.wal.segments import SEGMENT_BYTES, SegmentLog
from paxos_rsm.util.structs import mutable

_LOCK_NAME = "LOCK"
_GONE = "it was emptied, moved, unmounted or replaced by a copy, or has lost its lock or its identity"


@mutable
class _GuardedFiles:
    """A file system that changes no names while the path of the data directory does not lead to our lock."""

    _files: FileSystem
    _directory: str
    _lock: FileLock

    def __getattr__(self, name: str) -> Any:
        call = getattr(self._files, name)
        return partial(self._guarded, call) if name in ("create", "rename", "remove", "mkdir") else call

    def _guarded(self, call: Callable[..., object], *arguments: object) -> object:
        if is_lost(self._lock.is_at, f"{self._directory}/{_LOCK_NAME}"):
            raise missing(self._directory, _GONE)
        return call(*arguments)


@mutable
class DataDirectory:
    """An open data directory. The newest snapshot or the log has each decided slot, unless a snapshot is damaged."""

    path: str
    identity: Identity
    log: SegmentLog
    recovered: Recovered
    snapshots: SnapshotStore
    earlier_hold_us: int
    """``identity.hold_us`` of earlier processes. The last one may have been killed just now."""
    files: FileSystem
    """For all files in the directory. Raises FileNotFoundError instead of writing to another one at its path."""
    _lock: FileLock
    on_lost: Callable[[Sequence[str]], None] = lambda paths: None
    """Called by :meth:`check` with the files that it finds lost."""
    on_repaired: Callable[[], None] = lambda: None
    """Called when these are durable again, except for the state: the initial one and the snapshots may be lost, too."""
    initial_bytes: int = 0
    """Size of the backup that :meth:`initial` has read."""
    has_had_results: bool = True
    """False if the release that ran here last kept no file ``results``. Set it before :meth:`results`."""
    _has_reported_initial: bool = False
    _identity_lock: threading.Lock = dataclasses.field(default_factory=threading.Lock)
    _results: ResultsFile | None = None

    def __post_init__(self) -> None:
        self.log.on_lost = self.check

    @classmethod
    def open(
        cls,
        path: str | os.PathLike[str],
        files: FileSystem,
        *,
        cluster_id: int,
        member_id: int,
        name: str,
        draw_bits: DrawBits,
        segment_bytes: int = SEGMENT_BYTES,
        joined: bool = False,
        alone: bool = False,
        repair: bool = False,
        hold_us: int = 0,
        ancestors: tuple[int, ...] = (),
    ) -> "DataDirectory":
        """Opens the directory of the member ``name``, or creates it if it is empty.

        A ``joined`` directory has the ids of a running cluster, which are not compared at later starts. ``hold_us``
        (see Identity) is durable when this returns. For ``repair`` see recovery.py. The first start records ``alone``.

        Raises DirectoryLocked, DirectoryUnusable, IdentityMismatch, LogDamaged, LogIOError, DiskFull, and UnknownEntry
        or InvariantViolation for content that a newer version or a bug has written.
        """
        directory = os.path.abspath(path)
        lock = make_and_lock(files, directory)
        files = cast(FileSystem, _GuardedFiles(files, directory, lock))
        try:
            finish_replacement(files, directory)
            wanted = Identity(cluster_id, member_id, name, 0, joined=joined, ancestors=ancestors)
            identity = _identify(files, directory, wanted, draw_bits)
            discard_restoring(files, directory)
            if identity.boot_count == 0:
                identity = dataclasses.replace(identity, founded_alone=alone and not identity.joined)
            snapshots = SnapshotStore.open(files, f"{directory}/{SNAPSHOTS_NAME}")
            log, recovered = SegmentLog.open(
                files,
                f"{directory}/{LOG_NAME}",
                owner=identity.incarnation,
                draw_bits=draw_bits,
                create=identity.boot_count == 0,
                segment_bytes=segment_bytes,
                repair=repair,
            )
            try:
                if identity.boot_count == 0 and (recovered.slots or recovered.promised != NO_BALLOT):
                    raise LogDamaged(
                        f"{directory}/{IDENTITY_NAME} is older than the log: it says that no server has run here "
                        f"yet, but the log has votes. Restore the files that belong together, or {REPLACE_MEMBER}"
                    )
                _reconcile(snapshots, log, recovered, identity)
                earlier_hold_us = identity.hold_us
                # "| 1" keeps the random process number from being 0.
                identity = identity.started(Boot(draw_bits(63) | 1, log.durable_record), hold_us)
                write_identity(files, directory, identity)
                if recovered.compacted_through or not identity.restored_from:
                    with contextlib.suppress(FileNotFoundError):
                        files.remove(f"{directory}/{INITIAL_NAME}")
            except BaseException:
                log.close()
                raise
        except BaseException as error:
            lock.close()
            if isinstance(error, OSError):
                raise storage_error(error, f"opening the data directory {directory}") from error
            raise
        return cls(directory, identity, log, recovered, snapshots, earlier_hold_us, files, lock)

    def initial(self) -> InitialState | None:
        """Reads the initial state, if the log still needs one. Raises SnapshotDamaged and StorageError."""
        if not self.identity.restored_from or self.recovered.compacted_through:
            return None
        initial = read_initial(self.files, self.path, self.identity.restored_from)
        self.initial_bytes = initial.backup.size
        return initial

    def results(self) -> ResultsFile:
        """Opens the file ``results`` at the first call. Raises StorageError."""
        if self._results is None:
            self._results = ResultsFile(
                self.files, self.path, self.identity.incarnation, is_expected=self.has_had_results
            )
        return self._results

    def change_identity(self, **changes: Any) -> None:
        """Changes fields of the identity durably. Any thread may call this. Raises OSError."""
        with self._identity_lock:
            identity = dataclasses.replace(self.identity, **changes)
            write_identity(self.files, self.path, identity)
            self.identity = identity

    def mark_refused(self, why: str) -> None:
        """Records durably that a peer has refused this directory as a copy. Raises LogIOError and DiskFull.

        That peer may be the only one that can tell, and may be down at the next start.
        """
        try:
            self.change_identity(refusal=why)
        except OSError as error:
            raise storage_error(error, f"recording the refusal in {self.path}") from error

    def close(self) -> None:
        """Closes the log and releases the lock, even if it raises LogIOError or DiskFull."""
        with contextlib.closing(self._lock):
            if self._results is not None:
                self._results.close()
            self.log.close()

    def report_to(self, on_lost: Callable[[Sequence[str]], None], on_repaired: Callable[[], None]) -> None:
        self.on_lost, self.on_repaired = on_lost, on_repaired

    def check(self) -> None:
        """Looks for lost files, and blocks until the log is repaired. Runs on the log's thread; raises its errors."""
        snapshots = self.snapshots.infos()
        if snapshots and is_lost(self.files.inode, snapshots[-1].path):
            self.log.pause()  # the caller replaces it next
        lost = [self.path] if is_lost(self._is_intact) else self.log.lost_files()
        initial = f"{self.path}/{INITIAL_NAME}"
        needs_initial = self.identity.restored_from and not (self.recovered.compacted_through or snapshots)
        if needs_initial and not (lost or self._has_reported_initial) and is_lost(self.files.inode, initial):
            lost, self._has_reported_initial = [initial], True
        if lost:
            self.on_lost(lost)
            self.log.repair(self._require_intact)
            self.on_repaired()

    def _is_intact(self) -> bool:
        """Whether the path still leads to our lock and to the identity that this process has written."""
        with contextlib.suppress(LogDamaged, IdentityMismatch):
            found = self._lock.is_at(f"{self.path}/{_LOCK_NAME}") and read_identity(self.files, self.path)
            return isinstance(found, Identity) and found.boots == self.identity.boots
        return False

    def _require_intact(self) -> None:
        if is_lost(self._is_intact):
            raise missing(self.path, _GONE)


def make_and_lock(files: FileSystem, directory: str) -> FileLock:
    """Creates the directory if necessary, and locks it. Raises the errors of :func:`lock_directory`."""
    try:
        _make_directories(files, directory)
    except OSError as error:
        raise _unusable(directory, error) from error
    return lock_directory(files, directory)


def lock_directory(files: FileSystem, directory: str) -> FileLock:
    """Locks an existing directory. Raises DirectoryLocked, DirectoryUnusable, DiskFull."""
    path = f"{directory}/{_LOCK_NAME}"
    try:
        return files.lock(path, f"{os.getpid()}\n".encode())
    except BlockingIOError as error:
        raise DirectoryLocked(
            f"the data directory {directory} is in use by {_holder(files, path)}. Stop that process, or give this "
            "server another directory (--data-dir)"
        ) from error
    except OSError as error:
        raise _unusable(directory, error) from error


def _unusable(directory: str, error: OSError) -> DiskFull | DirectoryUnusable:
    """Converts an error in creating or locking the directory into one that tells the operator what to do."""
    if is_no_space(error):
        return DiskFull(
            f"no space left to create the data directory {directory}; free some space, then start again"
        )
    return DirectoryUnusable(
        f"the data directory {directory} cannot be made or written: {error.strerror or error}. Give this server a "
        "directory that it can read and write (--data-dir)"
    )


def _holder(files: FileSystem, path: str) -> str:
    """Describes the process that holds the lock, by the process ID in the lock file."""
    try:
        note = files.read(path).decode("ascii").strip()
    except (OSError, UnicodeDecodeError):
        note = ""
    return f"the process {note}" if note.isdigit() else "another process"


def _make_directories(files: FileSystem, directory: str) -> None:
    try:
        files.mkdir(directory)
    except FileNotFoundError:
        _make_directories(files, os.path.dirname(directory))
        files.mkdir(directory)


def _identify(files: FileSystem, directory: str, wanted: Identity, draw_bits: DrawBits) -> Identity:
    """Returns the identity of the directory. Creates it, with the log's directory, if there was nothing."""
    log_directory = f"{directory}/{LOG_NAME}"
    identity = read_identity(files, directory)
    if identity is None:
        if segment_sequences(files, log_directory):
            raise LogDamaged(
                f"{directory}/{IDENTITY_NAME} is missing, and there is a log, so the incarnation under which this "
                f"member has voted is unknown. Restore the file from a copy of this directory, or {REPLACE_MEMBER}"
            )
        if not {INITIAL_NAME, NEXT_INITIAL_NAME, RESTORING_NAME}.isdisjoint(files.names(directory)):
            raise DirectoryUnusable(
                f"a restore into {directory} was cut short: run the same `paxos-rsm snapshot restore` again, or give "
                "this server another directory (--data-dir)"
            )
        identity = dataclasses.replace(wanted, incarnation=draw_incarnation(draw_bits))
        write_identity(files, directory, identity)
    identity.check(directory, cluster_id=wanted.cluster_id, member_id=wanted.member_id, name=wanted.name)
    if identity.boot_count == 0:
        files.mkdir(log_directory)
        files.sync_directory(directory)
        sync_above(files, directory)
    return identity


def _reconcile(snapshots: SnapshotStore, log: SegmentLog, recovered: Recovered, identity: Identity) -> None:
    """Compacts the log through a newer snapshot, since its entries below may differ from the decided ones."""
    newest = snapshots.newest()
    if newest is None:
        return
    if newest.meta.cluster_id != identity.cluster_id:
        raise IdentityMismatch(
            f"{newest.path} is a snapshot of the cluster {newest.meta.cluster_id:x}, but the identity file says "
            f"{identity.cluster_id:x}. Restore the files that belong together; do not mix data directories"
        )
    if newest.slot > recovered.decided_through:
        compacted = WriteCompacted(newest.slot)
        log.append([compacted])
        recovered.apply(compacted)


def sync_above(files: FileSystem, directory: str) -> None:
    """Makes the names of the parent directories durable, since a start may have created them."""
    while directory != "/":
        directory = os.path.dirname(directory)
        try:
            files.sync_directory(directory)
        except PermissionError:
            return  # we cannot read it, so we have not created it
