"""Records of the log: their format, and how to tell a torn one from a damaged one.

Records start at multiples of 8 bytes. Little-endian::

     0  u32  magic                     no byte of it is zero
     4  u32  length of the payload, in bytes
     8  u64  number                    1, 2, 3...: consecutive in the whole log
    16  u64  durable_through           last record that was known to be synced when this one was written
    24  u32  previous_crc              checksum of the record before; of the first one: the salted seed
    28  u32  flags                     bits 0-7: mask of the payload, 0 for none; bit 8: a sync proof, without content;
                                       bits 16-23: kind of the content (payloads.py)
    32  u64  slot
    40  u64  round of the ballot
    48  u64  node of the ballot        0 if the kind does not have it, also for slot and round
    56  u32  crc of bytes 0..55        makes the header trustworthy even if the payload is damaged
    60  u32  end of the header         no byte of it is zero
    64       payload, then 0-7 bytes of padding
     .  u32  crc of bytes 0..55, payload and padding
     .  u32  end of the record         no byte of it is zero

This is version 2. In version 1 the header ends after the flags, with the crc of bytes 0..31 at 32. The payload at 40
has the whole content. The checksums are CRC-32, seeded with the log's secret random salt, so a client cannot write a
value that looks like a record.

**Torn or damaged.** Only data that was written since the last sync can be torn. In a preallocated file, a torn write
leaves zeros: from some byte on, or in whole 512-byte sectors. A complete record never has only zeros in a sector. The
magic, the end of the header and the end of the record are aligned, so no sector boundary splits them. A long payload
with 128 zero bytes in a row is masked: combined by exclusive or with a pseudo-random stream from the salt.

So if a checksum fails, but no sector has only zeros, the record was complete and has changed since: it is *damaged*.
The converse is weaker. If a disk zeroes a sector of the last group after its sync, that looks like a torn write.
"""

import hashlib
import struct
from collections.abc import Iterator
from typing import NamedTuple
from zlib import crc32

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.slot_log.wal.files import SECTOR_BYTES
from paxos_rsm.slot_log.wal.headers import VERSION

PAYLOAD_BYTES_MAX = 32 << 20
"""Maximum size of a payload. A record that is larger than a segment gets a separate one."""

SYNC_PROOF = 0x100
"""Flag of a sync proof: a record without content, whose ``durable_through`` proves that earlier records were synced."""

_MASK = 0xFF
_KIND_SHIFT = 16
_KNOWN_FLAGS = {1: SYNC_PROOF | _MASK, 2: SYNC_PROOF | _MASK | 0xFF << _KIND_SHIFT}

_MAGIC = 0xE67852D3
_HEADER_END = 0x9B5DA7C3
_RECORD_END = 0xB56ED99D
_MAGIC_BYTES = _MAGIC.to_bytes(4, "little")

_FIELDS = {1: struct.Struct("<IIQQII"), 2: struct.Struct("<IIQQIIQQQ")}
_TWO = struct.Struct("<II")
_TRAILER_BYTES = _TWO.size
_HEADER_BYTES = _FIELDS[VERSION].size + _TWO.size
_PADDING = tuple(b"\xa6" * count for count in range(8))

