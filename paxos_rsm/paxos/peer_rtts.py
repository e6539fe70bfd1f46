"""Timeouts that allow for the round-trip times between members (ADR 24). Safety never depends on them.

The driver measures the round trips. If all members are near, every timeout is exactly as it is set.
"""

from collections.abc import Mapping, Set

from paxos_rsm.paxos.settings import Settings
from paxos_rsm.paxos.types import NodeId

STALLS = 4
"""Election timeout for a distant member, in stalls. A lost packet stalls a stream for a round trip and a
retransmission time. A packet that is lost twice causes three stalls. The fourth is left for the heartbeat."""
ROUND_TRIP_BYTES = 16 << 10
"""Bytes that TCP carries in a round trip if one packet in a hundred is lost."""


class PeerRtts:
    """The round trips to the other members in ticks, and the timeouts that follow from them."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._ticks: Mapping[NodeId, int] = {}
        self.slow_peers: Set[NodeId] = frozenset()
        """See ``LinkLoad.slow``. This extends only :meth:`silence_ticks`, and is no round-trip time."""
        self.farthest_ticks = 0
        """The longest round trip."""
        self.election_ticks = settings.election_ticks
        """The election timeout for answers that may have to come from the farthest member."""
        self.retransmit_ticks = settings.retransmit_ticks
        """Ticks without an answer before a message is sent again."""

    def update(self, ticks: Mapping[NodeId, int]) -> None:
        """Takes the round trips to all connected members that are not near."""
        self._ticks = ticks
        self.farthest_ticks = max(ticks.values(), default=0)
        self.election_ticks = self._election_ticks(self.farthest_ticks)
        self.retransmit_ticks = self._settings.retransmit_ticks + self.farthest_ticks

    def ticks_to(self, node: NodeId) -> int:
        """Returns the round trip to a member. 0 if it is near, or not connected."""
        return self._ticks.get(node, 0)

    def silence_ticks(self, node: NodeId) -> int:
        """Returns the ticks of silence after which a member counts as absent. Only its own link counts."""
        settings = self._settings
        ticks = self._election_ticks(self._ticks[node]) if node in self._ticks else settings.election_ticks
        return max(ticks, settings.slow_silence_ticks) if node in self.slow_peers else ticks

    def ticks_for(self, size_bytes: int) -> int:
        """Returns the extra ticks that an entry of this size may take to the farthest member."""
        return size_bytes // ROUND_TRIP_BYTES * self.farthest_ticks

    def _election_ticks(self, round_trip_ticks: int) -> int:
        stall_ticks = round_trip_ticks + self._settings.retransmit_ticks if round_trip_ticks else 0
        return max(self._settings.election_ticks, STALLS * stall_ticks)
