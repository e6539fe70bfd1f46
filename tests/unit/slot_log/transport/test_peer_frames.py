"""Frames between servers: packed messages, pieces of large messages, and the handshake."""

from random import Random

import pytest

from paxos_rsm.paxos.messages import (
    Accept,
    Accepted,
    CatchUpReply,
    FetchSnapshot,
    Forward,
    SnapshotChunk,
)
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Batch
from paxos_rsm.slot_log.codec.messages import MalformedMessage, message_from_pb
from paxos_rsm.slot_log.transport.handshake import Refusal, RefusalReason, hello_to_pb
from paxos_rsm.slot_log.transport.peer_frames import (
    Assembler,
    Lane,
    decode_frame,
    decode_hello,
    decode_reply,
    encode_hello,
    encode_reply,
    pack,
)
from paxos_rsm.v1 import paxos_pb2 as pb
from tests.campaigns.fuzz import values
from tests.unit.slot_log.transport.helpers import hello_of

LARGE = Accept(Ballot(1, 1), 1, Batch(bytes(range(256)) * 40), 0)
BYTES_MAX = 1 << 20


def test_packed_messages_side_by_side_are_a_frame():
    rng = Random(1)
    for _ in range(100):
        sent = list(values.several(rng, values.message, 6))
        frame = b"".join(pack(message).data for message in sent)
        assert decode_frame(frame, Assembler(BYTES_MAX))[1] == sent
        parsed = pb.PeerFrame.FromString(frame)
        assert [message_from_pb(message) for message in parsed.messages] == sent
        parsed.DiscardUnknownFields()
        assert len(parsed.SerializeToString()) <= len(frame)


def test_what_carries_entries_or_frames_is_not_urgent():
    bulk = (LARGE, Forward((b"x",)), CatchUpReply(NO_BALLOT, (), 1))
    assert all(pack(message).lane is Lane.BULK for message in bulk)
    assert pack(Accepted(Ballot(1, 1), (1,))).lane is Lane.URGENT
    assert pack(FetchSnapshot(0, 0)).lane is Lane.URGENT
    assert pack(SnapshotChunk(1, 9, 0, b"x")).lane is Lane.BACKGROUND


# ---- what does not fit -----------------------------------------------------------------------------------


def piece(index, count, data=b"x", piece_id=1):
    """Returns piece number ``index`` of a message in ``count`` pieces."""
    return pb.Piece(id=piece_id, index=index, count=count, data=data)


def test_pieces_that_do_not_fit_are_malformed():
    for pieces in (
        [piece(1, 3)],
        [piece(0, 0)],
        [piece(0, 2, b"")],
        [piece(0, 2**32 - 1)],
        [piece(0, 3), piece(2, 3)],
        [piece(0, 3), piece(0, 3)],
        [piece(0, 3), piece(1, 4)],
        [piece(0, 3), piece(1, 3, piece_id=2)],
        [piece(0, 3), piece(1, 3, b"")],
        [piece(0, 1, b"x" * 101)],
        [piece(0, 2, b"x" * 60), piece(1, 2, b"x" * 41)],
    ):
        assembler = Assembler(message_bytes_max=100)
        for each in pieces[:-1]:
            assert assembler.add(each) is None
        with pytest.raises(MalformedMessage):
            assembler.add(pieces[-1])
    assert Assembler(100).add(piece(0, 1, b"x" * 100)) == b"x" * 100, "the largest message"


def test_a_frame_of_anything_else_is_malformed():
    for frame in (
        b"\xff\xff\xff",
        b"GET / HTTP/1.1\r\n\r\n",
        pb.PeerFrame(messages=[pb.PeerMessage()]).SerializeToString(),
        pb.PeerFrame(piece=piece(0, 1, b"\xff\xff")).SerializeToString(),
        encode_hello(hello_of(1)),
    ):
        with pytest.raises(MalformedMessage):
            decode_frame(frame, Assembler(BYTES_MAX))[1]


# ---- the handshake ---------------------------------------------------------------------------------------


def test_hello_frames():
    hello, refusal = hello_of(2), Refusal(RefusalReason.NOT_A_MEMBER, "go away", True)
    assert decode_hello(encode_hello(hello)) == hello
    assert decode_reply(encode_reply(hello)) == hello
    assert decode_reply(encode_reply(refusal)) == refusal


def test_a_stream_begins_with_a_hello_alone():
    for frame in (
        pb.PeerFrame(),
        pb.PeerFrame(messages=[pb.PeerMessage()]),
        pb.PeerFrame(hello=hello_to_pb(hello_of(1)), messages=[pb.PeerMessage()]),
        pb.PeerFrame(hello=hello_to_pb(hello_of(1)), piece=piece(0, 1)),
        pb.PeerFrame(hello=pb.Hello()),
    ):
        with pytest.raises(MalformedMessage):
            decode_hello(frame.SerializeToString())
    with pytest.raises(MalformedMessage, match="neither"):
        decode_reply(b"")
