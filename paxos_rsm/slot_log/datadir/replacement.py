"""Turns a data directory into that of a new member, for ``--force-new-cluster``.

The survivor keeps its state and gets a new incarnation in a new cluster. A power failure at any moment leaves either
the old member or the new one. Steps::

    1. snapshots/SLOT.snapshot.next    the state as a snapshot of the new cluster, durable with its name
    2. identity.next                   the new identity, durable with its name: this decides the replacement
    3. log/, initial, other snapshots  removed, since they belong to the old member
    4. SLOT.snapshot.next -> SLOT.snapshot
    5. identity.next -> identity       done: a new identity with a snapshot and without a log

After a crash before step 2, the next start removes the files of step 1. Later, it repeats steps 3 to 5.
"""

import contextlib
from collections.abc import Iterable

from paxos_rsm.errors import LogDamaged
from paxos_rsm.slot_log.datadir.identity import (
    IDENTITY_NAME,
    NEXT_IDENTITY_NAME,
    Identity,
    read_identity,
    write_identity,
)
from paxos_rsm.slot_log.datadir.initial import INITIAL_NAME
from paxos_rsm.slot_log.datadir.snapshot_files import SNAPSHOT_SUFFIX, SNAPSHOTS_NAME, snapshot_name
from paxos_rsm.slot_log.datadir.snapshot_format import SnapshotEncoder, SnapshotMeta
from paxos_rsm.slot_log.wal.files import FileSystem, names_in
from paxos_rsm.slot_log.wal.recovery import LOG_NAME

_NEXT = ".next"


def stage_snapshot(files: FileSystem, directory: str, meta: SnapshotMeta, slices: Iterable[bytes]) -> None:
    """Writes the new cluster's snapshot durably under its temporary name (step 1). Raises OSError."""
    snapshots = f"{directory}/{SNAPSHOTS_NAME}"
    files.mkdir(snapshots)
    files.sync_directory(directory)
    encoder = SnapshotEncoder(meta)
    with contextlib.closing(files.create(f"{snapshots}/{snapshot_name(meta.slot)}{_NEXT}", 0)) as file:
        file.pwrite(encoder.header, 0)
        written = len(encoder.header)
        for state_slice in filter(None, slices):
            data = b"".join(encoder.slice(state_slice))
            file.pwrite(data, written)
            written += len(data)
        file.pwrite(encoder.end(), written)
        file.fdatasync()
    files.sync_directory(snapshots)


def decide_replacement(files: FileSystem, directory: str, identity: Identity) -> None:
    """Commits to the replacement by writing the next identity (step 2). Raises OSError."""
    write_identity(files, directory, identity, NEXT_IDENTITY_NAME)


def finish_replacement(files: FileSystem, directory: str) -> None:
    """Performs steps 3 to 5 if the replacement is decided, otherwise undoes step 1. The caller must hold the lock."""
    snapshots = f"{directory}/{SNAPSHOTS_NAME}"
    names = names_in(files, snapshots)
    if read_identity(files, directory, NEXT_IDENTITY_NAME) is None:
        for name in names:
            if name.endswith(_NEXT):
                files.remove(f"{snapshots}/{name}")
        return
    # The new snapshot has the highest slot. It has its final name if a crash came after step 4.
    newest = max((name for name in names if name.endswith((SNAPSHOT_SUFFIX, _NEXT))), default=None)
    if newest is None:
        raise LogDamaged(
            f"{directory}/{NEXT_IDENTITY_NAME} says that this directory is being changed to a new cluster's, but the "
            f"snapshot for that is missing in {snapshots}. Put back the copy of the directory that was made before "
            "the change"
        )
    log = f"{directory}/{LOG_NAME}"
    if segments := names_in(files, log):
        for name in segments:
            files.remove(f"{log}/{name}")
        files.sync_directory(log)
    with contextlib.suppress(FileNotFoundError):
        files.remove(f"{directory}/{INITIAL_NAME}")
    for name in names:
        if name != newest:
            files.remove(f"{snapshots}/{name}")
    if newest.endswith(_NEXT):
        files.rename(f"{snapshots}/{newest}", f"{snapshots}/{newest.removesuffix(_NEXT)}")
    files.sync_directory(snapshots)
    files.rename(f"{directory}/{NEXT_IDENTITY_NAME}", f"{directory}/{IDENTITY_NAME}")
    files.sync_directory(directory)
