"""Opens, reads, syncs and locks files, with the calls that each operating system has for it."""

import errno
import os
import sys
from contextlib import suppress

try:
    import fcntl
except ImportError:  # Windows, where only clients run
    fcntl = None  # type: ignore[assignment]


def open_private(path: str | os.PathLike[str], flags: int) -> int:
    """An ``opener`` for :func:`open`. Only the owner can use a file that it creates, whatever the umask."""
    return os.open(path, flags, 0o600)


def pread(fd: int, length: int, offset: int) -> bytes:
    """Reads at a position. Windows, which only reads backups, moves the position of the descriptor for it."""
    if hasattr(os, "pread"):
        return os.pread(fd, length, offset)
    os.lseek(fd, offset, os.SEEK_SET)
    return os.read(fd, length)


def sync(fd: int) -> None:
    """Returns once a file or directory is durable.

    On macOS ``fsync`` leaves the data in the drive's cache; F_FULLFSYNC empties that too.
    """
    full_sync = getattr(fcntl, "F_FULLFSYNC", None)
    if full_sync is not None:
        try:
            fcntl.fcntl(fd, full_sync)
            return
        except OSError as error:
            # A network file system has no drive with a cache.
            if error.errno not in (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY):
                raise
    os.fsync(fd)


def sync_data(fd: int) -> None:
    """Returns once a file's content and length are durable. Its times may not be."""
    if hasattr(os, "fdatasync"):
        os.fdatasync(fd)
    else:
        sync(fd)


def allocate(fd: int, size: int) -> bool:
    """Reserves ``size`` zero bytes for an empty file. Returns False if the system cannot."""
    if not hasattr(os, "posix_fallocate"):
        return False
    try:
        os.posix_fallocate(fd, 0, size)
    except OSError as error:
        if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS):
            raise
        return False
    return True


def lock_file(fd: int, *, shared: bool = False) -> None:
    """Locks an open file until its descriptor is closed. Raises BlockingIOError if another process has the lock."""
    fcntl.flock(fd, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)


def enlarge_pipe(fd: int) -> None:
    """Doubles the capacity of a pipe. Does nothing for other files, or if the system cannot."""
    if sys.platform == "linux":
        with suppress(OSError):
            fcntl.fcntl(fd, fcntl.F_SETPIPE_SZ, 2 * fcntl.fcntl(fd, fcntl.F_GETPIPE_SZ))
