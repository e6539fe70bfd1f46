"""Divides missed slots into requests for chunks, so that a distant peer has several to answer in one round trip.

The first request names all missed slots, and the peer answers with one chunk of them. The sizes of its entries tell how
many slots fill a chunk. Later requests name that many slots. If they do not fit, the rest is requested again.
"""

import heapq
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from paxos_rsm.paxos.fetch_window import FetchWindow
from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.paxos.types import Entry, NodeId, Slot

CHUNKS_MAX = 16
"""Maximum chunks in flight. They must fit into ``TransportOptions.queue_bytes_max``, beside the leader's proposals."""


class SlotRange(NamedTuple):
    """The slots from ``first`` to ``last``, including both."""

    first: Slot
    last: Slot


class ChunkRequests:
    """The requests to one peer. Invariant: each missing slot is in one range, in flight or not requested yet."""

    def __init__(self, peer: NodeId, missed: SlotRange, round_trip_ticks: int, chunk_bytes: int) -> None:
        self.peer = peer
        self._chunk_bytes = chunk_bytes
        self._chunk_slots = missed.last - missed.first + 1
        self._unrequested = [missed]
        """A heap."""
        self._in_flight: dict[Slot, SlotRange] = {}
        """By first slot."""
        self._window = FetchWindow(peer, round_trip_ticks, parts_min=1, parts_max=CHUNKS_MAX)

    @property
    def is_complete(self) -> bool:
        """Whether all slots have arrived."""
        return not (self._in_flight or self._unrequested)

    def next_requests(self, decided_through: Slot, now: int) -> Iterator[SlotRange]:
        """Yields the ranges to request now, lowest first. Omits the slots up to ``decided_through``."""
        while self._unrequested and len(self._in_flight) < self._window.parts:
            first, last = heapq.heappop(self._unrequested)
            if first <= decided_through:
                self._put_back(SlotRange(decided_through + 1, last))
                continue
            request = self._in_flight[first] = SlotRange(first, min(last, first + self._chunk_slots - 1))
            self._put_back(SlotRange(request.last + 1, last))
            self._window.requested(first, now)
            yield request

    def arrived(self, entries: Sequence[tuple[Slot, Entry]], now: int) -> bool:
        """Records a chunk, which is not empty. Returns False if it answers no request in flight."""
        (first, _), (last, _) = entries[0], entries[-1]
        request = self._in_flight.pop(first, None)
        if request is None:
            return False
        self._window.arrived(first, now)
        self._put_back(SlotRange(last + 1, request.last))
        size = sum([entry_bytes(entry) for _, entry in entries])
        self._chunk_slots = max(1, len(entries) * self._chunk_bytes // size)
        return True

    def _put_back(self, slots: SlotRange) -> None:
        if slots.first <= slots.last:
            heapq.heappush(self._unrequested, slots)
