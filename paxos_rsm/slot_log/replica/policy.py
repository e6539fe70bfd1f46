"""What a kind of state machine may change in the replica. ``server/kinds.py`` chooses the policy.

The store has its policy here, and raw machines have theirs in ``raw_policy.py``. Services and objects bring their own.
"""

from collections.abc import Callable, Container, Sequence
from typing import ClassVar

from paxos_rsm.machines.frames import FrameOutcome
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.machines.upgrade import ServicePhase
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.messages import Prepared, ResultRecords, Stopping
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import Entry, NodeId, Slot
from paxos_rsm.slot_log.datadir.results_file import ResultsFile
from paxos_rsm.slot_log.replica.checks.comparison import EQUAL, Difference
from paxos_rsm.slot_log.replica.checks.state_check import StateCheck
from paxos_rsm.slot_log.replica.pending_reads import PendingReads
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from paxos_rsm.slot_log.replica.snapshots.snapshot_policy import SnapshotPolicy
from paxos_rsm.slot_log.replica.snapshots.transfer import Transfer
from paxos_rsm.slot_log.replica.surroundings import Peers
from paxos_rsm.slot_log.replica.timing.notices import Notices
from paxos_rsm.util.structs import mutable, record


@record
class Obstacle:
    text: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.text}. {self.remedy}"


def name_of(node: NodeId, configuration: Configuration | None) -> str:
    """Returns what an obstacle calls a member."""
    member = None if configuration is None else configuration.by_incarnation(node)
    if member is None:
        return "this member"
    return member.name or f"{member.member_id:x}"


@record
class ReplicaParts:
    """What a replica lends to its policy."""

    node: Node
    machine: SessionMachine
    settings: ReplicaSettings
    peers: Peers
    notices: Notices | None
    states: StateCheck | None
    snapshots: SnapshotPolicy
    transfer: Transfer
    reads: PendingReads
    day_ms: Callable[[], int]
    """Returns the time of day for the registration of a session."""
    ask_turn: Callable[[], None]
    forget_sent: Callable[[], None]
    """Makes this server send the frames of its sessions again."""
    on_dropped: Callable[[Sequence[bytes]], None]
    """Gets the forwarded frames that the leader has not accepted."""
    open_results: Callable[[], ResultsFile]
    """Opens the file that records the results of a user's code."""


@mutable
class Policy:
    """The questions and hooks by which the replica and its driver adapt to a kind of state machine.

    By default, frames go straight to the node, and every member executes their commands.
    """

    node: Node

    may_block: ClassVar[bool] = False
    """Whether commands and dumps are a user's code, which may block the event loop."""
    checks_replays: ClassVar[bool] = False
    """Whether the member records its results, and compares them after a restart."""
    answers_while_restoring: ClassVar[bool] = False
    """Whether notices may call the state machine while a snapshot is being installed."""

    @property
    def phase(self) -> ServicePhase:
        return ServicePhase.SERVING

    @property
    def defers_frames(self) -> bool:
        """Whether this server must log no command now."""
        return False

    @property
    def pause_remaining_ms(self) -> int:
        """Milliseconds until the present pause times out. 0 without one."""
        return 0

    @property
    def wants_pause(self) -> bool:
        """Whether this member wants to pause the service once its running tasks have ended."""
        return False

    @property
    def has_new_peers(self) -> bool:
        """Whether a connected member has code that needs a pause."""
        return False

    def delay_pauses_while(self, task: str, is_busy: Callable[[], bool]) -> None:
        """Lets the pause of an upgrade wait while this member leads, and ``is_busy`` returns True."""

    @property
    def conversions_differ(self) -> bool:
        """Whether this member awaits a version for which two members have made different states of the same one."""
        return False

    @property
    def difference_of_sources(self) -> Difference:
        """How the old states differ, if that keeps a new version from beginning."""
        return EQUAL

    @property
    def obstacle(self) -> Obstacle | None:
        """Says what an upgrade waits for, and what the operator can do. None if this member knows of nothing."""
        return None

    def receive(self, sender: NodeId, message: Prepared | Stopping | ResultRecords) -> None:
        """Handles a message that only the members of a service or a raw machine send."""

    def note_link_up(self, peer: NodeId) -> None:
        """Called for a user's code when a stream to a peer has opened, before any vote is sent on it."""

    def note_peer_down(self, peer: NodeId) -> None:
        """Called when the last stream to a peer has closed."""

    def tick(self, ticks: int, *, snapshots_fail: bool) -> bool:
        """Does periodic work, and returns whether it needs a turn. ``snapshots_fail``: the last one has failed."""
        return False

    def admit_next_slot(self) -> bool:
        """Returns whether this code may apply the next decided slot. If not, the member is blocked from now on."""
        return True

    def admit_results(self, slot: Slot, entry: Entry, outcomes: Sequence[FrameOutcome]) -> bool:
        """Returns whether callers may see the slot that a user's code has applied. If not, the member is blocked."""
        return True

    @property
    def has_other_results(self) -> bool:
        """Whether this member is blocked because a replay has not repeated its results."""
        return False

    @property
    def may_take_snapshot(self) -> bool:
        """False during a replay, because a later slot may still show that the current state is wrong.

        The keeper overrides this if its snapshot was deleted, or if a peer needs one. An election may need that peer.
        """
        return True

    def may_copy_from(self, peer: NodeId) -> bool:
        return True

    def snapshot_to_fetch(self, peer: NodeId, at_least: Slot) -> tuple[NodeId, Slot] | None:
        """May replace the node's choice of a peer and a slot. None: no snapshot would help yet."""
        return peer, at_least

    def may_time_out(self) -> bool:
        """Whether the leader may propose the timeouts of expired timers now."""
        return True

    def deferred_sessions(self) -> Container[int]:
        """Returns the sessions whose frames this policy defers. They must not expire."""
        return ()

    @property
    def needs_turn(self) -> bool:
        return False

    def note_started(self, *, from_backup: bool) -> None:
        """Called once the snapshot is loaded. ``from_backup``: the cluster was founded from a backup."""

    def note_caught_up(self) -> None:
        """Called once, before this process serves its first read or logs its first command."""

    def note_installed(self) -> None:
        """Called once a fetched snapshot has replaced the state."""

    def note_stopping(self) -> None:
        """Called when the server begins to stop."""

    def ask_to_leave(self, on_granted: Callable[[], None]) -> None:
        """Called before the last snapshot. Calls back once the others no longer need this server's vote."""
        on_granted()

    def propose(self, frames: Sequence[bytes]) -> int:
        """Proposes frames in order, or sends them to the leader. Returns how many were accepted."""
        return self.node.propose(frames)

    def intercept(self, forwarded: Sequence[bytes]) -> bool:
        """May take another member's frames in place of the node. Returns whether it did."""
        return False

    def follow_leadership(self) -> None:
        """Called in each turn, before the router sends frames."""

    def release_frames(self) -> None:
        """Called in each turn after that, to move deferred frames into the leader's queue."""

    def note_proposed(self) -> None:
        """Called in each turn, after the leader has assigned slots to the frames in its queue."""

    def note_applied(self, slot: Slot, outcome: FrameOutcome) -> None:
        """Called with the outcome of each applied frame that has no results."""


class StorePolicy(Policy):
    """The key-value store keeps all defaults."""

    defers_frames = needs_turn = False  # every turn reads these, and constants are cheaper than properties
