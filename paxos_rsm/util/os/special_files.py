"""Paths that name no ordinary file: open descriptors such as ``/dev/stdin``, pipes, and devices.

Such a *stream* can be read only once, and is written in place. A descriptor is used directly, because opening its path
again fails for a socket and loses the position in a file.
"""

import errno
import os
import stat
import sys
from typing import BinaryIO

STDIN, STDOUT = "/dev/stdin", "/dev/stdout"
STANDARD = {STDIN: 0, STDOUT: 1, "/dev/stderr": 2}
"""Descriptors by their paths, also on systems that lack these files."""
LINKS_MAX = 40
"""Maximum symbolic links in a row, as on Linux."""


def descriptor_of(path: str | os.PathLike[str]) -> int | None:
    """Returns the descriptor of this process that ``path`` names, directly or by symbolic links."""
    name = os.fspath(path)
    for _ in range(LINKS_MAX):
        if (standard := STANDARD.get(name.replace(os.sep, "/"))) is not None:
            return standard
        folder, last = os.path.split(name)
        if last.isdecimal() and os.path.realpath(folder) in ("/dev/fd", os.path.realpath("/proc/self/fd")):
            return int(last)
        if not os.path.islink(name):
            break
        name = os.path.join(folder, os.readlink(name))
    return None


def status_of(path: str | os.PathLike[str]) -> os.stat_result:
    """Like :func:`os.stat`, also for a descriptor. Raises OSError."""
    descriptor = descriptor_of(path)
    return os.stat(path) if descriptor is None else os.fstat(descriptor)


def is_stream(path: str | os.PathLike[str]) -> bool:
    """Whether ``path`` is a descriptor, a pipe, a socket or a device."""
    if descriptor_of(path) is not None:
        return True
    return os.path.exists(path) and not os.path.isfile(path) and not os.path.isdir(path)


def is_null(status: os.stat_result) -> bool:
    """Whether this is the null device, under any name. Windows cannot tell it from other devices."""
    if sys.platform == "win32":
        return stat.S_ISCHR(status.st_mode)
    return stat.S_ISCHR(status.st_mode) and status.st_rdev == os.stat(os.devnull).st_rdev


def open_input(path: str | os.PathLike[str]) -> BinaryIO:
    """Opens a file or a stream for reading. Raises OSError, also for a device that may never end."""
    descriptor = descriptor_of(path)
    file = open(path, "rb") if descriptor is None else open(descriptor, "rb", closefd=False)  # noqa: SIM115
    status = os.fstat(file.fileno())
    is_device = stat.S_ISCHR(status.st_mode) or stat.S_ISBLK(status.st_mode)
    if is_device and not is_null(status) and not file.isatty():
        file.close()
        raise OSError(errno.EINVAL, "it is a device; give a file or a pipe", os.fspath(path))
    return file


def open_stream(path: str | os.PathLike[str]) -> int:
    """Returns a new descriptor that writes to a stream. Waits for the reader of a named pipe. Raises OSError."""
    descriptor = descriptor_of(path)
    if stat.S_ISBLK(status_of(path).st_mode):
        raise OSError(errno.EINVAL, "it is a disk; give a file or a pipe", os.fspath(path))
    return os.open(path, os.O_WRONLY) if descriptor is None else os.dup(descriptor)


def require_file(path: str | os.PathLike[str]) -> None:
    """Raises OSError if ``path`` is a pipe or a device. For files that are read more than once."""
    if is_stream(path) and not os.path.isfile(path):
        reason = "it is a pipe or a device, but must be read more than once; give a file"
        raise OSError(errno.ESPIPE, reason, os.fspath(path))
