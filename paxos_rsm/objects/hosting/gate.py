"""The leader's gate: turns the commands of replicated objects into effects, one round at a time.

::

    frames --+--> waiting --> executing --> proposed --> applied
             |       ^                                      |
             |       +--------------- stale ----------------+
             +--> all other frames pass

The gate defers the commands that need an effect, and all later commands of the same sessions. A round begins when the
previous one is applied, so its effects are computed from the state that they will meet. Safety does not depend on that,
because servers check each effect when they apply it (``machines/effects.py``). A wrong prediction only costs a round.

Sessions take turns. A round logs one frame for each, with only the commands that it has reached. The gate repeats stale
commands itself. The servers that sent them repeat only frames that were lost, or that a full gate has dropped.

Only the gate logs notices, and never while a round executes. So the time cannot overtake a command that has read it.
"""

from collections.abc import Callable, Sequence
from enum import Enum, auto
from itertools import islice

from paxos_rsm.machines.base import Timeout
from paxos_rsm.machines.effects import EffectStateMachine, RoundStart, Work
from paxos_rsm.machines.frames import BadFrame, Frame
from paxos_rsm.machines.internal import is_notice
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.objects.hosting.deferred_work import DeferredCommands, DeferredTimeouts
from paxos_rsm.paxos.leading import LeaderView
from paxos_rsm.paxos.types import Slot
from paxos_rsm.slot_log.codec.frames import decode_frame, effects_field, timeouts_frame
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from paxos_rsm.slot_log.replica.timing.notices import Notices, has_new_form, leader_frames
from paxos_rsm.slot_log.wal.log_records import PAYLOAD_BYTES_MAX
from paxos_rsm.util.structs import record

ROUND_COMMANDS = 1_024
"""Number of commands after which a round takes no further session."""
TIMEOUTS = 0
"""The pseudo session number under which the timeouts of objects are scheduled. ``Stale`` uses it too."""


class RoundPhase(Enum):
    APPLIED = auto()
    EXECUTING = auto()
    QUEUED = auto()
    """Its frames wait for a slot."""
    PROPOSED = auto()


@record
class RoundShare:
    """The commands or timeouts that one session contributes to a round.

    If ``work`` is empty, the gate logs an empty frame, which reveals whether commands before ``first_seq`` are missing.
    """

    session: int
    first_seq: int
    work: Sequence[Work]


