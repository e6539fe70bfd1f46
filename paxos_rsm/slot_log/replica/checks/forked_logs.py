"""Notices that members have decided different entries in one slot: their logs have *forked*.

Rule 1 excludes that, unless a quorum has lost its votes. That happens if all machines are restored from disk snapshots
of different ages, and the older ones elect a leader first. Two facts prove a fork, and neither depends on timing:

1. Two members have different decided entries in a slot. Each Hello has checksums of some, and members that differ
   refuse each other. So neither adds the other's entries to its own log.
2. A read index is below a slot that was decided before the read began (rule 8). This needs no entry that both members
   still have. ``PendingReads`` checks it until its first read has succeeded.

The member that is cut off from the cluster stops. It keeps its files, because they may have acknowledged writes.
"""

from collections.abc import Container
from zlib import crc32

from paxos_rsm.errors import RefusedByCluster
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import Batch, Slot
from paxos_rsm.slot_log.transport.handshake import Hello, Refusal, RefusalReason, shown

SAMPLED = (0, 1, 2, 4, 8, 16, 32, 64)
"""Offsets of the compared slots below the watermark. One slot is not enough: both logs may have a no-op there."""

FORKED = "the log of this server has forked from that of the cluster"
"""The first words of the refusal that a stopped member records in its identity."""
SEE_FORKS = "See docs/operate/runbook.md#old-copies-and-forked-logs"


class LogForked(RefusedByCluster):
    """The cluster has continued without entries that this server has decided."""

    def __init__(self, proof: str) -> None:
        super().__init__(
            f"{FORKED}: {proof}. This happens if machines are restored from disk snapshots of different ages. This "
            "data directory may have acknowledged writes that the cluster lacks, so copy it before you replace the "
            f"member. {SEE_FORKS}"
        )


class LogSamples:
    """Compares this server's decided entries with those of a peer that connects."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._disputed: Slot = 0
        """The last slot that was found to differ. A peer that is behind may have none of the other sampled slots."""
        self._kept: dict[Slot, int | None] = {}
        """Checksums that outlast a compaction."""

    def keep(self) -> None:
        """Saves the checksums of the latest decided entries, so that they can be compared even after a compaction.

        They replace the checksums that the previous call saved.
        """
        through = self._node.decided_through
        self._kept = {slot: self._in_log(slot) for slot in range(through - SAMPLED[-1], through + 1)}

    def own(self) -> dict[Slot, int]:
        """Returns the checksums of a sample of this server's decided entries, by slot, for its Hello."""
        ends = self._node.decided_through, max(self._kept, default=0)
        slots = {self._disputed, *(end - offset for end in ends for offset in SAMPLED)}
        return {slot: checksum for slot in slots if (checksum := self._checksum(slot)) is not None}

    def refusal(self, theirs: Hello) -> Refusal | None:
        """Returns a refusal if the peer has decided another entry than this server."""
        for slot, checksum in sorted(theirs.log_samples.items()):
            if self._checksum(slot) not in (None, checksum):
                self._disputed = slot
                text = f"member {shown(theirs.member.name)!r} has decided another entry in slot {slot} than its peer"
                return Refusal(RefusalReason.FORKED, text, False, self._node.me)
        return None

    def _checksum(self, slot: Slot) -> int | None:
        """Returns the checksum of a decided entry, as saved by :meth:`keep` or from the log. None if unknown."""
        return self._kept[slot] if slot in self._kept else self._in_log(slot)

    def _in_log(self, slot: Slot) -> int | None:
        """Returns the checksum of the decided entry in the slot, or None if the log has none."""
        if not self._node.has_decision(slot):
            return None
        entry = self._node.entry_at(slot)
        # Only batches have the same bytes in all versions.
        return crc32(entry.data) if type(entry) is Batch else 0


def fork_against(node: Node, forked: Container[int]) -> LogForked | None:
    """Returns the error with which this server must stop because of a forked log, or None if it may continue.

    ``forked`` holds the IDs of the members whose logs conflict with this server's. The server must stop if they are a
    majority of the voters, or include a leader that it reaches through a relay.
    """
    configuration, route = node.configuration, node.route
    if configuration is None:
        return None
    others = {member.incarnation for member in configuration.members if member.member_id in forked}
    if 2 * len(others & configuration.nodes) > len(configuration.nodes):
        return LogForked("a majority has decided other entries")
    # The relay may have been behind the fork when it connected, and would now pass on the leader's entries.
    if route is not None and route.next_hop != route.leader and route.leader in others:
        return LogForked("the leader has decided other entries")
    return None
