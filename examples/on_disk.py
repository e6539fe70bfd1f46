"""A table in a SQLite file, which may be larger than the memory. A command is ``KEY=VALUE``, and a query is a key.

::

    paxos-rsm cluster --machine examples.on_disk:Table
    paxos-rsm submit bolt=3
    paxos-rsm query bolt

The file is only a cache, in the folder ``$ON_DISK_CACHE``. At each start, the server refills it from its snapshot and
its log. So the file needs no sync, and an I/O error may simply stop the server. Keep it outside the data directory,
which a restore needs empty.
"""

import fcntl
import os
import shutil
import sqlite3
import weakref
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing
from hashlib import blake2b
from io import BytesIO
from itertools import count
from pathlib import Path

from paxos_rsm.machines.base import Position

SLICE_BYTES = 256 * 1024
SHARED_TMP = Path("/var/tmp")


def default_cache() -> Path:
    """The systemd unit and the image have a read-only working directory, and a private /var/tmp."""
    if os.access(".", os.W_OK):
        return Path("on_disk.cache")
    cache = SHARED_TMP / f"on_disk.cache-{os.getuid()}"
    cache.mkdir(0o700, exist_ok=True)
    if cache.lstat().st_uid != os.getuid():
        raise PermissionError(f"{cache} belongs to another user; set ON_DISK_CACHE")
    return cache


def claim_folder(cache: Path, resources: ExitStack) -> Path:
    """Locks and empties the first unused folder. A kill releases the lock, so the next start reuses the folder."""
    cache.mkdir(0o700, parents=True, exist_ok=True)
    for number in count():
        lock = resources.enter_context((cache / f"{number}.lock").open("w"))
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            break
        except BlockingIOError:
            lock.close()
    folder = cache / str(number)
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    resources.callback(shutil.rmtree, folder, ignore_errors=True)
    return folder


class Table:
    def __init__(self) -> None:
        resources = ExitStack()
        weakref.finalize(self, resources.close)  # a server has no call that closes its machine
        cache = Path(os.environ.get("ON_DISK_CACHE") or default_cache()).absolute()
        self._path = claim_folder(cache, resources) / "table.db"
        self._db = sqlite3.connect(self._path, check_same_thread=False)  # restore runs on a worker thread
        resources.callback(self._db.close)
        self._db.execute("pragma synchronous = off")
        self._db.execute("pragma journal_mode = wal")  # commands can write while a snapshot reads
        self._db.execute("create table lines (key primary key, line)")
        self._checksum = 0
        """The XOR of the hashes of all lines, so that :meth:`digest` need not read the file."""

    def apply(self, command: bytes, at: Position) -> bytes:
        if b"=" not in command:
            return b"error: expected KEY=VALUE"
        with self._db:
            self._put(command)
        return b"ok"

    def query(self, request: bytes) -> bytes:
        return self._line(request).partition(b"=")[2]

    def snapshot(self) -> Iterator[bytes]:
        # The SELECT starts a read transaction, which keeps the present state. BEGIN alone would not.
        return self._slices(sqlite3.connect(self._path).execute("select line from lines"))

    def restore(self, chunks: Iterable[bytes]) -> None:
        self._db.executescript("delete from lines")
        self._checksum = 0
        for chunk in map(BytesIO, chunks):
            with self._db:
                while size := int.from_bytes(chunk.read(4)):
                    self._put(chunk.read(size))

    def digest(self) -> bytes:
        return self._checksum.to_bytes(16)

    def _line(self, key: bytes) -> bytes:
        row = self._db.execute("select line from lines where key = ?", (key,)).fetchone()
        return row[0] if row else b""

    def _put(self, line: bytes) -> None:
        key = line.partition(b"=")[0]
        for each in filter(None, (self._line(key), line)):
            self._checksum ^= int.from_bytes(blake2b(each, digest_size=16).digest())
        self._db.execute("replace into lines values (?, ?)", (key, line))

    def _slices(self, rows: sqlite3.Cursor) -> Iterator[bytes]:
        with closing(rows.connection):
            chunk = bytearray()
            for (line,) in rows:
                chunk += len(line).to_bytes(4) + line
                if len(chunk) >= SLICE_BYTES:
                    yield bytes(chunk)
                    chunk.clear()
            yield bytes(chunk)
