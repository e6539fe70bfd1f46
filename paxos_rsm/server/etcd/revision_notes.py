"""A file in the data directory with the times of past revisions, so that a restart does not postpone a compaction.

It is a JSON array of the member's incarnation and the notes of ``autocompaction.py``, with milliseconds since 1970. If
the file is missing or invalid, the server keeps the history for one more period.
"""

import asyncio
import json
import logging
import time
from collections import deque
from contextlib import closing

from paxos_rsm.server.etcd.autocompaction import AutoCompaction
from paxos_rsm.slot_log.datadir.directory import DataDirectory

NOTES_NAME = "revisions"
POLL_S = 0.5

log = logging.getLogger(__name__)


async def keep_notes(compaction: AutoCompaction | None, directory: DataDirectory) -> None:
    """Loads the notes of earlier processes, and then updates the file as long as the server runs."""
    if compaction is None or compaction.kept_revisions:
        return
    path = f"{directory.path}/{NOTES_NAME}"
    if loaded := await asyncio.to_thread(_read, directory, path):
        now_ms, offset_ms = _clocks()
        compaction.notes = deque((min(at_ms - offset_ms, now_ms), revision) for at_ms, revision in loaded)
    saved = None
    while True:
        # A directory that was emptied or unmounted must be left alone.
        if compaction.notes and compaction.notes[-1] != saved and not directory.log.blocked_by:
            saved, (_, offset_ms) = compaction.notes[-1], _clocks()
            notes = [(at_ms + offset_ms, revision) for at_ms, revision in compaction.notes]
            try:
                await asyncio.to_thread(_write, directory, path, notes)
            except OSError as error:
                log.warning("cannot write %s: %s", path, error.strerror or error)
        await asyncio.sleep(POLL_S)


def _clocks() -> tuple[int, int]:
    """Returns the event loop's time and the wall clock's offset from it, both in milliseconds."""
    now_ms = int(asyncio.get_running_loop().time() * 1000)
    return now_ms, int(time.time() * 1000) - now_ms


def _read(directory: DataDirectory, path: str) -> list[tuple[int, int]]:
    try:
        with closing(directory.files.open(path)) as file:
            data = file.pread(file.size(), 0)
        incarnation, pairs = json.loads(data)
        notes = [(int(at_ms), int(revision)) for at_ms, revision in pairs]
    except (OSError, TypeError, ValueError):
        return []
    # After a restore or a recovery, the same revisions are other changes.
    return notes if incarnation == directory.identity.incarnation else []


def _write(directory: DataDirectory, path: str, notes: list[tuple[int, int]]) -> None:
    with closing(directory.files.create(f"{path}.new", 0)) as file:
        file.pwrite(json.dumps((directory.identity.incarnation, notes)).encode(), 0)
    directory.files.rename(f"{path}.new", path)
