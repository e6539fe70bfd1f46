"""The interface between storage and file system, and its real implementation. ``testing/engine/`` simulates it.

Failures raise OSError, which callers convert with :func:`storage_error`. The interface guarantees what POSIX
guarantees:

- Written data is durable when :meth:`File.fdatasync` returns. Before that, a power failure may keep any part of it, at
  least in whole 512-byte sectors.
- A created, renamed or removed name is durable when :meth:`FileSystem.sync_directory` returns. Renames are atomic.
- A failed sync is reported once. The data may be lost although it can still be read, so a second sync proves nothing
  (Rebello et al., *Can Applications Recover from fsync Failures?*, ATC 2020).
"""

import contextlib
import errno
import os
from collections.abc import Callable
from typing import Protocol

from paxos_rsm.errors import DirectoryUnusable, DiskFull, LogIOError, StorageError
from paxos_rsm.util.os import file_io
from paxos_rsm.util.os.forks import close_in_children, keep_in_children

SECTOR_BYTES = 512
"""Smallest unit that a disk writes atomically."""

SMALL_DISK = "`--log-segment-bytes 1MiB --snapshot-log-bytes 2MiB`"
"""Settings for a small disk. The first one limits the space that the log reserves, and the second one its growth."""

_ZEROS = bytes(1 << 20)
_NO_SPACE = (errno.ENOSPC, errno.EDQUOT)
_NOT_ALLOWED = (errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOTDIR, errno.EISDIR)


class File(Protocol):
    """An open file. Offsets and sizes in bytes."""

    def pread(self, length: int, offset: int) -> bytes:
        """Reads up to ``length`` bytes; fewer only at the end of the file."""

    def pwrite(self, data: bytes, offset: int) -> None:
        """Writes all of ``data``. If it raises, any part may have been written."""

    def size(self) -> int:
        """Size of the file."""

    def is_at(self, path: str) -> bool:
        """Whether ``path`` names this file. Raises FileNotFoundError."""

    def is_deleted(self) -> bool:
        """Whether the file has no name in any directory."""

    def fdatasync(self) -> None:
        """Makes the content and the size of the file durable."""

    def close(self) -> None:
        """Closes the file without syncing it. May be called twice."""


class FileLock(Protocol):
    """A lock that is held until it is closed or the process ends."""

    def is_at(self, path: str) -> bool:
        """Whether ``path`` names the locked file. Raises FileNotFoundError."""

    def close(self) -> None:
        """Releases the lock. May be called twice."""


class FileSystem(Protocol):
    """A file system. Paths are absolute and use ``/``."""

    def open(self, path: str) -> File:
        """Opens an existing file for reading and writing. Raises FileNotFoundError."""

    def create(self, path: str, size: int) -> File:
        """Creates or replaces a file of ``size`` zero bytes, with allocated space."""

    def read(self, path: str) -> bytes:
        """Reads a whole file. Raises FileNotFoundError."""

    def exists(self, path: str) -> bool:
        """Whether a file of this name can be found. Cheaper than :meth:`File.is_at`."""

    def inode(self, path: str) -> object:
        """Returns a value that identifies a file or directory under any name. Raises FileNotFoundError."""

    def rename(self, old: str, new: str) -> None:
        """Renames a file within its file system, atomically. Replaces a file of the new name."""

    def remove(self, path: str) -> None:
        """Removes a file. Raises FileNotFoundError."""

    def names(self, path: str) -> list[str]:
        """Returns the names in a directory, sorted. Raises FileNotFoundError."""

    def mkdir(self, path: str) -> bool:
        """Creates a directory. Returns False if it exists."""

    def sync_directory(self, path: str) -> None:
        """Makes the names in a directory durable."""

    def lock(self, path: str, note: bytes) -> FileLock:
        """Locks a file, and writes ``note`` into it for other processes. Raises BlockingIOError if it is locked."""


def names_in(files: FileSystem, directory: str) -> list[str]:
    """Returns the names in a directory, sorted. Returns none if the directory is missing."""
    try:
        return files.names(directory)
    except FileNotFoundError:
        return []


def discard(files: FileSystem, path: str) -> None:
    """Removes an incomplete file if it can. The file would take up the space that becomes free."""
    with contextlib.suppress(OSError):
        files.remove(path)


def is_lost(is_whole: Callable[..., object], *arguments: object) -> bool:
    """Whether the check ``is_whole(*arguments)`` fails or finds no file. Other errors, such as EMFILE, do not count."""
    try:
        return not is_whole(*arguments)
    except OSError as error:
        return error.errno in (errno.ENOENT, errno.ENOTDIR, errno.EISDIR)


def missing(path: str, why: str) -> FileNotFoundError:
    """Returns the error for a file that is not the one that this server has written."""
    return FileNotFoundError(errno.ENOENT, why, path)


def needs_operator(error: OSError) -> bool:
    """Whether a file cannot be created until an operator has repaired its directory, or freed space."""
    return error.errno in (errno.ENOENT, *_NOT_ALLOWED, *_NO_SPACE)


