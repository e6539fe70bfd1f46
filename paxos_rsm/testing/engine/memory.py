"""A file system in memory that simulates power failures, torn writes and damaged data.

Each file has its durable content and the writes since its last sync. Processes see both, as with a page cache. Changes
of names work in the same way. A power failure (:meth:`MemoryFiles.crash`) decides for each file and directory what
happens to the unsynced part:

    DROP      it is lost                       KEEP      all of it is kept
    TEAR      a prefix is kept                 SCATTER   any 512-byte sectors are kept
    MIXED     one of these, drawn for each file and directory

A sync that is made to fail behaves as on Linux: the data can still be read and the next sync succeeds, but a power
failure removes the data.
"""

import errno
import os
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from enum import Enum
from functools import cache, lru_cache
from random import Random

from paxos_rsm.slot_log.wal.files import SECTOR_BYTES, File, FileLock


class CrashMode(Enum):
    """What a power failure does to unsynced writes."""

    DROP = "drop"
    KEEP = "keep"
    TEAR = "tear"
    SCATTER = "scatter"
    MIXED = "mixed"


class PowerLost(Exception):
    """The power is off. All calls fail until :meth:`MemoryFiles.crash`."""


_PURE_MODES = (CrashMode.DROP, CrashMode.KEEP, CrashMode.TEAR, CrashMode.SCATTER)
_CHANGES = frozenset({"pwrite", "fdatasync", "create", "rename", "remove", "mkdir", "sync_directory"})


@dataclass(eq=False)
class _Inode:
    """A file without its name. ``unsynced`` are writes as (offset, data), in order."""

    cached: bytearray = field(default_factory=bytearray)
    durable: bytearray = field(default_factory=bytearray)
    unsynced: list[tuple[int, bytes]] = field(default_factory=list)
    is_directory: bool = False

    def keep(self, writes: Iterable[tuple[int, bytes]], size: int) -> None:
        """Makes these writes and at least this size durable, and forgets the other writes."""
        self._resize(size)
        for offset, data in writes:
            self._resize(offset + len(data))
            self.durable[offset : offset + len(data)] = data
        self.unsynced.clear()

    def lose_power(self, kept: Iterable[tuple[int, bytes]], *, keeps_size: bool) -> None:
        """Keeps only the unsynced writes in ``kept``, and drops the page cache."""
        self.keep(kept, len(self.cached) if keeps_size else 0)
        self.cached = bytearray(self.durable)

    def _resize(self, size: int) -> None:
        if len(self.durable) < size:
            self.durable.extend(bytes(size - len(self.durable)))


_NameChange = tuple[tuple[str, _Inode | None], ...]  # the new file of each name that an operation changes


