"""Creates the data directory of a member whose cluster starts from a backup (``paxos-rsm snapshot restore``).

The backup becomes the file ``initial`` (initial.py). The identity is written last, so no server starts on an
interrupted restore, and the same command repeats it.

With ``--set-aside``, the directory may hold an old member. Everything that needs space is written before that member
is touched, so a full disk leaves it in place. Steps::

    1. restoring, restoring.identity    the new member, verified and durable
    2. the old member's files           moved to set-aside/NUMBER (set_aside.py)
    3. restoring -> initial
    4. restoring.identity -> identity

After a crash, a server starts as the old member if step 2 was not decided. Otherwise it refuses to start until the
restore is repeated.
"""

import contextlib
import os
from collections.abc import Callable

from paxos_rsm.errors import DirectoryUnusable, DiskFull
from paxos_rsm.slot_log.datadir.backup_format import Backup, check_backup
from paxos_rsm.slot_log.datadir.directory import make_and_lock, sync_above
from paxos_rsm.slot_log.datadir.etcd_directory import refuse_etcd_directory
from paxos_rsm.slot_log.datadir.identity import IDENTITY_NAME, Identity, draw_incarnation, write_identity
from paxos_rsm.slot_log.datadir.initial import (
    INITIAL_NAME,
    NEXT_INITIAL_NAME,
    RESTORING_IDENTITY_NAME,
    RESTORING_NAME,
    discard_restoring,
)
from paxos_rsm.slot_log.datadir.new_cluster import NEW_CLUSTER_NAME, revoke_permission
from paxos_rsm.slot_log.datadir.set_aside import (
    SET_ASIDE_NAME,
    UNFINISHED_NAME,
    finish_setting_aside,
    holds_member,
    move_member,
)
from paxos_rsm.slot_log.wal.base import DrawBits
from paxos_rsm.slot_log.wal.files import File, FileSystem, discard, is_no_space, names_in, storage_error
from paxos_rsm.slot_log.wal.recovery import LOG_NAME, segment_sequences

_LEFT_OVERS = frozenset(
    [
        "LOCK",
        INITIAL_NAME,
        NEXT_INITIAL_NAME,
        RESTORING_NAME,
        RESTORING_IDENTITY_NAME,
        "identity.new",
        SET_ASIDE_NAME,
        NEW_CLUSTER_NAME,
    ]
)
"""Files that an interrupted restore may leave, data that was set aside, and the file of a new installation."""
_OF_THE_VOLUME = frozenset(["lost+found", ".snapshot", ".DS_Store", ".Trash-0"])
"""Files that file systems and desktops create in the root of a volume."""
_COPY_BYTES = 1 << 20
_SYNC_BYTES = 8 << 20


def restore_directory(
    files: FileSystem,
    path: str | os.PathLike[str],
    fill: Callable[[File], None],
    *,
    name: str,
    member_id: int,
    cluster_id_of: Callable[[str], int],
    draw_bits: DrawBits,
    ancestors: tuple[int, ...] = (),
    on_set_aside: Callable[[str], None] | None = None,
) -> tuple[Identity, Backup]:
    """Creates the data directory of the member ``name``. ``fill`` writes its initial state.

    ``cluster_id_of`` computes the cluster id from the checksum of that state, so members with different states cannot
    form a cluster. Raises DirectoryUnusable if the directory is not empty, DirectoryLocked, SnapshotDamaged if
    ``fill`` did not write a valid backup, LogIOError and DiskFull.

    A backup of etcd names no ``ancestors``. The cluster then names its own id, which an earlier restore of that backup
    has too, because clients take a cluster without ancestors for one that began empty.

    With ``on_set_aside``, the directory need not be empty. The function gets the new place of an old member's files.
    """

    def identity_of(backup: Backup) -> Identity:
        cluster_id = cluster_id_of(backup.sha256)
        return Identity(
            cluster_id,
            member_id,
            name,
            draw_incarnation(draw_bits),
            restored_from=backup.sha256,
            ancestors=ancestors or (cluster_id,),
            machine_version=backup.head.machine_version,
        )

    directory = os.path.abspath(path)
    try:
        if on_set_aside is None:
            return _write_into_empty(files, directory, fill, identity_of)
        return _write_over_member(files, directory, fill, identity_of, on_set_aside)
    except OSError as error:
        if is_no_space(error):
            raise DiskFull(
                f"no space left while restoring into {directory}: {error.strerror}. Free some on that disk, and run "
                "the same command again"
            ) from error
        raise storage_error(error, f"restoring into {directory}") from error


