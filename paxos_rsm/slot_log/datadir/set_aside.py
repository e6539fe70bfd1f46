"""Moves the files of a member to ``set-aside/NUMBER`` in its data directory, which a new member can then use.

The files stay inside, because the directory may be a volume, or the only place where the server may write. Nothing is
deleted, and files of other programs are left alone. Steps::

    1. set-aside/NUMBER/    a new directory with its folders, durable
    2. setting-aside        an empty file, durable: this decides
    3. the member's files   moved, durably; the identity is last
    4. setting-aside        removed, durably

After a crash, the next start repeats steps 3 and 4 if step 2 was done.
"""

import contextlib

from paxos_rsm.slot_log.datadir.directory import lock_directory
from paxos_rsm.slot_log.datadir.identity import IDENTITY_NAME, NEXT_IDENTITY_NAME
from paxos_rsm.slot_log.datadir.initial import (
    INITIAL_NAME,
    NEXT_INITIAL_NAME,
    RESTORING_NAME,
    discard_restoring,
)
from paxos_rsm.slot_log.datadir.results_file import RESULTS_NAME
from paxos_rsm.slot_log.datadir.snapshot_files import SNAPSHOTS_NAME
from paxos_rsm.slot_log.wal.files import FileSystem, names_in, storage_error
from paxos_rsm.slot_log.wal.recovery import LOG_NAME

SET_ASIDE_NAME = "set-aside"
UNFINISHED_NAME = "setting-aside"
_FOLDERS = (LOG_NAME, SNAPSHOTS_NAME)
_INITIAL_FILES = (INITIAL_NAME, NEXT_INITIAL_NAME)
_FILES = ("machine", "others", RESULTS_NAME, *_INITIAL_FILES, NEXT_IDENTITY_NAME, IDENTITY_NAME)
"""The first two are those of server/bootstrap/code_file.py and server/bootstrap/other_members.py."""


def set_aside(files: FileSystem, directory: str) -> str | None:
    """Moves the member's files. Returns where they are now, or None if there were none. Raises StorageError."""
    try:
        names = set(names_in(files, directory))
        if RESTORING_NAME in names:  # it would keep the new member from starting
            with contextlib.closing(lock_directory(files, directory)):
                discard_restoring(files, directory)
        if names.isdisjoint(_INITIAL_FILES) and not holds_member(files, directory):
            return None
        with contextlib.closing(lock_directory(files, directory)):
            return move_member(files, directory)
    except OSError as error:
        raise storage_error(error, f"setting the old data in {directory} aside") from error


def holds_member(files: FileSystem, directory: str) -> bool:
    """Whether the directory has files of a member. The initial state alone is only the rest of a restore."""
    names = set(names_in(files, directory)).difference(_INITIAL_FILES)
    if not names.isdisjoint(_FILES):
        return True
    return any(names_in(files, f"{directory}/{folder}") for folder in _FOLDERS)


def move_member(files: FileSystem, directory: str) -> str:
    """Performs all steps, and returns where the files are now. The caller must hold the lock. Raises OSError."""
    target = _make_target(files, directory, _free_number(files, directory))
    for folder in _FOLDERS:
        if names_in(files, f"{directory}/{folder}"):
            _make_folder(files, target, folder)  # before step 2, because a folder needs space
    files.create(f"{directory}/{UNFINISHED_NAME}", 0).close()
    files.sync_directory(directory)
    _move_all(files, directory, target)
    return target


def finish_setting_aside(files: FileSystem, directory: str) -> str | None:
    """Completes a move that a crash has interrupted. Returns where the files are now, or None if there was no move.

    Raises OSError, and StorageError for the lock.
    """
    if UNFINISHED_NAME not in names_in(files, directory):
        return None
    with contextlib.closing(lock_directory(files, directory)):
        if UNFINISHED_NAME not in files.names(directory):
            return None  # another process has done it before we had the lock
        target = _make_target(files, directory, _last_number(files, directory))
        _move_all(files, directory, target)
    return target


def _free_number(files: FileSystem, directory: str) -> int:
    """Returns the number for the next member. Reuses that of an attempt that has failed before step 2."""
    last = _last_number(files, directory)
    if not last:
        return 1
    target = f"{directory}/{SET_ASIDE_NAME}/{last}"
    has_files = not set(names_in(files, target)).issubset(_FOLDERS)
    if has_files or holds_member(files, target):
        return last + 1
    return last


def _last_number(files: FileSystem, directory: str) -> int:
    names = names_in(files, f"{directory}/{SET_ASIDE_NAME}")
    return max((int(name) for name in names if name.isdecimal()), default=0)


def _make_target(files: FileSystem, directory: str, number: int) -> str:
    return _make_folder(files, _make_folder(files, directory, SET_ASIDE_NAME), str(number))


def _make_folder(files: FileSystem, parent: str, name: str) -> str:
    files.mkdir(f"{parent}/{name}")
    files.sync_directory(parent)
    return f"{parent}/{name}"


def _move_all(files: FileSystem, directory: str, target: str) -> None:
    """Moves the member's folders and files to ``target``, and then removes the marker (steps 3 and 4)."""
    for folder in _FOLDERS:
        if names := names_in(files, f"{directory}/{folder}"):
            _move(files, names, f"{directory}/{folder}", _make_folder(files, target, folder))
    present = files.names(directory)
    _move(files, [name for name in _FILES if name in present], directory, target)
    files.remove(f"{directory}/{UNFINISHED_NAME}")
    files.sync_directory(directory)


def _move(files: FileSystem, names: list[str], source: str, target: str) -> None:
    for name in names:
        files.rename(f"{source}/{name}", f"{target}/{name}")
        files.sync_directory(target)
    files.sync_directory(source)
