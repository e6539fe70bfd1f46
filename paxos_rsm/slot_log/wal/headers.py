"""Header, seal and name of a segment file.

A segment is a file of fixed length, allocated and filled with zeros when it is created::

        0   header, 56 bytes: the owner of the log, and the first record
     4096   seal, 16 bytes: zero in the last segment; the number of the next segment once that one is durable
     8192   records, then zeros

Header and seal are in separate blocks, so later writes never touch the header. A segment gets its final name when its
header is durable, so an invalid header means damage. The seal shows that the last segment is missing.
"""

import re
import struct
from typing import NamedTuple
from zlib import crc32

_HEADER = struct.Struct("<8sQQQQQI")
_CRC = struct.Struct("<I")
_SEAL = struct.Struct("<8sQ")

VERSION = 2
"""Version of the records in new segments."""
_MAGICS = {1: b"\xd7paxlog1", 2: b"\xd7paxlog2"}
_VERSIONS = {magic: version for version, magic in _MAGICS.items()}
_SEAL_MAGIC = b"\xd7goes on"

HEADER_BYTES = _HEADER.size + _CRC.size
SEAL_START = 4096
SEAL_BYTES = _SEAL.size
RECORDS_START = 8192


class SegmentHeader(NamedTuple):
    """Owner and position of a segment.

    ``sequence`` counts segments from 1. ``capacity`` is the size of the file in bytes, ``owner`` the incarnation of the
    member, ``salt`` the log's 64 random bits, and ``previous_crc`` the checksum of the record before the first one.
    """

    sequence: int
    capacity: int
    owner: int
    salt: int
    first_number: int
    previous_crc: int
    version: int = VERSION


def encode_header(header: SegmentHeader) -> bytes:
    fields = _HEADER.pack(_MAGICS[header.version], *header[:-1])
    return fields + _CRC.pack(crc32(fields))


def decode_header(data: bytes) -> SegmentHeader | None:
    """Decodes the header in the first bytes of ``data``. Returns None if it is invalid."""
    if len(data) < HEADER_BYTES:
        return None
    magic, *fields = _HEADER.unpack_from(data)
    version = _VERSIONS.get(magic)
    if version is None or _CRC.unpack_from(data, _HEADER.size) != (crc32(data[: _HEADER.size]),):
        return None
    return SegmentHeader(*fields)._replace(version=version)


def encode_seal(next_sequence: int) -> bytes:
    """Encodes the seal with the number of the next segment. Any non-zero part of it means that there is one."""
    return _SEAL.pack(_SEAL_MAGIC, next_sequence)


def segment_name(sequence: int) -> str:
    """Returns the file name of a segment. Names sort like numbers."""
    return f"{sequence:016d}.log"


def segment_sequence(name: str) -> int | None:
    """Returns the number of a segment from its file name, or None for another file."""
    found = re.fullmatch(r"([0-9]{16})\.log", name)
    return int(found[1]) if found is not None else None
