"""Tracks the bulk messages to one peer, so that none is sent again while it is in transit (docs/internals/overload.md).

A stream loses nothing, and each frame of the peer says how many of our frames it has received. So a message is queued,
then written, and then has arrived. The receiver may still drop it, or its answer may get lost. Therefore it may be
repeated after a pause, which doubles with each repetition.

Side streams confirm nothing. There the pause starts when the message leaves the queue.
"""

import math
from collections import deque
from collections.abc import Hashable

from paxos_rsm.paxos.messages import Accept, CatchUpReply
from paxos_rsm.slot_log.transport.peer_frames import Packed
from paxos_rsm.util.structs import mutable

PAUSE_S = 1.0
"""Seconds from the first arrival of a message until it may be repeated."""
PAUSE_S_MAX = 8.0


@mutable
class _Delivery:
    slots: range
    pause_s: float
    repeat_at: float = math.inf


class Deliveries:
    """Belongs to one outgoing stream. Frames are numbered from 1, which is the Hello."""

    def __init__(self) -> None:
        self.written_frames = 1
        self.sent_slot = 0
        """The slot of the last Accept that has left the queue."""
        self._by_key: dict[Hashable, _Delivery] = {}
        self._unconfirmed: deque[tuple[int, _Delivery]] = deque()
        """The written messages, each with the number of its last frame."""
        self._written_at: deque[tuple[int, float]] = deque()
        """Samples of the unconfirmed frames, each with the time at which :meth:`confirm` first saw it."""
        self._now = self._swept_at = 0.0

    def is_redundant(self, packed: Packed) -> bool:
        """Whether the message is in transit or has just arrived. For a chunk of the log, its first entry counts."""
        if packed.kind is CatchUpReply and packed.slots:
            first = packed.slots[0]
            return any(first in each.slots and self._now < each.repeat_at for each in self._by_key.values())
        earlier = self._by_key.get(packed.key)
        return earlier is not None and self._now < earlier.repeat_at

    def queued(self, packed: Packed) -> None:
        if packed.key is not None:
            earlier = self._by_key.get(packed.key)
            pause_s = PAUSE_S if earlier is None else min(2 * earlier.pause_s, PAUSE_S_MAX)
            self._by_key[packed.key] = _Delivery(packed.slots, pause_s)

    def dequeued(self, packed: Packed) -> None:
        """Notes that the next frame completes a message."""
        if packed.kind is Accept:
            self.sent_slot = packed.slots[0]
        if (delivery := self._by_key.get(packed.key)) is not None:
            self._unconfirmed.append((self.written_frames + 1, delivery))

    def discarded(self, packed: Packed) -> None:
        self._by_key.pop(packed.key, None)

    def end_pauses(self) -> None:
        """Allows the messages that have arrived to be repeated at once, because their answers may be lost."""
        self._by_key = {key: each for key, each in self._by_key.items() if each.repeat_at == math.inf}

    def confirm(self, received_frames: int, now: float) -> float:
        """Takes the peer's count of our frames, or 0 if there is none. Returns the age of the oldest other frame."""
        self._now, through = now, received_frames or math.inf
        while self._unconfirmed and self._unconfirmed[0][0] <= through:
            _, delivery = self._unconfirmed.popleft()
            delivery.repeat_at = now + delivery.pause_s
        if now - self._swept_at >= PAUSE_S:
            self._swept_at = now
            known = self._by_key.items()
            self._by_key = {key: each for key, each in known if now < each.repeat_at + 2 * each.pause_s}
        written_at = self._written_at
        if not written_at or written_at[-1][0] < self.written_frames:
            written_at.append((self.written_frames, now))
        while written_at and written_at[0][0] <= through:
            written_at.popleft()
        return now - written_at[0][1] if written_at else 0.0