class MemoryFiles:
    """A :class:`paxos_rsm.slot_log.wal.files.FileSystem`. ``counts`` has the number of calls by name."""

    def __init__(self, capacity_bytes: int | None = None) -> None:
        self.capacity_bytes = capacity_bytes
        self.lies = False
        """Whether syncs do nothing, like those of a disk that lies."""
        self.counts: Counter[str] = Counter()
        self.epoch = 0
        """Number of processes that have ended. Handles and locks of an earlier epoch are stale."""
        self.has_failed = False
        """Whether the current process has met a power failure, a planned error or a full disk."""
        self._names: dict[str, _Inode] = {"/": _Inode(is_directory=True)}
        self._durable_names = dict(self._names)
        self._changes: dict[str, list[_NameChange]] = {}
        self._locked: set[_Inode] = set()
        self._failures: list[tuple[str, int, int]] = []
        self._changes_left: int | None = None
        self._is_off = False

    def open(self, path: str) -> File:
        self.step("open")
        return _MemoryFile(self, self._file(path), path)

    def create(self, path: str, size: int) -> File:
        self.step("create")
        self._require_directory(_parent(path))
        used = sum(len(inode.cached) for name, inode in self._names.items() if name != path)
        if self.capacity_bytes is not None and used + size > self.capacity_bytes:
            self.has_failed = True
            raise _os_error(errno.ENOSPC, path)
        inode = _Inode(cached=bytearray(size))
        self._change(_parent(path), ((path, inode),))
        return _MemoryFile(self, inode, path)

    def read(self, path: str) -> bytes:
        self.step("read")
        return bytes(self._file(path).cached)

    def exists(self, path: str) -> bool:
        return path in self._names

    def inode(self, path: str) -> object:
        return self._names.get(path) or self._file(path)

    def rename(self, old: str, new: str) -> None:
        self.step("rename")
        self._change(_parent(new), ((old, None), (new, self._file(old))))

    def remove(self, path: str) -> None:
        self.step("remove")
        self._file(path)
        self._change(_parent(path), ((path, None),))

    def names(self, path: str) -> list[str]:
        self.step("names")
        self._require_directory(path)
        return sorted(os.path.basename(name) for name in self._names if name != "/" and _parent(name) == path)

    def mkdir(self, path: str) -> bool:
        self.step("mkdir")
        self._require_directory(_parent(path))
        inode = self._names.get(path)
        if inode is not None:
            self._require_directory(path)
            return False
        self._change(_parent(path), ((path, _Inode(is_directory=True)),))
        return True

    def sync_directory(self, path: str) -> None:
        self.step("sync_directory")
        self._require_directory(path)
        if not self.lies:
            self._make_durable(self._changes.pop(path, []))

    def lock(self, path: str, note: bytes) -> FileLock:
        self.step("lock")
        if self._names.get(path) in self._locked:
            raise BlockingIOError(errno.EWOULDBLOCK, os.strerror(errno.EWOULDBLOCK), path)
        if path not in self._names:
            self._require_directory(_parent(path))
            self._change(_parent(path), ((path, _Inode()),))
        inode = self._file(path)
        inode.cached[:] = note
        self._locked.add(inode)
        return _MemoryLock(self, inode, path)

    # ---- faults ----------------------------------------------------------------------------------------------

    def kill(self) -> None:
        """Ends the process. Written data stays in the page cache, so this proves nothing about syncs."""
        self.epoch += 1
        self.has_failed = False
        self._locked.clear()

    def crash(self, rng: Random, mode: CrashMode = CrashMode.MIXED) -> None:
        """Simulates a power failure: unsynced data is lost, kept or torn."""
        named = [*self._durable_names.values(), *self._names.values()]
        changed = [inode for changes in self._changes.values() for change in changes for _, inode in change]
        for inode in dict.fromkeys(filter(None, named + changed)):
            drawn = _draw_mode(rng, mode)
            kept = _surviving_bytes(inode.unsynced, rng, drawn)
            inode.lose_power(kept, keeps_size=drawn is not CrashMode.DROP)
        for directory in sorted(self._changes):
            self._make_durable(_surviving_changes(self._changes[directory], rng, _draw_mode(rng, mode)))
        self._restart()

    def flip(self, path: str, bit: int) -> None:
        """Flips one bit of a file, on the disk and in the page cache. Bit 0 is the lowest of byte 0."""
        inode = self._file(path)
        for content in (inode.cached, inode.durable):
            if bit // 8 < len(content):
                content[bit // 8] ^= 1 << bit % 8

    def delete(self, path: str) -> None:
        """Durably deletes a file or a whole directory, as another process would. Open files stay usable."""
        gone = {name for name in (*self._names, *self._durable_names) if f"{name}/".startswith(f"{path}/")}
        for names in (self._names, self._durable_names):
            _assign(names, tuple((name, None) for name in gone))
        for changes in self._changes.values():
            changes[:] = [tuple(each for each in change if each[0] not in gone) for change in changes]

    def truncate(self, path: str, size: int = 0) -> None:
        """Shortens a file durably, as another process would."""
        inode = self._file(path)
        inode.keep(inode.unsynced, len(inode.cached))
        del inode.cached[size:], inode.durable[size:]

    def fail(self, call: str, nth: int, code: int) -> None:
        """Makes the ``nth`` next call fail once. A failing ``pwrite`` writes half of its data, a sync loses it."""
        self._failures.append((call, self.counts[call] + nth, code))

    def forget_failures(self) -> None:
        self._failures.clear()

    def power_off_after(self, changes: int | None) -> None:
        """Switches the power off after this number of changes. Later calls raise :class:`PowerLost`. None: never."""
        self._changes_left = changes

    @property
    def used_bytes(self) -> int:
        return sum(len(inode.cached) for inode in self._names.values())

    def paths(self, directory: str) -> list[str]:
        """Returns the files below a directory, in order."""
        files = (path for path, inode in self._names.items() if not inode.is_directory)
        return sorted(path for path in files if path.startswith(f"{directory}/"))

    def clone(self) -> "MemoryFiles":
        """Copies disk and page cache, without handles, locks and planned failures."""

        @cache  # several names may share an inode
        def copy(inode: _Inode) -> _Inode:
            return _Inode(
                inode.cached.copy(), inode.durable.copy(), inode.unsynced.copy(), inode.is_directory
            )

        other = MemoryFiles(self.capacity_bytes)
        other._names = {name: copy(inode) for name, inode in self._names.items()}
        other._durable_names = {name: copy(inode) for name, inode in self._durable_names.items()}
        other._changes = {
            directory: [tuple((name, inode and copy(inode)) for name, inode in change) for change in changes]
            for directory, changes in self._changes.items()
        }
        return other

    # ---- for handles and locks -------------------------------------------------------------------------------

    def step(self, call: str) -> None:
        """Counts a file system call. Raises PowerLost or OSError if a failure was planned for it."""
        if call in _CHANGES and self._changes_left is not None:
            self._changes_left -= 1
            self._is_off = self._changes_left < 0
        if self._is_off:
            self.has_failed = True
            raise PowerLost(f"the power went before {call}")
        self.counts[call] += 1
        for name, nth, code in self._failures:
            if name == call and nth == self.counts[call]:
                self._failures.remove((name, nth, code))
                self.has_failed = True
                raise _os_error(code, call)

    def unlock(self, inode: _Inode) -> None:
        self._locked.discard(inode)

    def has_name(self, inode: _Inode) -> bool:
        return inode in self._names.values()

    def _file(self, path: str) -> _Inode:
        inode = self._names.get(path)
        if inode is None:
            raise _os_error(errno.ENOENT, path)
        if inode.is_directory:
            raise _os_error(errno.EISDIR, path)
        return inode

    def _require_directory(self, path: str) -> None:
        inode = self._names.get(path)
        if inode is None:
            raise _os_error(errno.ENOENT, path)
        if not inode.is_directory:
            raise _os_error(errno.ENOTDIR, path)

    def _change(self, directory: str, change: _NameChange) -> None:
        """Changes names visibly. The change stays unsynced until the directory is synced."""
        _assign(self._names, change)
        self._changes.setdefault(directory, []).append(change)

    def _make_durable(self, changes: list[_NameChange]) -> None:
        for change in changes:
            _assign(self._durable_names, change)

    def _restart(self) -> None:
        """Finishes a power failure: only durable names in durable directories remain, and all handles are stale."""
        self._changes.clear()
        durable = self._durable_names
        for name in sorted(durable):  # a directory comes before its content
            if name != "/" and _parent(name) not in durable:
                del durable[name]
        self._names = dict(durable)
        self._changes_left = None
        self._is_off = False
        self.kill()


class _MemoryFile:
    def __init__(self, files: MemoryFiles, inode: _Inode, path: str) -> None:
        self._files = files
        self._inode = inode
        self._path = path
        self._epoch = files.epoch
        self._closed = False

    def pread(self, length: int, offset: int) -> bytes:
        self._require_open()
        self._files.step("pread")
        return bytes(self._inode.cached[offset : offset + length])

    def pwrite(self, data: bytes, offset: int) -> None:
        self._require_open()
        try:
            self._files.step("pwrite")
        except OSError:
            self._write(data[: len(data) // 2], offset)
            raise
        self._write(data, offset)

    def size(self) -> int:
        return len(self._inode.cached)

    def is_at(self, path: str) -> bool:
        return self._files.inode(path) is self._inode

    def is_deleted(self) -> bool:
        return not self._files.has_name(self._inode)

    def fdatasync(self) -> None:
        self._require_open()
        try:
            self._files.step("fdatasync")
        except OSError:
            self._inode.unsynced.clear()  # as on Linux: still readable, but never written to the disk
            raise
        if not self._files.lies:
            self._inode.keep(self._inode.unsynced, len(self._inode.cached))

    def close(self) -> None:
        self._closed = True

    def _require_open(self) -> None:
        if self._closed or self._epoch != self._files.epoch:
            raise _os_error(errno.EBADF, self._path)

    def _write(self, data: bytes, offset: int) -> None:
        cached = self._inode.cached
        if len(cached) < offset + len(data):
            cached.extend(bytes(offset + len(data) - len(cached)))
        cached[offset : offset + len(data)] = data
        self._inode.unsynced.append((offset, bytes(data)))


class _MemoryLock(_MemoryFile):
    def close(self) -> None:
        if not self._closed and self._epoch == self._files.epoch:  # otherwise its process has ended
            self._files.unlock(self._inode)
        super().close()


def _os_error(code: int, path: str) -> OSError:
    return OSError(code, os.strerror(code), path)


@lru_cache(maxsize=4_096)
def _parent(path: str) -> str:
    return os.path.dirname(path)


def _assign(names: dict[str, _Inode], change: _NameChange) -> None:
    for name, inode in change:
        if inode is None:
            names.pop(name, None)
        else:
            names[name] = inode


def _draw_mode(rng: Random, mode: CrashMode) -> CrashMode:
    return rng.choice(_PURE_MODES) if mode is CrashMode.MIXED else mode


def _surviving_changes(changes: list[_NameChange], rng: Random, mode: CrashMode) -> list[_NameChange]:
    """Draws which unsynced changes of a directory survive a power failure."""
    if mode is CrashMode.DROP:
        return []
    if mode is CrashMode.KEEP:
        return changes
    if mode is CrashMode.TEAR:
        return changes[: rng.randint(0, len(changes))]
    return [change for change in changes if rng.random() < 0.5]


def _surviving_bytes(
    unsynced: list[tuple[int, bytes]], rng: Random, mode: CrashMode
) -> Iterable[tuple[int, bytes]]:
    """Draws which parts of the unsynced writes of a file survive a power failure."""
    if mode is CrashMode.DROP:
        return ()
    if mode is CrashMode.KEEP:
        return unsynced
    if mode is CrashMode.TEAR:
        return _prefix(unsynced, rng.randint(0, sum(len(data) for _, data in unsynced)))
    survives: dict[int, bool] = {}
    kept_share = rng.random()
    return _sectors(unsynced, lambda sector: survives.setdefault(sector, rng.random() < kept_share))


def _prefix(unsynced: list[tuple[int, bytes]], keep: int) -> Iterator[tuple[int, bytes]]:
    """Yields the writes that make up the first ``keep`` unsynced bytes."""
    for offset, data in unsynced:
        if keep <= 0:
            return
        yield offset, data[:keep]
        keep -= len(data)


def _sectors(unsynced: list[tuple[int, bytes]], keep: Callable[[int], bool]) -> Iterator[tuple[int, bytes]]:
    """Splits the writes at sector boundaries, and yields the pieces in sectors for which ``keep`` is true."""
    for offset, data in unsynced:
        at = 0
        while at < len(data):
            sector = (offset + at) // SECTOR_BYTES
            end = min(len(data), (sector + 1) * SECTOR_BYTES - offset)
            if keep(sector):
                yield offset + at, data[at:end]
            at = end
