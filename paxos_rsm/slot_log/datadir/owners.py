"""Finds files of a data directory that belong to the wrong user, usually after a command that was typed as root."""

import os
import shlex
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from paxos_rsm.errors import DirectoryUnusable
from paxos_rsm.slot_log.datadir.identity import IDENTITY_NAME
from paxos_rsm.slot_log.datadir.initial import INITIAL_NAME
from paxos_rsm.slot_log.datadir.new_cluster import NEW_CLUSTER_NAME
from paxos_rsm.slot_log.datadir.snapshot_files import SNAPSHOTS_NAME
from paxos_rsm.slot_log.wal.recovery import LOG_NAME
from paxos_rsm.util.os import accounts

_NAMES = (IDENTITY_NAME, "LOCK", INITIAL_NAME, LOG_NAME, SNAPSHOTS_NAME)


def foreign_files(directory: Path, user: int) -> Iterator[tuple[Path, int]]:
    """Yields the directory and the member's files in it, with their owner, if that is not ``user``."""
    for path in _paths(directory):
        with suppress(OSError):
            if (owner := path.stat().st_uid) != user:
                yield path, owner


def _paths(directory: Path) -> list[Path]:
    """Returns the directory and the member's files in it. Returns nothing if it holds only other programs' files."""
    try:
        names = os.listdir(directory)
    except PermissionError:
        return [directory]
    except OSError:
        return []
    paths = [directory / name for name in _NAMES if name in names]
    if not paths and set(names) - {"lost+found", NEW_CLUSTER_NAME}:
        return []  # it may be /var/lib, whose owner must stay
    for folder in (directory / LOG_NAME, directory / SNAPSHOTS_NAME):
        with suppress(OSError):
            paths += sorted(folder.iterdir())
    return [directory, *paths]


def chown_command(directory: Path, user: int) -> str:
    return f"`chown -R {shlex.quote(accounts.user_name(user))} {shlex.quote(str(directory.resolve()))}`"


def check_owners(directory: Path, access: int = os.R_OK | os.W_OK, what: str = "data directory") -> None:
    """Raises DirectoryUnusable if this process lacks ``access`` to a file because it belongs to another user."""
    me = os.geteuid()
    for path, owner in foreign_files(directory, me):
        if not os.access(path, access, effective_ids=True):
            name, other = accounts.user_name(me), accounts.user_name(owner)
            raise DirectoryUnusable(
                f"the {what} cannot be used: {path} belongs to the user {other}, and this process runs as "
                f"{name}. If the service's user is {name}, run this as root: {chown_command(directory, me)}. "
                f"Otherwise repeat this command as {other}"
            )
