"""Encoding and decoding of the messages between servers."""

from random import Random

import pytest

from paxos_rsm.errors import UnknownEntry
from paxos_rsm.paxos.messages import Accept, Accepted, Heartbeat, ReadRequest
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Batch
from paxos_rsm.slot_log.codec import messages as codec
from paxos_rsm.slot_log.codec.messages import NUMBER_MAX, MalformedMessage, decode_message, encode_message
from paxos_rsm.util.varint import length_delimited
from paxos_rsm.v1 import paxos_pb2 as pb
from tests.campaigns.fuzz import values
from tests.support.raised import raised

BALLOT = pb.Ballot(round=3, node=7)
NOOP = pb.Entry(kind=pb.ENTRY_KIND_NOOP)


@pytest.mark.parametrize("kind", values.MESSAGES, ids=lambda kind: kind.__name__)
def test_round_trip(kind):
    """The test also decodes with protobuf, because we assemble a part of each message by hand."""
    rng = Random(1)
    for _ in range(200):
        message = values.MESSAGES[kind](rng)
        encoded = encode_message(message)
        assert decode_message(encoded) == message
        parsed = pb.PeerMessage.FromString(encoded)
        by_protobuf = parsed.SerializeToString()
        assert decode_message(by_protobuf) == message
        parsed.DiscardUnknownFields()
        assert parsed.SerializeToString() == by_protobuf


def test_no_ballot_is_a_valid_value_but_a_missing_ballot_is_malformed():
    beat = Heartbeat(NO_BALLOT, False, False, 0, 0, frozenset(), NO_BALLOT)
    assert decode_message(encode_message(beat)) == beat
    with pytest.raises(MalformedMessage, match=r"Heartbeat\.ballot is missing"):
        decode_message(pb.PeerMessage(heartbeat=pb.Heartbeat(round=1)).SerializeToString())


def test_a_vote_of_an_earlier_version_may_have_a_field_that_is_now_reserved():
    vote = Accepted(Ballot(1, 2), (3,))
    earlier = pb.PeerMessage.FromString(encode_message(vote))
    earlier.accepted.MergeFromString(b"\x18\x01")  # field 3: true
    assert decode_message(earlier.SerializeToString()) == vote


def test_earlier_versions_do_not_say_what_they_have_promised_when_they_ask_for_a_read():
    request = pb.PeerMessage(read_request=pb.ReadRequest(read_id=7))
    assert decode_message(request.SerializeToString()) == ReadRequest(7, promised=NO_BALLOT)


BAD_CONFIGURATION = pb.Configuration(cluster_id=1, phase1_quorum=1, phase2_quorum=1)  # without members


def digest_at(slot, size=16):
    return pb.StateDigest.Pair(slot=slot, digest=bytes(size))


