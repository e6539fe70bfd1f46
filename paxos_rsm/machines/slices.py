"""Snapshots as a stream of bytes, cut into slices. Storage and transport may cut them at other places."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import TypeAlias
from zlib import crc32

from paxos_rsm.errors import MachineFailed

SLICE_BYTES = 256 * 1024

Wait: TypeAlias = Callable[[], bool]
"""Waits briefly, on any thread. Returns whether the slices are ready."""


def cut(pieces: Iterable[bytes], slice_bytes: int = SLICE_BYTES) -> Iterator[bytes]:
    """Joins the pieces and cuts them into slices of ``slice_bytes`` bytes. An empty piece gives an empty slice."""
    waiting: list[bytes] = []
    size = 0
    for piece in pieces:
        if not piece:
            yield piece
            continue
        waiting.append(piece)
        size += len(piece)
        if size >= slice_bytes:
            joined = b"".join(waiting)
            whole = size - size % slice_bytes
            for start in range(0, whole, slice_bytes):
                yield joined[start : start + slice_bytes]
            waiting = [joined[whole:]]
            size -= whole
    if size:
        yield b"".join(waiting)


def sealed(pieces: Iterable[bytes], slice_bytes: int = SLICE_BYTES) -> Iterator[bytes]:
    """Like :func:`cut`, with a last slice of 4 bytes: the CRC-32 of all others, big-endian."""
    checksum = 0
    for data in cut(pieces, slice_bytes):
        checksum = crc32(data, checksum)
        yield data
    yield checksum.to_bytes(4, "big")


def preloaded(slices: Iterable[bytes]) -> Iterator[bytes]:
    """Reads all slices now, so that their consumer never waits for a disk. Each is freed once it is consumed."""
    waiting = deque(slices)
    return (waiting.popleft() for _ in range(len(waiting)))


class SnapshotAbandoned(Exception):
    """The work on a snapshot has failed elsewhere. A new snapshot will do without that help."""


class Slices(Iterator[bytes]):
    """The slices of a snapshot. Its view is released at the end, by :meth:`close`, or when this object is deleted."""

    def __init__(self, slices: Iterator[bytes], close: Callable[[], None], wait: Wait | None = None) -> None:
        """``close`` is called at least once."""
        self.wait = wait
        """Set if another process makes the slices. Iterating blocks until this has returned True."""
        self._slices = slices
        self._close = close

    def __next__(self) -> bytes:
        slice_ = next(self._slices, None)
        if slice_ is None:
            self.close()
            raise StopIteration
        return slice_

    def close(self) -> None:
        """Stops the iteration and releases the view."""
        self._slices = iter(())
        self._close()

    def __del__(self) -> None:
        self._close()


def wait_of(slices: Iterable[bytes]) -> Wait | None:
    return slices.wait if isinstance(slices, Slices) else None


class SliceReader:
    """Reads a sealed stream, however it is cut. All methods raise MachineFailed if it is damaged."""

    def __init__(self, chunks: Iterable[bytes], name: str) -> None:
        self._chunks = iter(chunks)
        self._name = name
        self._here = b""
        self._at = 0
        self._checksum = 0

    def read(self, size: int) -> bytes:
        data = self._take(size)
        self._checksum = crc32(data, self._checksum)
        return data

    def waiting(self) -> tuple[bytes, int]:
        """Returns a chunk and the offset of its next byte. The caller reads from there, and calls :meth:`skip`."""
        return self._here, self._at

    def skip(self, to: int) -> None:
        """Marks the chunk from :meth:`waiting` as read up to the offset ``to``."""
        self._checksum = crc32(memoryview(self._here)[self._at : to], self._checksum)
        self._at = to

    def rest(self) -> Iterator[bytes]:
        """Returns the chunks that follow, for another reader."""
        return chain([self._here[self._at :]], self._chunks)

    def finish(self) -> None:
        """Checks the checksum of everything that was read, and that the stream ends here."""
        expected = self._checksum
        if int.from_bytes(self._take(4), "big") != expected:
            raise self.damaged("its checksum does not match")
        if self._at < len(self._here) or any(self._chunks):
            raise self.damaged("there are bytes after its end")

    def damaged(self, what: str) -> MachineFailed:
        return MachineFailed(
            f"the snapshot of {self._name} cannot be restored: {what}. Nothing of it is used; "
            "restore another copy, or let this server fetch one from a peer"
        )

    def _take(self, size: int) -> bytes:
        """Returns the next ``size`` bytes, across chunks if necessary, without adding them to the checksum."""
        at = self._at
        end = at + size
        if end <= len(self._here):
            self._at = end
            return self._here[at:end]
        parts = [self._here[at:]]
        missing = end - len(self._here)
        self._here, self._at = b"", 0
        while missing:
            chunk = next(self._chunks, None)
            if chunk is None:
                raise self.damaged(f"it is cut short, {missing} bytes are missing")
            if len(chunk) > missing:
                self._here, self._at = chunk, missing
                chunk = chunk[:missing]
            parts.append(chunk)
            missing -= len(chunk)
        return b"".join(parts)
