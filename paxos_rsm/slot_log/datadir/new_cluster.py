"""The empty file ``new-cluster``, which permits a server without data to found a cluster.

It is on the same disk as the data, so a lost or unmounted disk has no permission. The first start deletes it.
"""

from paxos_rsm.slot_log.wal.files import FileSystem, names_in, storage_error

NEW_CLUSTER_NAME = "new-cluster"


def has_permission(files: FileSystem, directory: str) -> bool:
    """Whether the directory has the file. Raises StorageError."""
    try:
        return NEW_CLUSTER_NAME in names_in(files, directory)
    except OSError as error:
        raise storage_error(error, f"reading the data directory {directory} (--data-dir)") from error


def revoke_permission(files: FileSystem, directory: str) -> None:
    """Deletes the file durably, if it exists. Raises StorageError."""
    if not has_permission(files, directory):
        return
    path = f"{directory}/{NEW_CLUSTER_NAME}"
    try:
        files.remove(path)
        files.sync_directory(directory)
    except OSError as error:
        raise storage_error(error, f"deleting {path}") from error
