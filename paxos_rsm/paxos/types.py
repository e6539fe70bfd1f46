"""Node ids, slots, ballots and entries. Only this module knows the format of a batch of frames."""

from collections.abc import Iterable
from struct import Struct, error
from typing import NamedTuple, TypeAlias

from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.util.structs import record

_LENGTH = Struct(">I")

NodeId: TypeAlias = int
"""The incarnation of a server: 63 random bits, never reused. A wiped directory is another node (rule 9)."""
Slot: TypeAlias = int
"""A position in the log, from 1. 0 is before the log."""


class Ballot(NamedTuple):
    """A ballot number, ordered by round, then by node. One proposer uses it, once (rule 2)."""

    round: int
    node: NodeId

    def __str__(self) -> str:
        return f"{self.round}.{self.node & 0xFFFF:04x}"


NO_BALLOT = Ballot(0, 0)
"""Lower than every ballot in use."""


class Route(NamedTuple):
    """The way to the leader."""

    leader: NodeId
    ballot: Ballot
    """That of the leader."""
    next_hop: NodeId
    """The node to which to send messages for the leader: usually the leader, or else a member that hears it."""


@record
class Noop:
    """Fills a slot that would otherwise leave a hole in the log."""


@record
class Batch:
    """The client frames of one slot, joined by :func:`join_frames`."""

    data: bytes


@record
class ConfigChange:
    """The configuration that governs from the next slot on. The one in slot 1 is the genesis entry."""

    configuration: Configuration


Entry: TypeAlias = Noop | Batch | ConfigChange


def join_frames(frames: Iterable[bytes]) -> bytes:
    """Joins frames to a batch: for each frame, its length in bytes (4 bytes, big-endian), then the frame."""
    parts: list[bytes] = []
    for frame in frames:
        parts.append(len(frame).to_bytes(4, "big"))
        parts.append(frame)
    return b"".join(parts)


def are_frames(data: bytes) -> bool:
    """Whether :func:`split_frames` can split all of ``data``. Copies nothing."""
    length, at, end = _LENGTH.unpack_from, 0, len(data)
    try:
        while at < end:
            at += 4 + length(data, at)[0]
    except error:
        return False
    return at == end


def split_frames(data: bytes) -> list[bytes]:
    """Returns the frames of a batch, in order. Raises ValueError if their lengths do not add up."""
    frames, at, end = [], 0, len(data)
    while at < end:
        start = at + 4
        at = start + int.from_bytes(data[at:start], "big")
        if start > end or at > end:
            raise ValueError(
                f"batch of {end} bytes is cut off inside the frame that starts at byte {start - 4}"
            )
        frames.append(data[start:at])
    return frames
