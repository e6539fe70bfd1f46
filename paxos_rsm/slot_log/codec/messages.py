"""Converts the messages between servers.

A table says how each field is written and read.

Invalid messages raise :class:`MalformedMessage`, which ends the stream. An entry of an unknown kind, written by a later
version, raises :class:`~paxos_rsm.errors.UnknownEntry`, which stops the server (rule 12).
"""

from collections.abc import Callable, Iterable
from dataclasses import fields
from itertools import pairwise
from typing import Any, NamedTuple, TypeVar

from google.protobuf.message import Message as ProtobufMessage

from paxos_rsm.errors import ConfigError, PaxosRsmError
from paxos_rsm.paxos import configuration_changes as c
from paxos_rsm.paxos import messages as m
from paxos_rsm.paxos.membership import Member
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Entry, Slot
from paxos_rsm.slot_log.codec.entries import (
    ballot_to_pb,
    entry_from_pb,
    entry_to_kind,
    entry_to_pb,
    member_from_pb,
    member_to_pb,
)
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.v1 import paxos_pb2 as pb

M = TypeVar("M", bound=ProtobufMessage)

NUMBER_MAX = (1 << 63) - 1
"""Highest valid number of a slot, round or node. The next number still fits 64 bits."""

ITEMS_MAX = 1 << 20
"""Maximum number of slots or entries in a message: far above any window or chunk, and harmless."""

DIGEST_BYTES = 16
DIGESTS_MAX = 256
"""Maximum number of digests in a StateDigest, which is also how many a server keeps."""

REFUSAL_CHARS_MAX = 1_000
"""Maximum length of the reason for which a change was refused."""


class MalformedMessage(PaxosRsmError):
    """A peer sent an invalid message. Its stream ends; this server goes on."""


# ---- fields: a reader or writer gets the protobuf message and the name of its field -----------------------


def _malformed(owner: Any, field: str, problem: str) -> MalformedMessage:
    return MalformedMessage(f"{type(owner).__name__}.{field} {problem}")


def _slot(owner: Any, field: str) -> Slot:
    number: Slot = getattr(owner, field)
    if 0 < number <= NUMBER_MAX:
        return number
    raise _malformed(owner, field, f"is slot {number}; slots are numbered from 1 to {NUMBER_MAX}")


def _count(owner: Any, field: str) -> int:
    """Returns a watermark, an index or a number of bytes. Raises MalformedMessage if it is too high."""
    number: int = getattr(owner, field)
    if number <= NUMBER_MAX:
        return number
    raise _malformed(owner, field, f"is {number}; the highest is {NUMBER_MAX}")


def _items(owner: Any, field: str) -> tuple[Any, ...]:
    items = getattr(owner, field)
    if len(items) <= ITEMS_MAX:
        return tuple(items)
    raise _malformed(owner, field, f"has {len(items)} items; the most are {ITEMS_MAX}")


def _slots(owner: Any, field: str) -> tuple[Slot, ...]:
    found = _items(owner, field)
    if not found or 0 < min(found) <= max(found) <= NUMBER_MAX:
        return found
    raise _malformed(owner, field, f"has an invalid slot; slots are numbered from 1 to {NUMBER_MAX}")


def _ballot(owner: Any, field: str) -> Ballot:
    """Returns the ballot of a proposer. An absent one has round 0 and is invalid."""
    message: pb.Ballot = getattr(owner, field)
    ballot = Ballot(message.round, message.node)
    if 0 < ballot.round <= NUMBER_MAX and 0 < ballot.node <= NUMBER_MAX:
        return ballot
    raise _malformed(owner, field, f"is the invalid ballot {ballot.round}.{ballot.node}")


def read_ballot(owner: Any, field: str) -> Ballot:
    """Returns the ballot in ``field`` of a message. It may be ``NO_BALLOT`` but must be present."""
    message: pb.Ballot = getattr(owner, field)
    if message.round or message.node:
        return _ballot(owner, field)
    if not owner.HasField(field):
        raise _malformed(owner, field, "is missing")
    return NO_BALLOT


def _write_ballot(owner: Any, field: str, ballot: Ballot) -> None:
    # Assigned even if it is zero, because an absent ballot is invalid.
    message = getattr(owner, field)
    message.round, message.node = ballot


