"""Backups of etcd: the files of ``etcdctl snapshot save``, and the database of a stopped member, ``member/snap/db``.

The former end with the SHA-256 of everything before. The latter have no checksum, so a changed value is not noticed.
"""

from itertools import chain

from paxos_rsm.slot_log.datadir.backup_format import (
    BLOCK_BYTES,
    CHECKSUM_BYTES,
    STORE,
    BackupHead,
    checksum_of,
    damaged_backup,
)
from paxos_rsm.slot_log.wal.files import File
from paxos_rsm.store.etcd_files.bbolt import Database, is_database
from paxos_rsm.store.etcd_files.crc32c import BLOCK_BYTES as CRC_BYTES
from paxos_rsm.store.etcd_files.crc32c import crc32c
from paxos_rsm.store.etcd_files.etcd_database import (
    KEYS,
    BrokenHistory,
    Warn,
    cluster_ids,
    count_keys,
    is_of_old_etcd,
    member_ids,
    read_objects,
    read_store,
    revision_of,
    storage_version,
)
from paxos_rsm.store.machine.store_snapshot import Restored
from paxos_rsm.util.structs import record


@record
class EtcdBackup:
    """What ``etcdutl snapshot status`` shows of a backup."""

    hash: int
    revision: int
    keys: int
    """Number of keys. For etcd 3.4 and 3.5, what their tools count: all items, with old versions, leases and users."""
    size: int
    version: str
    """Version of the format; empty unless etcd 3.6 or later has written the file."""


def is_etcd_backup(file: File) -> bool:
    """Whether the file seems to be a backup of etcd."""
    return is_database(file.pread(BLOCK_BYTES, 0))


def read_etcd_backup(file: File, path: str, warn: Warn = lambda _: None) -> tuple[Restored, list[bytes]]:
    """Reads the store in a backup, and the slices of replicated objects. Raises SnapshotDamaged and OSError."""
    try:
        database = _open_verified(file)
        try:
            content = read_store(database, warn)
        except BrokenHistory as error:
            # etcd does not check its history. Its own bugs, repair tools and the migration from etcd 2 leave gaps.
            content = read_store(database, warn, with_history=False)
            warn(
                f"its history is incomplete ({error}). Every key is restored with its newest version, and the "
                f"store is compacted at revision {content.store.revision}"
            )
        return content, list(read_objects(database))
    except ValueError as error:
        raise damaged_backup(path, str(error)) from None


def clusters_of_etcd_backup(file: File, path: str) -> list[int]:
    """Returns the ids of our cluster that has made a backup, and of its ancestors. Does not verify the checksum."""
    size = file.size()
    try:
        return cluster_ids(Database(file.pread, size - size % BLOCK_BYTES))
    except ValueError as error:
        raise damaged_backup(path, str(error)) from None


def head_of_etcd_backup(file: File, path: str, revision: int) -> BackupHead:
    """Returns a head that tells whether a backup at ``revision`` continues another. Does not verify the checksum.

    etcd does not record the id of its cluster, so the ids of its members stand in for incarnations.
    """
    size = file.size()
    try:
        database = Database(file.pread, size - size % BLOCK_BYTES)
        clusters = cluster_ids(database)
        members = member_ids(database)
    except ValueError as error:
        raise damaged_backup(path, str(error)) from None
    return BackupHead(
        bytes=size,
        cluster_id=clusters[0] if clusters else 0,
        member_id=0,
        applied_slot=0,
        revision=revision,
        machine=STORE,
        incarnations=tuple(members),
    )


def check_etcd_backup(file: File, path: str) -> EtcdBackup:
    """Reads a backup and computes its hash. Raises SnapshotDamaged and OSError."""
    try:
        database = _open_verified(file)
        checksum = keys = revision = 0
        data = b""
        for bucket in database.buckets:
            data += bucket
            for items in database.items(bucket):
                keys += len(items)
                if bucket == KEYS and items:
                    revision = revision_of(items[-1])
                data += b"".join(chain.from_iterable(items))
                while len(data) >= CRC_BYTES:
                    checksum, data = crc32c(data[:CRC_BYTES], checksum), data[CRC_BYTES:]
        if not is_of_old_etcd(database):
            keys = count_keys(database)
        return EtcdBackup(crc32c(data, checksum), revision, keys, database.bytes, storage_version(database))
    except ValueError as error:
        raise damaged_backup(path, str(error)) from None


def _open_verified(file: File) -> Database:
    size = file.size()
    if size % BLOCK_BYTES == CHECKSUM_BYTES:
        size -= CHECKSUM_BYTES
        if checksum_of(file, size) != file.pread(CHECKSUM_BYTES, size):
            raise ValueError("it does not match the checksum at its end")
    elif size % BLOCK_BYTES:
        raise ValueError(f"it has {size} bytes: it was cut off or extended")
    return Database(file.pread, size)
