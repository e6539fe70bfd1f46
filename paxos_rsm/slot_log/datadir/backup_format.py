"""Backups: the state of a state machine in one portable file.

    head (512 bytes) | slices | zero bytes to the next 512 | SHA-256 of everything before

The head is ``paxos_rsm snapshot 2``, on the next line a JSON object (:class:`BackupHead`), then spaces and a newline. A
slice is a u32 length and that many bytes; the length END follows the last one. Little-endian. The padding is there
because etcd's tools accept a file only if it has 32 bytes after a multiple of 512. In version 1 slices have no lengths,
so only the key-value store can restore it.

A backup fits any cluster. Unlike a snapshot (snapshot_format.py), it has no sessions, votes or members.
"""

import hashlib
import json
import struct
from collections.abc import Iterable, Iterator
from dataclasses import asdict, replace
from typing import Any

from paxos_rsm.errors import IdentityMismatch, SnapshotDamaged
from paxos_rsm.slot_log.wal.files import File
from paxos_rsm.util.structs import record

STORE = "paxos_rsm.machines.kv.machine:KeyValueMachine"
STORE_WITH_OBJECTS = "paxos_rsm.machines.kv.with_objects:StoreWithObjects"
"""Names of our own state machines in backups. They are part of the format, so they do not follow a moved class."""

HEAD_BYTES = 512
BLOCK_BYTES = 512
CHECKSUM_BYTES = hashlib.sha256().digest_size

SLICE_HEAD = struct.Struct("<I")
_END_LENGTH = 0xFFFF_FFFF
END = SLICE_HEAD.pack(_END_LENGTH)

_MAGIC = b"paxos_rsm snapshot "
_JSON_BYTES_MAX = HEAD_BYTES - len(_MAGIC) - 3
_VERSION = 2
_READABLE = (1, _VERSION)
_EXTENSIONS = "version"
"""The entry of the head that has newer fields. Earlier releases ignore this one, and refuse any other new one."""
_EXTENDED = "ancestors", "incarnations", "machine_version", "must_jump"
_READ_BYTES = 1 << 20
_NAME_CHARS_MAX = 200
_NUMBER_MAX = (1 << 64) - 1


@record
class BackupHead:
    """Describes a backup, with the ids of the cluster and the server that it comes from."""

    bytes: int
    """Size of the slices with their lengths and END."""
    cluster_id: int
    member_id: int
    applied_slot: int
    revision: int
    """Revision of the key-value store; 0 for another state machine."""
    machine: str
    """``module:class`` of the state machine, at most 200 characters."""
    keys: int | None = None
    """Number of keys in the key-value store; None if unknown."""
    version: int = _VERSION
    ancestors: tuple[int, ...] = ()
    """Ids of the clusters that its cluster was restored or forced from."""
    incarnations: tuple[int, ...] = ()
    """The low 32 bits of some present and removed incarnations. A new cluster may have the same id."""
    machine_version: int = 0
    """The lowest ``code_version`` of a raw state machine that may load the state. 0 if unknown."""
    must_jump: bool = False
    """Set by a restore that cannot mark the state itself, because it lacks the user's class (machines/jumping.py)."""

    def continues(self, earlier: "BackupHead") -> bool:
        """Whether this is a later backup of the same cluster, as far as the heads show."""
        mine, theirs = set(self.incarnations), set(earlier.incarnations)
        # The heads must share an incarnation, unless one of them lists none.
        is_same = self.cluster_id == earlier.cluster_id and bool(mine & theirs or not mine or not theirs)
        return is_same and self.applied_slot >= earlier.applied_slot and self.revision >= earlier.revision


@record
class Backup:
    """A backup file that was read completely and is valid."""

    path: str
    size: int
    head: BackupHead
    sha256: str
    """Checksum at its end, in hexadecimal. It identifies the backup."""


