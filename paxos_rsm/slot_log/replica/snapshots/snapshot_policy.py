"""Decides when a snapshot is due, and how much of the log stays after it. ``snapshot_keeper.py`` writes the files."""

from collections.abc import Callable
from hashlib import sha256

from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.machines.slices import Slices
from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.paxos.membership import Base
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import Entry, Slot
from paxos_rsm.slot_log.replica.snapshots.transfer import Transfer

STATE_SHARE = 4
"""The snapshot threshold is at least 1/STATE_SHARE of the last snapshot.

The log is in memory, so a larger threshold costs memory. A smaller one costs disk writes.
"""
EARLY_SHARE = 4
"""A snapshot is due up to 1/EARLY_SHARE of the threshold early."""
TAIL_SHARE = 4
"""The log keeps 1/TAIL_SHARE of the snapshot threshold, for peers that are slightly behind."""
LATE_SHARE = 4
"""For peers that are further behind or fetch a snapshot, the log keeps up to LATE_SHARE times ``snapshot_log_bytes``.

With a large state, it keeps up to twice the snapshot threshold.
"""
WORK_S = 10.0
"""Minimum seconds of applying after which a snapshot of a raw machine is due. A restart repeats this work."""
WORK_FACTOR = 10
"""Minimum ratio of that work to the duration of the last snapshot."""
UPGRADE_GAP_S = 2.0
"""Minimum seconds between the snapshots of two members after the cluster version has risen."""
DUMP_BYTES_PER_S = 10 << 20
"""Estimates a longer gap for a large state, because a member that has just been upgraded has not timed a snapshot."""
COMPACT_SLOTS = 20_000
"""Maximum slots that one turn removes from the log. This takes some milliseconds."""


