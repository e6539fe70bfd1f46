"""The format of a snapshot file, and a reader that detects every change.

    magic, 8 bytes | u32 length | u32 CRC-32 of all three | SnapshotHeader of storage.proto
    chunks:           u32 length | u32 kind | u32 CRC-32 | data, at most 256 KiB
    end, a chunk of kind 3:      u64 number of bytes before it | u64 number of slices | SHA-256 of all bytes before it

Little-endian. A slice of the state machine is one chunk of kind 2, or several chunks of which all but the last have
kind 1. Nothing may follow the end.

Each checksum is seeded with the one before, so a chunk of another file or position is detected at once. An interrupted
transfer continues after the last valid chunk.
"""

import hashlib
import struct
from collections.abc import Iterator
from typing import NamedTuple
from zlib import crc32

from paxos_rsm.errors import ConfigError, SnapshotDamaged
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.types import Slot
from paxos_rsm.slot_log.codec.entries import configuration_from_pb, configuration_to_pb
from paxos_rsm.slot_log.codec.messages import NUMBER_MAX
from paxos_rsm.slot_log.wal.files import File
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.structs import record
from paxos_rsm.v1 import storage_pb2

CHUNK_BYTES_MAX = 256 << 10
HEADER_BYTES_MAX = 16 << 20
"""Maximum size of a header: far above that of any cluster. A longer one means damage and is not read."""

_MAGIC = b"\xd7paxsnp1"
_HEAD = struct.Struct("<8sI")
_CRC = struct.Struct("<I")
_CHUNK = struct.Struct("<II")
_CHUNK_HEAD = struct.Struct("<III")
_DIGEST_BYTES = 32
_END = struct.Struct(f"<QQ{_DIGEST_BYTES}s")

_MORE, _SLICE, _LAST = 1, 2, 3

END_BYTES = _CHUNK_HEAD.size + _END.size


@record
class SnapshotMeta:
    """Describes a snapshot: the state as of ``slot``, and the configuration of the next slot."""

    cluster_id: int
    slot: Slot
    changed_in: Slot
    """Slot that decided the configuration."""
    configuration: Configuration
    checkpoint: bytes = b""
    """The last checkpoint of leases up to ``slot``."""


class _Head(NamedTuple):
    """The first chunk starts at ``end``, and ``crc`` seeds its checksum."""

    meta: SnapshotMeta
    end: int
    crc: int


def encode_header(meta: SnapshotMeta) -> tuple[bytes, int]:
    """Encodes the header. Also returns its checksum."""
    payload = storage_pb2.SnapshotHeader(
        cluster_id=meta.cluster_id,
        slot=meta.slot,
        changed_in=meta.changed_in,
        configuration=configuration_to_pb(meta.configuration),
        checkpoint=meta.checkpoint,
    ).SerializeToString(deterministic=True)
    head = _HEAD.pack(_MAGIC, len(payload))
    crc = crc32(payload, crc32(head))
    return head + _CRC.pack(crc) + payload, crc


def decode_header(file: File) -> _Head | None:
    """Reads the header of an open file. Returns None if it is invalid. Raises OSError."""
    head = file.pread(_HEAD.size + _CRC.size, 0)
    if len(head) < _HEAD.size + _CRC.size:
        return None
    magic, length = _HEAD.unpack_from(head)
    if magic != _MAGIC or length > HEADER_BYTES_MAX:
        return None
    payload = file.pread(length, len(head))
    crc = crc32(payload, crc32(head[: _HEAD.size]))
    if len(payload) < length or _CRC.unpack_from(head, _HEAD.size) != (crc,):
        return None
    try:
        message = storage_pb2.SnapshotHeader.FromString(payload)
        configuration = configuration_from_pb(message.configuration)
    except (*DECODE_ERRORS, ConfigError):
        return None
    if not 0 < message.cluster_id <= NUMBER_MAX or not 0 < message.changed_in <= message.slot <= NUMBER_MAX:
        return None
    meta = SnapshotMeta(
        message.cluster_id, message.slot, message.changed_in, configuration, message.checkpoint
    )
    return _Head(meta, len(head) + length, crc)


