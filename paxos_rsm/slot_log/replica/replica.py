"""The replica of one server: protocol, sessions and state machine, as one synchronous step.

This module never waits, reads no clock and does no I/O. Inputs are method calls. After each turn the driver
(``driver/loop.py``) takes the :class:`Effects`, performs them, and reports when writes are durable. In order::

    inputs (messages, ticks, frames, reads, durable)  ->  turn()  ->  Effects  ->  apply(effects)

Messages and writes are handed over before ``apply`` runs the state machine, so that the peers and the disk work at the
same time. Messages that must not leave before their writes are durable wait in the durability barrier.
"""

from collections.abc import Callable, Sequence
from dataclasses import field

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.machines.base import Caller
from paxos_rsm.machines.frames import Executed
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.machines.upgrade import RUNNING_PHASES
from paxos_rsm.paxos.congestion import CONGESTED_TIMEOUTS
from paxos_rsm.paxos.membership import Base
from paxos_rsm.paxos.messages import (
    Accept,
    Accepted,
    Envelope,
    FetchSnapshot,
    Forward,
    Heartbeat,
    HeartbeatReply,
    MarkDigest,
    Message,
    Prepared,
    Promise,
    ReadReply,
    ReadRequest,
    ResultRecords,
    SnapshotChunk,
    StateDigest,
    Stopping,
    TimerReply,
    TimerRequest,
)
from paxos_rsm.paxos.node import HELD_UP_TIMEOUTS_MAX, Node
from paxos_rsm.paxos.ready import Write
from paxos_rsm.paxos.types import Batch, Entry, NodeId, Route, Slot, split_frames
from paxos_rsm.slot_log.datadir.results_file import ResultsFile
from paxos_rsm.slot_log.replica.checks.comparison import EQUAL, Comparison, Difference, StateVerdict
from paxos_rsm.slot_log.replica.checks.forked_logs import LogSamples
from paxos_rsm.slot_log.replica.checks.padding import Padding
from paxos_rsm.slot_log.replica.checks.repair import Repair
from paxos_rsm.slot_log.replica.checks.state_check import StateCheck
from paxos_rsm.slot_log.replica.durability import DurabilityBarrier
from paxos_rsm.slot_log.replica.frames.expiry import Backlog, Expiry
from paxos_rsm.slot_log.replica.frames.local_sessions import Attachment, LocalSessions, SessionSink
from paxos_rsm.slot_log.replica.frames.router import FrameRouter, LineState
from paxos_rsm.slot_log.replica.members.member_requests import MemberRequests
from paxos_rsm.slot_log.replica.pending_reads import PendingReads
from paxos_rsm.slot_log.replica.policy import Policy, ReplicaParts
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from paxos_rsm.slot_log.replica.snapshots.snapshot_policy import SnapshotPolicy
from paxos_rsm.slot_log.replica.snapshots.transfer import SnapshotTask, Transfer
from paxos_rsm.slot_log.replica.surroundings import Peers
from paxos_rsm.slot_log.replica.timing.notices import Notices, has_new_form
from paxos_rsm.slot_log.replica.timing.rearming import Rearming
from paxos_rsm.slot_log.replica.timing.timer_requests import TimerRequests
from paxos_rsm.slot_log.replica.timing.timers import Timers
from paxos_rsm.util.structs import mutable


@mutable
class Effects:
    """The work of a turn: give ``writes`` to the log as ``batch`` (0: none), send ``messages``, then apply."""

    batch: int = 0
    writes: list[Write] = field(default_factory=list)
    sync: bool = False
    messages: list[Envelope] = field(default_factory=list)
    decided: list[tuple[Slot, Entry]] = field(default_factory=list)
    snapshot_tasks: list[SnapshotTask] = field(default_factory=list)
    """Work on snapshot files, in order, after all tasks of earlier turns."""


