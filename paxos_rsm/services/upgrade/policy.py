"""Carries out the upgrade of a service in a replica. ``machines/upgrade.py`` has its phases and rules.

::

    preparations   compares the states with which the members would begin new terms
    departures     keeps stopping members until the log is safe for any code
    blockage       finds the snapshot for a member that cannot take its next slot
    pause_clock    limits a pause
    obstacles      tells the operator what the upgrade waits for
    stalls         keeps a stalled log from expiring timeouts
"""

import logging
from collections.abc import Callable, Sequence

from paxos_rsm.machines.frames import FrameOutcome
from paxos_rsm.machines.pausing import LoggedTerms
from paxos_rsm.machines.upgrade import MemberCode, Members, PauseStep, ServicePhase, next_step
from paxos_rsm.machines.user_code.programs import MARK
from paxos_rsm.paxos.leading import LeaderView
from paxos_rsm.paxos.messages import Envelope, Prepared, ResultRecords, Stopping
from paxos_rsm.paxos.types import Batch, NodeId, Slot
from paxos_rsm.services.upgrade.blockage import Blockage, refuse_if_alone
from paxos_rsm.services.upgrade.departures import Departures
from paxos_rsm.services.upgrade.obstacles import SOURCES_DIFFER, Obstacles, running_tasks, why_new
from paxos_rsm.services.upgrade.pause_clock import PauseClock
from paxos_rsm.services.upgrade.preparations import Preparations
from paxos_rsm.services.upgrade.stalls import Stalls
from paxos_rsm.slot_log.codec.frames import frames_in, timeouts_frame
from paxos_rsm.slot_log.replica.checks.comparison import EQUAL, Difference
from paxos_rsm.slot_log.replica.policy import Obstacle, ReplicaParts
from paxos_rsm.slot_log.replica.raw_policy import RawPolicy
from paxos_rsm.slot_log.replica.timing.notices import Notices, has_new_form, member_frame

log = logging.getLogger(__name__)

REPEAT_MS = 250
"""Milliseconds after which the leader repeats a step that has had no effect."""
CONVERTING_SILENCE_MS = 10_000
"""Silence after which a busy new member counts as gone. It sends no keepalives while a library parses its dump."""
OBSTACLE_MS = 1_000
"""Milliseconds for which an obstacle must last before it is logged."""
PAUSE_TIMED_OUT = (
    "no further member was upgraded within --pause-timeout-ms, so the service resumes with the earlier code, and the "
    "upgraded members do not serve. Upgrade the next member, or go back (docs/services/change.md)"
)


