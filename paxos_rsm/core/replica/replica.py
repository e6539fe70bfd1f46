"""The replica of one server: protocol, sessions and state machine, as one synchronous step.

This module never waits, reads no clock and does no I/O. Inputs are method calls. After each turn the driver
(``loop.py``) takes the :class:`Effects`, performs them, and reports when writes are durable. The order of a turn::

    inputs (messages, ticks, frames, reads, durable)  ->  turn()  ->  Effects  ->  apply(effects)

Messages and writes are handed over before ``apply`` runs the state machine, so that the peers and the disk work at the
same time. Messages that must not leave before their writes are durable wait in ``_unsent``.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import field

from paxos_rsm.core.codec.frames import timeouts_frame
from paxos_rsm.core.paxos.log import entry_bytes
from paxos_rsm.core.paxos.membership import Base
from paxos_rsm.core.paxos.messages import (
    Accepted,
    Envelope,
    FetchSnapshot,
    Forward,
    Heartbeat,
    HeartbeatReply,
    Message,
    ReadReply,
    ReadRequest,
    SnapshotChunk,
    StateDigest,
    TimerReply,
    TimerRequest,
)
from paxos_rsm.core.paxos.node import HELD_UP_TIMEOUTS_MAX, Node
from paxos_rsm.core.paxos.ready import ReadGranted, Write, WriteCompacted, WriteDecidedThrough
from paxos_rsm.core.paxos.types import Ballot, Batch, Entry, NodeId, Route, Slot, split_frames
from paxos_rsm.core.replica.comparison import Comparison, Difference, StateVerdict
from paxos_rsm.core.replica.expiry import Backlog, Expiry
from paxos_rsm.core.replica.forked_logs import LogForked, LogSamples
from paxos_rsm.core.replica.gate import Gate
from paxos_rsm.core.replica.local_sessions import Attachment, LocalSessions, SessionSink, expired_message
from paxos_rsm.core.replica.member_requests import MemberRequests
from paxos_rsm.core.replica.notices import Notices, for_leader
from paxos_rsm.core.replica.padding import Padding
from paxos_rsm.core.replica.replica_settings import ReplicaSettings
from paxos_rsm.core.replica.surroundings import Peers
from paxos_rsm.core.replica.timer_requests import TimerRequests
from paxos_rsm.core.replica.timers import COLLIDING_LEASES_LEVEL, Timers
from paxos_rsm.core.replica.transfer import SnapshotTask, Transfer
from paxos_rsm.errors import InvariantViolation, SessionExpired, Unavailable
from paxos_rsm.machines.base import Caller, NewForm
from paxos_rsm.machines.frames import Executed, Stale
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.machines.slices import Slices
from paxos_rsm.util.structs import mutable

ReadDone = Callable[[Slot | None], None]
"""Called with the applied slot that serves a read, or with None if there is no leader."""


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


_UNSYNCED = frozenset([WriteDecidedThrough, WriteCompacted])
"""Writes that need no sync, unless ``Ready.with_marks`` is set."""
_OFTEN_QUIET = frozenset([Accepted, Heartbeat, HeartbeatReply, ReadReply, ReadRequest])
"""Messages that often need no turn, or only an answer."""

STATE_SHARE = 4
"""The snapshot threshold is at least 1/STATE_SHARE of the last snapshot.

The log is in memory, so a larger threshold costs memory. A smaller one costs disk writes.
"""
TAIL_SHARE = 4
"""The log keeps 1/TAIL_SHARE of the snapshot threshold, for peers that are slightly behind."""
LOST_COMPARISONS = 20
"""Comparisons to wait for a member with the right state, before the state of any member is accepted."""
LATE_SHARE = 4
"""For peers that are further behind or fetch a snapshot, the log keeps up to LATE_SHARE times ``snapshot_log_bytes``.