class Gate:
    """Defers the commands of replicated objects at the leader until their effects are computed.

    Only the leader runs these commands, and all servers apply the logged effects. A *round* is one batch of commands
    that are executed and then proposed. Each leadership has a new gate. Invariants:

    - At most one round is in progress. It begins after the previous round, or the leader's recovery, is applied.
    - A round runs a session's commands in order, starting with the first one that is not applied yet.
    - The time in the gate's notices never goes back.
    """

    def __init__(
        self,
        leading: LeaderView,
        queue_frames: Callable[[Sequence[bytes]], int],
        sessions: SessionMachine,
        machine: EffectStateMachine,
        notices: Notices,
        settings: ReplicaSettings,
        draw_seed: Callable[[], int],
        ask_turn: Callable[[], None],
    ) -> None:
        """Creates the gate for the leadership ``leading``.

        ``queue_frames`` appends frames to the leader's queue, and returns how many fit. ``draw_seed`` returns the
        random seed of a round. ``ask_turn`` wakes the replica when a round's effects are ready.
        """
        self.leading = leading
        self._queue_frames = queue_frames
        self._sessions = sessions
        self._machine = machine
        self._notices = notices
        self._settings = settings
        self._draw_seed = draw_seed
        self._ask_turn = ask_turn
        self._commands: dict[int, DeferredCommands] = {}
        self._timeouts = DeferredTimeouts()
        self._deferred_bytes = 0
        """The size of the deferred commands. It may be too high, and is counted again at the limit."""
        self.deferred_sessions: dict[int, None] = {}
        """The sessions with work that waits or is in the current round, in the order of their turns."""
        self._passed: list[bytes] = []
        """Frames for the leader's queue, in order."""
        self._time_ms = 0
        """The highest time in any notice."""
        self._is_notice_due = False
        self._versions_used = 0
        """Number of commands and timeouts given to rounds so far. With the ballot, it makes versions unique."""
        # The current round.
        self._phase = RoundPhase.APPLIED
        self._round: dict[int, RoundShare] = {}
        self._last_frame = 0
        """The number of its last frame in the leader's queue."""
        self._last_slot: Slot = leading.recovery_end
        """A slot at or after that of its last frame. Before the first round, the end of the leader's recovery."""
        self._stale: set[int] = set()
        """The sessions whose frames were stale."""

    def offer(self, frames: Sequence[bytes]) -> int:
        """Accepts frames for the log. Returns how many: all of them, or 0 if the leader's queue is full.

        Commands that need an effect wait for a round, as do later commands of their sessions. Other frames pass
        through. Frames that are malformed or already carry effects are dropped.
        """
        self._flush()
        if self._passed:
            return 0
        for data in frames:
            frame = decode_frame(data)
            if isinstance(frame, BadFrame) or frame.effects:
                continue  # only the gate creates effects
            needs_effect = any(map(self._machine.needs_effect, frame.commands))
            if frame.timeouts:
                self._admit_timeouts(frame.timeouts)
            elif frame.session and (needs_effect or frame.session in self._commands):
                self._defer(frame, needs_effect)
            else:
                self._passed.append(data)
        return len(frames)

    def _admit_timeouts(self, timeouts: Sequence[Timeout]) -> None:
        """Handles a frame of timeouts. Those of objects wait for a round, and those of leases pass through.

        If the frame is a server's notice, the gate keeps only its time, and later logs its own notice instead.
        """
        if is_notice(timeouts):
            self._time_ms, self._is_notice_due = max(self._time_ms, timeouts[0].armed), True
            return
        if passing := [timeout for timeout in timeouts if not self._machine.needs_effect(timeout)]:
            self._passed.append(timeouts_frame(passing))
        if len(passing) < len(timeouts):
            self._timeouts.add([*filter(self._machine.needs_effect, timeouts)])
            self.deferred_sessions.setdefault(TIMEOUTS)

    def _defer(self, frame: Frame, needs_effect: bool) -> None:
        """Defers the commands of a frame for a later round.

        A full gate drops them and keeps only a probe. The probe later reveals the gap, so their server resends them.
        """
        session = frame.session
        if session not in self._commands:
            self._commands[session] = DeferredCommands(session, self._settings.frame_bytes_max * 3 // 4)
            self.deferred_sessions[session] = None
        deferred = self._commands[session]
        # A session's first frame always fits. Its server would ignore a second report of the same gap.
        is_first = not deferred or frame.first_seq < deferred.first_seq
        if frame.commands and (is_first or self._has_capacity()):
            deferred.add(frame, needs_effect=needs_effect)
            self._deferred_bytes += sum(map(len, frame.commands))
        else:
            deferred.add_probe(frame)
        self._release(session)

    def _has_capacity(self) -> bool:
        """Whether the deferred commands are within the byte limit. Recounts them if the running estimate exceeds it."""
        bytes_max = self._settings.pending_bytes_max
        if self._deferred_bytes > bytes_max:
            self._deferred_bytes = sum(deferred.size_bytes for deferred in self._commands.values())
        return self._deferred_bytes <= bytes_max

    def _next_seq(self, session: int) -> int:
        """Returns the sequence number of the session's first unapplied command, or 0 for an unknown session."""
        info = self._sessions.session(session)
        return 0 if info is None else info.last_seq + 1

    def _release(self, session: int) -> None:
        """Passes on those of a session's deferred commands that need not wait for a round.

        Commands that are already applied always pass, because logging them again delivers their results. The rest pass
        if none of them needs an effect and the session is not in the current round.
        """
        deferred = self._commands[session]
        self._passed += deferred.take_below(self._next_seq(session))
        if not deferred.has_calls and session not in self._round:
            self._passed += deferred.take_all()
            del self._commands[session], self.deferred_sessions[session]

    def note_stale(self, session: int) -> None:
        """Notes that a frame of this session was stale when it was applied, so that the gate repeats it."""
        self._stale.add(session)

    @property
    def needs_turn(self) -> bool:
        """Whether a turn is needed to end the applied round or to begin another one."""
        if self._phase is RoundPhase.APPLIED and not (self.deferred_sessions or self._is_notice_due):
            return False
        return self._is_applied

    @property
    def _is_applied(self) -> bool:
        """Whether the last round is completely applied, so that the next one may begin."""
        is_in_log = self._phase in (RoundPhase.APPLIED, RoundPhase.PROPOSED)
        return is_in_log and self._sessions.applied_slot >= self._last_slot

    def pump(self) -> None:
        """Ends and begins rounds, and fills the leader's queue. Called in each turn, before the leader proposes."""
        if self._is_applied:
            if self._phase is RoundPhase.PROPOSED:
                self._end_round()
            if self.deferred_sessions:
                self._begin_round()
            elif self._is_notice_due:
                frames, has_form = self._notice(self._take_time())
                self._passed[:0] = frames
                if has_form:  # it may be large, and each notice would repeat it until it is applied
                    self._await_passed()
        self._flush()

    def note_slots(self) -> None:
        """Notes the round's last slot once all its frames are proposed. Call it after the leader has proposed."""
        if self._phase is RoundPhase.QUEUED and self.leading.dequeued_count >= self._last_frame:
            self._phase, self._last_slot = RoundPhase.PROPOSED, self.leading.next_slot - 1

    def _flush(self) -> None:
        """Moves as many passed frames as fit into the leader's queue."""
        if self._passed:
            del self._passed[: self._queue_frames(self._passed)]

    def _take_time(self) -> int:
        """Returns the time for a notice that is about to be logged, and clears the request for one.

        The time is in milliseconds since 1970, and never goes back.
        """
        self._time_ms, self._is_notice_due = max(self._time_ms, self._notices.time_ms()), False
        return self._time_ms

    def _notice(self, time_ms: int) -> tuple[list[bytes], bool]:
        """Returns the frames of a notice with this time, and whether it announces a new form."""
        _, *announced = self._notices.make()
        return leader_frames(time_ms, announced, self._settings.frame_bytes_max // 2), has_new_form(announced)

    def _await_passed(self) -> None:
        """Delays the next round until the frames that have passed so far are applied."""
        self._phase = RoundPhase.QUEUED
        self._last_frame = self.leading.queued_count + len(self._passed)

    def _begin_round(self) -> None:
        """Starts to execute waiting work. Its effects are proposed when the state machine has computed them."""
        work: list[Work] = []
        joined: list[int] = []  # indexes of the commands that share a frame with the command before them
        size_bytes = 0
        for session in self.deferred_sessions:
            if len(work) >= ROUND_COMMANDS or size_bytes >= self._settings.frame_bytes_max:
                break
            share = self._round[session] = self._share_of(session)
            joined += range(len(work) + 1, len(work) + len(share.work))
            work += share.work
            size_bytes += sum(len(each.item) for each in share.work)
        self._phase, self._stale = RoundPhase.EXECUTING, set()
        version = (*self.leading.ballot, self._versions_used + 1)
        # A record of the log must hold the commands, their overhead, and effects of up to twice `bytes_max`.
        frame_bytes_max = self._settings.frame_bytes_max
        bytes_max = min(frame_bytes_max // 4, (PAYLOAD_BYTES_MAX - min(size_bytes, frame_bytes_max)) // 4)
        start = RoundStart(version, self._take_time(), self._draw_seed(), bytes_max, joined)
        self._versions_used += len(work)

        def done(effects: Sequence[bytes], parts: Sequence[bytes]) -> None:
            """Queues the round's output for the log: a notice with its time, the extra ``parts``, then the effects."""
            notice, _ = self._notice(start.time_ms)
            self._passed += [*notice, *(effects_field([part]) for part in parts)]
            self._propose(effects)

        self._machine.begin_round(work, start, done)

    def _share_of(self, session: int) -> RoundShare:
        """Selects up to one frame of a session's work for the next round.

        The share is empty if earlier commands are still in flight or lost. Already applied commands pass on to the log.
        """
        if session == TIMEOUTS:
            return RoundShare(session, 0, self._timeouts.peek())
        deferred, next_seq = self._commands[session], self._next_seq(session)
        self._passed += deferred.take_below(next_seq)
        return RoundShare(
            session, deferred.first_seq, deferred.peek() if deferred.first_seq == next_seq else ()
        )

    def _propose(self, effects: Sequence[bytes]) -> None:
        """Queues the executed commands with their effects for the log, in one frame per session.

        ``effects`` may cover only the beginning of the round's work, and the rest stays deferred. Sessions that were
        served move to the back of the line.
        """
        remaining, shares, self._round = iter(effects), self._round, {}
        for session, share in shares.items():
            own_effects = list(islice(remaining, len(share.work)))
            if share.work and not own_effects:
                break
            work = share.work[: len(own_effects)]
            if session == TIMEOUTS:
                self._passed += self._timeouts.take(work, own_effects)
            else:
                self._passed += self._commands[session].take(share.first_seq, work, own_effects)
            self._round[session] = RoundShare(session, share.first_seq, work)
            self.deferred_sessions[session] = self.deferred_sessions.pop(session)
        self._await_passed()
        self._ask_turn()

    def _end_round(self) -> None:
        """Finishes an applied round, and releases the sessions that need no further one.

        Work whose effects were stale (computed from an outdated state) is deferred again, for a later round.
        """
        shares, self._round, self._phase = self._round, {}, RoundPhase.APPLIED
        for session, share in shares.items():
            stale = share.work if session in self._stale else ()
            again = [each._replace(repeats=each.repeats + 1) for each in stale]
            if session == TIMEOUTS:
                if again:
                    self._timeouts.put_first(again)
                if not self._timeouts:
                    del self.deferred_sessions[session]
                continue
            deferred = self._commands[session]
            if again:
                deferred.put(share.first_seq, again)
            elif not share.work and deferred.first_seq == share.first_seq > self._next_seq(session):
                # The log has reported a gap, so the server resends everything. Or the session has ended.
                del self._commands[session], self.deferred_sessions[session]
                continue
            self._release(session)