class ServicePolicy(RawPolicy):
    """The rules for a gRPC service, in addition to those for any user's code.

    Invariants:

    - This member takes no slot that would block it.
    - While it awaits a pause, it puts no command or notice into the log.
    - It ends a pause by new terms only as the leader, and never behind an entry that could block it. No code could
      execute such a log, because the earlier code stops at the new terms.
    - It does so only once every member has a durable state from which it could begin them.
    - The phase follows from the applied log, the blockage and the replay check. Nothing else remembers it.
    """

    def __init__(self, parts: ReplicaParts, notices: Notices, terms: LoggedTerms) -> None:
        node, peers, settings = parts.node, parts.peers, parts.settings
        super().__init__(parts)
        self.notices = notices
        self._terms = terms
        self._code = notices.code
        self._peers = peers
        self._transfer = parts.transfer
        self._reads = parts.reads
        self._settings = settings
        self._clock = PauseClock(settings.pause_timeout_ms)
        self._preparations = Preparations(node.me, terms)
        self._departures = Departures(node, peers)
        self._stalls = Stalls(node, notices)
        self._blockage: Blockage | None = None
        self._converting: dict[NodeId, MemberCode] = {}
        """The new peers that are too busy to keep their connections."""
        self._new_peers: dict[NodeId, MemberCode] = {}
        """The peers that were new at the last tick."""
        self._snapshots_fail = False
        self._is_upgrade_pause = False
        """Whether this member has seen all members connected, and a new one, in this pause or just before it."""
        self._has_news = False
        """Whether the leader may have to act before its next tick."""
        self._last_step: PauseStep | None = None
        self._last_step_at = 0
        self._unpaused_in: LeaderView | None = None
        """The leadership in which this member has proposed the end of a pause that may not be applied yet."""
        self._obstacle: Obstacle | None = None
        self._obstacle_since: int | None = None
        """The tick at which that obstacle arose. None once it is logged."""
        self._holds_frames = False
        self._busy_checks: dict[str, Callable[[], bool]] = {}
        """By the name of a task."""
        self._wants_pause = False

    @property
    def phase(self) -> ServicePhase:
        if self._blockage is not None or self.has_other_results:
            return ServicePhase.BLOCKED
        return self._terms.standing.phase

    @property
    def defers_frames(self) -> bool:
        """During a pause, frames are harmless, and sessions need them to stay alive."""
        phase = self.phase
        if (
            phase is ServicePhase.STARTING
        ):  # it cannot be paused, so nothing may remain undecided after a stop
            members = self._members()
            return members is not None and self.node.leadership is not None and members.stop_ends_service
        return phase is ServicePhase.AWAITING_PAUSE or phase is ServicePhase.BLOCKED

    @property
    def pause_remaining_ms(self) -> int:
        members = self._members()
        if members is None or not self._terms.is_paused:
            return 0
        is_deadlocked = members.new_ones_disagree and not members.old_voters
        return 0 if is_deadlocked else self._clock.remaining_ms

    @property
    def wants_pause(self) -> bool:
        return self._wants_pause

    @property
    def has_new_peers(self) -> bool:
        members = self._members()
        return members is not None and any(node != self.node.me for node in members.new)

    def delay_pauses_while(self, task: str, is_busy: Callable[[], bool]) -> None:
        self._busy_checks[task] = is_busy

    def _members(self) -> Members | None:
        """Returns None before the cluster has formed."""
        node, configuration = self.node, self.node.configuration
        if configuration is None:
            return None
        codes = {node.me: self._code, **self._converting, **self._peers.other_codes()}
        stopping = self._departures.stopping & codes.keys()
        quorum = configuration.quorum.phase2
        if node.route is not None and node.route.leader in stopping:
            quorum = max(quorum, configuration.quorum.phase1)
        return Members(
            codes, configuration.everybody, configuration.nodes, stopping, quorum, self._terms.name
        )

    # ---- the log and the state -----------------------------------------------------------------------------

    def note_started(self, *, from_backup: bool) -> None:
        super().note_started(from_backup=from_backup)
        self._preparations.changed_in = self.node.released_through
        refuse_if_alone(self.node, self._terms, self._code)
        if self._terms.are_too_old:
            log.info("this code needs a pause: it %s", why_new(self._code, self._terms.name))

    def admit_next_slot(self) -> bool:
        node, terms = self.node, self._terms
        slot = node.released_through + 1
        entry = node.entry_at(slot)
        is_serving = terms.standing.phase is ServicePhase.SERVING
        if is_serving and not (type(entry) is Batch and MARK in entry.data):
            self._preparations.changed_in = slot
            return True  # only terms with a program could block it
        standing = terms.predict(frames_in(entry), self._code)
        if standing.phase is ServicePhase.BLOCKED:
            self._blockage = Blockage(
                node, terms, self._code, standing.terms, self._settings.snapshot_log_bytes
            )
            node.wait_for_state(True)
            return False
        if not terms.are_too_old or standing.terms != terms.name:
            self._preparations.changed_in = slot
        return True

    def note_applied(self, slot: Slot, outcome: FrameOutcome) -> None:
        super().note_applied(slot, outcome)
        if self._departures.stopping or self._terms.is_paused:
            self._has_news = True

    def snapshot_to_fetch(self, peer: NodeId, at_least: Slot) -> tuple[NodeId, Slot] | None:
        if self.has_other_results:
            return super().snapshot_to_fetch(peer, at_least)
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
        super().note_installed()
        self._preparations.changed_in = self.node.released_through

    # ---- the other members ---------------------------------------------------------------------------------

    def receive(self, sender: NodeId, message: Prepared | Stopping | ResultRecords) -> None:
        if isinstance(message, ResultRecords):
            super().receive(sender, message)
        elif isinstance(message, Prepared):
            self._preparations.note(sender, message)
        else:
            self._departures.receive(sender, message)
        self._has_news = True

    def note_peer_down(self, peer: NodeId) -> None:
        super().note_peer_down(peer)
        self._preparations.forget(peer)
        self._departures.forget(peer)

    def ask_to_leave(self, on_granted: Callable[[], None]) -> None:
        members = self._members()
        if members is None:
            on_granted()
            return
        self._departures.begin(on_granted)
        self._departures.ask(members)
        self._has_news = True

    def tick(self, ticks: int, *, snapshots_fail: bool) -> bool:
        """Raises MachineFailed if no member can execute the log."""
        self._snapshots_fail = snapshots_fail
        self._stalls.tick(is_serving=self.phase is ServicePhase.SERVING)
        super().tick(ticks, snapshots_fail=snapshots_fail)
        self._find_converting_peers()
        members = self._members()
        if members is None:
            return False
        self._new_peers = {node: members.codes[node] for node in members.new if node != self.node.me}
        self._departures.ask(members)

        if self._blockage is not None:
            self._reads.fail_all()  # which sends the callers elsewhere
            self._blockage.watch_for_leader(ticks, members, is_fetching=self._transfer.fetching)
        if self._terms.is_paused and not self._converting:
            self._clock.add(ticks * self._settings.tick_ms)
        self._clock.note_members(members)
        if members.new and members.all_are_connected:
            self._is_upgrade_pause = True
        elif not members.new or not self._terms.is_paused:
            self._is_upgrade_pause = False
        if self.phase is ServicePhase.PREPARED and not self.node.waits_for_state:
            self._report_preparation(members)
        self._log_obstacle(members)
        return self._lead(members)

    def _find_converting_peers(self) -> None:
        """A member that converts the state answers no pings, and loses its connections. The pause must wait for it."""
        ticks = CONVERTING_SILENCE_MS // self._settings.tick_ms
        was_busy = self.node.was_peer_busy
        self._converting = {peer: code for peer, code in self._new_peers.items() if was_busy(peer, ticks)}

    def _report_preparation(self, members: Members) -> None:
        report = self._preparations.own_report(self.node.released_through)
        self._peers.send([Envelope(node, report) for node in members.codes if node != self.node.me])

    # ---- the operator --------------------------------------------------------------------------------------

    @property
    def conversions_differ(self) -> bool:
        members = self._members()
        return members is not None and bool(self._unrepairable_conversions(members))

    @property
    def difference_of_sources(self) -> Difference:
        members = self._members()
        if members is None or self._blockage is not None:
            return EQUAL
        return self._preparations.difference_of_sources(members, self.node.released_through)

    def _unrepairable_conversions(self, members: Members) -> list[NodeId]:
        """Returns the peers that have made another state of the very same dump."""
        reports = self._differing_conversions(members)
        return [peer for peer, report in reports.items() if report.source == self._terms.conversion_source]

    def _differing_conversions(self, members: Members) -> dict[NodeId, Prepared]:
        if self._blockage is not None:
            return {}
        return self._preparations.differing(members, self.node.released_through)

    @property
    def obstacle(self) -> Obstacle | None:
        members, configuration = self._members(), self.node.configuration
        if self._blockage is not None:
            return self._blockage.describe()
        if self.has_other_results:
            return super().obstacle
        if members is None or configuration is None or not self._terms.version or self.node.route is None:
            return None
        obstacles = Obstacles(members, configuration)
        if disagreement := obstacles.disagreement():
            return disagreement
        if differing := self._unrepairable_conversions(members):
            return obstacles.conversions(self.node.me, differing)
        if not members.old_voters and self._differing_conversions(members):
            return SOURCES_DIFFER
        if not members.new:
            return None
        if self._terms.is_paused:
            return obstacles.waiting(self._preparations.missing(members, self.node.released_through))
        if not members.old_voters:
            return obstacles.waiting(unprepared=())
        if members.all_are_connected and self._may_pause:
            tasks = self._running_tasks() if self._wants_pause else []
            return running_tasks(tasks) if tasks else None  # the pause is about to begin
        return obstacles.no_pause(snapshots_fail=self._snapshots_fail)

    def _log_obstacle(self, members: Members) -> None:
        """Logs each one that lasts. A blocked member without a leader warns by itself."""
        if self.has_other_results:
            return
        is_upgrading = self.phase is not ServicePhase.SERVING or len(set(members.codes.values())) > 1
        obstacle = self.obstacle if is_upgrading and self.node.route is not None else None
        now = self.node.ticks.now
        if obstacle != self._obstacle:
            self._obstacle, self._obstacle_since = obstacle, now
        if obstacle is None or self._obstacle_since is None:
            return
        if (now - self._obstacle_since) * self._settings.tick_ms >= OBSTACLE_MS:
            self._obstacle_since = None
            log.warning("%s", obstacle)

    # ---- the leader ----------------------------------------------------------------------------------------

    @property
    def needs_turn(self) -> bool:
        return self._has_news or (self._holds_frames and not self._must_hold_frames())

    def propose(self, frames: Sequence[bytes]) -> int:
        self._stalls.note_frames(frames)
        return self.node.propose(frames)

    def intercept(self, forwarded: Sequence[bytes]) -> bool:
        self._stalls.note_frames(forwarded)
        return False

    def release_frames(self) -> None:
        self._stalls.end_if_over()
        holds = self._must_hold_frames()
        if holds or self._holds_frames:
            self._holds_frames = holds
            self.node.hold_frames(holds)

    def _must_hold_frames(self) -> bool:
        """Each slot may cost every member an undo. So after one, the leader proposes only one slot at a time."""
        return self._has_backlog_after_undo() or self._stalls.holds_frames

    def _has_backlog_after_undo(self) -> bool:
        """Whether the last slot that this leader has applied needed an undo, and it has proposed further ones."""
        node = self.node
        if not 0 < self._terms.undone_slot == node.released_through or node.waits_for_state:
            return False
        leading = node.leadership
        return leading is not None and leading.next_slot > node.released_through + 1

    def follow_leadership(self) -> None:
        """Acts on news at once, because callers or a stopping member wait for it."""
        if self._has_news:
            self._has_news = False
            members = self._members()
            if members is not None:
                self._lead(members)

    @property
    def _may_pause(self) -> bool:
        """New members need a snapshot, and only a command can repair a state that cannot be saved."""
        return self._clock.remaining_ms > 0 and not self._snapshots_fail

    def _lead(self, members: Members) -> bool:
        """Makes the log agree with the members, if this one leads and knows the log. Returns whether it took a step."""
        node, terms, leading = self.node, self._terms, self.node.leadership
        self._wants_pause = False
        if leading is None or node.waits_for_state or node.released_through < leading.recovery_end:
            return False
        has_applied_all = _has_applied_all(leading, node.released_through)
        if has_applied_all:
            self._unpaused_in = None
        stays_paused = terms.is_paused and self._unpaused_in is not leading

        # 1. Stopping members may leave if the others can go on, or if the log needs no particular code.
        is_settled = stays_paused if terms.version else has_applied_all
        if members.stopping and (is_settled or not members.stop_ends_service):
            self._departures.grant()

        # 2. A new leader first applies those of its proposals that could block it.
        if not terms.version or (terms.are_too_old and not stays_paused and not has_applied_all):
            return False
        if not (members.new or members.stopping or terms.is_paused):
            return False
        # The pause of a stop must not become that of an upgrade which cannot end, because a member is down.
        may_pause = self._may_pause and (members.all_are_connected or self._is_upgrade_pause)
        can_begin = stays_paused and self._can_begin(members)
        step = next_step(
            members, node.me, is_paused=terms.is_paused, may_pause=may_pause, can_begin=can_begin
        )

        # 3. The pause of an upgrade waits for running tasks, whose outcomes the restart would lose.
        self._wants_pause = step is PauseStep.PAUSE
        if self._wants_pause and not members.stop_ends_service and self._running_tasks():
            return False
        if step is None or not self._is_due(step):
            return False
        self._take(step, members, leading)
        return True

    def _running_tasks(self) -> list[str]:
        """New code cannot log their outcomes before the pause, so it does not wait for them."""
        if self.phase is not ServicePhase.SERVING:
            return []
        return [task for task, is_busy in self._busy_checks.items() if is_busy()]

    def _can_begin(self, members: Members) -> bool:
        if self._preparations.missing(members, self.node.released_through):
            return False
        if self._differing_conversions(members):
            return False
        return has_new_form(self.notices.make(ends_pause=True))

    def _is_due(self, step: PauseStep) -> bool:
        passed_ms = (self.node.ticks.now - self._last_step_at) * self._settings.tick_ms
        return step is not self._last_step or passed_ms >= REPEAT_MS

    def _take(self, step: PauseStep, members: Members, leading: LeaderView) -> None:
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
                self._unpaused_in = leading
                self.propose([timeouts_frame([self._terms.resuming_timeout()])])
            case PauseStep.BEGIN:
                self._unpaused_in = leading
                self.propose([member_frame(self.notices.make(ends_pause=True))])
            case PauseStep.HAND_OVER:
                for voter in members.old_voters:
                    if self.node.hand_over(voter) is not None:
                        break


def _has_applied_all(leading: LeaderView, applied_slot: Slot) -> bool:
    """Whether a leader has applied everything that it has queued or proposed."""
    return leading.dequeued_count == leading.queued_count and applied_slot >= leading.next_slot - 1