def _write_into_empty(
    files: FileSystem, directory: str, fill: Callable[[File], None], identity_of: Callable[[Backup], Identity]
) -> tuple[Identity, Backup]:
    _require_empty(files, directory)
    with contextlib.closing(make_and_lock(files, directory)):
        _require_empty(files, directory)
        revoke_permission(files, directory)  # first, so that no empty cluster starts after a failed restore
        try:
            backup = _write_initial(files, directory, NEXT_INITIAL_NAME, fill)
        except Exception:
            discard(files, f"{directory}/{NEXT_INITIAL_NAME}")
            raise
        _rename(files, directory, NEXT_INITIAL_NAME, INITIAL_NAME)
        sync_above(files, directory)
        identity = identity_of(backup)
        write_identity(files, directory, identity)
    return identity, backup


def _write_over_member(
    files: FileSystem,
    directory: str,
    fill: Callable[[File], None],
    identity_of: Callable[[Backup], Identity],
    on_set_aside: Callable[[str], None],
) -> tuple[Identity, Backup]:
    """Performs the steps in the module's docstring."""
    refuse_etcd_directory(files, directory)
    _refuse_foreign_files(files, directory)
    if moved_to := finish_setting_aside(files, directory):
        on_set_aside(moved_to)
    with contextlib.closing(make_and_lock(files, directory)):
        revoke_permission(files, directory)
        try:
            backup = _write_initial(files, directory, RESTORING_NAME, fill)
            sync_above(files, directory)
            identity = identity_of(backup)
            write_identity(files, directory, identity, RESTORING_IDENTITY_NAME)  # also syncs the other name
            if holds_member(files, directory):
                on_set_aside(move_member(files, directory))
        except Exception:
            _free_space_for_old_member(files, directory)
            raise
        discard(files, f"{directory}/{NEXT_INITIAL_NAME}")  # of an interrupted restore
        _rename(files, directory, RESTORING_NAME, INITIAL_NAME)
        _rename(files, directory, RESTORING_IDENTITY_NAME, IDENTITY_NAME)
    return identity, backup


def _free_space_for_old_member(files: FileSystem, directory: str) -> None:
    """Removes the new member's files if the old one is in place. Otherwise they keep a server from starting empty."""
    with contextlib.suppress(OSError):
        if holds_member(files, directory) and UNFINISHED_NAME not in files.names(directory):
            discard_restoring(files, directory)


def _refuse_foreign_files(files: FileSystem, directory: str) -> None:
    """Raises DirectoryUnusable if files only have the names of a member's, as ``log`` has in ``/var``."""
    if not {"LOCK", IDENTITY_NAME}.isdisjoint(names_in(files, directory)):
        return
    if holds_member(files, directory) and not segment_sequences(files, f"{directory}/{LOG_NAME}"):
        raise DirectoryUnusable(
            f"{directory} is not a data directory of paxos_rsm, and --set-aside would move other files in it. Check "
            "--data-dir; nothing was changed"
        )


def _write_initial(files: FileSystem, directory: str, name: str, fill: Callable[[File], None]) -> Backup:
    """Writes, checks and syncs the initial state under the temporary ``name``."""
    with contextlib.closing(files.create(f"{directory}/{name}", 0)) as file:
        fill(file)
        backup = check_backup(file, f"{directory}/{INITIAL_NAME}")
        file.fdatasync()
    return backup


def _rename(files: FileSystem, directory: str, old: str, new: str) -> None:
    files.rename(f"{directory}/{old}", f"{directory}/{new}")
    files.sync_directory(directory)


def _require_empty(files: FileSystem, directory: str) -> None:
    try:
        refuse_etcd_directory(files, directory)
        names = names_in(files, directory)
    except OSError as error:
        raise storage_error(error, f"looking into {directory}") from error
    found = sorted(set(names) - _LEFT_OVERS - _OF_THE_VOLUME)
    if found:
        raise DirectoryUnusable(
            f"{directory} is not empty: it holds {', '.join(found[:5])}. Restore the backup into an empty or new "
            "directory (--data-dir), or add --set-aside to move an old member's files; nothing was changed"
        )


def copy_backup(source: File) -> Callable[[File], None]:

    def fill(file: File) -> None:
        size = source.size()
        for at in range(0, size, _COPY_BYTES):
            file.pwrite(source.pread(_COPY_BYTES, at), at)
            if at % _SYNC_BYTES == 0:
                file.fdatasync()

    return fill