def is_no_space(error: OSError) -> bool:
    return error.errno in _NO_SPACE


def storage_error(error: OSError, what: str) -> StorageError:
    """Converts an OSError. ``what`` describes the failed operation (\"writing the log /d/log\")."""
    if is_no_space(error):
        return DiskFull(
            f"no space left while {what}: {error.strerror}. This server has stopped voting; free some space on the "
            f"disk and start it again. On a small disk, start it with {SMALL_DISK}"
        )
    if needs_operator(error):
        return DirectoryUnusable(
            f"the data directory cannot be used: {error.strerror} while {what}. Give this server a directory that it "
            "may read and write (--data-dir)"
        )
    return LogIOError(
        f"an I/O error while {what}: {error.strerror or error}. It is not retried, because the system reports a lost "
        "write only once; check the disk, then start this server again"
    )


class _RealFile:
    __slots__ = ("_fd",)

    def __init__(self, fd: int) -> None:
        self._fd = fd

    def pread(self, length: int, offset: int) -> bytes:
        parts: list[bytes] = []
        while length > 0 and (part := file_io.pread(self._fd, length, offset)):
            parts.append(part)
            length -= len(part)
            offset += len(part)
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def pwrite(self, data: bytes, offset: int) -> None:
        written = os.pwrite(self._fd, data, offset)
        if written < len(data):  # rare: a signal, or a disk that is nearly full
            rest = memoryview(data)[written:]
            while rest:
                offset += written
                written = os.pwrite(self._fd, rest, offset)
                if written == 0:
                    raise OSError(errno.EIO, "the system wrote nothing and reported no error")
                rest = rest[written:]

    def size(self) -> int:
        return os.fstat(self._fd).st_size

    def is_at(self, path: str) -> bool:
        return os.path.samestat(os.stat(path), os.fstat(self._fd))

    def is_deleted(self) -> bool:
        return os.fstat(self._fd).st_nlink == 0

    def fdatasync(self) -> None:
        file_io.sync_data(self._fd)

    def close(self) -> None:
        if self._fd >= 0:
            keep_in_children(self._fd)
            os.close(self._fd)
            self._fd = -1


class RealFiles:
    """The file system of this machine. Only the owner can read the files."""

    def open(self, path: str) -> File:
        return _RealFile(os.open(path, os.O_RDWR | os.O_CLOEXEC))

    def create(self, path: str, size: int) -> File:
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        try:
            file = _RealFile(fd)
            if size and not file_io.allocate(fd, size):
                for at in range(0, size, len(_ZEROS)):
                    file.pwrite(_ZEROS[: size - at], at)
        except BaseException:
            os.close(fd)
            raise
        return file

    def read(self, path: str) -> bytes:
        with open(path, "rb") as file:
            return file.read()

    def exists(self, path: str) -> bool:
        # Not stat(): after that, Linux 6.13 and newer update the file's times at the next write, which is slow.
        return os.access(path, os.F_OK)

    def inode(self, path: str) -> object:
        found = os.stat(path)
        return found.st_dev, found.st_ino

    def rename(self, old: str, new: str) -> None:
        os.rename(old, new)

    def remove(self, path: str) -> None:
        os.remove(path)

    def names(self, path: str) -> list[str]:
        return sorted(os.listdir(path))

    def mkdir(self, path: str) -> bool:
        try:
            os.mkdir(path, 0o700)
        except FileExistsError:
            if not os.path.isdir(path):
                raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), path) from None
            return False
        return True

    def sync_directory(self, path: str) -> None:
        fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            file_io.sync(fd)
        except OSError as error:
            if error.errno != errno.EINVAL:  # the file system cannot sync directories and does not need to
                raise
        finally:
            os.close(fd)

    def lock(self, path: str, note: bytes) -> FileLock:
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        close_in_children(fd)  # a child would hold the lock beyond the end of this process
        try:
            file_io.lock_file(fd)
        except BaseException:
            _RealFile(fd).close()
            raise
        return held_lock(fd, note)


def held_lock(fd: int, note: bytes) -> FileLock:
    """Returns the lock of an open file that is locked already, and writes ``note`` into the file."""
    # The note is only for information; a full disk must not prevent the lock.
    with contextlib.suppress(OSError):
        os.ftruncate(fd, 0)
        os.pwrite(fd, note, 0)
    return _RealFile(fd)  # the kernel releases the lock when the file is closed or the process ends


def shared_lock(path: str) -> FileLock:
    """Locks an existing file without changing it. Raises BlockingIOError if :meth:`FileSystem.lock` has locked it."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        file_io.lock_file(fd, shared=True)
    except BaseException:
        os.close(fd)
        raise
    return _RealFile(fd)


def open_read_only(source: str | int) -> File:
    fd = os.dup(source) if isinstance(source, int) else os.open(source, os.O_RDONLY | os.O_CLOEXEC)
    return _RealFile(fd)
