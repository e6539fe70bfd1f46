"""Lets a service change its code by a rolling restart, during which it pauses (protocol.md, "The pause").

::

    an old member:   SERVING ---- pause ----> PAUSED ---- resume ----> SERVING

    a new member:    AWAITING_PAUSE <---- pause, resume ----> PAUSED ---- new terms ----> SERVING
                           |                                    ^
                           +-- an old entry --> BLOCKED --------+ a snapshot, which can also begin the other phases

``pause_steps.py`` decides the leader's proposals, and ``blockage.py`` finds the snapshot for a blocked member.
"""

import logging

from paxos_rsm.core.codec.frames import timeouts_frame
from paxos_rsm.core.paxos.leading import LeaderView
from paxos_rsm.core.paxos.node import Node
from paxos_rsm.core.paxos.types import NodeId, Slot
from paxos_rsm.core.replica.checks.state_check import StateCheck
from paxos_rsm.core.replica.kinds.blockage import Blockage, frames_in
from paxos_rsm.core.replica.kinds.pause_steps import ConnectedCodes, PauseClock, PauseStep, next_step
from paxos_rsm.core.replica.kinds.policies import RawPolicy, ServicePhase
from paxos_rsm.core.replica.pending_reads import PendingReads
from paxos_rsm.core.replica.replica_settings import ReplicaSettings
from paxos_rsm.core.replica.snapshots.snapshot_policy import SnapshotPolicy
from paxos_rsm.core.replica.snapshots.transfer import Transfer
from paxos_rsm.core.replica.surroundings import Peers
from paxos_rsm.core.replica.timing.notices import Notices, has_new_form, member_frame
from paxos_rsm.machines.base import VERSION
from paxos_rsm.machines.pausing import LoggedTerms, MemberCode
from paxos_rsm.machines.version_floor import version_in

log = logging.getLogger(__name__)

REPEAT_MS = 250
"""Milliseconds after which the leader repeats a step that has had no effect."""
CONVERSIONS_DIFFER = "the members have converted the same state differently, so the new version cannot begin"
FIX_CONVERSION = (
    "Upgrade no further member with this code. Make `migrations` and the defaults of new fields independent of the "
    "host and of the order of sets, and restart every upgraded member with that code. Or go back "
    "(docs/build/changing-code.md)"
)
PAUSE_TIMED_OUT = (
    "no further member was upgraded within --pause-timeout-ms, so the service resumes with the earlier code, and the "
    "upgraded members do not serve. Upgrade the next member, or go back (docs/build/changing-code.md)"
)


