"""The policy for a user's raw state machine. A gRPC service has further rules (``services/upgrade/``)."""

from collections.abc import Sequence
from typing import ClassVar

from paxos_rsm.machines.frames import FrameOutcome, TimedOut
from paxos_rsm.machines.upgrade import ServicePhase
from paxos_rsm.paxos.messages import Prepared, ResultRecords, Stopping
from paxos_rsm.paxos.types import Entry, NodeId, Slot
from paxos_rsm.slot_log.replica.policy import Obstacle, Policy, ReplicaParts
from paxos_rsm.slot_log.replica.replays.replay_check import ReplayCheck


class RawPolicy(Policy):
    """The rules for code that can change at any restart, as can the settings that it reads.

    Invariants:

    - New code does not execute entries that were meant for the old code.
    - No caller sees a replay whose results are overruled.
    """

    may_block: ClassVar[bool] = True
    checks_replays: ClassVar[bool] = True

    def __init__(self, parts: ReplicaParts) -> None:
        super().__init__(parts.node)
        self._snapshots = parts.snapshots
        self._states = parts.states
        self._replay = ReplayCheck(parts, parts.open_results())
        self._is_stopping = False

    # ---- changed code --------------------------------------------------------------------------------------

    def may_time_out(self) -> bool:
        """Only with a quorum, and not while stopping. The next code would meet timeouts that stay undecided."""
        configuration = self.node.configuration
        has_quorum = configuration is not None and configuration.is_phase2_quorum(self.node.links)
        return has_quorum and not self._is_stopping

    def note_stopping(self) -> None:
        self._is_stopping = True

    def note_started(self, *, from_backup: bool) -> None:
        self._snapshots.wants_first_snapshot = not from_backup  # a backup serves as the first snapshot
        if self.node.released_through:
            self.node.withhold_beginning()  # code that the machine calls may have changed since slot 1

    def note_applied(self, slot: Slot, outcome: FrameOutcome) -> None:
        if type(outcome) is TimedOut:  # a notice may have raised the version, which calls for a snapshot
            self._snapshots.timed_out(slot, self._states.cost_s if self._states else 0)

    # ---- the check of a replay -----------------------------------------------------------------------------

    @property
    def phase(self) -> ServicePhase:
        return ServicePhase.BLOCKED if self._replay.is_blocked else ServicePhase.SERVING

    @property
    def defers_frames(self) -> bool:
        return self._replay.is_blocked

    @property
    def has_other_results(self) -> bool:
        return self._replay.is_blocked

    @property
    def may_take_snapshot(self) -> bool:
        return not self._replay.is_unfinished

    @property
    def obstacle(self) -> Obstacle | None:
        return self._replay.obstacle

    def admit_results(self, slot: Slot, entry: Entry, outcomes: Sequence[FrameOutcome]) -> bool:
        return self._replay.admit(slot, entry, outcomes)

    def tick(self, ticks: int, *, snapshots_fail: bool) -> bool:
        self._replay.tick()
        return False

    def note_caught_up(self) -> None:
        self._replay.note_caught_up()

    def note_installed(self) -> None:
        self._replay.note_installed()

    def may_copy_from(self, peer: NodeId) -> bool:
        return not self._replay.is_blocked or peer in self._replay.sources

    def snapshot_to_fetch(self, peer: NodeId, at_least: Slot) -> tuple[NodeId, Slot] | None:
        return self._replay.snapshot_to_fetch(at_least) if self._replay.is_blocked else (peer, at_least)

    def receive(self, sender: NodeId, message: Prepared | Stopping | ResultRecords) -> None:
        if isinstance(message, ResultRecords):
            self._replay.receive(sender, message)

    def note_link_up(self, peer: NodeId) -> None:
        self._replay.note_link_up(peer)

    def note_peer_down(self, peer: NodeId) -> None:
        self._replay.note_peer_down(peer)
