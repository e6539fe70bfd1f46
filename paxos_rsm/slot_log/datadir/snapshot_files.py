"""The snapshots in a data directory: creating, reading, sending, fetching and removing them.

    SLOT.snapshot           a complete snapshot (snapshot_format.py): the state as of that slot
    SLOT.snapshot.new       one that is being created; removed after a crash
    SLOT-BYTES.part         one that is being fetched from a peer; continued after an interruption
    SLOT.snapshot.damaged   the last one that was found damaged, kept for analysis

A snapshot gets its name when all of its data is durable, so a damaged file under such a name was valid once. The second
newest one is kept for slow peers that are still fetching it, and in case the newest one is damaged.

All methods are synchronous and for one thread at a time. Large files are synced while they grow, so that syncs of the
log meanwhile are short.
"""

import contextlib
import os
import re
from collections.abc import Callable, Iterator
from typing import NamedTuple

from paxos_rsm.errors import DiskFull, InvariantViolation, SnapshotDamaged
from paxos_rsm.paxos.types import Slot
from paxos_rsm.slot_log.datadir.snapshot_format import (
    SnapshotEncoder,
    SnapshotMeta,
    SnapshotScan,
    damaged,
    decode_header,
    has_end,
)
from paxos_rsm.slot_log.wal.files import (
    File,
    FileSystem,
    discard,
    is_lost,
    is_no_space,
    names_in,
    storage_error,
)

KEPT = 2

SNAPSHOTS_NAME = "snapshots"
"""Name of their directory in a data directory."""
SNAPSHOT_SUFFIX = ".snapshot"
_NEW = ".new"
_PART = ".part"
_DAMAGED = ".damaged"
_WRITE_BYTES = 1 << 20
_SYNC_BYTES = 8 << 20


class SnapshotInfo(NamedTuple):
    """A complete snapshot on disk. ``bytes`` is the size of its file."""

    slot: Slot
    bytes: int
    path: str
    meta: SnapshotMeta