def _entry(owner: pb.Accept | pb.SlotEntry, field: str) -> Entry:
    if not owner.entry.kind:
        raise _malformed(owner, field, "is missing or has no kind")
    try:
        return entry_from_pb(owner.entry)
    except ConfigError as error:
        raise _malformed(owner, field, f"has an invalid configuration: {error}") from None


def _ballot_if_any(owner: Any, field: str) -> Ballot:
    return _ballot(owner, field) if owner.HasField(field) else NO_BALLOT


def _write_ballot_if_any(owner: Any, field: str, ballot: Ballot) -> None:
    if ballot != NO_BALLOT:
        _write_ballot(owner, field, ballot)


def _last(owner: pb.Promise, field: str) -> Slot | None:
    return _count(owner, field) if owner.HasField("last") else None


def _write_entry(owner: Any, _: str, entry: Entry) -> None:
    owner.entry.kind, owner.entry.data = entry_to_kind(entry)


def _write_last(owner: pb.Promise, _: str, last: Slot | None) -> None:
    if last is not None:
        owner.last = last


def _decided(owner: Any, field: str) -> tuple[tuple[Slot, Entry], ...]:
    return tuple((_slot(each, "slot"), _entry(each, "entry")) for each in _items(owner, field))


def _write_decided(owner: Any, field: str, decided: Iterable[tuple[Slot, Entry]]) -> None:
    for slot, entry in decided:
        getattr(owner, field).add(slot=slot, entry=entry_to_pb(entry))


def _accepted(owner: pb.Promise, field: str) -> tuple[tuple[Slot, Ballot, Entry], ...]:
    votes = _items(owner, field)
    return tuple((_slot(each, "slot"), _ballot(each, "ballot"), _entry(each, "entry")) for each in votes)


def _write_accepted(owner: pb.Promise, _: str, votes: Iterable[tuple[Slot, Ballot, Entry]]) -> None:
    for slot, ballot, entry in votes:
        owner.accepted.add(slot=slot, ballot=ballot_to_pb(ballot), entry=entry_to_pb(entry))


def _request_id(owner: pb.ChangeRequest, field: str) -> int:
    if not owner.request_id:
        raise _malformed(owner, field, "is missing")
    return owner.request_id


def _change(owner: pb.ChangeRequest, field: str) -> c.Change:
    try:
        return _change_from(owner.change)
    except ConfigError as error:
        raise _malformed(owner, field, f"is invalid: {error}") from None


def _change_from(message: pb.Change) -> c.Change:
    """Converts a change of the members. Raises ConfigError if it is invalid."""
    match message.WhichOneof("change"):
        case "add":
            return c.AddMember(member_from_pb(message.add))
        case "join":
            member = member_from_pb(message.join)
            if not 0 < member.incarnation <= NUMBER_MAX:
                raise ConfigError(f"the incarnation {member.incarnation} is invalid")
            return c.JoinMember(
                member.member_id, member.incarnation, member.name, member.client_urls, member.peer_url
            )
        case "update":
            member = member_from_pb(message.update)
            return c.UpdateMember(member.member_id, member.peer_url, member.client_urls, member.name)
        case "remove":
            return c.RemoveMember(message.remove)
        case "promote":
            return c.PromoteMember(message.promote)
        case "replace":
            if not 0 < message.replace.substitute_id <= NUMBER_MAX:
                raise ConfigError(f"the member id {message.replace.substitute_id} is invalid")
            return c.ReplaceMember(message.replace.member_id, message.replace.substitute_id)
    raise ConfigError("it has no change that this version knows")


def _change_to_pb(change: c.Change) -> pb.Change:
    match change:
        case c.AddMember():
            return pb.Change(add=member_to_pb(change.member))
        case c.JoinMember():
            joins = Member(
                change.incarnation, change.member_id, change.name, change.peer_url, change.client_urls
            )
            return pb.Change(join=member_to_pb(joins))
        case c.UpdateMember():
            updated = Member(0, change.member_id, change.name, change.peer_url, change.client_urls)
            return pb.Change(update=member_to_pb(updated))
        case c.RemoveMember():
            return pb.Change(remove=change.member_id)
        case c.PromoteMember():
            return pb.Change(promote=change.member_id)
        case c.ReplaceMember():
            replacement = pb.Replacement(member_id=change.member_id, substitute_id=change.substitute_id)
            return pb.Change(replace=replacement)