With a large state, it keeps up to twice the snapshot threshold.
"""
TICKS_AT_ONCE_MAX = 6
"""Maximum ticks that pass in one step, because nothing was due or because the event loop was busy."""
SLOW_DISK_SHARE = 4
"""A disk is slow if votes wait for it for more than this fraction of an election timeout."""
COMPACT_SLOTS = 20_000
"""Maximum slots that one turn removes from the log. This takes some milliseconds."""


class Replica:
    """The synchronous core of a server."""

    def __init__(
        self,
        node: Node,
        machine: SessionMachine,
        settings: ReplicaSettings,
        peers: Peers,
        now: Callable[[], float],
        ask_turn: Callable[[], None],
        notices: Notices | None = None,
    ) -> None:
        self.node = node
        self.machine = machine
        self.settings = settings
        self.ticks = node.ticks
        self.local = LocalSessions(settings, node.ticks, now, ask_turn)
        self._expiry = Expiry(node.ticks, settings.tick_ms)
        self._backlog = Backlog(node.ticks, node.proposer)
        self.timers = Timers(
            node.ticks,
            settings.tick_ms,
            None if notices is None else notices.time_ms,
            lambda: peers.least_level() >= COLLIDING_LEASES_LEVEL,
        )
        self.timer_requests = TimerRequests(self, peers)
        self.member_requests = MemberRequests(node, settings.resend_ticks)
        self.transfer = Transfer(
            node.ticks,
            settings.snapshot_rate_bytes_per_s * settings.tick_ms // 1000,
            settings.resend_ticks,
            settings.snapshot_part_bytes,
            node.election.fresh,
            node.rtts.ticks_to,
        )
        self.comparison = Comparison(node.me)
        self._padding = Padding(node, settings)
        self.log_samples = LogSamples(node)
        self.differences: list[Difference] = []
        """Results of comparisons for the driver to report. The driver removes them."""
        self._rebuild_from: tuple[NodeId, ...] = ()
        """If the state of this server is wrong: the members with the right one, whose snapshot will replace it."""
        self._rebuilder_seen_at = 0
        self.bytes_since_snapshot = 0
        """Size of the entries applied since the last snapshot, which are still in memory."""
        self._bytes_at_snapshot = 0
        self.snapshot_bytes = 0
        self._compact_to: Slot = 0
        """The slot up to which the turns have to compact the log, in steps; 0: there is nothing to compact."""
        self._batch = 0
        self._durable = 0
        self._must_be_durable = 0
        self._unsent: deque[tuple[int, int, list[Envelope]]] = deque()
        """(batch, tick, messages): the messages wait for the batch to be durable, since that tick."""
        self._disk_slow_until = 0
        """The tick until which this server tells the others that its disk is slow."""
        self.log_waits = False
        """Whether the log waits for disk space or for its directory. Set by the driver."""
        self.durable_promise = node.acceptor.promised
        """The acceptor's promise on disk. The one in memory may be newer."""
        self._promises: deque[tuple[int, Ballot]] = deque()
        self.released: list[Envelope] = []
        """Messages that may be sent now: see :meth:`take_released`."""
        self._frames_sent_by: Route | None = None
        """The route on which the frames of local sessions were sent. None: send them all again."""
        self._queue_is_full = False
        """Whether this server leads and took only some of the waiting frames. Later turns take the rest."""
        self._new_reads: list[ReadDone] = []
        """Reads whose index has to be requested, or requested again."""
        self._reads: dict[int, tuple[int, Slot, list[ReadDone]]] = {}
        """By number: the tick of the request, the lowest correct read index, and the reads that wait for it."""
        self._next_read = 0
        self.granted: list[tuple[Slot, list[ReadDone]]] = []
        """Reads with their index. ``apply`` serves those whose slot has been applied."""
        self._leaderless_ticks = 0
        self._wants_turn = False
        self.notices = notices
        """None if the state machine needs no notices."""
        self._time_is_due = False
        self._gate: Gate | None = None
        """Exists while this server leads, if its state machine has effects."""
        self._ask_turn = ask_turn
        self.has_caught_up = False
        """Whether a linearizable read has succeeded since the start. Until then the state may be very old."""

    # ---- inputs ----------------------------------------------------------------------------------------------

    def receive(self, sender: NodeId, messages: Sequence[Message]) -> bool:
        """Handles messages from a peer. Returns whether they need a turn.

        If not, their answers are in :meth:`take_released` and ``granted``.
        """
        step = self.node.step
        needs_turn = False
        for message in messages:
            kind = type(message)
            needs_turn |= kind not in _OFTEN_QUIET
            if kind is SnapshotChunk:
                self.transfer.chunk(sender, message)  # type: ignore[arg-type]
            elif kind is FetchSnapshot:
                self.transfer.asked(sender, message)  # type: ignore[arg-type]
            elif kind is StateDigest:
                self.comparison.heard(sender, message)  # type: ignore[arg-type]
            elif kind is TimerRequest:
                self.timer_requests.asked(sender, message)  # type: ignore[arg-type]
            elif kind is TimerReply:
                self.timer_requests.answered(message)  # type: ignore[arg-type]
            elif kind is Forward and self.machine.with_effects is not None and self.node.proposer.leading:
                frames = message.frames  # type: ignore[union-attr]
                self._expiry.dropped(frames[self._propose(frames) :])
            else:
                step(sender, message)
        if needs_turn or self.node.is_stirred:
            return True
        answers = self.node.answers()
        if answers is not None:
            self.released += answers.messages
            self._grant(answers.reads)
        return False

    def durable(self, batch: int) -> bool:
        """Releases the messages that waited for ``batch``, and counts own votes. Returns whether that needs a turn."""
        self._durable = max(self._durable, batch)
        while self._promises and self._promises[0][0] <= batch:
            self.durable_promise = self._promises.popleft()[1]
        me, needs_turn = self.node.me, False
        while self._unsent and self._unsent[0][0] <= self._durable:
            for envelope in self._unsent.popleft()[2]:  # the messages of that batch
                if envelope.to == me:
                    needs_turn |= self.receive(me, (envelope.message,))
                else:
                    self.released.append(envelope)
        return needs_turn

    def take_released(self) -> list[Envelope]:
        """Returns the released messages. The next turn sends those that were not taken."""
        released, self.released = self.released, []
        return released

    def peer_up(self, node: NodeId) -> None:
        """Handles a new connection to a peer. Earlier messages to it may be lost, so they are sent again."""
        self.node.peer_up(node)
        self.comparison.peer_up(node)
        leader = self.node.leader
        if leader is not None and leader[0] == node:
            self.local.resend_all()

    def peer_down(self, node: NodeId) -> None:
        self.node.peer_down(node)
        self.transfer.lost(node)
        if self._frames_sent_by is not None and self._frames_sent_by.next_hop == node:
            # These frames may be lost, even if the same route reopens at once.
            self._frames_sent_by = None

    def tick(self, ticks: int = 1) -> None:
        """Advances the clock by ``ticks``, and does the periodic work of all parts, such as retries and expiry."""
        self.node.pass_ticks(ticks)
        self._watch_disk()
        self.node.tick(ticks)
        self.transfer.tick()
        self.member_requests.tick()
        is_time_to_compare = self.ticks.now % self.settings.compare_ticks < ticks
        if is_time_to_compare:
            self._compare()
        # Frames in this server's own queue are not lost: they will be proposed, unless the route changes.
        leading, route = self.node.proposer.leading, self.node.route
        is_queued_here = leading is not None and route == self._frames_sent_by
        self.local.tick(self.resend_ticks, is_queued_here)
        lag_ticks = self._backlog.lag_ticks(self.machine.applied_slot)
        held = () if self._gate is None else self._gate.held_sessions
        expired = self._expiry.tick(leading is not None, self.machine, lag_ticks, self.local, held)
        timeouts: list[bytes] = []
        if not self.node.log.waits_for_state:
            # While the state is being replaced, the machine must not be used. Timers only run longer.
            has_recovered = leading is not None and self.machine.applied_slot >= leading.recovery_end
            timeouts = self.timers.tick(route.ballot if route else None, has_recovered, self.machine)
            if has_recovered and is_time_to_compare and self._has_new_form():
                self.propose_time()  # so that the new form begins even if no command arrives
                self._padding.changed(self.machine.applied_slot + 1)
        if timeouts and leading is not None:
            self._padding.changed(leading.next_slot)
        frames = expired + timeouts + self._padding.tick(self.machine.applied_slot)
        if frames:
            self._propose(frames)
        self.timer_requests.tick()
        # Reads without an answer are repeated. They fail if there has been no leader for as long.
        overdue_tick = self.ticks.now - self.resend_ticks
        for read_id in [
            number for number, (asked_at, _, _) in self._reads.items() if asked_at <= overdue_tick
        ]:
            self._new_reads += self._reads.pop(read_id)[-1]
        self._leaderless_ticks = 0 if route is not None else self._leaderless_ticks + ticks
        if self._new_reads and self._leaderless_ticks >= self.resend_ticks:
            waiting, self._new_reads = self._new_reads, []
            for done in waiting:
                done(None)
        self._wants_turn |= self.node.has_output or bool(frames or self.released)

    @property
    def resend_ticks(self) -> int:
        """Ticks after which a request to the leader is repeated. It travels to the leader, and on to a quorum."""
        return self.settings.resend_ticks + 2 * self.node.rtts.farthest_ticks

    def _has_new_form(self) -> bool:
        """Whether the next notice would switch a replicated class to a new form."""
        return self.notices is not None and any(isinstance(each, NewForm) for each in self.notices.make())

    def _watch_disk(self) -> None:
        """Tells the election whether the disk is slow or stuck, and resigns the leadership if it is stuck.

        The measure is how long votes wait for the disk. After a long wait, the disk counts as slow for twice that time.
        """
        waited = self.ticks.now - self._unsent[0][1] if self._unsent else 0
        if waited > self.node.settings.election_ticks // SLOW_DISK_SHARE:
            self._disk_slow_until = max(self._disk_slow_until, self.ticks.now + 2 * waited)
        self.node.election.disk_is_slow = self.ticks.now < self._disk_slow_until
        self.node.election.disk_is_stuck = self.log_waits or waited > self.settings.stall_ticks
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
        self.read(lambda applied: self._resumed(handle, applied))
        return handle

    def _resumed(self, handle: Attachment, applied: Slot | None) -> None:
        """Opens a resumed session once the state is up to date, or fails it if it has expired or there is no leader."""
        if handle.closed:
            return
        if applied is None:
            error = Unavailable("there is no leader; open the session again, on this server or another one")
            self.local.fail(handle, error)
            return
        info = self.machine.session(handle.session)
        if info is None:
            self.local.fail(handle, SessionExpired(expired_message(handle.session)))
        else:
            handle.last_seq, handle.timeout_ms = info.last_seq, info.timeout_ms
            handle.sink.opened(handle.session, info.last_seq + 1)

    def read(self, done: ReadDone) -> None:
        """Calls ``done`` with the applied slot once that is as new as this call (rule 8). None: there is no leader."""
        self._new_reads.append(done)

    def propose_time(self) -> None:
        """Requests a turn that proposes a notice with the current time. The proposal may be lost."""
        self._time_is_due = self._wants_turn = True

    def send(self, envelope: Envelope) -> None:
        """Queues a message, and requests a turn that sends it."""
        self.released.append(envelope)
        self._wants_turn = True

    # ---- the turn --------------------------------------------------------------------------------------------

    def turn(self, clock_us: int | None = None) -> Effects:
        """Processes all inputs since the last turn. ``clock_us`` is read after them, from a clock that never pauses."""
        node = self.node
        self._wants_turn = False
        if self._compact_to:
            self._compact()
        gate = None if self.machine.with_effects is None else self._current_gate()
        self._send_frames()
        if gate is not None:
            gate.pump()
        # The first read asks the leader, because only its answer can show a forked log.
        if self._new_reads and (node.route is not None or (self.has_caught_up and node.reads.quorum.are_on)):
            self._next_read += 1
            self._reads[self._next_read] = self.ticks.now, self._read_index_min(), self._new_reads
            self._new_reads = []
            node.read(self._next_read, by_leader=not self.has_caught_up)
        ready = node.ready(clock_us)
        if gate is not None:
            gate.note_slots()
        if ready.dropped_frames:
            self._expiry.dropped(ready.dropped_frames)
        if ready.change_replies:
            self.member_requests.answered(ready.change_replies)
        if self.member_requests.waiting:
            self.member_requests.decided()
        if ready.fetch_snapshot is not None:
            if self._rebuild_from:
                self._fetch_state(ready.fetch_snapshot[0])
            else:
                self._fetch_snapshot(*ready.fetch_snapshot)
        effects = Effects(writes=ready.writes, messages=ready.messages, decided=ready.decided)
        if self.transfer.has_output:
            messages, effects.snapshot_tasks = self.transfer.take()
            effects.messages += messages
        if ready.writes or ready.with_marks:
            self._batch += 1
            effects.batch = self._batch
            effects.sync = ready.with_marks or not _UNSYNCED.issuperset(map(type, ready.writes))
            if effects.sync:
                self._must_be_durable = self._batch
                last_written = self._promises[-1][1] if self._promises else self.durable_promise
                if node.acceptor.promised != last_written:
                    self._promises.append((self._batch, node.acceptor.promised))
        if ready.messages_after_writes:
            self._unsent.append((self._must_be_durable, self.ticks.now, ready.messages_after_writes))
            if self._must_be_durable <= self._durable:
                # The writes are durable already. Own votes among these messages are for the next turn.
                self.durable(self._durable)
                self._wants_turn = True
        if self.released:
            effects.messages += self.take_released()
        if ready.reads:
            self._grant(ready.reads)
        return effects

    def _send_frames(self) -> None:
        """Sends the new frames of local sessions to the leader, which proposes them.

        Frames that were sent by another route may be lost. So all frames that are not applied here are sent again when
        the leader has changed, or the way to it. Commands that were not lost are still executed once (rule 11).
        """
        route, local = self.node.route, self.local
        if route is not None and route != self._frames_sent_by:
            self._frames_sent_by, self._queue_is_full = route, False
            local.resend_all()
        if not local.outgoing and not self._time_is_due:
            return
        if route is None or (self.notices is not None and not self._can_make_notice()):
            # The frames stay with their sessions, and are sent again when the route or the state is known.
            self._frames_sent_by, self._queue_is_full = route, False
            local.outgoing = []
            return
        self._time_is_due = False
        # With a full queue, these frames are left from an earlier turn, which has put a notice before them.
        if self.notices is not None and not self._queue_is_full:
            local.outgoing.insert(0, timeouts_frame(for_leader(self.notices.make())))
        taken = self._propose(local.outgoing)
        self._queue_is_full = taken < len(local.outgoing)
        del local.outgoing[:taken]

    def _propose(self, frames: Sequence[bytes]) -> int:
        """Proposes frames, through the gate if this leader has one. Returns how many were accepted."""
        if self.machine.with_effects is None or self.node.proposer.leading is None:
            return self.node.propose(frames)
        gate = self._current_gate()
        return 0 if gate is None else gate.offer(frames)

    def _current_gate(self) -> Gate | None:
        """Returns the gate of this leadership, creating or discarding it as the leadership changes.

        Returns None if this server does not lead, or while its state is being replaced.
        """
        node, machine, notices = self.node, self.machine.with_effects, self.notices
        leading = None if node.log.waits_for_state else node.proposer.leading
        if machine is not None and self._gate is not None and self._gate.leading is not leading:
            machine.end_rounds()
            self._gate = self._frames_sent_by = None  # the frames in it are lost
        if self._gate is None and leading is not None and machine is not None and notices is not None:
            self._gate = Gate(
                leading, self.machine, machine, notices, self.settings, node.draw_nonce, self._ask_turn
            )
        return self._gate

    def _can_make_notice(self) -> bool:
        """Whether this server has caught up enough to make a notice. If not, starts a read to catch up.

        The first notice in a cluster fixes the form of a class, and stops servers that have another form. So a server
        that starts or joins first reads what the others have decided.
        """
        if self.has_caught_up:
            return True
        if not self._reads and not self._new_reads:
            self.read(lambda _applied: None)
        return False

    def _read_index_min(self) -> Slot:
        """Returns the lowest correct index for a read that starts now, or 0. A lower one proves a forked log."""
        node = self.node
        if self.has_caught_up or node.route is None:
            return 0
        # A deposed leader whose clock has stood still answers from its lease. That is no fault of this server's log.
        may_be_deposed = node.route.ballot < node.acceptor.promised
        return 0 if node.settings.read_lease_us and may_be_deposed else node.decided_through

    def _grant(self, grants: Sequence[ReadGranted]) -> None:
        """Queues reads that have got their index for serving, and refused ones for a retry. Raises LogForked."""
        for grant in grants:
            _, index_min, waiting = self._reads.pop(grant.read_id, (0, 0, []))
            if grant.index is None:
                self._new_reads += waiting
            elif grant.index < index_min:
                raise LogForked(f"it has decided slot {index_min}, but the leader only slot {grant.index}")
            elif waiting:
                self.granted.append((grant.index, waiting))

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
            for outcome in self.machine.apply_slot(slot, frames):
                applied(outcome)
                if type(outcome) is Executed and outcome.results:
                    self._padding.changed(slot)
                elif type(outcome) is Stale and self._gate is not None:
                    self._gate.note_stale(outcome.session)
            self.bytes_since_snapshot += entry_bytes(entry)
        if self.granted and not self.node.log.waits_for_state:
            self._serve_reads()

    def _serve_reads(self) -> None:
        """Completes the reads whose index has been applied. The first one shows that this server has caught up."""
        applied_slot = self.machine.applied_slot
        granted, self.granted = self.granted, []
        for index, waiting in granted:
            if index > applied_slot:
                self.granted.append((index, waiting))
            else:
                if not self.has_caught_up:
                    self.has_caught_up = True
                    self.log_samples.keep()  # a fork after a restore begins shortly before this slot
                    if self.notices is not None:
                        self._frames_sent_by, self._wants_turn = None, True  # sends the frames that wait
                for done in waiting:
                    done(applied_slot)

    # ---- snapshots -------------------------------------------------------------------------------------------

    @property
    def snapshot_is_due(self) -> bool:
        """Whether the log has grown enough for a snapshot, or a peer needs a newer one."""
        transfer = self.transfer
        if self.node.log.waits_for_state or transfer.fetching or self.machine.applied_slot <= transfer.newest:
            return False
        if transfer.newest < self._snapshot_wanted:
            return True
        if transfer.newest < transfer.wanted_from <= self.machine.applied_slot:
            return True
        return self.bytes_since_snapshot >= (self._late_bytes if transfer.sending else self._threshold_bytes)

    @property
    def _snapshot_wanted(self) -> Slot:
        """The slot that the state machine wants a snapshot to cover; 0 if it wants none."""
        return 0 if self.machine.with_effects is None else self.machine.with_effects.snapshot_wanted

    @property
    def _threshold_bytes(self) -> int:
        """Bytes of applied entries after which a snapshot is due."""
        return max(self.settings.snapshot_log_bytes, self.snapshot_bytes // STATE_SHARE)

    @property
    def _late_bytes(self) -> int:
        """Maximum bytes of log that are kept for lagging peers."""
        return max(LATE_SHARE * self.settings.snapshot_log_bytes, 2 * self._threshold_bytes)

    def begin_snapshot(self) -> tuple[Base, Slices]:
        """Returns the base and the slices of a snapshot, which later slots do not change. Call it between turns."""
        slices = self.machine.snapshot()
        self._bytes_at_snapshot = self.bytes_since_snapshot
        return self.node.base(self.machine.applied_slot), slices

    def snapshot_taken(self, slot: Slot, size: int) -> None:
        """Notes that the snapshot of ``slot``, with ``size`` bytes, is durable, and starts to compact the log."""
        self.transfer.newest = max(self.transfer.newest, slot)
        self.snapshot_bytes = size
        self.bytes_since_snapshot -= self._bytes_at_snapshot
        self._compact_to = max(self._compact_through(slot), min(self._snapshot_wanted, slot))
        self._compact()

    def _fetch_snapshot(self, peer: NodeId, at_least: Slot) -> None:
        """Requests a snapshot from ``peer``, or from another member if the last fetch from that one has failed."""
        if peer == self.transfer.failed_peer:
            election = self.node.election
            others = sorted(election.reach() - {self.node.me, peer})
            if candidates := [node for node in others if election.peers[node].decided_through >= at_least]:
                peer = candidates[self.transfer.begun % len(candidates)]
        self.transfer.want(peer, at_least)

    def snapshot_lost(self, newest: Slot) -> None:
        """Notes that another program has deleted the newest snapshot. ``newest`` is the slot of the one left, or 0."""
        self.transfer.newest = newest
        self._compact_to = 0

    def compact_all(self) -> None:
        """Removes the slots up to the snapshot with which this server started. Peers that need them get a snapshot."""
        if not self.node.log.waits_for_state:
            self.log_samples.keep()
            self._compact_to = self.node.log.released_through

    def _compact(self) -> None:
        """Removes at most COMPACT_SLOTS slots from the log. Later turns continue up to ``_compact_to``."""
        through = min(self._compact_to, self.node.compacted_through + COMPACT_SLOTS)
        self.node.compact(through)
        if through == self._compact_to:
            self._compact_to = 0

    def _compact_through(self, slot: Slot) -> Slot:
        """Returns the last slot to remove after a snapshot. Keeps a tail, and what lagging peers may need."""
        log = self.node.log
        peer_slots = {peer.decided_through for peer in self.node.election.peers.values()}
        being_sent = self.transfer.keep_above()
        if being_sent is not None:
            peer_slots.add(being_sent)
        slowest_peer_slot = min(
            [peer_slot for peer_slot in peer_slots if peer_slot >= log.compacted_through], default=slot
        )
        tail_bytes, bytes_max = self._threshold_bytes // TAIL_SHARE, self._late_bytes
        size, kept_after = 0, min(slot, log.released_through)
        for through in range(kept_after, log.compacted_through, -1):
            size += entry_bytes(log.slots[through].entry)
            if size > bytes_max or (size > tail_bytes and through <= slowest_peer_slot):
                break
            # Beyond the tail, keep all that a peer lacks or nothing, because a part would not help the peer.
            if size <= tail_bytes or through - 1 in peer_slots:
                kept_after = through - 1
        return max(kept_after, log.compacted_through)

    def installed(self, base: Base, size: int) -> None:
        """Continues the log from a durable snapshot that the state machine has just restored."""
        if self.machine.applied_slot != base.slot:
            raise InvariantViolation(
                f"a snapshot of slot {base.slot} left the state machine at slot {self.machine.applied_slot} (rule 7)"
            )
        self.node.install(base)
        self.log_samples.keep()  # forgets the entries that the snapshot has replaced
        self.transfer.newest = max(self.transfer.newest, base.slot)
        self.snapshot_bytes, self.bytes_since_snapshot = size, 0
        if self._rebuild_from:
            self._rebuild_from = ()
            self.comparison.rebuilt()
        self.transfer.finished()

    def answer_from_snapshot(self) -> None:
        """Answers sessions and reads from the state that :meth:`installed` has announced."""
        self.local.restored(self.machine.applied_slot, self.machine.kept_results)
        if self.granted:
            self._serve_reads()

    # ---- states that differ ----------------------------------------------------------------------------------

    @property
    def divergent(self) -> frozenset[NodeId]:
        """Incarnations whose state differs from a majority's; without a majority, all that differ."""
        result = self.comparison.standing
        match result.verdict:
            case StateVerdict.MINORITY:
                return frozenset({self.node.me})
            case StateVerdict.UNDECIDED:
                return frozenset({self.node.me, *result.others})
            case _:
                return frozenset(result.others)

    def _compare(self) -> None:
        """Exchanges and compares state digests. If this server is in the minority, starts to replace its state."""
        configuration = self.node.configuration
        if configuration is None or self.node.log.waits_for_state or self.transfer.fetching:
            return
        self.comparison.observe(self.machine.digests())
        self.released += self.comparison.messages(configuration.everybody - {self.node.me})
        result = self.comparison.judge(configuration.nodes)
        if result is None:
            return
        self.differences.append(result)
        if result.verdict is StateVerdict.MINORITY:
            self._rebuild_from, self._rebuilder_seen_at = result.others, self.ticks.now
            self.node.wait_for_state(True)
            self.transfer.drop()
            self._compact_to = 0  # the snapshot that allowed it is set aside
            self._fetch_state()

    def _fetch_state(self, fallback: NodeId | None = None) -> None:
        """Requests a snapshot from a member with the right state, or after a long wait for one from ``fallback``."""
        candidates = [node for node in self._rebuild_from if node in self.node.election.reach()]
        timeout_ticks = LOST_COMPARISONS * self.settings.compare_ticks
        if candidates:
            self._rebuilder_seen_at = self.ticks.now
            self.transfer.want(candidates[self.transfer.begun % len(candidates)], self.machine.applied_slot)
        elif fallback is not None and self.ticks.now - self._rebuilder_seen_at > timeout_ticks:
            self.transfer.want(fallback, self.machine.applied_slot)

    # ---- for the driver --------------------------------------------------------------------------------------

    @property
    def needs_turn(self) -> bool:
        return (
            self._wants_turn
            or self.transfer.has_output
            or (bool(self.local.outgoing) and not self._queue_is_full)
            or self._compact_to > 0
            or (self._gate is not None and self._gate.needs_turn)
        )

    @property
    def idle_ticks(self) -> int:
        """Number of ticks that may pass in one step if there is no input: see ``Node.idle_ticks``."""
        is_busy = (
            self._unsent
            or self._reads
            or self._new_reads
            or self.timer_requests.waiting
            or self.transfer.fetching
            or self.transfer.sending
            or self._padding.is_due(self.machine.applied_slot)
        )
        return 1 if is_busy else min(self.node.idle_ticks, TICKS_AT_ONCE_MAX)