class ServicePolicy(RawPolicy):
    """The rules for a gRPC service, in addition to those for any user's code.

    Invariants:

    - This member takes no slot that would execute a command or a timeout under terms that are too old for its code.
    - While its terms are too old and not paused, it puts no command or notice into the log, except the new terms.
    - It proposes new terms only as the leader, and never behind an entry that could block it. No code could execute
      such a log, because the earlier code stops at the new terms.
    - The phase follows from the applied log and from the blockage. Nothing else remembers it.
    """

    notices: Notices

    def __init__(
        self,
        node: Node,
        notices: Notices,
        snapshots: SnapshotPolicy,
        states: StateCheck | None,
        *,
        terms: LoggedTerms,
        peers: Peers,
        transfer: Transfer,
        reads: PendingReads,
        settings: ReplicaSettings,
    ) -> None:
        super().__init__(node, notices, snapshots, states)
        self._terms = terms
        self._peers = peers
        self._transfer = transfer
        self._reads = reads
        self._settings = settings
        self._oldest_compatible_version = notices.oldest_compatible_version
        self._own_code = MemberCode(version_in(notices.versions), notices.oldest_compatible_version)
        self._clock = PauseClock(settings.pause_timeout_ms)
        self._blockage: Blockage | None = None
        self._last_step: PauseStep | None = None
        self._last_step_at = 0
        self._resumed_in: LeaderView | None = None
        """The leadership in which this member has proposed a resumption that may not be applied yet."""
        self._has_logged_wait = False
        self._has_logged_difference = False

    @property
    def phase(self) -> ServicePhase:
        if self._blockage is not None:
            return ServicePhase.BLOCKED
        if self._terms.is_paused:
            return ServicePhase.PAUSED
        if self._terms.are_too_old:
            return ServicePhase.AWAITING_PAUSE
        return ServicePhase.SERVING

    @property
    def defers_frames(self) -> bool:
        """During a pause, frames are harmless, and sessions need them to stay alive."""
        if self._blockage is not None:
            return True
        return self._terms.are_too_old and not self._terms.is_paused

    @property
    def pause_remaining_ms(self) -> int:
        return self._clock.remaining_ms if self._terms.is_paused else 0

    @property
    def conversions_differ(self) -> bool:
        own = self._terms.conversion
        if own is None:
            return False
        others = [code.conversion for code in self._peers.other_codes().values()]
        conversions = {own, *filter(None, others)}
        sources = {each.source for each in conversions}
        return len(sources) < len(conversions)

    # ---- a member with new code ----------------------------------------------------------------------------

    def admit_next_slot(self) -> bool:
        terms = self._terms
        if terms.version >= self._oldest_compatible_version:
            return True  # later terms have no lower version
        node = self.node
        slot = node.released_through + 1
        if terms.allow(frames_in(node.entry_at(slot)), self._oldest_compatible_version):
            return True
        log.info(
            "because of oldest_compatible_version, this code cannot execute the log. It waits for a snapshot",
            extra={"slot": slot},
        )
        log_bytes_max = self._settings.snapshot_log_bytes
        self._blockage = Blockage(node, terms.version, self._oldest_compatible_version, log_bytes_max)
        node.wait_for_state(True)
        return False

    def snapshot_to_fetch(self, peer: NodeId, at_least: Slot) -> tuple[NodeId, Slot] | None:
        is_behind_compacted_log = at_least > self.node.decided_through
        if self._blockage is None or is_behind_compacted_log:
            return peer, at_least
        wanted_slot = self._blockage.wanted_slot()
        route = self.node.route
        if wanted_slot is None or route is None:
            return None
        return route.leader, wanted_slot  # any other member may be blocked too

    def note_installed(self) -> None:
        self._blockage = None

    # ---- every member --------------------------------------------------------------------------------------

    def tick(self, ticks: int, *, snapshots_fail: bool) -> bool:
        """Returns whether the leader has taken a step. Raises MachineFailed if no member can execute the log."""
        node, terms = self.node, self._terms
        if node.configuration is None:
            return False
        codes = {node.me: self._own_code, **self._peers.other_codes()}
        members = ConnectedCodes(codes, node.configuration, terms.version)

        # 1. A blocked member sends its callers elsewhere.
        if self._blockage is not None:
            self._reads.fail_all()
            self._blockage.watch_for_leader(ticks, members, is_fetching=self._transfer.fetching)
        if node.waits_for_state or not terms.version:
            return False

        # 2. Every member keeps the time, and tells the operator.
        if terms.is_paused:
            self._clock.add(ticks * self._settings.tick_ms)
        self._clock.note_members(members)
        self._log_changes(members)

        # 3. A leader that knows the whole log makes it agree with the members' code.
        leading = node.leadership
        if leading is None or node.released_through < leading.recovery_end:
            return False
        if not (members.new or terms.is_paused):
            return False
        if _has_applied_all(leading, node.released_through):
            self._resumed_in = None
        elif self._may_meet_old_entry(leading):
            return False
        # New members need a snapshot, and only a command can repair a state that cannot be saved.
        may_pause = self._clock.remaining_ms > 0 and not snapshots_fail
        step = next_step(
            members, node.me, is_paused=terms.is_paused, may_pause=may_pause, can_begin=self._can_begin()
        )
        if step is None or not self._is_due(step):
            return False
        self._take(step, members, leading)
        return True

    def _log_changes(self, members: ConnectedCodes) -> None:
        """Logs once that commands wait, and once that the conversions differ."""
        lacks_old_code = self._terms.are_too_old and self.node.route is not None and not members.old_voters
        # A member that went back starts from its paused snapshot, although the service may have resumed since.
        commands_wait = (self._terms.is_paused and bool(members.new)) or lacks_old_code
        if commands_wait and not self._has_logged_wait:
            version = max(code.version for code in members.codes.values())
            log.warning("commands wait until every member runs version %d, or is removed", version)
        self._has_logged_wait = commands_wait

        conversions_differ = self.conversions_differ
        if conversions_differ and not self._has_logged_difference:
            log.error("%s. %s", CONVERSIONS_DIFFER, FIX_CONVERSION)
        self._has_logged_difference = conversions_differ

    # ---- the leader ----------------------------------------------------------------------------------------

    def _may_meet_old_entry(self, leading: LeaderView) -> bool:
        """Whether this leader's unapplied proposals could block it. Outside a pause, it takes no further ones."""
        may_be_running = not self._terms.is_paused or self._resumed_in is leading
        return self._terms.are_too_old and may_be_running

    def _can_begin(self) -> bool:
        if self._peers.least_versions()[VERSION] <= self._terms.version or self.conversions_differ:
            return False
        return has_new_form(self.notices.make(ends_pause=True))

    def _is_due(self, step: PauseStep) -> bool:
        passed_ms = (self.node.ticks.now - self._last_step_at) * self._settings.tick_ms
        return step is not self._last_step or passed_ms >= REPEAT_MS

    def _take(self, step: PauseStep, members: ConnectedCodes, leading: LeaderView) -> None:
        if step is not self._last_step:
            log.info("the leader will %s", step.value)
            if step is PauseStep.RESUME and members.new and not self._clock.remaining_ms:
                log.warning(PAUSE_TIMED_OUT)
        self._last_step = step
        self._last_step_at = self.node.ticks.now
        match step:
            case PauseStep.PAUSE:
                self.propose([timeouts_frame([self._terms.pausing_timeout()])])
            case PauseStep.RESUME:
                if self.propose([timeouts_frame([self._terms.resuming_timeout()])]):
                    self._resumed_in = leading
            case PauseStep.BEGIN:
                self.propose([member_frame(self.notices.make(ends_pause=True))])
            case PauseStep.HAND_OVER:
                for voter in members.old_voters:
                    if self.node.hand_over(voter) is not None:
                        break


def _has_applied_all(leading: LeaderView, applied_slot: Slot) -> bool:
    """Whether a leader has applied everything that it has queued or proposed."""
    return leading.dequeued_count == leading.queued_count and applied_slot >= leading.next_slot - 1
