"""Small files of the data directory that are replaced as a whole: ``identity`` and ``log/start``.

    magic | u32 length of the payload | u32 CRC-32 of it, little-endian | payload

A crash leaves the old or the new file, so an invalid one is damaged.
"""

import contextlib
import struct
from zlib import crc32

from paxos_rsm.slot_log.wal.files import FileSystem

_LENGTH_AND_CRC = struct.Struct("<II")


def payload_of(data: bytes, magic: bytes) -> bytes | None:
    """Returns the payload of a file's content, or None if the content is invalid."""
    start = len(magic) + _LENGTH_AND_CRC.size
    payload = data[start:]
    expected = magic + _LENGTH_AND_CRC.pack(len(payload), crc32(payload))
    return payload if data[:start] == expected else None


def replace_file(
    files: FileSystem, directory: str, name: str, content: tuple[bytes, bytes], *, temporary: str
) -> None:
    """Replaces a file, atomically and durably. ``content`` is the magic and the payload. Raises OSError."""
    magic, payload = content
    data = magic + _LENGTH_AND_CRC.pack(len(payload), crc32(payload)) + payload
    path = f"{directory}/{temporary}"
    with contextlib.closing(files.create(path, len(data))) as file:
        file.pwrite(data, 0)
        file.fdatasync()
    files.rename(path, f"{directory}/{name}")
    files.sync_directory(directory)
