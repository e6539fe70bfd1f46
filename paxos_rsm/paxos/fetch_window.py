"""Decides how many parts of a snapshot, or chunks of the log, are requested ahead.

A link is full when the parts in flight are those that it carries in one round trip. More parts only wait in queues. The
window is a multiple of that number, so it grows in each round trip until the link, the sender's rate or the disk is the
limit. The round trip is the *shortest* wait for a part, because queues lengthen the others. BBR sizes the window of TCP
in the same way (Cardwell et al., "BBR: Congestion-Based Congestion Control", 2016).
"""

from collections import deque
from dataclasses import field

from paxos_rsm.paxos.types import NodeId
from paxos_rsm.util.structs import mutable, record

GAIN = 3
"""Round trips' worth of parts in a window. On a lossy link most parts take two, because TCP repeats a packet."""
WINDOW_PARTS = 4
"""Parts of a snapshot in the smallest window. A short or slow link needs no more."""
WINDOW_PARTS_MAX = 96
"""Parts of a snapshot in the largest window. They must fit into ``TransportOptions.background_bytes_max``."""


@record
class _Arrival:
    at: int
    carried_parts: int
    """Number of parts that arrived in the round trip up to this one."""


@mutable
class FetchWindow:
    """The measurements of the link to one peer. Times are ticks."""

    peer: NodeId
    round_trip_ticks: int | None = None
    """The shortest time from a request to its part. None until a part has arrived."""
    parts_min: int = WINDOW_PARTS
    parts_max: int = WINDOW_PARTS_MAX
    _requested_at: dict[int, int] = field(default_factory=dict)
    """The time of the first request for each missing part, by offset. A part may answer any of the requests for it."""
    _arrivals: deque[_Arrival] = field(default_factory=deque)
    """The parts that arrived within a round trip before the latest one."""

    @property
    def parts(self) -> int:
        """Maximum number of parts that are requested and not written yet."""
        # The recent maximum, because a short pause between two parts says nothing about the link.
        carried = max((each.carried_parts for each in self._arrivals), default=0)
        # The first and the last of them may be one round trip apart, so a slow link can seem to carry two.
        wanted = max(carried, GAIN * (carried - 1)) + 1
        return max(self.parts_min, min(wanted, self.parts_max))

    def requested(self, offset: int, now: int) -> None:
        self._requested_at.setdefault(offset, now)

    def arrived(self, offset: int, now: int) -> None:
        if offset not in self._requested_at:
            return
        waited = now - self._requested_at.pop(offset)
        if self.round_trip_ticks is None or waited < self.round_trip_ticks:
            self.round_trip_ticks = waited
        self.count_arrival(now, self.round_trip_ticks)

    def count_arrival(self, now: int, round_trip_ticks: int) -> None:
        """Records an arrival on a link whose round trip is known."""
        while self._arrivals and self._arrivals[0].at <= now - round_trip_ticks:
            self._arrivals.popleft()
        self._arrivals.append(_Arrival(now, len(self._arrivals) + 1))

    def timed_out(self) -> None:
        """Starts again with the smallest window."""
        self._arrivals.clear()
