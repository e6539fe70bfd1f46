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

CHUNKS_MAX = 12
"""Maximum data in flight, in chunks. It must fit into the smallest ``TransportOptions.queue_bytes_max``."""


class SlotRange(NamedTuple):
    """The slots from ``first`` to ``last``, including both."""

    first: Slot
    last: Slot


class _InFlight(NamedTuple):
    number: int
    """Requests are numbered in the order in which they are sent."""
    slots: SlotRange


class ChunkRequests:
    """The requests to one peer. Invariant: each missing slot is in one range, in flight or not requested yet."""

    def __init__(self, peer: NodeId, missed: SlotRange, round_trip_ticks: int, chunk_bytes: int) -> None:
        self.peer = peer
        self._chunk_bytes = chunk_bytes
        self._chunk_slots = missed.last - missed.first + 1
        self._unrequested = [missed]
        """A heap."""
        self._in_flight: dict[Slot, _InFlight] = {}
        """By first slot."""
        self._sent = 0
        """Number of requests so far."""
        self.round_trip_ticks = round_trip_ticks
        """Not measured here, because a chunk may answer a request of an earlier catch-up."""
        self._window = FetchWindow(peer, parts_min=1)

    @property
    def is_complete(self) -> bool:
        """Whether all slots have arrived."""
        return not (self._in_flight or self._unrequested)

    def next_requests(self, decided_through: Slot) -> Iterator[SlotRange]:
        """Yields the ranges to request now, lowest first. Omits the slots up to ``decided_through``."""
        while self._unrequested and len(self._in_flight) < self._window.parts:
            first, last = heapq.heappop(self._unrequested)
            if first <= decided_through:
                self._put_back(SlotRange(decided_through + 1, last))
                continue
            request = SlotRange(first, min(last, first + self._chunk_slots - 1))
            self._sent += 1
            self._in_flight[first] = _InFlight(self._sent, request)
            self._put_back(SlotRange(request.last + 1, last))
            yield request

    def arrived(self, entries: Sequence[tuple[Slot, Entry]], now: int) -> bool:
        """Records a chunk, which is not empty. Returns False if it answers no request in flight."""
        (first, _), (last, _) = entries[0], entries[-1]
        answered = self._in_flight.pop(first, None)
        if answered is None:
            return False
        self._put_back(SlotRange(last + 1, answered.slots.last))
        # A request counts as lost once a whole window of later ones is answered. Duplicates cannot cause that.
        overtaken = [each for each in self._in_flight.values() if each.number < answered.number - CHUNKS_MAX]
        for lost in overtaken:
            del self._in_flight[lost.slots.first]
            self._put_back(lost.slots)
        size = sum([entry_bytes(entry) for _, entry in entries])
        self._chunk_slots = max(1, len(entries) * self._chunk_bytes // size)
        # One entry may be larger than a chunk.
        self._window.parts_max = CHUNKS_MAX * self._chunk_bytes // max(size, self._chunk_bytes)
        self._window.count_arrival(now, self.round_trip_ticks)
        return True

    def _put_back(self, slots: SlotRange) -> None:
        if slots.first <= slots.last:
            heapq.heappush(self._unrequested, slots)
