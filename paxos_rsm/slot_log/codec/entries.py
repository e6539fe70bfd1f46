"""Converts entries, ballots and configurations. Messages and the log on disk use the same bytes."""

from paxos_rsm.errors import ConfigError, UnknownEntry
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.types import Ballot, Batch, ConfigChange, Entry, Noop
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.varint import length_prefix
from paxos_rsm.v1 import paxos_pb2 as pb

NOOP = int(pb.ENTRY_KIND_NOOP)
BATCH = int(pb.ENTRY_KIND_BATCH)
CONFIG = int(pb.ENTRY_KIND_CONFIG)
CHANGED_CONFIG = int(pb.ENTRY_KIND_CHANGED_CONFIG)

MEMBERS_MAX = 1_024
"""Maximum number of members in a configuration: more than any cluster has, and few enough for an error message."""
REASON_CHARS_MAX = 500

_KIND_FIELDS = {int(kind): pb.Entry(kind=kind).SerializeToString() for kind in pb.EntryKind.values()}
"""The encoded field ``Entry.kind`` for each kind."""


def ballot_to_pb(ballot: Ballot) -> pb.Ballot:
    return pb.Ballot(round=ballot.round, node=ballot.node)


def ballot_from_pb(message: pb.Ballot) -> Ballot:
    """Converts a ballot from protobuf. An absent one is ``NO_BALLOT``."""
    return Ballot(message.round, message.node)


def member_to_pb(member: Member) -> pb.Member:
    return pb.Member(
        incarnation=member.incarnation,
        member_id=member.member_id,
        name=member.name,
        peer_url=member.peer_url,
        client_urls=member.client_urls,
        learner=member.learner,
        promote=member.promote,
    )


def member_from_pb(message: pb.Member) -> Member:
    return Member(
        message.incarnation,
        message.member_id,
        message.name,
        message.peer_url,
        tuple(message.client_urls),
        message.learner,
        message.promote,
    )


def configuration_to_pb(configuration: Configuration) -> pb.Configuration:
    return pb.Configuration(
        cluster_id=configuration.cluster_id,
        members=[member_to_pb(m) for m in configuration.members],
        phase1_quorum=configuration.quorum.phase1,
        phase2_quorum=configuration.quorum.phase2,
        removed=configuration.removed,
        changes=configuration.changes,
    )


def configuration_from_pb(message: pb.Configuration) -> Configuration:
    """Converts a configuration from protobuf. Raises ConfigError if it breaks an invariant."""
    if len(message.members) > MEMBERS_MAX:
        raise ConfigError(f"a configuration has {len(message.members)} members; the most are {MEMBERS_MAX}")
    members = tuple(member_from_pb(m) for m in message.members)
    voters = sum(not member.learner for member in members)
    quorum = QuorumSizes(voters, message.phase1_quorum, message.phase2_quorum)
    configuration = Configuration(
        message.cluster_id, members, quorum, tuple(message.removed), tuple(message.changes)
    )
    try:
        configuration.validate()
    except ConfigError as error:
        # The message repeats names, which may be very long.
        raise ConfigError(str(error)[:REASON_CHARS_MAX]) from None
    return configuration


def entry_to_kind(entry: Entry) -> tuple[int, bytes]:
    """Returns the kind number and the payload that encode an entry."""
    if type(entry) is Batch:
        return BATCH, entry.data
    if type(entry) is ConfigChange:
        configuration = entry.configuration
        data = configuration_to_pb(configuration).SerializeToString(deterministic=True)
        has_learners = any(member.learner for member in configuration.members)
        # Older versions would ignore these fields and count votes by wrong quorums. The new kind makes them stop.
        is_changed = has_learners or configuration.removed or configuration.changes
        return (CHANGED_CONFIG if is_changed else CONFIG), data
    return NOOP, b""


def entry_parts(entry: Entry) -> tuple[bytes, bytes]:
    """Serializes an ``Entry`` without copying its data. Returns the encoded head and the data."""
    kind, data = entry_to_kind(entry)
    return _KIND_FIELDS[kind] + (length_prefix(pb.Entry.DATA_FIELD_NUMBER, len(data)) if data else b""), data


def entry_from_kind(kind: int, data: bytes) -> Entry:
    """Returns the entry of a kind and its data. Raises UnknownEntry (rule 12), or ConfigError if it is invalid."""
    if kind == BATCH:
        return Batch(data)
    if kind == NOOP:
        return Noop()
    if kind in (CONFIG, CHANGED_CONFIG):
        try:
            configuration = pb.Configuration.FromString(data)
        except DECODE_ERRORS:
            raise ConfigError(f"{len(data)} bytes are not a valid Configuration") from None
        return ConfigChange(configuration_from_pb(configuration))
    raise UnknownEntry(
        f"an entry of kind {kind} is unknown to this version of paxos_rsm; it is not skipped. "
        "Upgrade this server to the version that the rest of the cluster runs"
    )


def entry_to_pb(entry: Entry) -> pb.Entry:
    kind, data = entry_to_kind(entry)
    return pb.Entry(kind=pb.EntryKind.ValueType(kind), data=data)


def entry_from_pb(message: pb.Entry) -> Entry:
    """Converts an entry from protobuf. Raises the errors of :func:`entry_from_kind`."""
    return entry_from_kind(message.kind, message.data)