_ZERO_RUN = bytes(SECTOR_BYTES // 4)
_MASKED_BYTES_MIN = SECTOR_BYTES - 7  # a shorter payload cannot fill a sector, even with its padding
_MASK_BLOCK_BYTES = 4096
_CRC_PIECE_BYTES = 5 << 10


class Row(NamedTuple):
    """Content of a record; see payloads.py. In version 1 the payload has all of it, and the other fields are 0."""

    kind: int
    slot: int
    round: int
    node: int
    payload: bytes


NOTHING = Row(0, 0, 0, 0, b"")
"""Content of a sync proof."""


class Record(NamedTuple):
    """A record with a valid header. The next one starts at ``end``."""

    number: int
    durable_through: int
    previous_crc: int
    is_sync_proof: bool
    row: Row
    """Without a payload if that is invalid."""
    length: int
    """Length of the payload."""
    crc: int
    """The checksum at its end."""
    end: int
    is_valid: bool
    """Whether the payload is valid, too. Otherwise it is torn or damaged."""


def record_bytes(payload_bytes: int) -> int:
    return _HEADER_BYTES + payload_bytes + -payload_bytes % 8 + _TRAILER_BYTES


class RecordFormat:
    """The records of one log. ``version`` is that of the segment to read. Only the newest version is written."""

    def __init__(self, salt: int, version: int = VERSION) -> None:
        self._salt = salt.to_bytes(8, "little")
        self.seed = crc32(self._salt)
        self._fields = _FIELDS[version]
        self._known_flags = _KNOWN_FLAGS[version]
        self._header_bytes = self._fields.size + _TWO.size
        self._masks: dict[int, bytes] = {}

    def encode(
        self,
        parts: list[bytes],
        row: Row,
        number: int,
        durable_through: int,
        previous_crc: int,
        flags: int = 0,
    ) -> int:
        """Appends a record of :func:`record_bytes` bytes to ``parts``. Returns its checksum."""
        kind, slot, round_, node, payload = row
        flags |= kind << _KIND_SHIFT
        length = len(payload)
        if length >= _MASKED_BYTES_MIN and _ZERO_RUN in payload:
            payload, mask = self._masked(payload)
            flags |= mask
        fields = _FIELDS[VERSION].pack(
            _MAGIC, length, number, durable_through, previous_crc, flags, slot, round_, node
        )
        header_crc = crc32(fields, self.seed)
        padding = _PADDING[-length % 8]
        crc = crc32(padding, _crc32_in_one_go(payload, header_crc))
        parts.append(fields + _TWO.pack(header_crc, _HEADER_END))
        parts.append(payload)
        parts.append(padding + _TWO.pack(crc, _RECORD_END))
        return crc

    def read(self, data: bytes, at: int) -> Record | None:
        """Returns the record at ``at``, or None if its header is invalid."""
        start = at + self._header_bytes
        if start > len(data):
            return None
        fields = self._fields.unpack_from(data, at)
        magic, length, number, durable_through, previous_crc, flags, *slot_and_ballot = fields
        header_crc, header_end = _TWO.unpack_from(data, start - _TWO.size)
        if (
            magic != _MAGIC
            or header_end != _HEADER_END
            or length > PAYLOAD_BYTES_MAX
            or flags & ~self._known_flags
            or header_crc != crc32(data[at : start - _TWO.size], self.seed)
        ):
            return None
        end = start + length + -length % 8 + _TRAILER_BYTES  # the payload is padded to a multiple of 8
        crc = record_end = 0
        if end <= len(data):
            crc, record_end = _TWO.unpack_from(data, end - _TRAILER_BYTES)
        body = memoryview(data)[start : end - _TRAILER_BYTES]
        is_valid = record_end == _RECORD_END and crc == crc32(body, header_crc)
        payload = data[start : start + length] if is_valid else b""
        if flags & _MASK and is_valid:
            payload = self._mask(payload, flags & _MASK)
        slot, round_, node = slot_and_ballot or (0, 0, 0)
        row = Row(flags >> _KIND_SHIFT, slot, round_, node, payload)
        is_sync_proof = bool(flags & SYNC_PROOF)
        return Record(number, durable_through, previous_crc, is_sync_proof, row, length, crc, end, is_valid)

    def damage(self, data: bytes, at: int) -> str | None:
        """Returns why an invalid record is damaged, or None if a torn write explains it. Needs the whole segment."""
        end = at + self._header_bytes
        if end > len(data) or _lacks_a_part(data, at, end):
            return None
        record = self.read(data, at)
        if record is None:
            return "its header was written whole, and does not match its checksum any more"
        if record.end > len(data):
            return "it is longer than its segment"
        if _lacks_a_part(data, at, record.end):
            return None
        return "it was written whole, and does not match its checksum any more"

    def loss(self, data: bytes, at: int, number: int) -> str | None:
        """Returns why the missing record ``number`` at ``at`` was lost after its sync, or None if it may be torn."""
        why = self.damage(data, at)
        if why is None:
            for offset, record in self.later(data, at, number):
                if record.durable_through >= number:
                    return f"it is missing, although record {record.number} at byte {offset} says that it was synced"
        return why

    def later(self, data: bytes, at: int, number: int) -> Iterator[tuple[int, Record]]:
        """Yields the valid records after ``at`` with a number above ``number``, each with its offset."""
        while (at := data.find(_MAGIC_BYTES, at + 1)) >= 0:
            record = self.read(data, at) if at % 8 == 0 else None
            if record is not None and record.is_valid and record.number > number:
                yield at, record

    def _masked(self, payload: bytes) -> tuple[bytes, int]:
        """Returns the payload under the first mask that leaves no long run of zeros, and the number of that mask."""
        for mask in range(1, _MASK + 1):
            masked = self._mask(payload, mask)
            if _ZERO_RUN not in masked:
                return masked, mask
        raise InvariantViolation(f"a payload of {len(payload)} bytes has a run of zeros under every mask")

    def _mask(self, payload: bytes, mask: int) -> bytes:
        """XORs the payload with the pseudo-random stream of a mask. Doing so again restores the payload."""
        block = self._masks.get(mask)
        if block is None:
            block = hashlib.shake_128(self._salt + bytes([mask])).digest(_MASK_BLOCK_BYTES)
            self._masks[mask] = block
        length = len(payload)
        stream = (block * (length // _MASK_BLOCK_BYTES + 1))[:length]
        masked = int.from_bytes(payload, "little") ^ int.from_bytes(stream, "little")
        return masked.to_bytes(length, "little")


def _crc32_in_one_go(data: bytes, value: int) -> int:
    """Computes a CRC-32 without releasing the interpreter lock, which ``zlib`` does for large inputs.

    Getting the lock back from a busy event loop can take longer than the checksum of the largest entry.
    """
    if len(data) <= _CRC_PIECE_BYTES:
        return crc32(data, value)
    view = memoryview(data)
    for at in range(0, len(data), _CRC_PIECE_BYTES):
        value = crc32(view[at : at + _CRC_PIECE_BYTES], value)
    return value


def _lacks_a_part(data: bytes, start: int, end: int) -> bool:
    """Whether ``data[start:end]`` starts or ends with a zero byte, or has a part of a sector that is all zeros."""
    if data[start] == 0 or data[end - 1] == 0:
        return True
    while start < end:
        part_end = min(end, (start // SECTOR_BYTES + 1) * SECTOR_BYTES)
        if data.count(0, start, part_end) == part_end - start:
            return True
        start = part_end
    return False
