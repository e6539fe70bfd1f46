"""The file system of this machine for commands that promise to change nothing, not even the lock's file."""

import os
from typing import Any

from paxos_rsm.slot_log.wal.files import File, FileLock, RealFiles, open_read_only, shared_lock


class _DryFile:
    def __init__(self, file: File) -> None:
        self._file = file

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)

    def pwrite(self, data: bytes, offset: int) -> None:
        pass

    def fdatasync(self) -> None:
        pass

    def is_at(self, path: str) -> bool:
        return True


class DryFiles(RealFiles):
    """Reads real files, and discards all changes. Its locks exclude servers, but not each other."""

    def __init__(self) -> None:
        self._created: set[str] = set()
        """Directories that would have been created."""

    def open(self, path: str) -> File:
        return _DryFile(open_read_only(path))

    def create(self, path: str, size: int) -> File:
        return self.open(os.devnull)

    def inode(self, path: str) -> object:
        return path

    def rename(self, old: str, new: str) -> None:
        pass

    def remove(self, path: str) -> None:
        pass

    def names(self, path: str) -> list[str]:
        return [] if path in self._created else super().names(path)

    def mkdir(self, path: str) -> bool:
        if not os.path.isdir(path):
            self._created.add(path)
        return path in self._created

    def sync_directory(self, path: str) -> None:
        pass

    def lock(self, path: str, note: bytes) -> FileLock:
        try:
            return shared_lock(path)
        except FileNotFoundError:
            return self.open(os.devnull)
