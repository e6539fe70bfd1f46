"""The files of Unix sockets: long paths, files that a killed server has left, and their removal.

A socket's file gets its permissions from the umask, as in etcd. A client needs the permission to write to it.
"""

import errno
import os
import socket
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress

ADDRESS_BYTES_MAX = 100
"""Maximum length of a socket's path. Linux allows 107 bytes, macOS for 103."""
TEMPORARY_BYTES_MAX = 50
"""Maximum length of a folder for temporary files that leaves space for a link and a socket's name."""
OPEN_FILES = "/proc/self/fd"
AF_UNIX: int = getattr(socket, "AF_UNIX", 0)
"""0 on Windows, where Python has no Unix sockets."""


@contextmanager
def short_path(path: str) -> Iterator[str]:
    """Yields a path with which to bind or connect to the Unix socket at ``path``. Raises OSError.

    The system limits the length of socket addresses, so a long path is shortened by a temporary link to its directory.
    """
    if not AF_UNIX:
        raise OSError(errno.EAFNOSUPPORT, "this system has no Unix sockets; give host:port")
    directory, name = os.path.split(path)
    if len(os.fsencode(path)) <= ADDRESS_BYTES_MAX or not directory:
        yield path
        return
    with _link_to(directory) as link:
        yield min(path, f"{link}/{name}", key=lambda each: len(os.fsencode(each)))


@contextmanager
def _link_to(directory: str) -> Iterator[str]:
    """Yields a short, temporary path to ``directory``.

    On Linux it is in ``/proc/self/fd``, which needs no writable file system. Elsewhere it is a symbolic link.
    """
    if hasattr(os, "O_PATH") and os.path.isdir(OPEN_FILES):
        folder = os.open(directory, os.O_PATH)
        try:
            yield f"{OPEN_FILES}/{folder}"
        finally:
            os.close(folder)
        return
    import tempfile  # few programs need it

    is_short = len(os.fsencode(tempfile.gettempdir())) <= TEMPORARY_BYTES_MAX
    with tempfile.TemporaryDirectory(dir=None if is_short else "/tmp") as private:
        os.symlink(os.path.abspath(directory), f"{private}/d")
        yield f"{private}/d"


class SocketFile(socket.socket):
    """A Unix socket that is bound to a file. Closing it removes the file, unless another socket has replaced it."""

    def __init__(self, path: str) -> None:
        """Binds a socket to ``path``, replacing a socket file on which no process listens. Raises OSError."""
        super().__init__(AF_UNIX)
        self._path = os.path.join(os.getcwd(), path) if not os.path.isabs(path) else path
        self._file: os.stat_result | None = None
        try:
            with short_path(path) as address:
                _remove_if_stale(address)
                self.bind(address)
            self._file = os.lstat(path)
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        file, self._file = self._file, None
        with suppress(OSError):
            if file is not None and os.path.samestat(file, os.lstat(self._path)):
                os.unlink(self._path)
        super().close()


def _remove_if_stale(path: str) -> None:
    """Removes a socket on which no process listens. Raises OSError for a socket in use, and for any other file."""
    if not os.path.lexists(path):
        return
    if not stat.S_ISSOCK(os.lstat(path).st_mode):
        raise OSError(errno.EEXIST, "a file that is not a socket has this name")
    with socket.socket(AF_UNIX) as probe:
        probe.setblocking(False)
        try:
            with suppress(BlockingIOError):  # the listener's queue is full
                probe.connect(path)
        except ConnectionRefusedError:
            os.unlink(path)
            return
    raise OSError(errno.EADDRINUSE, "another process listens on this socket")