class SnapshotStore:
    """The snapshots of a data directory. Every method may raise LogIOError and DiskFull.

    Work on a file that another program deletes meanwhile raises SnapshotDamaged.
    """

    def __init__(self, files: FileSystem, directory: str) -> None:
        self._files = files
        self._directory = directory
        self._infos: list[SnapshotInfo] = []  # oldest first
        self.damaged: list[SnapshotDamaged] = []
        self.before_adopt: Callable[[], None] = lambda: None
        """Called before a new or fetched snapshot gets its final name. It may raise OSError."""

    @classmethod
    def open(cls, files: FileSystem, directory: str) -> "SnapshotStore":
        """Opens the snapshots and removes what a crash left. Checks only the beginning and the end of each file."""
        store = cls(files, directory)
        with _io(f"opening the snapshots in {directory}"):
            files.mkdir(directory)
            # Always: the process that created it may have died before the name was durable.
            files.sync_directory(os.path.dirname(directory))
            for name in files.names(directory):
                if name.endswith(_NEW):
                    files.remove(f"{directory}/{name}")
                slot = snapshot_slot(name)
                if slot is not None:
                    store._load(slot)
            store._prune()
        return store

    def newest(self) -> SnapshotInfo | None:
        return self._infos[-1] if self._infos else None

    def infos(self) -> list[SnapshotInfo]:
        """Returns all complete snapshots, oldest first."""
        return list(self._infos)

    def forget_lost(self) -> list[str]:
        """Forgets the snapshots that another program has deleted, replaced or truncated. Returns their paths."""
        lost = [info for info in self._infos if is_lost(self._is_whole, info)]
        for info in lost:
            self._infos.remove(info)
            with contextlib.suppress(OSError):  # otherwise the next start sets it aside
                self._files.rename(info.path, self._path(info.slot, _DAMAGED))
        return [info.path for info in lost]

    def begin(self, meta: SnapshotMeta) -> "SnapshotWriter":
        self._make_directory()
        return SnapshotWriter(self, self._files, self._path(meta.slot, _NEW), meta)

    def read(self, slot: Slot, *, was_checked: bool = False) -> tuple[SnapshotMeta, Iterator[bytes]]:
        """Returns the description and the slices, each checked. After a SnapshotDamaged, call :meth:`mark_damaged`.

        ``was_checked``: the caller has just fetched or read the whole file, so the checksums of the chunks suffice.
        """
        path = self._path(slot)
        with _io(f"reading the snapshot {path}"), contextlib.closing(_open(self._files, path)) as file:
            meta = _scan(file, path, slot).meta
        return meta, _slices(self._files, path, slot, was_checked)

    def read_range(self, slot: Slot, offset: int, length: int) -> bytes | None:
        """Returns unchecked bytes of the file, to send them; None if the snapshot was removed."""
        info = self._info(slot)
        if info is None:
            return None
        with _io(f"reading the snapshot {info.path}"):
            try:
                file = self._files.open(info.path)
            except FileNotFoundError:
                return None
            with contextlib.closing(file):
                return file.pread(length, offset)

    def fetch(self, slot: Slot, size: int) -> "SnapshotFetch":
        """Starts or continues to fetch a snapshot of ``size`` bytes from a peer. Removes parts of other snapshots."""
        path = f"{self._directory}/{slot:019d}-{size}{_PART}"
        self._make_directory()
        with _io(f"fetching the snapshot {path}"):
            for name in self._files.names(self._directory):
                other = f"{self._directory}/{name}"
                if name.endswith(_PART) and other != path:
                    self._files.remove(other)
            return SnapshotFetch(self, self._files, path, slot, size)

    def partial(self) -> tuple[Slot, int, int] | None:
        """Checks an interrupted fetch. Returns its slot, total size and valid bytes, or None if there is none."""
        with _io(f"looking for an interrupted fetch in {self._directory}"):
            for name in reversed(self._files.names(self._directory)):
                if match := re.fullmatch(r"([0-9]+)-([0-9]+)\.part", name):  # <slot>-<total size>.part
                    path = f"{self._directory}/{name}"
                    with contextlib.closing(_open(self._files, path)) as file:
                        valid_bytes = _valid_bytes(file, path)
                    return (int(match[1]), int(match[2]), valid_bytes) if valid_bytes else None
        return None

    def mark_damaged(self, slot: Slot) -> str | None:
        """Renames a damaged snapshot. Returns its new path, or None if it does not exist."""
        info = self._info(slot)
        if info is None:
            return None
        aside = self._path(slot, _DAMAGED)
        with _io(f"setting the damaged snapshot {info.path} aside"):
            for name in self._files.names(self._directory):
                if name.endswith(_DAMAGED):
                    self._files.remove(f"{self._directory}/{name}")
            self._files.rename(info.path, aside)
            self._files.sync_directory(self._directory)
        self._infos.remove(info)
        return aside

    # ---- for writers and fetches -----------------------------------------------------------------------------

    def adopt(self, temporary: str, size: int, meta: SnapshotMeta) -> SnapshotInfo:
        """Gives a complete, synced file its final name, durably, and removes the oldest ones. Raises OSError."""
        self.before_adopt()
        path = self._path(meta.slot)
        self._files.rename(temporary, path)
        self._files.sync_directory(self._directory)
        info = SnapshotInfo(meta.slot, size, path, meta)
        others = [other for other in self._infos if other.slot != meta.slot]
        self._infos = sorted([*others, info], key=lambda other: other.slot)
        self._prune()
        return info

    def _make_directory(self) -> None:
        with _io(f"creating {self._directory}"):
            if not names_in(self._files, self._directory) and self._files.mkdir(self._directory):
                self._files.sync_directory(os.path.dirname(self._directory))

    def _is_whole(self, info: SnapshotInfo) -> bool:
        """Whether the file still has the expected header, size and end."""
        with contextlib.closing(self._files.open(info.path)) as file:
            head = decode_header(file)
            is_same = head is not None and head.meta == info.meta and file.size() == info.bytes
            return is_same and has_end(file, info.bytes)

    def _load(self, slot: Slot) -> None:
        """Registers a snapshot file whose header and end are valid. Sets it aside as damaged otherwise."""
        path = self._path(slot)
        with contextlib.closing(self._files.open(path)) as file:
            size = file.size()
            head = decode_header(file)
            is_whole = has_end(file, size)
        if head is None or head.meta.slot != slot:
            self.damaged.append(damaged(path, 0, "its header is invalid"))
        elif not is_whole:
            self.damaged.append(damaged(path, size, "its end is missing"))
        else:
            self._infos.append(SnapshotInfo(slot, size, path, head.meta))
            return
        self._files.rename(path, self._path(slot, _DAMAGED))
        self._files.sync_directory(self._directory)

    def _prune(self) -> None:
        while len(self._infos) > KEPT:
            with contextlib.suppress(FileNotFoundError):
                self._files.remove(self._infos[0].path)
            del self._infos[0]

    def _info(self, slot: Slot) -> SnapshotInfo | None:
        return next((info for info in self._infos if info.slot == slot), None)

    def _path(self, slot: Slot, suffix: str = "") -> str:
        return f"{self._directory}/{snapshot_name(slot)}{suffix}"


