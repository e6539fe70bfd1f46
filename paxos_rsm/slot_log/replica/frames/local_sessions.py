"""Sessions that are attached to this server, and their frames until they are applied here.

A frame that may be lost is resent: after a change of the leader or of the route to it, and when apply finds a gap.
Resending is safe, because commands are executed once. Frames are sent in order, so a gap means that one was lost.

**A timeout alone resends nothing**, because that would delay late frames even more. Instead, the session sends a
*probe*: an empty frame that names the end of what was sent. Its outcome in the log says whether the frames before it
have arrived. The time between probes doubles. A probe also replaces a large frame that is already executed, because a
client repeats such a frame only for its results.

**A lagging follower also probes when its route changes**, if a session has more than ``SMALL_FRAME_BYTES`` pending.
Those frames are probably decided, and their copies would be logged again and delay the follower's catch-up.

**Keepalives.** The leader expires a session from which it gets no frame (``expiry.py``). So a session that has sent
nothing for a quarter of its timeout sends an empty frame, whatever it waits for. Idle sessions whose keepalives are
almost due send them in the same tick, so that they share a log entry.

**Large frames wait here** while frames of this server take up ``1 / LOG_SHARE`` of the limit on their way through the
log. So small frames of other sessions are never behind more than that. Sessions with waiting frames take turns: one of
the server, one of a client.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import islice
from typing import Any, Protocol

from paxos_rsm.errors import InvalidArgument, PaxosRsmError, ResourceExhausted, SessionExpired, Unavailable
from paxos_rsm.machines.base import Caller
from paxos_rsm.machines.frames import Executed, Expired, Frame, FrameOutcome, Gap, Overloaded, Registered
from paxos_rsm.machines.sessions import SessionMachine, registration_slot
from paxos_rsm.paxos.core import Ticks
from paxos_rsm.paxos.messages import BULK_BYTES
from paxos_rsm.paxos.types import Slot
from paxos_rsm.slot_log.codec.frames import encode_frame, expire_frame, register_frame
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from paxos_rsm.util.histogram import WAIT_SECONDS, Histogram
from paxos_rsm.util.structs import record

GAP_RESEND_TICKS = 8
"""Minimum ticks between two resends for the same gap. Doubles with each further one."""
DOUBLINGS_MAX = 3
"""Maximum number of times that a timeout doubles, so that a lossy route does not cause long waits."""

KEEPALIVE_SHARE = 1 / 4
"""Share of its timeout after which a silent session sends a keepalive."""
EARLY_KEEPALIVE_SHARE = 3 / 16
"""Share of its timeout after which an idle session sends its keepalive together with that of another session."""

LOG_SHARE = 16
"""Frames on their way through the log may have this fraction of the bytes that all pending frames may have."""
SMALL_FRAME_BYTES = 64 * 1024
"""Frames up to this size are never postponed."""


class SessionSink(Protocol):
    """The far end of a session: a client's stream, or the server itself. Its methods must neither block nor raise.

    Results never travel between servers: the server that a session is attached to answers from its own state machine.
    """

    def opened(self, session: int, next_seq: int) -> None:
        """The session was registered or found. This server has applied its commands below ``next_seq``."""

    def results(self, first_seq: int, results: Sequence[Any]) -> None:
        """Results from ``first_seq`` on, not encoded yet. Some may be repeated. Acknowledged ones are None."""

    def failed(self, error: PaxosRsmError) -> None:
        """The session has ended, or was opened elsewhere. Nothing else follows."""


@record
class Pending:
    """A submitted frame that waits for its results. It has the commands from ``first_seq`` to ``end_seq - 1``."""

    frame: bytes
    first_seq: int
    end_seq: int
    arrived_at: float


class Attachment:
    """A session's link to this server. A service submits frames through it, and its sink receives the results.

    The session itself is replicated state, and can outlive the attachment.

    Invariant: ``pending`` has the unanswered frames in order of submission. The last ``postponed`` of them are unsent.
    """

    def __init__(self, owner: "LocalSessions", sink: SessionSink, session: int, nonce: int) -> None:
        self._owner = owner
        self.sink = sink
        self.session = session
        """Number of the session; 0 until it is registered."""
        self.nonce = nonce
        """Random number that identifies the session's registration in the log; 0 for a resumed session."""
        self.pending: deque[Pending] = deque()
        self.pending_bytes = 0
        self.answered_below = 0
        """The sink has the results of the first pending frame below this number. The leader may split a frame."""
        self.postponed = 0
        """Number of frames at the end of ``pending`` that are not sent yet, because too many bytes are in flight."""
        self.waits_since = 0
        """Start of the current wait: tick of the last outcome, resend, probe or registration request."""
        self.probes = 0
        """Number of probes or registration requests since the last outcome."""
        self.gap_seq = 0
        """First command of the last gap. It has caused ``gap_resends`` resends, the last at ``gap_resent_at``."""
        self.gap_resends = 0
        self.gap_resent_at = 0
        self.resent_below = 0
        """End of the commands that were last resent."""
        self.sent_at: float = -math.inf
        """Tick at which this server last sent a frame of the session, or had one in its queue as the leader."""
        self.timeout_ms = owner.settings.session_timeout_ms
        self.last_seq = 0
        """Last command that this server knows to be executed."""
        self.is_clients = False
        """Whether a client owns the session, and not this server."""
        self.caller: Caller | None = None
        self.on_slow: Callable[[Pending], None] | None = None
        """Called with each frame that took at least ``LocalSessions.slow_s``, in the step that has applied it."""
        self.closed = False

    def assign_to_client(self, on_slow: Callable[[Pending], None]) -> None:
        """Marks the session as a client's rather than the server's. ``on_slow`` gets each frame that was slow."""
        self.is_clients, self.on_slow = True, on_slow

    def submit(self, frame: bytes, first_seq: int, count: int) -> None:
        """Sends a serialized Frame with ``count`` commands to the leader, and repeats it until it is applied here.

        Raises InvalidArgument if the frame is too large, ResourceExhausted if too much is waiting already (nothing was
        sent), and Unavailable if the server is stopping.
        """
        owner = self._owner
        if self.closed or owner.stopping:
            raise Unavailable(
                "this session is no longer attached to this server; open it again on any server"
            )
        if len(frame) > owner.settings.frame_bytes_max:
            raise InvalidArgument(
                f"a frame of {len(frame)} bytes is larger than the limit of {owner.settings.frame_bytes_max}"
            )
        if owner.pending_bytes and owner.pending_bytes + len(frame) > owner.settings.pending_bytes_max:
            raise ResourceExhausted(
                f"{owner.pending_bytes} bytes are waiting for the log at this server, and the limit is "
                f"{owner.settings.pending_bytes_max}; the frame was not accepted, send it again later"
            )
        if not self.pending:
            self.waits_since = owner.ticks.now
        self.pending.append(Pending(frame, first_seq, first_seq + count, owner.clock()))
        self.pending_bytes += len(frame)
        owner.pending_bytes += len(frame)
        if self.postponed or (len(frame) > SMALL_FRAME_BYTES and not owner.has_capacity(frame)):
            owner.postpone(self)
        else:
            self.sent_at = owner.ticks.now
            owner.send(self, self.pending[-1])

    def close(self) -> None:
        """Detaches the sink. Sent commands may still be executed. The session stays alive and can be opened again."""
        self._owner.detach(self)

    def end(self) -> None:
        """Detaches the sink and ends the session. With frames in flight, the session ends by its timeout instead."""
        if self.session and not self.closed and not self.pending:
            self._owner.expire(self.session, self.last_seq)
        self.close()


