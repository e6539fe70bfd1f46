"""Recognises the data directory of an etcd. A server would start beside its files with an empty store."""

import os

from paxos_rsm.errors import DirectoryUnusable
from paxos_rsm.storage.files import FileSystem
from paxos_rsm.storage.identity import IDENTITY_NAME


def refuse_etcd_directory(files: FileSystem, directory: str) -> None:
    """Raises DirectoryUnusable if the directory has the data of an etcd, and no identity of ours."""
    if IDENTITY_NAME in _names(files, directory):
        return
    # It may be etcd's data directory, the folder `member` in that, or one of the two folders in `member`.
    members = [f"{directory}/member", directory]
    if os.path.basename(directory) in ("snap", "wal"):
        members.append(os.path.dirname(directory))
    for member in members:
        has_log = any(name.endswith(".wal") for name in _names(files, f"{member}/wal"))
        if has_log or "db" in _names(files, f"{member}/snap"):
            raise DirectoryUnusable(
                f"{directory} has the data of an etcd, which paxos_rsm does not use in place. Give --data-dir another "
                f"directory, and move the data as docs/MOVING.md says: `paxos-rsm snapshot restore` takes a backup of "
                f"etcd, or {member}/snap/db of a stopped one"
            )


def _names(files: FileSystem, directory: str) -> list[str]:
    try:
        return files.names(directory)
    except (FileNotFoundError, NotADirectoryError):
        return []