class SnapshotPolicy:
    """Bounds the log's size and replay time: decides when to take a snapshot, and how far to compact afterwards.

    Invariant (rule 7): compaction removes only slots that a durable snapshot covers.
    """

    def __init__(
        self,
        node: Node,
        machine: SessionMachine,
        transfer: Transfer,
        log_bytes: int,
        now: Callable[[], float],
    ) -> None:
        """``log_bytes`` is the snapshot threshold, in bytes of applied entries. A large state raises it.

        ``transfer`` knows this server's newest snapshot, and which snapshots the peers want or are fetching.
        """
        self._node, self._machine, self._transfer = node, machine, transfer
        self._log_bytes = log_bytes
        self.bytes_since_snapshot = 0
        """Size of the entries applied since the last snapshot, which are still in memory."""
        self.snapshot_bytes = self._bytes_at_snapshot = 0
        """The size of the last snapshot, and the value of ``bytes_since_snapshot`` at the last :meth:`begin`."""
        self.work_s = self._work_s_at_snapshot = 0.0
        """Seconds for which a raw machine has applied entries since the last snapshot, and their value at ``begin``."""
        self._now = now
        self._began_at = self._duration_s = 0.0
        """When the last snapshot began, and how long it took."""
        self.wants_first_snapshot = False
        """Whether a snapshot follows the first command, so that a restart replaces what the machine keeps in files."""
        self.has_executed = False
        """Whether a command has run. Until then the state is empty, which a user's ``load`` may not expect."""
        self._version = self._logged_version
        self.upgrade_slot: Slot = 0
        """The slot in which the cluster version rose last. Later code may be unable to execute the slots before it."""
        self._upgrade_due_at = 0.0
        self.compact_to: Slot = 0
        """The slot up to which the turns have to compact the log, in steps; 0: there is nothing to compact."""

    @property
    def is_due(self) -> bool:
        """Whether the log holds enough bytes or work for a snapshot, or a peer or the state machine needs one."""
        transfer, applied_slot = self._transfer, self._machine.applied_slot
        if self._node.waits_for_state or transfer.fetching or applied_slot <= transfer.newest:
            return False
        if transfer.newest < self._snapshot_wanted or self.is_awaited:
            return True
        if transfer.newest < self.upgrade_slot and self._now() >= self._upgrade_due_at:
            return True
        if self.wants_first_snapshot and self.has_executed and not transfer.newest:
            return True
        if transfer.sending:  # a new snapshot could replace the one that a peer is fetching
            return self.bytes_since_snapshot >= self._late_bytes
        staggered_bytes = self._staggered_bytes
        # The same jitter delays a snapshot by work, by up to a third.
        staggered_s = max(WORK_S, WORK_FACTOR * self._duration_s) * self._threshold_bytes / staggered_bytes
        return self.bytes_since_snapshot >= staggered_bytes or self.work_s >= staggered_s

    @property
    def is_awaited(self) -> bool:
        """Whether a peer has asked for a newer snapshot than this member has, and the present state would do."""
        return self._transfer.newest < self._transfer.wanted_from <= self._machine.applied_slot

    @property
    def _logged_version(self) -> tuple[int, int]:
        """It also rises when a service begins another program of the same version."""
        terms = self._machine.terms
        return self._machine.logged_version, 0 if terms is None else terms.name.serial

    @property
    def _snapshot_wanted(self) -> Slot:
        """The slot that the state machine wants a snapshot to cover; 0 if it wants none."""
        return 0 if self._machine.with_effects is None else self._machine.with_effects.snapshot_wanted

    @property
    def _threshold_bytes(self) -> int:
        """Bytes of applied entries after which a snapshot is due at the latest."""
        return max(self._log_bytes, self.snapshot_bytes // STATE_SHARE)

    @property
    def _staggered_bytes(self) -> int:
        """The threshold minus a jitter, which differs for each member and each snapshot.

        All members apply the same entries. Without the jitter, they would all be busy with a snapshot at the same time.
        """
        jitter = int.from_bytes(sha256(b"%d %d" % (self._node.me, self._transfer.newest)).digest())
        return self._threshold_bytes - jitter % (self._threshold_bytes // EARLY_SHARE + 1)

    @property
    def _late_bytes(self) -> int:
        """Maximum bytes of log that are kept for lagging peers."""
        return max(LATE_SHARE * self._log_bytes, 2 * self._threshold_bytes)

    def applied(self, entry: Entry) -> None:
        """Counts an applied entry toward the snapshot threshold."""
        self.bytes_since_snapshot += entry_bytes(entry)

    def timed_out(self, slot: Slot, hash_s: float = 0) -> None:
        """Schedules a snapshot if a notice in ``slot`` has raised the version. The members take turns.

        ``hash_s`` is the duration of a digest, which usually dumps the state too.
        """
        before, self._version = self._version, self._logged_version
        is_empty = self.wants_first_snapshot and not (self.has_executed or self._transfer.newest)
        if self._version > before and not is_empty and self._node.configuration is not None:
            turn = sum(each < self._node.me for each in self._node.configuration.everybody)
            gap_s = max(
                UPGRADE_GAP_S, 2 * max(hash_s, self._duration_s), self.snapshot_bytes / DUMP_BYTES_PER_S
            )
            self.upgrade_slot, self._upgrade_due_at = slot, self._now() + turn * gap_s

    def state_shrank(self, freed_bytes: int) -> None:
        """Lowers the estimated size of the state. The threshold grows with it, so a snapshot may be due earlier."""
        self.snapshot_bytes = max(0, self.snapshot_bytes - freed_bytes)

    def begin(self) -> tuple[Base, Slices]:
        """Starts a snapshot of the applied state. Returns its position in the log, and its serialized slices.

        Call it between turns. Entries that are applied later do not affect the slices.
        """
        self._began_at, self._work_s_at_snapshot = self._now(), self.work_s
        slices = self._machine.snapshot()
        self._bytes_at_snapshot = self.bytes_since_snapshot
        return self._node.base(self._machine.applied_slot), slices

    def taken(self, slot: Slot, size: int) -> None:
        """Notes that the snapshot of ``slot``, with ``size`` bytes, is durable, and starts to compact the log."""
        self._transfer.offer(slot)
        self.snapshot_bytes = size
        self.bytes_since_snapshot -= self._bytes_at_snapshot
        self.work_s -= self._work_s_at_snapshot
        self._duration_s = self._now() - self._began_at
        unwanted_through = min(max(self._snapshot_wanted, self.upgrade_slot), slot)
        self.compact_to = max(self._compact_through(slot), unwanted_through)
        self.compact()

    def restored(self, slot: Slot, size: int) -> None:
        """Notes that the state is now that of the durable snapshot of ``slot``, with ``size`` bytes."""
        self._transfer.offer(slot)
        self.snapshot_bytes, self.bytes_since_snapshot, self.work_s = size, 0, 0.0
        self._version = self._logged_version

    def lost(self, newest: Slot) -> None:
        """Notes that the newest snapshot was deleted or set aside. ``newest`` is the slot of the one left, or 0."""
        self._transfer.fall_back_to(newest)
        self.compact_to = 0

    def compact_all(self) -> None:
        """At startup, schedules the removal of all slots that the snapshot covers, with no tail for lagging peers."""
        self.compact_to = self._node.released_through

    def compact(self) -> None:
        """Removes at most COMPACT_SLOTS slots from the log. Later turns continue up to ``compact_to``."""
        through = min(self.compact_to, self._node.compacted_through + COMPACT_SLOTS)
        self._node.compact(through)
        if through == self.compact_to:
            self.compact_to = 0

    def _compact_through(self, slot: Slot) -> Slot:
        """Returns the last slot to remove after a snapshot. Keeps a tail, and what lagging peers may need."""
        node = self._node
        # A live peer that needs a snapshot may be fetching another member's, and then asks for the log after it.
        peer_slots = {
            max(watermark, node.compacted_through if node.hears(peer) else 0)
            for peer, watermark in node.peer_watermarks.items()
        }
        being_sent = self._transfer.keep_above()
        if being_sent is not None:
            peer_slots.add(being_sent)
        slowest_peer_slot = min((each for each in peer_slots if each >= node.compacted_through), default=slot)
        tail_bytes, bytes_max = self._threshold_bytes // TAIL_SHARE, self._late_bytes
        size, kept_after = 0, min(slot, node.released_through)
        for through in range(kept_after, node.compacted_through, -1):
            size += entry_bytes(node.entry_at(through))
            if size > bytes_max or (size > tail_bytes and through <= slowest_peer_slot):
                break
            # Beyond the tail, keep all that a peer lacks or nothing, because a part would not help the peer.
            if size <= tail_bytes or through - 1 in peer_slots:
                kept_after = through - 1
        return max(kept_after, node.compacted_through)
