"""Encoding and decoding of the writes in log records. A ``Row`` is a record's kind, three numbers and its payload."""

import pytest

from paxos_rsm.errors import InvariantViolation, UnknownEntry
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.ready import (
    WriteAccepted,
    WriteCompacted,
    WriteDecided,
    WriteDecidedThrough,
    WritePromise,
)
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Batch, ConfigChange, Noop
from paxos_rsm.slot_log.wal.log_records import Record, Row
from paxos_rsm.slot_log.wal.payloads import decode_write, encode_write, salvage_header
from paxos_rsm.v1 import paxos_pb2, storage_pb2
from tests.unit.slot_log.datadir.helpers import configuration

BALLOT = Ballot(2**63 - 1, 2**63 - 1)
GENESIS = ConfigChange(configuration())
BAD_CONFIGURATION = paxos_pb2.Entry(kind=paxos_pb2.ENTRY_KIND_CONFIG, data=b"\xff\xff")


def test_every_write_round_trips():
    writes = [
        WritePromise(BALLOT),
        WriteAccepted(2**63 - 1, BALLOT, Batch(bytes(range(256)))),
        WriteAccepted(1, Ballot(1, 1), GENESIS),
        WriteAccepted(1, Ballot(1, 1), Batch(b"")),
        WriteDecided(7, Noop()),
        WriteDecided(1, GENESIS),
        WriteDecidedThrough(0),
        WriteDecidedThrough(2**63 - 1),
    ]
    assert [decode_write(encode_write(write)) for write in writes] == writes


def test_a_record_of_a_later_kind_stops_the_server():
    for kind in (5, 255):
        with pytest.raises(UnknownEntry, match="Upgrade"):
            decode_write(Row(kind, 1, 1, 1, b""))


def test_an_entry_of_a_later_kind_stops_the_server():
    row = encode_write(WriteDecided(1, Batch(b"")))
    assert row.payload[:2] == b"\x08\x02", "the field `kind` of the entry"
    with pytest.raises(UnknownEntry, match="Upgrade"):
        decode_write(row._replace(payload=b"\x08\x63" + row.payload[2:]))


def test_a_compaction_cannot_be_encoded_as_a_record():
    with pytest.raises(InvariantViolation, match="slot 4 is compacted"):
        encode_write(WriteCompacted(4))


@pytest.mark.parametrize(
    ("write", "match"),
    [
        (WritePromise(NO_BALLOT), "not a valid ballot"),
        (WritePromise(Ballot(2**63, 1)), "not a valid ballot"),
        (WriteAccepted(1, Ballot(1, 0), Noop()), "not a valid ballot"),
        (WriteAccepted(0, Ballot(1, 1), Noop()), "slot 0"),
        (WriteDecided(2**64 - 1, Noop()), "slot 18446744073709551615"),
        (WriteDecidedThrough(2**64 - 2), "slot 18446744073709551614"),
        (WriteDecided(1, ConfigChange(Configuration(1, (), QuorumSizes(0, 0, 0)))), "at least one member"),
    ],
)
def test_a_write_with_invalid_numbers_is_refused(write, match):
    """Numbers beyond 63 bits were once accepted (fuzzing)."""
    with pytest.raises(ValueError, match=match):
        decode_write(encode_write(write))


@pytest.mark.parametrize(
    ("write", "payload", "match"),
    [
        (
            WriteDecided(1, Noop()),
            BAD_CONFIGURATION.SerializeToString(),
            "2 bytes are not a valid Configuration",
        ),
        (WriteDecided(1, Noop()), b"\xff\xff\xff", "3 bytes are not a valid Entry"),
        (WritePromise(BALLOT), b"x", "1 bytes more"),
        (WriteDecidedThrough(7), b"x", "1 bytes more"),
    ],
)
def test_a_payload_that_no_server_writes_is_reported(write, payload, match):
    """The recovery of a log once raised protobuf's own error (fuzzing)."""
    with pytest.raises(ValueError, match=match):
        decode_write(encode_write(write)._replace(payload=payload))


# ---- what a header alone still says --------------------------------------------------------------------------


def damaged(row, length=None):
    """Returns a record with the valid header of ``row`` and an unreadable payload."""
    length = len(row.payload) if length is None else length
    return Record(5, 4, 77, False, row._replace(payload=b""), length, 0, 200, False)


def test_the_header_of_a_damaged_record_still_gives_its_slot_and_ballot():
    assert salvage_header(damaged(encode_write(WriteAccepted(9, BALLOT, Batch(b"x"))))) == (9, BALLOT)
    assert salvage_header(damaged(encode_write(WriteDecided(9, Noop())))) == (9, None)
    for write in (WritePromise(BALLOT), WriteDecidedThrough(9)):
        assert salvage_header(damaged(encode_write(write))) == write
        assert salvage_header(damaged(encode_write(write), length=1)) is None
    for kind in (0, 5, 255):
        assert salvage_header(damaged(Row(kind, 1, 1, 1, b""))) is None
    for write in (WriteAccepted(0, BALLOT, Noop()), WritePromise(NO_BALLOT)):
        with pytest.raises(ValueError, match=r"not a valid ballot|slot 0"):
            salvage_header(damaged(encode_write(write)))


# ---- version 1 -----------------------------------------------------------------------------------------------


def version_1(**fields):
    """Returns a row in format 1, whose payload is a LogRecord with these fields."""
    return Row(0, 0, 0, 0, storage_pb2.LogRecord(**fields).SerializeToString())


def test_records_of_version_1():
    ballot = paxos_pb2.Ballot(round=4, node=9)
    entry = paxos_pb2.Entry(kind=paxos_pb2.ENTRY_KIND_BATCH, data=b"x")
    vote = paxos_pb2.SlotEntry(slot=3, ballot=ballot, entry=entry)
    assert decode_write(version_1(accepted=vote)) == WriteAccepted(3, Ballot(4, 9), Batch(b"x"))
    assert decode_write(version_1(promise=ballot)) == WritePromise(Ballot(4, 9))

    decided = paxos_pb2.SlotEntry(slot=3, entry=entry)
    assert decode_write(version_1(decided=decided)) == WriteDecided(3, Batch(b"x"))
    assert decode_write(version_1(decided_through=3)) == WriteDecidedThrough(3)
    with pytest.raises(ValueError, match="not a valid ballot"):
        decode_write(version_1(promise=paxos_pb2.Ballot()))
    with pytest.raises(ValueError, match="not a valid LogRecord"):
        decode_write(Row(0, 0, 0, 0, b"\xff\xff\xff"))
    with pytest.raises(UnknownEntry, match="Upgrade"):
        decode_write(Row(0, 0, 0, 0, b"\x92\x03\x01x"))  # field 50, one byte long