class _PartialSnapshot:
    """A snapshot file that is not complete. An error removes it."""

    def __init__(self, store: SnapshotStore, files: FileSystem, path: str, doing: str) -> None:
        self._store = store
        self._files = files
        self._path = path
        self._what = f"{doing} the snapshot {path}"
        self._file: File | None = None
        self._unsynced = 0
        self.offset = 0

    def abort(self) -> None:
        """Removes the incomplete snapshot. Does nothing after it was finished or closed."""
        if self._file is not None:
            self.close()
            with contextlib.suppress(OSError):  # the next start or fetch removes it
                self._files.remove(self._path)

    def close(self) -> None:
        """Closes the file and leaves what was written. May be called twice."""
        if self._file is not None:
            self._file.close()
            self._file = None

    def _append(self, file: File, data: bytes) -> None:
        file.pwrite(data, self.offset)
        self.offset += len(data)
        self._unsynced += len(data)
        if self._unsynced >= _SYNC_BYTES:
            file.fdatasync()
            self._unsynced = 0

    @contextlib.contextmanager
    def _io(self) -> Iterator[File]:
        """Yields the open file. An error removes the file, and an OSError becomes a storage error."""
        if self._file is None:
            raise InvariantViolation(f"the snapshot {self._path} was written to after its end")
        try:
            with _io(self._what):
                yield self._file
        except Exception:
            self.abort()  # after a failed sync the content of the file is unknown
            raise


class SnapshotWriter(_PartialSnapshot):
    def __init__(self, store: SnapshotStore, files: FileSystem, path: str, meta: SnapshotMeta) -> None:
        super().__init__(store, files, path, "taking")
        self._meta = meta
        self._encoder = SnapshotEncoder(meta)
        self._parts = [self._encoder.header]
        self._waiting = len(self._encoder.header)
        with _io(self._what):
            self._file = files.create(path, 0)

    def write(self, data: bytes) -> None:
        """Writes a slice of any length. Raises LogIOError and DiskFull."""
        with self._io() as file:
            for part in self._encoder.slice(data):
                self._parts.append(part)
                self._waiting += len(part)
                if self._waiting >= _WRITE_BYTES:
                    self._flush(file)

    def finish(self) -> SnapshotInfo:
        """Completes the snapshot and makes it durable. Removes the oldest ones. Raises like :meth:`write`."""
        with self._io() as file:
            self._parts.append(self._encoder.end())
            self._flush(file)
            file.fdatasync()
            info = self._store.adopt(self._path, self.offset, self._meta)
        self.close()
        return info

    def _flush(self, file: File) -> None:
        self._append(file, b"".join(self._parts))
        self._parts, self._waiting = [], 0