_OFTEN_QUIET = frozenset([Accepted, Heartbeat, HeartbeatReply, MarkDigest, ReadReply, ReadRequest])
"""Messages that often need no turn, or only an answer."""

LOST_COMPARISONS = 20
"""Comparisons to wait for a member with the right state, before the state of any member is accepted."""
TICKS_AT_ONCE_MAX = 6
"""Maximum ticks that pass in one step, because nothing was due or because the event loop was busy."""
SLOW_DISK_SHARE = 4
"""A disk is slow if votes wait for it for more than this fraction of an election timeout."""
LATE_FRAME_TIMEOUTS = 240
"""Election timeouts for which a client is asked to wait for a frame while the cluster makes progress."""


class Replica:
    """Combines the Paxos node, the sessions and the state machine into the synchronous core of a server.

    It does no I/O, so a server and the simulator run the same logic. Invariants:

    - A promise or vote is sent, or counted as this server's own, only after :meth:`durable` has covered it (rule 4).
    - The state machine gets only decided entries, in slot order.
    - No linearizable read is served while the state is lost or being replaced.
    """

    def __init__(
        self,
        node: Node,
        machine: SessionMachine,
        settings: ReplicaSettings,
        peers: Peers,
        now: Callable[[], float],
        ask_turn: Callable[[], None],
        day_ms: Callable[[], int],
        policy_of: Callable[[ReplicaParts], Policy],
        open_results: Callable[[], ResultsFile],
        notices: Notices | None = None,
        states: StateCheck | None = None,
    ) -> None:
        """``now`` returns seconds, to measure latencies. ``ask_turn`` asks the driver to call :meth:`turn` soon.

        ``day_ms`` returns the time of day for the registrations of sessions.
        """
        self.node = node
        self.machine = machine
        self.settings = settings
        self.ticks = node.ticks
        self._peers = peers
        self.notices = notices
        """None if the state machine needs no notices."""

        # Requests of clients and operators.
        self.local = LocalSessions(settings, node.ticks, now, ask_turn, machine.kept_results, day_ms)
        self._expiry = Expiry(node.ticks, settings.tick_ms)
        self._backlog = Backlog(node)
        self.reads = PendingReads(node, self._on_caught_up)
        self.member_requests = MemberRequests(node, settings.resend_ticks)

        # The timers of the state machine.
        self.timers = Timers(
            node.ticks,
            settings.tick_ms,
            None if notices is None else notices.time_ms,
            list if notices is None else notices.with_seed,
        )
        self.rearming = Rearming(node, machine, self.timers)
        self.timer_requests = TimerRequests(node, machine, self.timers, self.rearming, self.reads, self._send)

        # Snapshots.
        self.transfer = Transfer(
            node.ticks,
            settings.snapshot_rate_bytes_per_s * settings.tick_ms // 1000,
            settings.resend_ticks,
            settings.snapshot_part_bytes,
            node.hears,
            node.round_trip_ticks,
        )
        self.snapshot_policy = SnapshotPolicy(node, machine, self.transfer, settings.snapshot_log_bytes, now)

        # Checks that the members agree.
        self.comparison = Comparison(node.me, is_raw=settings.is_raw)
        self.states = states
        """None unless whole states are compared."""
        self._padding = Padding(node, settings)
        self.log_samples = LogSamples(node)
        self.differences: list[Difference] = []
        """Results of comparisons for the driver to report. The driver removes them."""
        self.repair = Repair(node, self.transfer, settings.tick_ms)
        """Acts only for a service or a raw state machine. A wrong store must not be used at all, so it is rebuilt."""
        self._rebuild_from: tuple[NodeId, ...] = ()
        """If the store of this server is wrong: the members with the right one, whose snapshot will replace it."""
        self._rebuilder_seen_at = 0

        # The way of frames into the log.
        self.policy = policy_of(
            ReplicaParts(
                node=node,
                machine=machine,
                settings=settings,
                peers=peers,
                notices=notices,
                states=states,
                snapshots=self.snapshot_policy,
                transfer=self.transfer,
                reads=self.reads,
                day_ms=day_ms,
                ask_turn=ask_turn,
                forget_sent=lambda: self._router.forget_sent(),
                on_dropped=self._expiry.dropped,
                open_results=open_results,
            )
        )
        self._router: FrameRouter = FrameRouter(self.local, self.reads, self.policy, notices, peers)

        # The output of turns.
        self.barrier = DurabilityBarrier(node.promised)
        self._disk_slow_until = 0
        """The tick until which this server tells the others that its disk is slow."""
        self.released: list[Envelope] = []
        """Messages that may be sent now: see :meth:`take_released`."""
        self._term = node.promised, False
        """The promise after the last turn, and whether its ballot had a leader."""
        self._wants_turn = False
        self.slot_watchers: list[Callable[[Slot], None]] = []
        """Called after each applied slot, before the next one changes the state."""

    # ---- inputs ----------------------------------------------------------------------------------------------

    def receive(self, sender: NodeId, messages: Sequence[Message]) -> bool:
        """Handles messages from a peer. Returns whether they need a turn.

        If not, their answers are in :meth:`take_released` and ``reads.granted``.
        """
        needs_turn = False
        if not messages:  # a piece of a large message has arrived
            self.node.peer_sending(sender)
        for message in messages:
            needs_turn |= type(message) not in _OFTEN_QUIET
            match message:
                case Forward():
                    self._router.forwarded(sender, message)
                case FetchSnapshot():
                    self.transfer.asked(sender, message)
                case SnapshotChunk():
                    self.transfer.chunk(sender, message)
                case StateDigest():
                    self.comparison.heard(sender, message)
                case MarkDigest():
                    if self.states is not None:
                        self.states.heard(sender, message)
                case Prepared() | Stopping() | ResultRecords():
                    self.policy.receive(sender, message)
                case TimerRequest():
                    self.timer_requests.asked(sender, message)
                case TimerReply():
                    self.timer_requests.answered(message)
                case _:
                    self.node.step(sender, message)
        if needs_turn or self.node.needs_turn:
            return True
        answers = self.node.answers()
        if answers is not None:
            self.released += answers.messages
            self.reads.grant(answers.reads)
        return False

    def durable(self, batch: int) -> bool:
        """Releases the messages that waited for the write ``batch`` to be durable. Returns whether a turn is needed.

        This server's own votes go straight to its node. Messages for peers go to :meth:`take_released`.
        """
        me, needs_turn = self.node.me, False
        for envelope in self.barrier.release(batch):
            if envelope.to == me:
                needs_turn |= self.receive(me, (envelope.message,))
            else:
                self.released.append(envelope)
        return needs_turn

    def take_released(self) -> list[Envelope]:
        """Removes and returns the messages that may be sent now. The next turn sends any that are not taken."""
        released, self.released = self.released, []
        return released

    def peer_up(self, node: NodeId) -> None:
        """Handles a new connection to a peer. Earlier messages to it may be lost, so they are sent again."""
        self.node.peer_up(node)
        self.comparison.peer_up(node)
        leader = self.node.leader
        if leader is not None and leader[0] == node:
            self.local.resend_all(is_lagging=self.node.is_lagging)

    def peer_down(self, node: NodeId) -> None:
        """Handles a lost connection to a peer. Frames that were sent through that peer will be sent again."""
        self.node.peer_down(node)
        self.transfer.lost(node)
        self._router.peer_down(node)
        self.policy.note_peer_down(node)

    def tick(self, ticks: int = 1, log_waits: bool = False, *, snapshots_fail: bool = False) -> None:
        """Advances the clock by ``ticks``, and does the periodic work of all parts, such as retries and expiry."""
        node = self.node

        # 1. The protocol may elect a leader, which the later steps must see.
        node.pass_ticks(ticks)
        self._watch_disk(log_waits)
        node.tick(ticks)
        self.transfer.tick()
        self.member_requests.tick()

        # 2. The members compare their states.
        is_time_to_compare = self.ticks.now % self.settings.compare_ticks < ticks
        if is_time_to_compare:
            self._compare()
        if self.states is not None and self.policy.phase in RUNNING_PHASES:
            self.released += self.states.tick(self.comparison.standing)
        if self.settings.is_raw:
            self._repair(judges=is_time_to_compare)

        # 3. Sessions look for lost frames. Those in this leader's own queue are not lost, unless the route changes.
        # An answer takes two round trips: to the leader, and from there to a quorum.
        resend_ticks = self.settings.resend_ticks + 2 * node.farthest_ticks
        route = node.route
        is_queued_here = node.leadership is not None and route == self._router.sent_by
        self.local.tick(resend_ticks, is_queued_here)

        # 4. The state machine has no clock, so everything that is due reaches it through the log.
        frames = self._expiry_frames()
        if not node.waits_for_state:  # the machine must not be used then, so timers only run longer
            frames += self._timer_frames(route, checks_form=is_time_to_compare)
        frames += self._padding.tick(self.machine.applied_slot)
        if frames:
            self.policy.propose(frames)
        self._wants_turn |= self.policy.tick(ticks, snapshots_fail=snapshots_fail)

        # 5. Requests without an answer are retried.
        self.timer_requests.tick(resend_ticks)
        self.reads.tick(ticks, resend_ticks, has_leader=route is not None)
        self._wants_turn |= node.has_output or bool(frames or self.released)

    def _expiry_frames(self) -> list[bytes]:
        """Returns the frames with which a leader ends the sessions of silent clients."""
        leads = self.node.leadership is not None
        lag_ticks = self._backlog.lag_ticks(self.machine.applied_slot)
        return self._expiry.tick(leads, self.machine, lag_ticks, self.local, self.policy.deferred_sessions())

    def _timer_frames(self, route: Route | None, *, checks_form: bool) -> list[bytes]:
        """Returns the frames with a leader's timeouts, and with its checkpoint of the ages of leases."""
        leading = self.node.leadership
        has_recovered = leading is not None and self.machine.applied_slot >= leading.recovery_end
        timeouts = self.timers.tick(route.ballot if route else None, has_recovered, self.machine)
        if timeouts and not self.policy.may_time_out():
            timeouts = []
        checkpoints = self.timers.take_checkpoint(self.machine)
        if has_recovered and checks_form and self.notices is not None and has_new_form(self.notices.make()):
            # The new form of the user's class must begin even if no command arrives.
            self.propose_time()
            self._padding.changed(self.machine.applied_slot + 1)
        if timeouts and leading is not None:
            self._padding.changed(leading.next_slot)
        return timeouts + checkpoints

    def _watch_disk(self, log_waits: bool) -> None:
        """Tells the election whether the disk is slow or stuck, and resigns the leadership if it is stuck.

        The measure is how long votes wait for the disk. After a long wait, the disk counts as slow for twice that time.
        """
        waited = self.ticks.now - self.barrier.deferred[0].since_tick if self.barrier.deferred else 0
        if waited > self.node.settings.election_ticks // SLOW_DISK_SHARE:
            self._disk_slow_until = max(self._disk_slow_until, self.ticks.now + 2 * waited)
        is_stuck = log_waits or waited > self.settings.stall_ticks
        self.node.note_disk(is_slow=self.ticks.now < self._disk_slow_until, is_stuck=is_stuck)
        if waited > self.settings.stall_ticks:
            # If the others can decide without this disk, the queue for it grows, and another server should lead. Slow
            # members can do that, too. So the leader also resigns if its disk does not answer at all.
            hangs = waited > HELD_UP_TIMEOUTS_MAX * self.node.settings.election_ticks
            self.node.resign(unless_held_up=not hangs)

    def attach(
        self, sink: SessionSink, session: int = 0, timeout_ms: int = 0, caller: Caller | None = None
    ) -> Attachment:
        """Attaches a session, or registers one if ``session`` is 0. See ``ReplicaHandle.attach``."""
        if session == 0:
            return self.local.register(sink, self.node.draw_nonce(), timeout_ms, caller)
        handle = self.local.resume(sink, session)
        # The registration may not have been applied here yet. The answer needs a state as new as this call.
        self.reads.add(lambda applied: self.local.finish_resume(handle, applied, self.machine))
        return handle

    def propose_time(self) -> None:
        """Requests a turn that proposes a notice with the current time. The proposal may be lost."""
        self._router.is_notice_due = self._wants_turn = True

    def _send(self, envelope: Envelope) -> None:
        """Queues a message, and requests a turn that sends it."""
        self.released.append(envelope)
        self._wants_turn = True

    # ---- the turn --------------------------------------------------------------------------------------------

    def turn(self, clock_us: int | None = None) -> Effects:
        """Processes all inputs since the last turn, and returns what the driver must write, send and apply.

        ``clock_us`` is the time for read leases. Read it after those inputs, from a clock that never pauses.
        """
        node, policy, barrier = self.node, self.policy, self.barrier
        self._wants_turn = False
        if self.snapshot_policy.compact_to:
            self.snapshot_policy.compact()

        # 1. The node gets the frames and reads that have arrived.
        policy.follow_leadership()
        self.rearming.turn()
        self._router.turn()
        policy.release_frames()
        if self.reads.queued:
            self.reads.request_index()

        # 2. The protocol runs. A leader assigns slots to the frames in its queue.
        ready = node.ready(clock_us)
        promised, route = node.promised, node.route
        if (term := (promised, route is not None and route.ballot == promised)) != self._term:
            self._term = term
            self._peers.discard((Accept, Promise))  # their phase is over, and they would delay the next one
        policy.note_proposed()

        # 3. The parts of the replica get the protocol's answers.
        if ready.dropped_frames:
            self._expiry.dropped(ready.dropped_frames)
        if ready.change_replies:
            self.member_requests.answered(ready.change_replies)
        if self.member_requests.waiting:
            self.member_requests.decided()
        if ready.fetch_snapshot is not None:
            self._fetch_snapshot(*ready.fetch_snapshot)

        # 4. The driver gets the rest. Promises and votes wait in the barrier until their writes are durable (rule 4).
        effects = Effects(0, ready.writes, False, ready.messages, ready.decided, [])
        if self.transfer.has_output:
            messages, effects.snapshot_tasks = self.transfer.take()
            effects.messages += messages
        if ready.writes or ready.with_watermarks:
            effects.sync = barrier.add_batch(ready, node.promised)
            effects.batch = barrier.last_batch
        if ready.messages_after_writes and barrier.defer(ready.messages_after_writes, self.ticks.now):
            # The writes are durable already. Own votes among these messages are for the next turn.
            self.durable(barrier.durable_batch)
            self._wants_turn = True
        if self.released:
            effects.messages += self.take_released()
        if ready.reads:
            self.reads.grant(ready.reads)
        return effects

    def apply(self, effects: Effects) -> None:
        """Feeds the state machine, and passes the results to local sessions and reads."""
        applied = self.local.applied
        for slot, entry in effects.decided:
            try:
                frames = split_frames(entry.data) if type(entry) is Batch else ()
            except ValueError as error:
                raise InvariantViolation(
                    f"slot {slot} holds a batch that cannot be split into frames: {error}. This is a bug in paxos_rsm, "
                    "or another program sends to its peer port"
                ) from error
            outcomes = self.machine.apply_slot(slot, frames)
            if self.settings.is_raw and not self.policy.admit_results(slot, entry, outcomes):
                return  # a user's code gets one slot at a time
            for outcome in outcomes:
                applied(outcome)
                if type(outcome) is Executed and outcome.results:
                    self._padding.changed(slot)
                    self.snapshot_policy.has_executed = True
                else:
                    self.policy.note_applied(slot, outcome)
            self.snapshot_policy.applied(entry)
            if self.states is not None:
                self.states.applied(slot, frames)
            for watcher in self.slot_watchers:
                watcher(slot)
        if self.reads.granted and not self.node.waits_for_state:
            self.reads.serve(self.machine.applied_slot, must_jump=self.machine.must_jump)

    def _on_caught_up(self) -> None:
        """Runs at the first successful linearizable read. Samples the log, and sends the frames that waited for it."""
        self.policy.note_caught_up()
        self.log_samples.keep()  # a fork after a restore begins shortly before the applied slot
        if self._router.catches_up_first:
            self._router.forget_sent()
            self._wants_turn = True

    # ---- snapshots -------------------------------------------------------------------------------------------

    def _fetch_snapshot(self, peer: NodeId, at_least: Slot) -> None:
        """Requests a snapshot from ``peer``, or from another member if the last fetch from that one has failed."""
        if self.repair.is_copying:
            return  # it chooses its own source
        if self._rebuild_from:
            self._fetch_state(fallback=peer)
            return
        chosen = self.policy.snapshot_to_fetch(peer, at_least)
        if chosen is None:
            return
        peer, at_least = chosen
        if peer == self.transfer.failed_peer:
            watermarks = self.node.peer_watermarks
            others = sorted(filter(self.policy.may_copy_from, self.node.reachable - {self.node.me, peer}))
            if candidates := [node for node in others if watermarks[node] >= at_least]:
                peer = candidates[self.transfer.begun % len(candidates)]
        # A server without state keeps asking for any snapshot, so it could begin and abandon the same one forever.
        if not self.node.waits_for_state:
            self.transfer.abandon_older(peer, at_least)
        self.transfer.want(peer, at_least)

    def installed(self, base: Base, size: int) -> None:
        """Continues the log from a durable snapshot that the state machine has just restored."""
        if self.machine.applied_slot != base.slot:
            raise InvariantViolation(
                f"a snapshot of slot {base.slot} left the state machine at slot {self.machine.applied_slot} (rule 7)"
            )
        self.node.install(base)
        self.policy.note_installed()
        self.log_samples.keep()  # forgets the entries that the snapshot has replaced
        self.snapshot_policy.restored(base.slot, size)
        if self.states is not None:
            self.states.loaded(size)
        if self.repair.is_copying:
            self.repair.copied(size)
            self.comparison.rebuilt()
        if self._rebuild_from:
            self._rebuild_from = ()
            self.comparison.rebuilt()
        self.transfer.finished()

    def answer_from_snapshot(self) -> None:
        """Answers the waiting sessions and reads from a newly installed snapshot. Call it after :meth:`installed`."""
        self.local.restored(self.machine.applied_slot)
        self.reads.serve(self.machine.applied_slot, must_jump=self.machine.must_jump)

    # ---- states that differ ----------------------------------------------------------------------------------

    def _compare(self) -> None:
        """Exchanges and compares state digests. If this server's store is in the minority, starts to replace it."""
        configuration = self.node.configuration
        if configuration is None or self.node.waits_for_state or self.transfer.fetching:
            return
        self.comparison.observe(self.machine.digests())
        self.released += self.comparison.messages(sorted(configuration.everybody - {self.node.me}))
        result = self.comparison.judge(configuration.nodes)
        if result is None:
            return
        self.differences.append(result)
        if result.verdict is StateVerdict.MINORITY and not self.settings.is_raw:
            self._rebuild_from, self._rebuilder_seen_at = result.others, self.ticks.now
            self.node.wait_for_state(True)
            self.transfer.drop()
            self.snapshot_policy.lost(newest=0)
            self._fetch_state()

    def _repair(self, *, judges: bool) -> None:
        if judges and not self.node.waits_for_state:
            self._judge_differences()
        self.repair.tick()
        if self.repair.is_copying:
            self.reads.fail_all()  # which sends the callers elsewhere

    def _judge_differences(self) -> None:
        """Tells the repair about the certain differences: in results, in declared values, and before a migration."""
        sources = self.policy.difference_of_sources
        if sources != EQUAL:
            self.repair.judge([sources], may_recur=False)  # the code that has caused it is gone
        elif self.states is None:
            self.repair.judge([self.comparison.standing])
        else:
            self.repair.judge([self.comparison.standing, self.states.values])

    @property
    def divergent(self) -> frozenset[NodeId]:
        """The members whose running digest is not a majority's, and this one while it refuses calls in a stand-by."""
        if self.repair.stand_by_s and self.repair.refuses_calls:
            return self.comparison.divergent | {self.node.me}
        return self.comparison.divergent

    def _fetch_state(self, fallback: NodeId | None = None) -> None:
        """Requests a snapshot to replace this server's diverged state, from a member of the agreeing majority.

        Asks ``fallback`` instead if no such member has been reachable for ``LOST_COMPARISONS`` comparisons.
        """
        candidates = [node for node in self._rebuild_from if node in self.node.reachable]
        timeout_ticks = LOST_COMPARISONS * self.settings.compare_ticks
        if candidates:
            self._rebuilder_seen_at = self.ticks.now
            self.transfer.want(candidates[self.transfer.begun % len(candidates)], self.machine.applied_slot)
        elif fallback is not None and self.ticks.now - self._rebuilder_seen_at > timeout_ticks:
            self.transfer.want(fallback, self.machine.applied_slot)

    # ---- for the driver --------------------------------------------------------------------------------------

    def frame_wait_s_max(self, applied_before: Slot) -> float:
        """Returns how many seconds a client should wait here for a late frame before it tries another server.

        Returns 0 if this server lags or cannot reach the leader. Also returns 0 if the applied slot is still
        ``applied_before``, unless congestion or slow disks explain that.
        """
        node, route, links = self.node, self.node.route, self.node.links
        if route is None or route.next_hop not in links or node.is_lagging:
            return 0.0
        is_transferring = not links.isdisjoint(node.congested_peers)
        if self.machine.applied_slot == applied_before and not (is_transferring or node.is_held_up):
            return 0.0
        # If no local frame completes while bulk data is queued, this server's link may be the bottleneck. Another
        # server could then be faster, so the client waits less.
        is_idle = self.ticks.now - self.local.executed_at > CONGESTED_TIMEOUTS * node.settings.election_ticks
        may_be_own_link = is_idle and self._peers.has_bulk_for(route.next_hop)
        timeouts = CONGESTED_TIMEOUTS if may_be_own_link else LATE_FRAME_TIMEOUTS
        return timeouts * node.settings.election_ticks * self.settings.tick_ms / 1000

    @property
    def needs_turn(self) -> bool:
        """Whether work is left that the driver should run another :meth:`turn` for, even without new input."""
        return (
            self._wants_turn
            or self.transfer.has_output
            or self.rearming.needs_turn
            or (bool(self.local.outgoing) and self._router.state is LineState.MOVING)
            or self.snapshot_policy.compact_to > 0
            or self.policy.needs_turn
        )

    @property
    def idle_ticks(self) -> int:
        """Number of ticks that may pass in one step if there is no input: see ``Node.idle_ticks``."""
        is_busy = (
            self.barrier.deferred
            or self.reads.requested
            or self.reads.queued
            or self.timer_requests.waiting
            or self.transfer.fetching
            or self.transfer.sending
            or self._padding.is_due(self.machine.applied_slot)
        )
        return 1 if is_busy else min(self.node.idle_ticks, TICKS_AT_ONCE_MAX)
