"""The time of day according to a majority of the voters, so that one wrong clock never reaches the log (ADR 19)."""

from collections.abc import Iterable
from dataclasses import replace

from paxos_rsm.paxos.messages import Envelope, Heartbeat, Message
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.slot_log.replica.surroundings import Clock

TOLERANCE_MS = 1_000
"""Maximum milliseconds between two clocks that agree."""
SET_BACK_MS = 2_000
"""Milliseconds for which a peer's clock must seem set back. Until then, its heartbeats may only be late."""


class VoterClocks:
    """Exchanges wall clocks in heartbeats, and finds their median.

    A heartbeat carries its sender's own clock and never the median, so an error cannot spread. The receiver carries
    that time forward on its steady clock. The time thus stays valid while the peer is down, or the local clock jumps.
    """

    def __init__(self, node: Node, clock: Clock) -> None:
        self._node, self._clock = node, clock
        self._offsets_ms: dict[NodeId, int | None] = {}
        """Each peer's wall clock minus this server's steady clock. None for a release that sends no time."""
        self._set_back_at_ms: dict[NodeId, int] = {}
        """The steady clock since which all of a peer's heartbeats have been behind its offset."""

    def stamp(self, envelopes: list[Envelope]) -> None:
        """Adds this server's wall clock to the heartbeats among outgoing messages."""
        for index, envelope in enumerate(envelopes):
            if type(envelope.message) is Heartbeat:
                stamped = replace(envelope.message, day_ms=self._clock.day_ms())
                envelopes[index] = Envelope(envelope.to, stamped)

    def receive(self, peer: NodeId, messages: Iterable[Message]) -> None:
        """Records the wall clock in the heartbeats among a peer's messages."""
        for message in messages:
            if type(message) is Heartbeat:
                self._record(peer, message.day_ms)

    def _record(self, peer: NodeId, day_ms: int) -> None:
        if peer not in self._offsets_ms and self._node.configuration is not None:
            for removed in self._node.configuration.removed:
                self._offsets_ms.pop(removed, None)
                self._set_back_at_ms.pop(removed, None)
        now_ms, offset_ms = self._clock.read_us() // 1000, self._offsets_ms.get(peer)
        seems_set_back = offset_ms is not None and day_ms < now_ms + offset_ms - TOLERANCE_MS
        if seems_set_back and self._is_confirmed_in_pair(peer, now_ms):
            return
        if not seems_set_back or now_ms - self._set_back_at_ms.setdefault(peer, now_ms) >= SET_BACK_MS:
            self._offsets_ms[peer] = day_ms - now_ms if day_ms else None
            self._set_back_at_ms.pop(peer, None)

    def _is_confirmed_in_pair(self, peer: NodeId, now_ms: int) -> bool:
        """Whether the local clock agrees with what the only other voter's clock has said so far.

        No third voter can outvote that clock when it is set back, so its earlier time does.
        """
        configuration, offset_ms = self._node.configuration, self._offsets_ms[peer]
        if configuration is None or offset_ms is None or configuration.nodes != {self._node.me, peer}:
            return False
        return abs(self._clock.day_ms() - now_ms - offset_ms) <= TOLERANCE_MS

    def day_ms(self) -> int:
        """Returns the milliseconds since 1970, or 0 until another voter's first heartbeat can check the local clock.

        Of two middle clocks the earlier one counts, because a logged time cannot be taken back. The local clock is
        preferred if it agrees, because the others are as old as a message. Only a sole voter's clock is not checked.
        """
        own_ms, configuration = self._clock.day_ms(), self._node.configuration
        if configuration is None:
            return 0
        if configuration.nodes == {self._node.me}:
            return own_ms
        offsets_ms = [offset for peer, offset in self._offsets_ms.items() if peer in configuration.nodes]
        if not offsets_ms:
            return 0
        now_ms = self._clock.read_us() // 1000
        others_ms = [now_ms + offset for offset in offsets_ms if offset is not None]
        median_ms = sorted([own_ms, *others_ms])[len(others_ms) // 2]
        return own_ms if abs(own_ms - median_ms) <= TOLERANCE_MS else median_ms

    def any_day_ms(self) -> int:
        """Returns :meth:`day_ms`, or this server's own clock while that is not known yet. The result is above 0."""
        return max(self.day_ms() or self._clock.day_ms(), 1)
