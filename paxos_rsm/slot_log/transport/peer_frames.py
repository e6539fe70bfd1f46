"""Frames of the streams between servers: whole messages, and pieces of messages that are too large for one frame.

A frame is a serialized ``PeerFrame``. Its messages are a repeated field, so concatenated packed messages are a valid
frame. :func:`pack` therefore encodes a message once, for any number of peers and frames.
"""

from collections.abc import Hashable
from enum import IntEnum

from paxos_rsm.paxos.messages import Accept, CatchUpReply, Forward, Message, Promise, SnapshotChunk
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.slot_log.codec.messages import (
    MalformedMessage,
    decode_message,
    fill_message,
    message_from_pb,
    parse,
)
from paxos_rsm.slot_log.transport.handshake import (
    Hello,
    Refusal,
    hello_from_pb,
    hello_to_pb,
    refusal_from_pb,
    refusal_to_pb,
)
from paxos_rsm.util.structs import mutable
from paxos_rsm.util.varint import field_at
from paxos_rsm.v1 import paxos_pb2 as pb


class Lane(IntEnum):
    """How soon a message leaves, compared with others for the same peer (``outbox``)."""

    URGENT = 0
    BULK = 1
    BACKGROUND = 2


LANES: dict[type, Lane] = {
    Accept: Lane.BULK,
    CatchUpReply: Lane.BULK,
    Forward: Lane.BULK,
    SnapshotChunk: Lane.BACKGROUND,
}
"""All others are urgent."""
_CATCH_UP = frozenset([CatchUpReply, SnapshotChunk])
_NO_SLOTS = range(0)


@mutable
class Packed:
    """An encoded message, to be put into any number of frames."""

    data: bytes
    """Tag, length and the serialized PeerMessage."""
    body_at: int
    """Where in ``data`` the serialized PeerMessage starts."""
    lane: Lane
    is_catch_up: bool
    """Whether it is a part of a snapshot or a chunk of the log, which a side stream may send."""
    kind: type
    key: Hashable
    """Equal for a message and its repetitions. None if the transport need not recognize them (``deliveries``)."""
    slots: range
    """The slots whose entries it brings to a follower."""
    queued_at: float = 0.0
    """Time of the event loop at which it was put into an outbox."""


def _identify(message: Message) -> tuple[Hashable, range]:
    """Returns ``Packed.key`` and ``Packed.slots``."""
    if type(message) is Accept:
        return (Accept, message.ballot, message.slot), range(message.slot, message.slot + 1)
    if type(message) is CatchUpReply and message.entries:
        (first, _), (last, _) = message.entries[0], message.entries[-1]
        return (CatchUpReply, first), range(first, last + 1)
    if type(message) is Promise:
        return (Promise, message.ballot, message.first), _NO_SLOTS
    if type(message) is SnapshotChunk and message.data:
        return (SnapshotChunk, message.slot, message.offset), _NO_SLOTS
    return None, _NO_SLOTS


def pack(message: Message) -> Packed:
    frame, kind = pb.PeerFrame(), type(message)
    fill_message(frame.messages.add(), message)
    data = frame.SerializeToString()
    _, body_at, _ = field_at(data, 0)  # ByteSize() would serialize the message again
    return Packed(data, body_at, LANES.get(kind, Lane.URGENT), kind in _CATCH_UP, kind, *_identify(message))


