"""The identity of a data directory: a small file that a server reads before all others.

The *incarnation* is a random number that never changes. The member promises and votes under it, so a new directory is
another voter (rule 9). Each start increases the *boot count* and adds a *boot*, durably, before the server contacts
others. They recognise a copy of the directory by these (slot_log/transport/handshake.py). While the boot count is zero,
no server has started, and the log may be missing.

Versions without boots read this file, and drop the list when they start. So the list never has a gap.
"""

from collections.abc import Iterable
from dataclasses import fields, replace

from paxos_rsm.config.definitions import ServerConfig
from paxos_rsm.errors import IdentityMismatch, LogDamaged
from paxos_rsm.slot_log.codec.boots import BOOTS_MAX, Boot, boots_from_pb, boots_to_pb
from paxos_rsm.slot_log.wal.base import REPLACE_MEMBER, DrawBits
from paxos_rsm.slot_log.wal.files import FileSystem
from paxos_rsm.slot_log.wal.small_files import payload_of, replace_file
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.structs import record
from paxos_rsm.v1 import storage_pb2

FORMAT_VERSION = 3
"""Version of a data directory. Each start raises an older one to it.

1: the log is never compacted, and records have their content in the payload. 2: snapshots, ``start``, records of
version 2. 3: the log may have ``HALVE_ON_WRITE``, which releases before 0.4.0 would misread.
"""
_READABLE = range(1, FORMAT_VERSION + 1)

ANCESTORS_MAX = 6
"""Maximum length of the ancestors of a cluster. They must fit into the head of a backup."""

IDENTITY_NAME = "identity"
NEXT_IDENTITY_NAME = "identity.next"
"""The next identity during a replacement; see replacement.py."""
_MAGIC = b"paxos_rsm identity\n\0"
_HOW_TO_RECOVER = f"Restore the file from a copy of this directory, or {REPLACE_MEMBER}"
_NUMBER_MAX = (1 << 63) - 1


@record
class Identity:
    """Owner of a data directory. ``incarnation`` has 63 random bits and is not zero."""

    cluster_id: int
    member_id: int
    name: str
    incarnation: int
    boot_count: int = 0
    format_version: int = FORMAT_VERSION
    joined: bool = False
    """Whether its ids came from a running cluster or a forced new one, not from ``--initial-cluster``."""
    restored_from: str = ""
    """SHA-256 of the backup that it was restored from, in hexadecimal; empty if there is none."""
    hold_us: int = 0
    """Maximum microseconds for which a process of this member may follow only one leader (paxos/read_leases.py)."""
    boots: tuple[Boot, ...] = ()
    """The latest starts. The last one is start number ``boot_count``."""
    refusal: str = ""
    """Why a peer has refused this directory as a copy. If that is set, the directory never votes again."""
    founded_alone: bool = False
    """Whether its first start had no ``--initial-cluster``. Earlier releases do not record it."""
    ancestors: tuple[int, ...] = ()
    """Ids of the clusters that this one was restored or forced from, the latest first. Clients of them follow it.

    The id of a restored ancestor is followed by an incarnation of one of its members, because ids of restores repeat.
    """
    machine_kind: str = ""
    """A MachineKind, or empty if it is unknown (server/bootstrap/machine_kind.py)."""
    machine_version: int = 0
    """The lowest version of a raw state machine that may run here; 0: any."""

    def started(self, boot: Boot, hold_us: int) -> "Identity":
        """Returns the identity of the next start. ``hold_us`` never decreases: an earlier hold may still last."""
        return replace(
            self,
            boot_count=self.boot_count + 1,
            boots=(*self.boots, boot)[-BOOTS_MAX:],
            format_version=max(self.format_version, FORMAT_VERSION),
            hold_us=max(hold_us, self.hold_us),
        )

    def may_give_way(self, config: ServerConfig) -> bool:
        """Whether it was founded alone but ``config`` now names other members (server/bootstrap/lone_founder.py)."""
        # For earlier releases, the id shows a cluster that was founded without any settings.
        had_no_settings = self.cluster_id == ServerConfig().cluster_id and not self.joined
        return len(config.members) > 1 and (self.founded_alone or had_no_settings)

    def check(self, directory: str, *, cluster_id: int, member_id: int, name: str) -> None:
        """Raises IdentityMismatch if the flags describe another member. After a join, only ``name`` counts."""
        if self.joined:
            cluster_id, member_id = self.cluster_id, self.member_id
        for what, found, wanted in (
            ("member", self.name, name),
            ("cluster", f"{self.cluster_id:x}", f"{cluster_id:x}"),
            ("member id", f"{self.member_id:x}", f"{member_id:x}"),
        ):
            if found != wanted:
                raise IdentityMismatch(
                    f"the data directory {directory} belongs to {what} {found}, and this server was started as "
                    f"{what} {wanted}. Check --data-dir and the disk that is mounted there. If they are right, start "
                    "the server with the --name, --initial-cluster (or if that is not used, the peer URL) and "
                    "--initial-cluster-token with which the directory was created"
                )