MALFORMED = {
    "prepare without ballot": pb.Prepare(first=1),
    "prepare with an empty ballot": pb.Prepare(ballot=pb.Ballot(), first=1),
    "prepare from slot 0": pb.Prepare(ballot=BALLOT),
    "prepare with the highest round": pb.Prepare(ballot=pb.Ballot(round=2**64 - 1, node=1), first=1),
    "prepare of nobody": pb.Prepare(ballot=pb.Ballot(round=1), first=1),
    "promise without ballot": pb.Promise(first=1),
    "promise through 2**64-1": pb.Promise(ballot=BALLOT, first=1, last=2**64 - 1),
    "promise with a vote without ballot": pb.Promise(
        ballot=BALLOT, first=1, accepted=[pb.SlotEntry(slot=1, entry=NOOP)]
    ),
    "promise with a decision without entry": pb.Promise(
        ballot=BALLOT, first=1, decided=[pb.SlotEntry(slot=1)]
    ),
    "promise with damage in slot 2**64-1": pb.Promise(ballot=BALLOT, first=1, unreadable=[1, 2**64 - 1]),
    "accept without ballot": pb.Accept(slot=1, entry=NOOP),
    "accept in slot 0": pb.Accept(ballot=BALLOT, entry=NOOP),
    "accept in slot 2**64-1": pb.Accept(ballot=BALLOT, slot=2**64 - 1, entry=NOOP),
    "accept without entry": pb.Accept(ballot=BALLOT, slot=1),
    "accept with an entry without kind": pb.Accept(ballot=BALLOT, slot=1, entry=pb.Entry(data=b"x")),
    "accept with an impossible configuration": pb.Accept(
        ballot=BALLOT,
        slot=1,
        entry=pb.Entry(kind=pb.ENTRY_KIND_CONFIG, data=BAD_CONFIGURATION.SerializeToString()),
    ),
    "accept with bytes for a configuration": pb.Accept(
        ballot=BALLOT, slot=1, entry=pb.Entry(kind=pb.ENTRY_KIND_CONFIG, data=b"\xff")
    ),
    "accept with watermark 2**64-1": pb.Accept(ballot=BALLOT, slot=1, entry=NOOP, decided_through=2**64 - 1),
    "accepted without ballot": pb.Accepted(slots=[1]),
    "accepted in slot 0": pb.Accepted(ballot=BALLOT, slots=[4, 0]),
    "accepted in slot 2**64-1": pb.Accepted(ballot=BALLOT, slots=[2**64 - 1]),
    "nack without ballots": pb.Nack(),
    "nack without promise": pb.Nack(refused=BALLOT),
    "decide without ballot": pb.Decide(decided_through=4),
    "heartbeat without promise": pb.Heartbeat(ballot=BALLOT),
    "heartbeat of half a ballot": pb.Heartbeat(ballot=pb.Ballot(node=3), promised=BALLOT),
    "heartbeat reply without ballot": pb.HeartbeatReply(round=2),
    "catch-up from slot 0": pb.CatchUp(last=3),
    "catch-up through 2**64-1": pb.CatchUp(first=1, last=2**64 - 1),
    "catch-up reply without promise": pb.CatchUpReply(),
    "catch-up reply with slot 0": pb.CatchUpReply(promised=BALLOT, entries=[pb.SlotEntry(entry=NOOP)]),
    "fetch of the snapshot of slot 2**64-1": pb.FetchSnapshot(slot=2**64 - 1),
    "fetch of a snapshot from 2**64-1": pb.FetchSnapshot(slot=1, offset=2**64 - 1),
    "chunk of a snapshot without a slot": pb.SnapshotChunk(size=1, data=b"x"),
    "chunk beyond the end of its snapshot": pb.SnapshotChunk(slot=1, size=9, offset=8, data=b"xy"),
    "chunk of 2**64-1 bytes": pb.SnapshotChunk(slot=1, size=2**64 - 1, data=b"x"),
    "no chunk at 2**64-1": pb.SnapshotChunk(slot=1, offset=2**64 - 1),
    "no digests": pb.StateDigest(),
    "more digests than are kept": pb.StateDigest(pairs=[digest_at(slot) for slot in range(1, 258)]),
    "digest at slot 0": pb.StateDigest(pairs=[digest_at(0)]),
    "digest at slot 2**64-1": pb.StateDigest(pairs=[digest_at(2**64 - 1)]),
    "digest of 15 bytes": pb.StateDigest(pairs=[digest_at(1, 15)]),
    "digests that descend": pb.StateDigest(pairs=[digest_at(2), digest_at(1)]),
    "two digests of a slot": pb.StateDigest(pairs=[digest_at(2), digest_at(2)]),
    "read reply at 2**64-1": pb.ReadReply(read_id=1, index=2**64 - 1),
    "change of no kind": pb.ChangeRequest(request_id=1, change=pb.Change()),
    "change without an id": pb.ChangeRequest(change=pb.Change(remove=1)),
    "join without an incarnation": pb.ChangeRequest(
        request_id=1, change=pb.Change(join=pb.Member(member_id=1))
    ),
    "join of incarnation 2**63": pb.ChangeRequest(
        request_id=1, change=pb.Change(join=pb.Member(incarnation=2**63))
    ),
}


def wrapped(message):
    """Returns the encoded PeerMessage that contains this message."""
    names = {field.message_type.name: field.name for field in pb.PeerMessage.DESCRIPTOR.fields}
    return pb.PeerMessage(**{names[type(message).__name__]: message}).SerializeToString()


def test_what_no_server_sends_is_malformed():
    for name, message in MALFORMED.items():
        assert raised(MalformedMessage, decode_message, wrapped(message)), name
    assert "no kind" in raised(MalformedMessage, decode_message, b"")
    assert "2 bytes are not a PeerMessage" in raised(MalformedMessage, decode_message, b"\xff\xff")


def test_the_highest_numbers_and_large_entries_are_accepted():
    accept = Accept(Ballot(NUMBER_MAX, NUMBER_MAX), NUMBER_MAX, Batch(bytes(3_000_000)), NUMBER_MAX)
    assert decode_message(encode_message(accept)) == accept
    with pytest.raises(ValueError):
        encode_message(Accepted(Ballot(1, 1), (2**64,)))


def test_a_message_with_too_many_items_is_malformed(monkeypatch):
    vote = pb.SlotEntry(slot=1, ballot=BALLOT, entry=NOOP)
    messages = [
        wrapped(pb.Accepted(ballot=BALLOT, slots=[1, 2, 3])),
        wrapped(pb.Heartbeat(ballot=BALLOT, promised=BALLOT, reach=[1, 2, 3])),
        wrapped(pb.Forward(frames=[b"a", b"b", b"c"])),
        wrapped(pb.Promise(ballot=BALLOT, first=1, accepted=[vote] * 3)),
        wrapped(pb.CatchUpReply(promised=BALLOT, entries=[vote] * 3)),
    ]
    for message in messages:
        decode_message(message)
    monkeypatch.setattr(codec, "ITEMS_MAX", 2)
    for message in messages:
        assert "the most are 2" in raised(MalformedMessage, decode_message, message), message


def test_an_entry_of_a_later_version_stops_the_server_and_its_fields_are_passed_over():
    entry = pb.Entry(kind=5, data=b"from the future")
    with pytest.raises(UnknownEntry, match="Upgrade this server"):
        decode_message(wrapped(pb.Accept(ballot=BALLOT, slot=1, entry=entry)))
    later = encode_message(Accepted(Ballot(1, 2), (3,))) + length_delimited(200, b"more")
    assert decode_message(later) == Accepted(Ballot(1, 2), (3,))
