"""Keeps etcd and our server out of each other's data directory. Either would start there with an empty store."""

import os
from contextlib import closing, suppress

from paxos_rsm.errors import DirectoryUnusable
from paxos_rsm.slot_log.datadir.identity import IDENTITY_NAME
from paxos_rsm.slot_log.wal.files import FileSystem

_NOTICE = b"This directory has the data of a paxos_rsm server. This file keeps etcd from starting here without data.\n"


def keep_etcd_out(files: FileSystem, directory: str) -> None:
    """Puts a file where etcd needs its folder ``member``, if the path suggests that the server has replaced an etcd."""
    with suppress(OSError):  # the server does not need the file
        if "etcd" in directory and "member" not in files.names(directory):
            with closing(files.create(f"{directory}/member", 0)) as file:
                file.pwrite(_NOTICE, 0)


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
                f"directory, and move the data as docs/operate/etcd.md says: `paxos-rsm snapshot restore` "
                f"takes a backup of etcd, or {member}/snap/db of a stopped one"
            )


def _names(files: FileSystem, directory: str) -> list[str]:
    try:
        return files.names(directory)
    except (FileNotFoundError, NotADirectoryError):
        return []
