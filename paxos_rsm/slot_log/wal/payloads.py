"""Converts writes of the protocol to the content of a record, and back.

Only entries are payload. So if an entry is damaged, its slot and ballot are still known. In version 1 the payload was a
LogRecord of ``storage.proto`` with the whole content.

A row of an unknown kind stops the server (rule 12), because it may be a vote.
"""

from typing import NamedTuple

from paxos_rsm.errors import ConfigError, InvariantViolation, UnknownEntry
from paxos_rsm.paxos.ready import Write, WriteAccepted, WriteDecided, WriteDecidedThrough, WritePromise
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Entry, Slot
from paxos_rsm.slot_log.codec.entries import ballot_from_pb, entry_from_pb, entry_parts
from paxos_rsm.slot_log.codec.messages import NUMBER_MAX
from paxos_rsm.slot_log.wal.log_records import Record, Row
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.v1 import paxos_pb2, storage_pb2

_LOG_RECORD, _PROMISE, _ACCEPTED, _DECIDED, _DECIDED_THROUGH = range(5)


class LostEntry(NamedTuple):
    slot: Slot
    ballot: Ballot | None
    """Ballot of the vote; None if the entry was learned as decided."""


def encode_write(write: Write) -> Row:
    """Converts a write to a row. Raises InvariantViolation for a WriteCompacted, which is not stored."""
    # Not ``match``, whose class patterns take several times as long.
    if isinstance(write, WriteAccepted):
        return Row(_ACCEPTED, write.slot, *write.ballot, b"".join(entry_parts(write.entry)))
    if isinstance(write, WriteDecidedThrough):
        return Row(_DECIDED_THROUGH, write.slot, *NO_BALLOT, b"")
    if isinstance(write, WritePromise):
        return Row(_PROMISE, 0, *write.ballot, b"")
    if isinstance(write, WriteDecided):
        return Row(_DECIDED, write.slot, *NO_BALLOT, b"".join(entry_parts(write.entry)))
    raise InvariantViolation(f"a record cannot say that slot {write.slot} is compacted")


def decode_write(row: Row) -> Write:
    """Converts a row to a write. Raises UnknownEntry for an unknown kind, and ValueError if the row is invalid."""
    kind, slot, round_, node, payload = row
    if kind == _ACCEPTED:
        return WriteAccepted(_slot(slot), _ballot(Ballot(round_, node)), _entry(payload))
    if kind == _DECIDED:
        return WriteDecided(_slot(slot), _entry(payload))
    if kind == _LOG_RECORD:
        return _decode_version_1(payload)
    write = _without_payload(kind, slot, round_, node)
    if write is None:
        raise _unknown()
    if payload:
        raise ValueError(f"it has {len(payload)} bytes more than a record of kind {kind}")
    return write


def salvage_header(record: Record) -> Write | LostEntry | None:
    """Returns what the header of a damaged record says: the write, the lost entry, or None. Raises ValueError."""
    kind, slot, round_, node, _ = record.row
    if kind == _ACCEPTED:
        return LostEntry(_slot(slot), _ballot(Ballot(round_, node)))
    if kind == _DECIDED:
        return LostEntry(_slot(slot), None)
    return _without_payload(kind, slot, round_, node) if record.length == 0 else None


def _without_payload(kind: int, slot: int, round_: int, node: int) -> Write | None:
    """Returns the write for a kind that has no payload, or None for any other kind."""
    if kind == _PROMISE:
        return WritePromise(_ballot(Ballot(round_, node)))
    if kind == _DECIDED_THROUGH:
        return WriteDecidedThrough(_slot(slot, lowest=0))
    return None


def _decode_version_1(payload: bytes) -> Write:
    try:
        record = storage_pb2.LogRecord.FromString(payload)
    except DECODE_ERRORS as error:
        raise ValueError(f"{len(payload)} bytes are not a valid LogRecord: {error}") from error
    match record.WhichOneof("record"):
        case "accepted":
            vote = record.accepted
            slot, ballot = _slot(vote.slot), _ballot(ballot_from_pb(vote.ballot))
            return WriteAccepted(slot, ballot, _entry_from_pb(vote.entry))
        case "promise":
            return WritePromise(_ballot(ballot_from_pb(record.promise)))
        case "decided":
            return WriteDecided(_slot(record.decided.slot), _entry_from_pb(record.decided.entry))
        case "decided_through":
            return WriteDecidedThrough(_slot(record.decided_through, lowest=0))
        case _:
            raise _unknown()


def _entry(payload: bytes) -> Entry:
    try:
        return _entry_from_pb(paxos_pb2.Entry.FromString(payload))
    except DECODE_ERRORS as error:
        raise ValueError(f"{len(payload)} bytes are not a valid Entry: {error}") from error


def _entry_from_pb(message: paxos_pb2.Entry) -> Entry:
    try:
        return entry_from_pb(message)
    except ConfigError as error:
        raise ValueError(f"it has an invalid configuration: {error}") from error


def _slot(number: int, lowest: int = 1) -> Slot:
    if lowest <= number <= NUMBER_MAX:
        return number
    raise ValueError(f"it has the slot {number}; slots are numbered from {lowest} to {NUMBER_MAX}")


def _ballot(ballot: Ballot) -> Ballot:
    if 0 < ballot.round <= NUMBER_MAX and 0 < ballot.node <= NUMBER_MAX:
        return ballot
    raise ValueError(f"it has {ballot.round}.{ballot.node}, which is not a valid ballot")


def _unknown() -> UnknownEntry:
    return UnknownEntry(
        "the log has a record of a kind that this version of paxos_rsm does not know and must not skip. Upgrade "
        "this server to the version that wrote it"
    )