def _data(owner: pb.SnapshotChunk, field: str) -> bytes:
    """Returns the data of a SnapshotChunk. Raises MalformedMessage if it does not lie within the snapshot."""
    data, end = owner.data, owner.offset + len(owner.data)
    if data and not (owner.slot and end <= owner.size):
        file = f"the {owner.size} of the snapshot of slot {owner.slot}"
        raise _malformed(owner, field, f"has bytes {owner.offset} to {end} of {file}")
    return data


def _pairs(owner: pb.StateDigest, field: str) -> tuple[tuple[Slot, bytes], ...]:
    """Returns the (slot, digest) pairs of a StateDigest, after checking their number, size and order."""
    if not 0 < len(owner.pairs) <= DIGESTS_MAX:
        raise _malformed(owner, field, f"has {len(owner.pairs)} digests; it must have 1 to {DIGESTS_MAX}")
    pairs = tuple((_slot(pair, "slot"), pair.digest) for pair in owner.pairs)
    if any(len(digest) != DIGEST_BYTES for _, digest in pairs):
        raise _malformed(owner, field, f"has a digest that is not {DIGEST_BYTES} bytes long")
    if any(one >= other for (one, _), (other, _) in pairwise(pairs)):
        raise _malformed(owner, field, "has slots that are not in ascending order")
    return pairs


def _write_pairs(owner: pb.StateDigest, _: str, pairs: Iterable[tuple[Slot, bytes]]) -> None:
    for slot, digest in pairs:
        owner.pairs.add(slot=slot, digest=digest)


# ---- messages --------------------------------------------------------------------------------------------


class _Field(NamedTuple):
    """How a field is read from a protobuf message, and written to it."""

    read: Callable[[Any, str], Any]
    write: Callable[[Any, str, Any], None] = setattr


def _extend(owner: Any, field: str, items: Iterable[Any]) -> None:
    getattr(owner, field).extend(items)


PLAIN, SLOT, COUNT = _Field(getattr), _Field(_slot), _Field(_count)
ITEMS, SLOTS = _Field(_items, _extend), _Field(_slots, _extend)
BALLOT, ANY_BALLOT = _Field(_ballot, _write_ballot), _Field(read_ballot, _write_ballot)
BALLOT_IF_ANY = _Field(_ballot_if_any, _write_ballot_if_any)
DECIDED = _Field(_decided, _write_decided)
ENTRY = _Field(_entry, _write_entry)
REACH = _Field(
    lambda *field: frozenset(_items(*field)), lambda owner, _, reach: owner.reach.extend(sorted(reach))
)
CHANGE = _Field(_change, lambda owner, _, change: owner.change.CopyFrom(_change_to_pb(change)))
REFUSAL = _Field(lambda owner, _: owner.refusal[:REFUSAL_CHARS_MAX])


_NAMES = {each.message_type.name: each.name for each in pb.PeerMessage.DESCRIPTOR.fields if each.message_type}
"""The name of the field in PeerMessage for each kind of message."""


class _Converter:
    """Converts one kind of message. ``layout`` lists its protobuf fields in the order of the class's fields.

    The names may differ: in protobuf, a poll is called a round.
    """

    def __init__(self, kind: type[Any], **layout: _Field) -> None:
        self.kind = kind
        self.name = _NAMES[kind.__name__]
        attributes = (field.name for field in fields(kind))
        self._readers = [(name, field.read) for name, field in layout.items()]
        self._writers = [
            (attribute, name, field.write)
            for attribute, (name, field) in zip(attributes, layout.items(), strict=True)
        ]

    def decode(self, owner: Any) -> m.Message:
        message: m.Message = self.kind(*[read(owner, name) for name, read in self._readers])
        return message

    def fill(self, out: pb.PeerMessage, message: m.Message) -> pb.PeerMessage:
        owner = getattr(out, self.name)
        for attribute, name, write in self._writers:
            write(owner, name, getattr(message, attribute))
        return out