def encode_head(head: BackupHead) -> bytes:
    """Encodes the first 512 bytes of a file. Drops incarnations, then ancestors, then name characters to fit."""
    entries: dict[str, Any] = {**asdict(head), "machine": head.machine[:_NAME_CHARS_MAX]}
    del entries["version"]
    if extensions := {name: value for name in _EXTENDED if (value := entries.pop(name))}:
        entries[_EXTENSIONS] = extensions
    text = json.dumps(entries, ensure_ascii=True)
    if head.incarnations and len(text) >= _JSON_BYTES_MAX:
        return encode_head(replace(head, incarnations=head.incarnations[:-1]))
    if head.ancestors and len(text) >= _JSON_BYTES_MAX:  # a restore needs the name more
        return encode_head(replace(head, ancestors=head.ancestors[:-1]))
    # Shortens a long name, because JSON may write each letter as six characters.
    while len(text) >= _JSON_BYTES_MAX:
        entries["machine"] = entries["machine"][: len(entries["machine"]) // 2]
        text = json.dumps(entries, ensure_ascii=True)
    return (_MAGIC + b"%d\n" % _VERSION + text.encode()).ljust(HEAD_BYTES - 1) + b"\n"


def padding(state_bytes: int) -> bytes:
    return bytes(-state_bytes % BLOCK_BYTES)


def check_backup(file: File, path: str) -> Backup:
    """Reads and checks a whole backup. Raises SnapshotDamaged, IdentityMismatch for a newer version, and OSError."""
    head = decode_backup_head(file.pread(HEAD_BYTES, 0), path)
    size = file.size()
    expected = HEAD_BYTES + head.bytes + len(padding(head.bytes)) + CHECKSUM_BYTES
    if size != expected:
        raise damaged_backup(
            path, f"it has {size} bytes, but its head says {expected}: it was cut off or extended"
        )
    checksum = checksum_of(file, size - CHECKSUM_BYTES)
    if checksum != file.pread(CHECKSUM_BYTES, size - CHECKSUM_BYTES):
        raise damaged_backup(path, "it does not match the checksum at its end")
    return Backup(path, size, head, checksum.hex())


def write_backup(file: File, head: BackupHead, slices: Iterable[bytes]) -> None:
    """Writes a whole backup into an empty file and computes ``head.bytes``. Ignores empty slices."""
    at = HEAD_BYTES
    for data in filter(None, slices):
        file.pwrite(SLICE_HEAD.pack(len(data)) + data, at)
        at += SLICE_HEAD.size + len(data)
    file.pwrite(END, at)
    size = at + len(END) - HEAD_BYTES
    file.pwrite(encode_head(replace(head, bytes=size)), 0)
    file.pwrite(padding(size), HEAD_BYTES + size)
    end = HEAD_BYTES + size + len(padding(size))
    file.pwrite(checksum_of(file, end), end)


def checksum_of(file: File, end: int) -> bytes:
    hashed = hashlib.sha256()
    for at in range(0, end, _READ_BYTES):
        hashed.update(file.pread(min(_READ_BYTES, end - at), at))
    return hashed.digest()


def read_slices(file: File, backup: Backup) -> Iterator[bytes]:
    """Yields the slices of a checked backup. Raises SnapshotDamaged, possibly after some slices, and OSError."""
    at, end = HEAD_BYTES, HEAD_BYTES + backup.head.bytes
    if backup.head.version == 1:
        for start in range(at, end, _READ_BYTES):
            yield file.pread(min(_READ_BYTES, end - start), start)
        return
    while True:
        head = file.pread(SLICE_HEAD.size, at)
        at += SLICE_HEAD.size
        length = SLICE_HEAD.unpack(head)[0] if len(head) == SLICE_HEAD.size else -1
        if length == _END_LENGTH and at == end:
            return
        if not 0 < length <= end - at:
            raise damaged_backup(backup.path, f"no slice begins at byte {at - SLICE_HEAD.size}")
        yield file.pread(length, at)
        at += length


def decode_backup_head(data: bytes, path: str) -> BackupHead:
    """Decodes the header of a backup, which is its first 512 bytes.

    Raises SnapshotDamaged if the header is invalid, and IdentityMismatch if a newer version wrote it.
    """
    first_line, newline, rest = data.partition(b"\n")
    digits = first_line.removeprefix(_MAGIC)
    if not newline or not first_line.startswith(_MAGIC) or not digits.isdigit():
        raise damaged_backup(path, "it does not start like a backup of paxos_rsm or etcd")
    if len(digits) > 9 or int(digits) not in _READABLE:
        raise IdentityMismatch(
            f"the backup {path} has format {digits[:20].decode()}, and this version of paxos_rsm knows the formats "
            f"up to {_VERSION}. Restore it with the version of paxos_rsm that wrote it, or a newer one"
        )
    try:
        entries = json.loads(rest)
        extensions = entries.pop(_EXTENSIONS, {})
        ancestors, incarnations = (tuple(extensions.get(name, ())) for name in ("ancestors", "incarnations"))
        head = BackupHead(
            **entries,
            version=int(digits),
            ancestors=ancestors,
            incarnations=incarnations,
            machine_version=extensions.get("machine_version", 0),
            must_jump=bool(extensions.get("must_jump")),
        )
    except (ValueError, TypeError, AttributeError, RecursionError):
        raise damaged_backup(path, "its head cannot be read") from None
    numbers = (head.bytes, head.cluster_id, head.member_id, head.applied_slot, head.revision, head.keys or 0)
    extended = (*ancestors, *incarnations, head.machine_version)
    are_valid = all(type(n) is int and 0 <= n <= _NUMBER_MAX for n in (*numbers, *extended))
    if len(data) < HEAD_BYTES or not are_valid or type(head.machine) is not str:
        raise damaged_backup(path, "its head cannot be read")
    return head


def damaged_backup(path: str, why: str) -> SnapshotDamaged:
    return SnapshotDamaged(
        f"the backup {path} is damaged: {why}. Nothing was restored from it; use another copy, or an older backup"
    )
