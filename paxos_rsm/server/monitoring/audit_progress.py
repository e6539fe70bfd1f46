"""Finds out how far the audit log of a member's last run reaches, so that the next run continues it.

A file in the data directory has the position of the last line that is known to be durable. A run that
crashes leaves it unchanged, so the end of the audit log itself says which later lines have survived.
"""

import json
import logging
from contextlib import closing, suppress
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from paxos_rsm.slot_log.datadir.directory import DataDirectory

NAME = "audit-progress"
"""Not a name that an operator would give to the audit log itself, which this file would replace."""
TAIL_BYTES = 1024 * 1024
"""Bytes at the end of the audit log that are searched. Lines that are not found there are repeated."""

log = logging.getLogger(__name__)


class AuditPosition(NamedTuple):
    """The line of a command: its slot, and its number within that slot, from 1."""

    slot: int
    line: int


class AuditProgress(NamedTuple):
    position: AuditPosition
    since_s: float
    """When the first run after ``position`` began, in seconds since 1970. Older lines may be of another cluster."""
    is_complete: bool
    """Whether the last run has written and synced all its lines."""


def read_progress(directory: DataDirectory) -> AuditProgress | None:
    """Returns None if this member has had no audit log."""
    try:
        data = directory.files.read(f"{directory.path}/{NAME}")
        incarnation, (slot, line), since_s, is_complete = json.loads(data)
    except (OSError, TypeError, ValueError):
        return None
    if incarnation != directory.identity.incarnation:  # after a rescue, the same slots are other commands
        return None
    return AuditProgress(AuditPosition(slot, line), since_s, is_complete)


def write_progress(directory: DataDirectory, progress: AuditProgress) -> None:
    """Replaces the file durably. A full disk must not keep a server from starting, so an error is only logged."""
    path = f"{directory.path}/{NAME}"
    try:
        with closing(directory.files.create(f"{path}.new", 0)) as file:
            file.pwrite(json.dumps((directory.identity.incarnation, *progress)).encode(), 0)
            file.fdatasync()
        directory.files.rename(f"{path}.new", path)
        directory.files.sync_directory(directory.path)
    except OSError as error:
        log.warning("cannot write %s: %s", path, error.strerror or error)


def tail_of(path: Path) -> bytes:
    """Returns the end of a regular file, and nothing for a pipe, a device or a file that cannot be read."""
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                file.seek(max(0, path.stat().st_size - TAIL_BYTES))
                return file.read()
    return b""


def last_position(tail: bytes, member: str, progress: AuditProgress) -> AuditPosition:
    """Returns the position of the last command that has a line, given the end of the audit log."""
    position = progress.position
    for text in tail.splitlines():
        try:
            line = json.loads(text)
            slot, time_s = int(line["slot"]), datetime.fromisoformat(line["time"]).timestamp()
        except (ValueError, TypeError, KeyError):  # it is torn, or not of a command
            continue
        if line.get("member") != member or time_s < progress.since_s:
            continue
        if slot > position.slot:
            position = AuditPosition(slot, 1)
        elif slot == position.slot and slot > progress.position.slot:
            position = AuditPosition(slot, position.line + 1)
    return position