_CONVERTERS = (
    _Converter(m.Prepare, ballot=BALLOT, first=SLOT, given_up=BALLOT_IF_ANY),
    _Converter(
        m.Promise,
        ballot=BALLOT,
        first=SLOT,
        last=_Field(_last, _write_last),
        accepted=_Field(_accepted, _write_accepted),
        decided=DECIDED,
        compacted_through=COUNT,
        unreadable=SLOTS,
    ),
    _Converter(m.Accept, ballot=BALLOT, slot=SLOT, entry=ENTRY, decided_through=COUNT),
    _Converter(m.Accepted, ballot=BALLOT, slots=SLOTS),
    _Converter(m.Nack, refused=BALLOT, promised=BALLOT),
    _Converter(m.Decide, ballot=BALLOT, decided_through=COUNT),
    _Converter(
        m.Heartbeat,
        ballot=ANY_BALLOT,
        leading=PLAIN,
        leader_alive=PLAIN,
        decided_through=COUNT,
        round=PLAIN,
        reach=REACH,
        promised=ANY_BALLOT,
        hold_us=PLAIN,
        disk_is_slow=PLAIN,
        disk_is_stuck=PLAIN,
        doublings=COUNT,
        has_backlog=PLAIN,
        unapplied_slots=PLAIN,
        day_ms=PLAIN,
    ),
    _Converter(m.HeartbeatReply, ballot=ANY_BALLOT, round=PLAIN, held=PLAIN),
    _Converter(m.CatchUp, first=SLOT, last=COUNT),
    _Converter(
        m.CatchUpReply, promised=ANY_BALLOT, entries=DECIDED, decided_through=COUNT, compacted_through=COUNT
    ),
    _Converter(m.Forward, frames=ITEMS, hops=PLAIN),
    _Converter(m.ReadRequest, read_id=PLAIN, hops=PLAIN, accepted=PLAIN, promised=BALLOT_IF_ANY),
    _Converter(m.ReadReply, read_id=PLAIN, index=COUNT),
    _Converter(m.ChangeRequest, request_id=_Field(_request_id), change=CHANGE, hops=PLAIN),
    _Converter(m.ChangeReply, request_id=PLAIN, refusal=REFUSAL, reason=PLAIN),
    _Converter(m.HandOver, ballot=BALLOT),
    _Converter(m.FetchSnapshot, slot=COUNT, offset=COUNT),
    _Converter(m.SnapshotChunk, slot=COUNT, size=COUNT, offset=COUNT, data=_Field(_data)),
    _Converter(m.StateDigest, pairs=_Field(_pairs, _write_pairs)),
    _Converter(m.MarkDigest, code=PLAIN, slot=COUNT, digest=PLAIN, is_resting=PLAIN, sits_out=PLAIN),
    _Converter(m.Prepared, slot=COUNT, conversion=PLAIN, source=PLAIN),
    _Converter(m.Stopping, is_reply=PLAIN),
    _Converter(m.ResultRecords, first=SLOT, records=ITEMS, applied_slot=COUNT, wants_reply=PLAIN),
    _Converter(m.TimerRequest, request_id=PLAIN, timers=ITEMS, restarts=PLAIN, hops=PLAIN),
    _Converter(m.TimerReply, request_id=PLAIN, index=COUNT, remaining_ms=ITEMS, is_final=PLAIN),
)


_DECODERS = {each.name: each.decode for each in _CONVERTERS}
_ENCODERS = {each.kind: each.fill for each in _CONVERTERS}


def fill_message(out: pb.PeerMessage, message: m.Message) -> pb.PeerMessage:
    """Fills and returns an empty ``PeerMessage``. Raises ValueError if a number does not fit 64 bits."""
    return _ENCODERS[type(message)](out, message)


def encode_message(message: m.Message) -> bytes:
    return fill_message(pb.PeerMessage(), message).SerializeToString()


def message_from_pb(message: pb.PeerMessage) -> m.Message:
    """Converts a message from protobuf. Raises MalformedMessage, and UnknownEntry for a later version's entry."""
    kind = message.WhichOneof("message")
    if kind is None:
        raise MalformedMessage("a message has no kind that this version knows")
    return _DECODERS[kind](getattr(message, kind))


def decode_message(data: bytes) -> m.Message:
    """Parses a serialized ``PeerMessage``. Raises the errors of :func:`message_from_pb`."""
    return message_from_pb(parse(pb.PeerMessage, data))


def parse(kind: type[M], data: bytes) -> M:
    """Parses a protobuf message of a peer. Raises MalformedMessage."""
    try:
        return kind.FromString(data)
    except DECODE_ERRORS:
        article = "an" if kind.__name__[0] in "AEIOU" else "a"
        raise MalformedMessage(f"{len(data)} bytes are not {article} {kind.__name__}") from None