class Cutter:
    """Cuts one message into frames of one piece each."""

    def __init__(self, packed: Packed, piece_id: int, piece_bytes_max: int) -> None:
        self._body = memoryview(packed.data)[packed.body_at :]
        self._id = piece_id
        self._bytes_max = piece_bytes_max
        self._count = -(-len(self._body) // piece_bytes_max)
        self._index = 0

    @property
    def done(self) -> bool:
        return self._index == self._count

    def next_frame(self) -> bytes:
        start = self._index * self._bytes_max
        data = self._body[start : start + self._bytes_max]
        frame = pb.PeerFrame(piece=pb.Piece(id=self._id, index=self._index, count=self._count))
        frame.piece.data = bytes(data)
        self._index += 1
        return frame.SerializeToString()

    def cancellation(self) -> bytes:
        """Returns the frame that tells the receiver to drop the pieces so far."""
        return pb.PeerFrame(piece=pb.Piece(id=self._id)).SerializeToString()


class Assembler:
    """Joins the pieces of one stream. Invariant: at most one message is incomplete."""

    def __init__(self, message_bytes_max: int) -> None:
        self._bytes_max = message_bytes_max
        self._id = 0
        self._count = 0
        self._size = 0
        self._parts: list[bytes] = []

    @property
    def is_incomplete(self) -> bool:
        return bool(self._parts)

    @property
    def incomplete_id(self) -> int | None:
        return self._id if self._parts else None

    def add(self, piece: pb.Piece) -> bytes | None:
        """Returns the serialized message after its last piece. Raises MalformedMessage for an invalid piece."""
        data = piece.data
        if self._parts and piece.id == self._id and not piece.count:  # the sender has cancelled the message
            self._parts.clear()
            return None
        if not self._parts:
            # No valid message has more pieces than bytes.
            if piece.index != 0 or not 0 < piece.count <= self._bytes_max:
                raise MalformedMessage(
                    f"a message begins with piece {piece.index} of {piece.count}; pieces count from 0"
                )
            self._id, self._count, self._size = piece.id, piece.count, 0
        if piece.id != self._id or piece.count != self._count or piece.index != len(self._parts) or not data:
            raise MalformedMessage(
                f"piece {piece.index} of {piece.count} of message {piece.id} came where piece "
                f"{len(self._parts)} of {self._count} of message {self._id} was due"
            )
        self._size += len(data)
        if self._size > self._bytes_max:
            raise MalformedMessage(
                f"a message in {self._count} pieces is larger than the limit of {self._bytes_max} bytes"
            )
        self._parts.append(data)
        if len(self._parts) < self._count:
            return None
        whole = b"".join(self._parts)
        self._parts.clear()
        return whole


def decode_frame(data: bytes, assembler: Assembler) -> tuple[pb.PeerFrame, list[Message]]:
    """Returns the frame, and the messages that it completes, in order.

    Raises MalformedMessage, and UnknownEntry.
    """
    frame = parse(pb.PeerFrame, data)
    messages = list(map(message_from_pb, frame.messages))
    if frame.HasField("piece"):
        whole = assembler.add(frame.piece)
        if whole is not None:
            messages.append(decode_message(whole))
    if frame.HasField("hello"):
        raise MalformedMessage("a second Hello came in a stream")
    return frame, messages


def encode_hello(hello: Hello) -> bytes:
    return pb.PeerFrame(hello=hello_to_pb(hello)).SerializeToString()


def decode_hello(data: bytes) -> Hello:
    """Decodes the Hello in the first frame of a stream. Raises MalformedMessage for any other frame."""
    frame = parse(pb.PeerFrame, data)
    if not frame.HasField("hello") or frame.messages or frame.HasField("piece"):
        raise MalformedMessage("a stream does not begin with a Hello, alone in its frame")
    return hello_from_pb(frame.hello)


def encode_side_of(node: NodeId) -> bytes:
    return pb.PeerFrame(side_of=node).SerializeToString()


def decode_side_of(data: bytes) -> NodeId:
    """Returns the incarnation in the first frame of a side stream. Raises MalformedMessage."""
    return parse(pb.PeerFrame, data).side_of


def encode_reply(answer: Hello | Refusal) -> bytes:
    if isinstance(answer, Hello):
        return pb.PeerReply(hello=hello_to_pb(answer)).SerializeToString()
    return pb.PeerReply(refusal=refusal_to_pb(answer)).SerializeToString()


def decode_reply(data: bytes) -> Hello | Refusal:
    """Decodes the answer to a Hello. Raises MalformedMessage for any other message."""
    reply = parse(pb.PeerReply, data)
    if reply.HasField("refusal"):
        return refusal_from_pb(reply.refusal)
    if reply.HasField("hello"):
        return hello_from_pb(reply.hello)
    raise MalformedMessage("the answer to a Hello is neither a Hello nor a Refusal")