class SnapshotEncoder:
    """Encodes the chunks of a file, starting with the header. Writes nothing."""

    def __init__(self, meta: SnapshotMeta) -> None:
        self.header, self._crc = encode_header(meta)
        self._sha = hashlib.sha256(self.header)
        self._bytes = len(self.header)
        self._slices = 0

    def slice(self, data: bytes) -> Iterator[bytes]:
        """Encodes a slice, in pieces."""
        self._slices += 1
        last = max(0, len(data) - 1) // CHUNK_BYTES_MAX
        for at in range(last + 1):
            part = data[at * CHUNK_BYTES_MAX : (at + 1) * CHUNK_BYTES_MAX]
            yield from self._chunk(_SLICE if at == last else _MORE, part)

    def end(self) -> bytes:
        return b"".join(self._chunk(_LAST, _END.pack(self._bytes, self._slices, self._sha.digest())))

    def _chunk(self, kind: int, data: bytes) -> tuple[bytes, bytes]:
        """Returns the head and the data of the next chunk, and updates the running checksums."""
        head = _CHUNK.pack(len(data), kind)
        self._crc = crc32(data, crc32(head, self._crc))
        head += _CRC.pack(self._crc)
        self._sha.update(head)
        self._sha.update(data)
        self._bytes += len(head) + len(data)
        return head, data


def has_end(file: File, size: int) -> bool:
    """Whether a file of ``size`` bytes seems to be complete. Checks only its last bytes."""
    if size < END_BYTES:
        return False
    data = file.pread(END_BYTES, size - END_BYTES)
    length, kind, _ = _CHUNK_HEAD.unpack_from(data)
    total, _, _ = _END.unpack_from(data, _CHUNK_HEAD.size)
    return bool((length, kind, total) == (_END.size, _LAST, size - END_BYTES))


class SnapshotScan:
    """Reads an open file. The bytes up to ``offset`` are valid. Raises SnapshotDamaged and OSError.

    If an earlier scan has checked the whole file, this one omits the SHA-256, which takes most of the time.
    """

    def __init__(self, file: File, path: str, *, was_checked: bool = False) -> None:
        self._file = file
        self._path = path
        self.offset = 0
        self.slices_read = 0
        head = decode_header(file)
        if head is None:
            raise self._damaged("its header does not match its checksum")
        self.meta = head.meta
        self._crc = head.crc
        self._sha = None if was_checked else hashlib.sha256(file.pread(head.end, 0))
        self._kind = _SLICE
        """The kind of the last valid chunk."""
        self.offset = head.end

    def slices(self) -> Iterator[bytes]:
        """Yields the slices. The whole file was valid if the iteration ends without an error."""
        parts: list[bytes] = []
        while True:
            parts.append(self._next_chunk())
            if self._kind == _LAST:
                return
            if self._kind == _SLICE:
                yield parts[0] if len(parts) == 1 else b"".join(parts)
                parts = []

    def check(self) -> None:
        while self._kind != _LAST:
            self._next_chunk()

    def check_before(self, end: int) -> None:
        """Checks the next chunks of a growing file. Reads nothing from the offset ``end`` on."""
        while self._kind != _LAST and self.offset + _CHUNK_HEAD.size + CHUNK_BYTES_MAX <= end:
            self._next_chunk()

    def _next_chunk(self) -> bytes:
        """Reads and checks the chunk at ``offset``, advances past it, and returns its data."""
        at = self.offset
        head = self._file.pread(_CHUNK_HEAD.size, at)
        if len(head) < _CHUNK_HEAD.size:
            raise self._damaged("it is cut short")
        length, kind, crc = _CHUNK_HEAD.unpack(head)
        if length > CHUNK_BYTES_MAX or kind not in (_MORE, _SLICE, _LAST):
            raise self._damaged("there is no chunk")
        data = self._file.pread(length, at + len(head))
        if len(data) < length:
            raise self._damaged("it is cut short")
        if crc != crc32(data, crc32(head[: _CHUNK.size], self._crc)):
            raise self._damaged("a chunk does not match its checksum")
        if kind == _LAST:
            self._check_end(data)
        if self._sha is not None:
            self._sha.update(head)
            self._sha.update(data)
        self._crc, self._kind = crc, kind
        self.slices_read += kind == _SLICE
        self.offset = at + len(head) + length
        return data

    def _check_end(self, data: bytes) -> None:
        """Checks that the last chunk has the right totals and digest, and that nothing follows it."""
        digest = data[-_DIGEST_BYTES:] if self._sha is None else self._sha.digest()
        if self._kind == _MORE or data != _END.pack(self.offset, self.slices_read, digest):
            raise self._damaged("its content does not add up to the totals at its end")
        if self._file.size() != self.offset + END_BYTES:
            raise self._damaged("it goes on after its end")

    def _damaged(self, why: str) -> SnapshotDamaged:
        return damaged(self._path, self.offset, why)


def damaged(path: str, offset: int, why: str) -> SnapshotDamaged:
    error = SnapshotDamaged(
        f"the snapshot {path} is damaged at byte {offset}: {why}. It is not used: the state comes from an older "
        "snapshot or from another member"
    )
    error.offset, error.why = offset, why
    return error
