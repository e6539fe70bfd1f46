"""The queue of messages for one peer, in three *lanes*, so that large messages do not delay urgent ones.

1. *urgent*: small messages that a server waits for, such as heartbeats, votes and reads,
2. *bulk*: messages that carry entries or client frames, and urgent ones too large to pass others,
3. *background*: parts of snapshots.

A frame holds at most ``frame_bytes_max`` of each lane. Larger messages, and parts of snapshots, are cut into pieces of
that size, one message at a time. So no lane can starve another. The order within a lane is kept, except that
side streams take catch-up messages out of it (``side_streams.py``).

If a lane is full, messages are dropped, and the protocol sends again what still matters. The urgent lane drops the
*oldest*: the next heartbeat or watermark supersedes the last. The others refuse the *newest*: a slow follower needs an
unbroken run of slots. Repetitions of messages that are still in transit are dropped, too (``deliveries.py``).
"""

from collections import deque
from collections.abc import Container
from dataclasses import field

from paxos_rsm.paxos.messages import BULK_BYTES
from paxos_rsm.slot_log.transport.deliveries import Deliveries
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.slot_log.transport.peer_frames import Cutter, Packed
from paxos_rsm.util.structs import mutable

OVERHEAD_BYTES = 128
"""Memory that a queued message takes besides its data."""


@mutable
class _LaneQueue:
    bytes_max: int
    messages: deque[Packed] = field(default_factory=deque)
    size_bytes: int = 0


class PeerOutbox:
    """The messages that wait for one peer. Invariant: each lane is within its limit, or has one message."""

    def __init__(self, options: TransportOptions) -> None:
        self._part_bytes_max = options.frame_bytes_max
        self._urgent = _LaneQueue(options.urgent_bytes_max)
        self._bulk = _LaneQueue(options.queue_bytes_max)
        self._background = _LaneQueue(options.background_bytes_max)
        self._lanes = self._urgent, self._bulk, self._background
        """In the order of :class:`~paxos_rsm.slot_log.transport.peer_frames.Lane`."""
        self._cutter: Cutter | None = None
        self._cut_lane: _LaneQueue | None = None
        """The lane whose first message ``_cutter`` cuts."""
        self._piece_id = 0
        self.waiting_bytes = 0
        """Memory that the queued messages take; 0 only if nothing is queued."""
        self.catch_up_bytes = 0
        """Size of the queued catch-up messages."""
        self.deliveries = Deliveries()

    @property
    def has_bulk(self) -> bool:
        """Whether anything but urgent messages is queued."""
        return self.waiting_bytes > self._urgent.size_bytes

    def bulk_wait_s(self, now: float) -> float:
        """Returns the seconds for which the oldest message in the bulk lane has been queued, or 0."""
        return now - self._bulk.messages[0].queued_at if self._bulk.messages else 0.0

    def put(self, packed: Packed, *, must_wait: bool = False) -> None:
        """Queues a message, or drops one if its lane is full. ``must_wait``: the stream takes nothing at present."""
        if packed.key is not None and self.deliveries.is_redundant(packed):
            return
        lane, size = self._lanes[packed.lane], len(packed.data)
        if size > self._part_bytes_max and lane is self._urgent:
            lane = self._bulk
        size += OVERHEAD_BYTES
        while lane.messages and lane.size_bytes + size > lane.bytes_max:
            if lane is not self._urgent:
                return
            self._take(lane)
        if must_wait or lane.size_bytes + size > BULK_BYTES:
            self.deliveries.queued(packed)
        lane.messages.append(packed)
        lane.size_bytes += size
        self.waiting_bytes += size
        if packed.is_catch_up:
            self.catch_up_bytes += len(packed.data)

    def next_frame(self) -> bytes:
        """Returns the whole messages that fit into a frame, and one piece of a large one. Some must be queued."""
        parts: list[bytes] = []
        for lane in (self._urgent, self._bulk):
            free_bytes = self._part_bytes_max
            while lane.messages and lane is not self._cut_lane and len(lane.messages[0].data) <= free_bytes:
                parts.append(self._take(lane))
                free_bytes -= len(parts[-1])
        if self.waiting_bytes:
            parts.append(self._next_piece())
        return b"".join(parts)

    def take_catch_up(self) -> Cutter | None:
        """Removes the oldest catch-up message of which nothing was sent, to be sent in pieces on another stream."""
        for lane in (self._background, self._bulk) if self.catch_up_bytes else ():
            for index, packed in enumerate(lane.messages):
                is_being_sent = index == 0 and lane is self._cut_lane
                if packed.is_catch_up and not is_being_sent:
                    self._take(lane, index)
                    return self._cut(packed)
        return None

    def discard(self, kinds: Container[type]) -> bytes:
        """Deletes the bulk messages of these kinds, which must not be catch-up messages.

        Returns the frame that cancels a partly sent one, if any.
        """
        lane, cutter, cancellation = self._bulk, self._cutter, b""
        if cutter and lane is self._cut_lane and lane.messages[0].kind in kinds:
            cancellation, self._cutter, self._cut_lane = cutter.cancellation(), None, None
        queued, lane.messages = lane.messages, deque()
        for packed in queued:
            if packed.kind not in kinds:
                lane.messages.append(packed)
            else:
                self.deliveries.discarded(packed)
                lane.size_bytes -= len(packed.data) + OVERHEAD_BYTES
                self.waiting_bytes -= len(packed.data) + OVERHEAD_BYTES
        return cancellation

    def clear(self) -> None:
        """Deletes all messages, because they were meant for an earlier incarnation of the peer."""
        for lane in self._lanes:
            lane.messages.clear()
            lane.size_bytes = 0
        self.waiting_bytes = self.catch_up_bytes = 0
        self._cutter = self._cut_lane = None
        self.deliveries = Deliveries()

    def _take(self, lane: _LaneQueue, index: int = 0) -> bytes:
        packed = lane.messages[index]
        del lane.messages[index]
        self.deliveries.dequeued(packed)
        size = len(packed.data)
        lane.size_bytes -= size + OVERHEAD_BYTES
        self.waiting_bytes -= size + OVERHEAD_BYTES
        if packed.is_catch_up:
            self.catch_up_bytes -= size
        return packed.data

    def _cut(self, packed: Packed) -> Cutter:
        self._piece_id += 1
        return Cutter(packed, self._piece_id, self._part_bytes_max)

    def _next_piece(self) -> bytes:
        """Returns the next piece of a message that has to be cut. Empty if there is none."""
        lane, cutter = self._cut_lane, self._cutter
        if lane is None or cutter is None:
            is_large = self._bulk.messages and len(self._bulk.messages[0].data) > self._part_bytes_max
            lane = self._bulk if is_large else self._background
            if not lane.messages:
                return b""
            cutter = self._cut(lane.messages[0])
        piece = cutter.next_frame()
        if cutter.done:
            self._take(lane)
        self._cut_lane, self._cutter = (None, None) if cutter.done else (lane, cutter)
        return piece