_SAME_FIELDS = [field.name for field in fields(Identity) if field.name != "boots"]


def handed_down(ancestors: tuple[int, ...], incarnation: int) -> tuple[int, ...]:
    """Returns the ancestors that a successor inherits, preceded by an incarnation of this cluster if there are any."""
    return (incarnation, *ancestors) if ancestors else ()


def lineage(clusters: Iterable[int]) -> tuple[int, ...]:
    """Returns a new cluster's ancestors from IDs that are listed latest first. Keeps the latest ones and the oldest."""
    ids = [cluster_id for cluster_id in dict.fromkeys(clusters) if cluster_id]
    del ids[ANCESTORS_MAX - 1 : -1]
    return tuple(ids)


def coming_identity(files: FileSystem, directory: str) -> Identity | None:
    """Returns the identity that the next start will use. Raises the errors of :func:`read_identity`."""
    coming = read_identity(files, directory, NEXT_IDENTITY_NAME)
    return read_identity(files, directory) if coming is None else coming


def read_identity(files: FileSystem, directory: str, name: str = IDENTITY_NAME) -> Identity | None:
    """Reads the identity, if there is one. Raises LogDamaged, IdentityMismatch for a newer version, and OSError."""
    path = f"{directory}/{name}"
    try:
        data = files.read(path)
    except FileNotFoundError:
        return None
    message = _decode(data)
    if message is None:
        raise LogDamaged(
            f"{path} is damaged: it does not match its checksum, so the incarnation under which this member has "
            f"voted is unknown. {_HOW_TO_RECOVER}"
        )
    if message.format_version not in _READABLE:
        raise IdentityMismatch(
            f"the data directory {directory} has format {message.format_version}, but this version of paxos_rsm only "
            f"knows formats up to {max(_READABLE)}. Start the version of paxos_rsm that wrote it, or a newer one"
        )
    numbers = (message.incarnation, message.cluster_id, message.member_id)
    if not all(0 < number <= _NUMBER_MAX for number in numbers) or message.boot_count > _NUMBER_MAX:
        raise LogDamaged(
            f"{path} has incarnation {message.incarnation} of member {message.member_id} in cluster "
            f"{message.cluster_id}, started {message.boot_count} times, which cannot be. {_HOW_TO_RECOVER}"
        )
    values = {name: getattr(message, name) for name in _SAME_FIELDS}
    return Identity(**values | {"ancestors": tuple(message.ancestors)}, boots=boots_from_pb(message.lives))


def draw_incarnation(draw_bits: DrawBits) -> int:
    incarnation = 0
    while incarnation == 0:
        incarnation = draw_bits(63)
    return incarnation


def write_identity(files: FileSystem, directory: str, identity: Identity, name: str = IDENTITY_NAME) -> None:
    """Replaces the identity, atomically and durably. Raises OSError."""
    values = {name: getattr(identity, name) for name in _SAME_FIELDS}
    message = storage_pb2.Identity(**values, lives=boots_to_pb(identity.boots))
    payload = message.SerializeToString(deterministic=True)
    replace_file(files, directory, name, (_MAGIC, payload), temporary="identity.new")


def _decode(data: bytes) -> storage_pb2.Identity | None:
    payload = payload_of(data, _MAGIC)
    try:
        return None if payload is None else storage_pb2.Identity.FromString(payload)
    except DECODE_ERRORS:
        return None
