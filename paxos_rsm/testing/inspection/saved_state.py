"""The state in a backup of a service or a raw state machine."""

from collections.abc import Sequence
from contextlib import closing
from os import PathLike

from paxos_rsm.errors import ConfigError
from paxos_rsm.slot_log.datadir.backup_format import (
    STORE,
    STORE_WITH_OBJECTS,
    BackupHead,
    check_backup,
    read_slices,
)
from paxos_rsm.slot_log.wal.files import File, open_read_only
from paxos_rsm.store.etcd_files.etcd_backup import is_etcd_backup
from paxos_rsm.util.structs import record

SEE_STORE_COMMANDS = "For keys and objects, use `paxos-rsm export` and `paxos-rsm object dump`"


@record
class SavedState:
    """A whole snapshot of a user's machine, in memory. Its checksum has been verified."""

    machine: str
    """The class that saved it, with its module. Empty if a data directory has no record of it."""
    slot: int
    slices: Sequence[bytes]
    """The argument for the machine's ``restore``."""


def read_backup(file: File, name: str) -> SavedState:
    """Raises ConfigError for a backup of the store, SnapshotDamaged and OSError. ``name`` is for their messages."""
    if is_etcd_backup(file):
        raise store_refusal(name)
    backup = check_backup(file, name)
    refuse_store(backup.head, name)
    return SavedState(backup.head.machine, backup.head.applied_slot, list(read_slices(file, backup)))


def read_backup_at(path: str | PathLike[str]) -> SavedState:
    with open(path, "rb") as source, closing(open_read_only(source.fileno())) as file:
        return read_backup(file, str(path))


def refuse_store(head: BackupHead, name: str) -> None:
    if head.machine in (STORE, STORE_WITH_OBJECTS):
        raise store_refusal(name)


def store_refusal(name: str) -> ConfigError:
    return ConfigError(
        f"{name} has the key-value store or objects, not a service or a raw state machine. {SEE_STORE_COMMANDS} on a "
        "running cluster"
    )
