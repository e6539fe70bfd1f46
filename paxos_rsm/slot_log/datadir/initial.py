"""The file ``initial``: the state of a cluster that was restored from a backup.

The identity has its checksum (``restored_from``), which is part of the cluster id. A start without a newer snapshot
loads the file. It is removed once the log has been compacted.

It is not a snapshot of slot 0, because sessions and the configuration do not exist before slot 1.
"""

import contextlib
from collections.abc import Iterator
from typing import NamedTuple

from paxos_rsm.errors import SnapshotDamaged
from paxos_rsm.slot_log.datadir.backup_format import Backup, check_backup, read_slices
from paxos_rsm.slot_log.wal.base import REPLACE_MEMBER
from paxos_rsm.slot_log.wal.files import FileSystem, discard, storage_error

INITIAL_NAME = "initial"
NEXT_INITIAL_NAME = "initial.new"
"""Name of the file while it is written. An interrupted restore leaves it behind."""
RESTORING_NAME = "restoring"
"""Name of the file while the old member's files are set aside, which include those with the other two names."""
RESTORING_IDENTITY_NAME = "restoring.identity"
"""Name of the new member's identity during that time."""


class InitialState(NamedTuple):
    """The state before slot 1. ``slices`` are read from the disk on demand."""

    backup: Backup
    slices: Iterator[bytes]


def discard_restoring(files: FileSystem, directory: str) -> None:
    """Removes the files of an unfinished ``restore --set-aside``, if it can. The caller must hold the lock."""
    for name in files.names(directory):
        if name in (RESTORING_NAME, RESTORING_IDENTITY_NAME):
            discard(files, f"{directory}/{name}")


def read_initial(files: FileSystem, directory: str, restored_from: str) -> InitialState:
    """Reads and checks the initial state of the directory. Raises SnapshotDamaged and StorageError."""
    path = f"{directory}/{INITIAL_NAME}"
    try:
        with contextlib.closing(files.open(path)) as file:
            backup = check_backup(file, path)
    except FileNotFoundError:
        raise SnapshotDamaged(
            f"{path} is missing: it is the state that this directory was restored with. Restore the file, or "
            f"{REPLACE_MEMBER}"
        ) from None
    except OSError as error:
        raise storage_error(error, f"reading {path}") from error
    if backup.sha256 != restored_from:
        raise SnapshotDamaged(
            f"{path} is the backup {backup.sha256}, but this directory was restored from {restored_from}. Restore "
            "the files that belong together; do not mix data directories"
        )
    return InitialState(backup, _slices(files, backup))


def _slices(files: FileSystem, backup: Backup) -> Iterator[bytes]:
    try:
        with contextlib.closing(files.open(backup.path)) as file:
            yield from read_slices(file, backup)
    except OSError as error:
        raise storage_error(error, f"reading {backup.path}") from error
