"""Fills the log of a quiet cluster up to the next digest, so that the servers compare the effects of the last commands.

The padding consists of empty frames, which have no effect. Only commands and timers cause it, so
an idle cluster stays idle.
"""

from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import Route, Slot
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings

DELAY_COMPARISONS = 5
"""Comparisons for which a change may wait for its digest."""


class Padding:
    """Lets the leader of a quiet cluster propose empty frames, until the log reaches the next slot with a digest.

    Digests are taken only every ``digest_slots`` slots, so the last changes would otherwise not be compared.
    """

    def __init__(self, node: Node, settings: ReplicaSettings) -> None:
        self._node = node
        self._digest_slots = settings.digest_slots
        self._delay_ticks = DELAY_COMPARISONS * settings.compare_ticks
        self._digest_slot: Slot = 0
        """The slot whose digest covers the latest change."""
        self._changed_at = 0
        """The tick of the first change that this digest covers."""
        self._proposed: tuple[Slot, Route | None, int] = (0, None, 0)
        """The applied slot, the route and the period in which the last frame was proposed."""

    def changed(self, slot: Slot) -> None:
        """Notes that ``slot`` changes the state, so the log must reach the next slot at which a digest is taken."""
        if slot > self._digest_slot:
            self._digest_slot = slot + -slot % self._digest_slots  # rounded up to the next digest
            self._changed_at = self._node.ticks.now

    def is_due(self, applied_slot: Slot) -> bool:
        """Whether a change has waited too long for its digest, and there is a member to compare it with."""
        node = self._node
        if applied_slot >= self._digest_slot or not node.leadership or node.configuration is None:
            return False
        has_waited = node.ticks.now - self._changed_at >= self._delay_ticks
        return has_waited and len(node.configuration.everybody) > 1

    def tick(self, applied_slot: Slot) -> list[bytes]:
        """Returns an empty frame to propose if padding is due.

        The next frame waits until another slot is applied, because frames proposed together would fill only one slot.
        """
        # A frame may be lost, so it is proposed again on a new route, and once per period.
        attempt = (applied_slot, self._node.route, self._node.ticks.now // self._delay_ticks)
        if not self.is_due(applied_slot) or self._proposed == attempt:
            return []
        self._proposed = attempt
        return [b""]