class LocalSessions:
    """Gets the frames of this server's sessions into the log despite lost messages, and delivers their results.

    Invariants:

    - A session has at most one attachment on this server.
    - A frame is kept for resending until its results are delivered or its session is detached.
    - The frames of a session are sent in order of submission.
    - ``pending_bytes`` is the size of all kept frames. It exceeds ``pending_bytes_max`` only for a single frame.
    """

    def __init__(
        self,
        settings: ReplicaSettings,
        ticks: Ticks,
        clock: Callable[[], float],
        ask_turn: Callable[[], None],
        kept_results: Callable[[int], Executed | None],
        day_ms: Callable[[], int],
    ) -> None:
        """``clock`` returns the time by which waits are measured. ``ask_turn`` is called when there is more to send.

        ``day_ms`` returns the time of day for registrations, which is above 0.
        """
        self.settings = settings
        self.ticks = ticks
        self._by_number: dict[int, Attachment] = {}
        self._by_nonce: dict[int, Attachment] = {}
        self.outgoing: list[bytes] = []
        """Frames to send to the leader in this turn, in order."""
        self._new_from: dict[Attachment, int] = {}
        """The first command of each session that was queued after frames last left for a leader."""
        self.pending_bytes = 0
        self.sent_bytes = 0
        """Total size of the pending frames that are not postponed."""
        self._waiting: dict[bool, dict[Attachment, None]] = {False: {}, True: {}}
        """Sessions with postponed frames, in the order of their turns, by ``is_clients``."""
        self._is_clients_turn = False
        self._keepalives_at = math.inf
        """No keepalive is due before this tick."""
        self.stopping = False
        self.clock = clock
        self._day_ms = day_ms
        self._ask_turn = ask_turn
        self._kept_results = kept_results
        """Returns the unacknowledged results of a session, or None if the state lacks the session."""
        self.waits = Histogram(WAIT_SECONDS)
        """Seconds from the arrival of a frame until it was applied here."""
        self.executed = 0
        """Number of commands in these frames."""
        self.executed_at = 0
        """Tick at which the last of these frames was applied."""
        self.slow_s = math.inf

    def report_slow_from(self, seconds: float) -> None:
        """Sets the latency from which a frame is reported to its session's ``on_slow`` callback."""
        self.slow_s = seconds

    def stop(self) -> None:
        """Makes later submissions raise Unavailable. Pending frames are unaffected."""
        self.stopping = True

    def __len__(self) -> int:
        """Returns the number of attached sessions, including those that wait for their registration."""
        return len(self._by_number) + len(self._by_nonce)

    def __contains__(self, number: object) -> bool:
        return number in self._by_number

    def pending_frames(self) -> int:
        return sum(len(session.pending) for session in self._by_number.values())

    def oldest_wait_s(self) -> float:
        """Returns for how many seconds the oldest frame without a result has waited."""
        arrived = [session.pending[0].arrived_at for session in self._by_number.values() if session.pending]
        return self.clock() - min(arrived) if arrived else 0.0

    # ---- attaching and detaching -----------------------------------------------------------------------------

    def register(
        self, sink: SessionSink, nonce: int, timeout_ms: int = 0, caller: Caller | None = None
    ) -> Attachment:
        """Attaches a new session and requests its registration. The nonce identifies it in the log."""
        session = Attachment(self, sink, 0, nonce)
        session.timeout_ms = timeout_ms or self.settings.session_timeout_ms
        session.caller = caller
        session.sent_at = self.ticks.now
        self._by_nonce[nonce] = session
        self._send_registration(session)
        return session

    def resume(self, sink: SessionSink, number: int) -> Attachment:
        """Attaches an existing session. An older sink of the session on this server gets an error.

        The next tick sends a keepalive, because the session may have been silent for most of its timeout.
        """
        older = self._by_number.get(number)
        if older is not None:
            self.detach(older)
            older.sink.failed(
                Unavailable(f"session {number:x} was opened again on another stream; this one ends")
            )
        session = Attachment(self, sink, number, 0)
        self._by_number[number] = session
        self._schedule_keepalive(session)
        return session

    def finish_resume(self, handle: Attachment, applied: Slot | None, machine: SessionMachine) -> None:
        """Opens a resumed session once the state is up to date, or fails it if it has expired or there is no leader."""
        if handle.closed:
            return
        if applied is None:
            error = Unavailable("there is no leader; open the session again, on this server or another one")
            self.fail(handle, error)
            return
        info = machine.session(handle.session)
        if info is None:
            self.fail(handle, SessionExpired(expired_message(handle.session)))
        else:
            handle.last_seq, handle.timeout_ms = info.last_seq, info.timeout_ms
            self._schedule_keepalive(handle)
            handle.sink.opened(handle.session, info.last_seq + 1)

    def detach(self, session: Attachment) -> None:
        """Forgets a session and its frames. Sent frames may still be executed."""
        session.closed = True
        while session.pending:
            self._forget_first(session)
        self._waiting[session.is_clients].pop(session, None)
        self._new_from.pop(session, None)
        if self._by_number.get(session.session) is session:
            del self._by_number[session.session]
        self._by_nonce.pop(session.nonce, None)
        self._send_postponed()

    def fail(self, session: Attachment, error: PaxosRsmError) -> None:
        self.detach(session)
        session.sink.failed(error)

    def _send_registration(self, session: Attachment) -> None:
        session.waits_since = self.ticks.now
        frame = register_frame(session.nonce, session.timeout_ms, session.caller, time_ms=self._day_ms())
        self.outgoing.append(frame)

    # ---- to the log ------------------------------------------------------------------------------------------

    def expire(self, session: int, last_seq: int) -> None:
        """Proposes to end a session, which need not be attached here. A lost proposal is not repeated.

        The proposal has no effect if the session has executed a command after ``last_seq`` by then.
        """
        self.outgoing.append(expire_frame(session, last_seq))
        self._ask_turn()

    def has_capacity(self, frame: bytes) -> bool:
        """Whether a large frame may be sent now. It always may if no other frame is in flight."""
        bytes_max = self.settings.pending_bytes_max // LOG_SHARE
        return not self.sent_bytes or self.sent_bytes + len(frame) <= bytes_max

    def send(self, session: Attachment, pending: Pending) -> None:
        """Queues a frame, which the next turn sends to the leader.

        If a large frame is already executed, only its results are needed, so an empty frame (a probe) replaces it.
        """
        self.sent_bytes += len(pending.frame)
        if pending.end_seq <= session.last_seq + 1 and len(pending.frame) > BULK_BYTES:
            self._send_probe(session)
        else:
            self.outgoing.append(pending.frame)
            self._new_from.setdefault(session, pending.first_seq)
        self._ask_turn()

    def dequeue(self, count: int) -> None:
        """Removes the first ``count`` frames from ``outgoing``. Sessions keep their pending frames for resending."""
        del self.outgoing[:count]

    def note_forwarded(self) -> None:
        """Notes that the frames queued so far may have reached a leader, so that they no longer count as new."""
        self._new_from.clear()

    def postpone(self, session: Attachment) -> None:
        """Postpones the newest frame of ``session`` until fewer bytes are in flight."""
        session.postponed += 1
        self._waiting[session.is_clients][session] = None

    def _next_in_turn(self) -> dict[Attachment, None]:
        """Returns the waiting sessions of the side whose turn it is. A side without any passes its turn."""
        is_clients = self._is_clients_turn
        if not self._waiting[is_clients]:
            is_clients = not is_clients
        return self._waiting[is_clients]

    def _send_postponed(self) -> None:
        """Sends postponed frames while they fit, alternating between the server's sessions and those of clients."""
        while any(self._waiting.values()):
            sessions = self._next_in_turn()
            session = next(iter(sessions))
            pending = session.pending[-session.postponed]
            if not self.has_capacity(pending.frame):
                return
            session.postponed -= 1
            session.sent_at = session.waits_since = self.ticks.now
            del sessions[session]
            if session.postponed:
                sessions[session] = None  # behind the others
            self._is_clients_turn = not session.is_clients
            self.send(session, pending)

    def _forget_first(self, session: Attachment) -> Pending:
        """Removes and returns the session's oldest pending frame, and updates the byte counts."""
        is_postponed = session.postponed == len(session.pending)
        first, session.answered_below = session.pending.popleft(), 0
        session.pending_bytes -= len(first.frame)
        self.pending_bytes -= len(first.frame)
        if is_postponed:
            session.postponed -= 1
            if not session.postponed:
                self._waiting[session.is_clients].pop(session, None)
        else:
            self.sent_bytes -= len(first.frame)
        return first

    def resend_all(self, *, is_lagging: bool = False) -> None:
        """Resends everything that is not applied, in order, because the leader or the route to it is new.

        With ``is_lagging``, a session with many pending bytes sends only its new frames and a probe.
        """
        self.outgoing.clear()
        for session in list(self._by_number.values()):
            session.probes = session.gap_seq = 0
            if is_lagging and session.pending_bytes > SMALL_FRAME_BYTES:
                self._resend(session, self._new_from.get(session, math.inf))
                session.resent_below = 0  # no copies are in flight, so the first gap counts
                self._send_probe(session)
            else:
                self._resend(session)
        for session in self._by_nonce.values():
            session.probes = 0
            self._send_registration(session)

    def _resend(self, session: Attachment, from_seq: float = 0) -> None:
        """Sends the session's pending frames from ``from_seq`` on again, except for the postponed ones."""
        session.waits_since = self.ticks.now
        for pending in islice(session.pending, len(session.pending) - session.postponed):
            if pending.first_seq >= from_seq:
                self.outgoing.append(pending.frame)
                session.resent_below = pending.end_seq

    def tick(self, timeout_ticks: int, is_queued: bool = False) -> None:
        """Probes for frames that may be lost, repeats unanswered registrations, and keeps idle sessions alive.

        The first retry comes after ``timeout_ticks``, and later ones back off exponentially.

        ``is_queued`` means that this server leads, so its frames cannot be lost in transit and need no probes. Resent
        frames still do, because :meth:`_gap` may have ignored their gaps.
        """
        now = self.ticks.now
        for session in self._by_number.values() if self.pending_bytes else ():
            if session.pending and is_queued and session.pending[0].first_seq >= session.resent_below:
                session.sent_at = session.waits_since = now
            elif session.pending and now - session.waits_since >= timeout_ticks << session.probes:
                session.probes = min(session.probes + 1, DOUBLINGS_MAX)
                self._send_probe(session)
        if now >= self._keepalives_at:
            self._send_keepalives()
        for session in self._by_nonce.values() if not is_queued else ():
            if now - session.waits_since >= timeout_ticks << session.probes:
                session.probes = min(session.probes + 1, DOUBLINGS_MAX)
                self._send_registration(session)

    def _send_keepalives(self) -> None:
        """Sends the keepalives that are due or almost due, and notes when the next one is."""
        self._keepalives_at = math.inf
        for session in self._by_number.values():
            timeout_ticks = session.timeout_ms / self.settings.tick_ms
            share = KEEPALIVE_SHARE if session.pending else EARLY_KEEPALIVE_SHARE
            if self.ticks.now >= session.sent_at + share * timeout_ticks:
                self._send_probe(session)
            self._schedule_keepalive(session)

    def _schedule_keepalive(self, session: Attachment) -> None:
        due_at = session.sent_at + KEEPALIVE_SHARE * session.timeout_ms / self.settings.tick_ms
        self._keepalives_at = min(self._keepalives_at, due_at)

    def _send_probe(self, session: Attachment) -> None:
        """Sends an empty frame. It keeps the session alive, and its outcome shows whether earlier frames were lost."""
        session.sent_at = session.waits_since = self.ticks.now
        sent = len(session.pending) - session.postponed
        end_seq = session.pending[sent - 1].end_seq if sent else 0
        self.outgoing.append(encode_frame(Frame(session=session.session, first_seq=end_seq)))

    # ---- results ---------------------------------------------------------------------------------------------

    def applied(self, outcome: FrameOutcome) -> None:
        """Completes a registration, delivers results, handles a gap or fails the attachment, as the outcome says.

        A frame without results, such as a probe, may show that pending frames were executed earlier. They are answered
        from the results that the state machine has kept. Sessions that are not attached here are ignored.
        """
        if type(outcome) is Registered:
            self._registered(outcome)
        elif isinstance(outcome, (Executed, Gap, Overloaded, Expired)):
            session = self._by_number.get(outcome.session)
            if session is None:
                return
            session.probes = 0
            session.waits_since = self.ticks.now
            if type(outcome) is Executed:
                self._executed(session, outcome)
                if not outcome.results:
                    self._answer_from_state(session)
            elif type(outcome) is Gap:
                self._gap(session, outcome)
            elif type(outcome) is Overloaded:
                error = ResourceExhausted(
                    f"session {outcome.session:x} has too many unacknowledged results; acknowledge them "
                    f"(received_below), open the session again and submit from {outcome.next_seq}"
                )
                self.fail(session, error)
            else:
                self.fail(session, SessionExpired(expired_message(outcome.session)))

    def restored(self, slot: int) -> None:
        """Catches the attached sessions up after a snapshot of ``slot`` has replaced the state.

        Each gets the results that the snapshot holds for it. A session that was registered by then but is missing from
        the snapshot has expired.
        """
        for number, session in list(self._by_number.items()):
            kept = self._kept_results(number)
            if kept is not None:
                self.applied(kept)
            elif registration_slot(number) <= slot:
                self.applied(Expired(number, session.last_seq + 1))

    def _registered(self, outcome: Registered) -> None:
        """Gives a new session its number and opens its sink, if it waits for this registration here."""
        session = self._by_nonce.pop(outcome.nonce, None)
        if session is not None:
            session.session = outcome.session
            session.probes = 0
            self._by_number[outcome.session] = session
            self._schedule_keepalive(session)
            session.sink.opened(outcome.session, 1)

    def _executed(self, session: Attachment, outcome: Executed) -> None:
        """Passes the results to the session's sink, and forgets the pending frames that they complete."""
        first_seq, results = outcome.first_seq, outcome.results
        session.last_seq = max(session.last_seq, outcome.next_seq - 1)
        # A frame is finished when its own results are here. Earlier results may have gone to another server.
        received, end_seq = outcome.received_below, first_seq + len(results)
        pending = session.pending
        while pending:
            head = pending[0]
            first_needed = max(head.first_seq, received, session.answered_below)
            if first_seq <= first_needed < end_seq:
                first_needed = session.answered_below = end_seq
            if first_needed < head.end_seq:
                break
            if head.first_seq < min(first_seq, received):
                # The client acknowledged these results in a later frame, but still waits for this frame.
                acknowledged = min(head.end_seq, received) - head.first_seq
                session.sink.results(head.first_seq, [None] * acknowledged)
            self._forget_first(session)
            waited_s = self.clock() - head.arrived_at
            self.waits.add(waited_s)
            if waited_s >= self.slow_s and session.on_slow is not None:
                session.on_slow(head)
            self.executed += head.end_seq - head.first_seq
            self.executed_at = self.ticks.now
        if self._waiting[True] or self._waiting[False]:
            self._send_postponed()
        if results:
            session.sink.results(first_seq, results)

    def _answer_from_state(self, session: Attachment) -> None:
        """Answers pending frames that are already executed, from the results that the state machine has kept.

        This happens, for example, when a client resends a frame that it first submitted to another server.
        """
        pending = session.pending
        while (
            pending
            and pending[0].end_seq <= session.last_seq + 1
            and (kept := self._kept_results(session.session))
        ):
            start, end = (max(0, seq - kept.first_seq) for seq in (pending[0].first_seq, pending[0].end_seq))
            self._executed(
                session, replace(kept, first_seq=kept.first_seq + start, results=kept.results[start:end])
            )

    def _gap(self, session: Attachment, outcome: Gap) -> None:
        """Handles a frame that was not executed because earlier commands of its session are missing from the log.

        If this server has those commands, it resends them, unless a large resend may still be in flight. If the client
        has skipped them, the attachment fails.
        """
        if not session.pending or session.pending[0].first_seq > outcome.next_seq:
            # The missing commands were never submitted to this server. Only the client can send them.
            if session.pending and session.pending[0].first_seq <= outcome.first_seq:
                self.fail(
                    session,
                    InvalidArgument(
                        f"session {outcome.session:x} submitted command {outcome.first_seq}, but its next command is "
                        f"{outcome.next_seq}; open the session again and submit from there"
                    ),
                )
            return
        if session.pending_bytes > BULK_BYTES and outcome.first_seq < session.resent_below:
            # The copies may still be queued behind this frame. If they are lost, a probe finds the gap again.
            session.gap_resent_at = self.ticks.now
        else:
            self._resend_for_gap(session, outcome.next_seq)

    def _resend_for_gap(self, session: Attachment, next_seq: int) -> None:
        """Resends the session's frames, with exponential back-off while the gap stays at ``next_seq``."""
        session.sent_at = self.ticks.now  # the resends are its keepalives
        if session.gap_seq != next_seq:
            session.gap_seq, session.gap_resends = next_seq, 0
        elif self.ticks.now - session.gap_resent_at < GAP_RESEND_TICKS << session.gap_resends:
            return
        else:
            session.gap_resends = min(session.gap_resends + 1, DOUBLINGS_MAX)
        session.gap_resent_at = self.ticks.now
        self._resend(session)


def expired_message(session: int) -> str:
    return (
        f"session {session:x} has expired or does not exist. Commands without a result may have been executed, and are "
        "not sent again in a new session; read the state to find out"
    )