class SnapshotFetch(_PartialSnapshot):
    """A snapshot that is being fetched. ``offset`` is the next byte to ask for, behind the last valid chunk."""

    def __init__(self, store: SnapshotStore, files: FileSystem, path: str, slot: Slot, size: int) -> None:
        super().__init__(store, files, path, "fetching")
        self.slot = slot
        self.size = size
        self._scan: SnapshotScan | None = None
        """Checks the written parts while the next ones arrive."""
        try:
            self._file = files.open(path)
            self.offset = _valid_bytes(self._file, path)
        except FileNotFoundError:
            try:
                self._file = files.create(path, size)
            except OSError:
                discard(files, path)
                raise

    def write(self, offset: int, data: bytes) -> bool:
        """Writes the next bytes. Returns False if they do not start at :attr:`offset` or are too many."""
        if offset != self.offset or offset + len(data) > self.size:
            return False
        with self._io() as file:
            self._append(file, data)
            with contextlib.suppress(SnapshotDamaged):  # the header is incomplete, or finish() will raise it
                self._scan = self._scan or _scan(file, self._path, self.slot)
                self._scan.check_before(self.offset)
        return True

    def finish(self) -> SnapshotInfo:
        """Checks the rest of the file and makes it durable. If it is invalid, removes it and raises SnapshotDamaged."""
        with self._io() as file:
            file.fdatasync()
            scan = self._scan or _scan(file, self._path, self.slot)
            scan.check()
            info = self._store.adopt(self._path, self.size, scan.meta)
        self.close()
        return info


def snapshot_name(slot: Slot) -> str:
    """Returns the file name of a complete snapshot. Names sort like slots."""
    return f"{slot:019d}{SNAPSHOT_SUFFIX}"


def snapshot_slot(name: str) -> Slot | None:
    """Returns the slot of a complete snapshot from its file name, or None for another file."""
    found = re.fullmatch(r"([0-9]{19})\.snapshot", name)
    return int(found[1]) if found is not None else None


def _slices(files: FileSystem, path: str, slot: Slot, was_checked: bool) -> Iterator[bytes]:
    with _io(f"reading the snapshot {path}"), contextlib.closing(_open(files, path)) as file:
        yield from _scan(file, path, slot, was_checked).slices()


def _open(files: FileSystem, path: str) -> File:
    try:
        return files.open(path)
    except FileNotFoundError:
        raise damaged(path, 0, "it is missing") from None


def _scan(file: File, path: str, slot: Slot, was_checked: bool = False) -> SnapshotScan:
    scan = SnapshotScan(file, path, was_checked=was_checked)
    if scan.meta.slot != slot:
        raise damaged(path, 0, f"it is that of slot {scan.meta.slot}")
    return scan


def _valid_bytes(file: File, path: str) -> int:
    """Returns how many bytes at the beginning of an incomplete file are valid. Raises OSError."""
    try:
        scan = SnapshotScan(file, path)
    except SnapshotDamaged:
        return 0
    with contextlib.suppress(SnapshotDamaged):
        scan.check()
    return scan.offset


@contextlib.contextmanager
def _io(what: str) -> Iterator[None]:
    """Converts an OSError during the operation ``what`` into SnapshotDamaged, DiskFull or another StorageError."""
    try:
        yield
    except FileNotFoundError as error:
        raise SnapshotDamaged(
            f"another program has deleted {error.filename} while this server was {what}"
        ) from error
    except OSError as error:
        if is_no_space(error):
            # No vote depends on it. The server continues, unlike one whose log is out of space.
            raise DiskFull(
                f"no space left while {what}: {error.strerror}. Free some space on that disk. Meanwhile a running "
                "server continues, and its log grows until a snapshot fits. The disk needs space for three snapshots"
            ) from error
        raise storage_error(error, what) from error
