"""What a replica does differently for replicated objects."""

from collections.abc import Callable, Container, Sequence
from typing import ClassVar

from paxos_rsm.machines.effects import EffectStateMachine
from paxos_rsm.machines.frames import FrameOutcome, Stale
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.objects.hosting.gate import Gate
from paxos_rsm.paxos.leading import LeaderView
from paxos_rsm.paxos.types import Slot
from paxos_rsm.slot_log.codec.frames import register_frame
from paxos_rsm.slot_log.replica.policy import Policy, ReplicaParts
from paxos_rsm.slot_log.replica.timing.notices import Notices
from paxos_rsm.util.structs import mutable


@mutable
class ObjectsPolicy(Policy):
    """The rules for replicated objects. At the leader, all frames pass a gate, which adds their effects.

    Each leadership has a new gate. The frames in the old one are lost.
    """

    sessions: SessionMachine
    machine: EffectStateMachine
    gate_of: Callable[[LeaderView], Gate]
    on_gate_closed: Callable[[], None]
    on_dropped: Callable[[Sequence[bytes]], None]
    """Gets the forwarded frames that the gate has not accepted."""
    new_registration: Callable[[], bytes]
    """Returns a frame that registers a session, and has the time of day."""
    gate: Gate | None = None
    """Exists while this server leads, unless its state is being replaced."""
    _registered_at: Gate | None = None
    """The gate that has got the registration for a jump."""

    answers_while_restoring: ClassVar[bool] = True

    def may_time_out(self) -> bool:
        """Not before the jump of a restored state, because a timer's event could get the position of a lost one."""
        return not self.sessions.must_jump

    def tick(self, ticks: int, *, snapshots_fail: bool) -> bool:
        """Registers a session if a jump waits for one. Without the store, only clients would do that."""
        if self.gate is None or self.gate is self._registered_at or not self.sessions.must_jump:
            return False
        if self.propose([self.new_registration()]):
            self._registered_at = self.gate
        return True

    def deferred_sessions(self) -> Container[int]:
        return () if self.gate is None else self.gate.deferred_sessions

    @property
    def needs_turn(self) -> bool:
        return self.gate is not None and self.gate.needs_turn

    def propose(self, frames: Sequence[bytes]) -> int:
        if self.node.leadership is None:
            return self.node.propose(frames)
        self.follow_leadership()
        return 0 if self.gate is None else self.gate.offer(frames)

    def intercept(self, forwarded: Sequence[bytes]) -> bool:
        if self.node.leadership is None:
            return False
        self.on_dropped(forwarded[self.propose(forwarded) :])
        return True

    def follow_leadership(self) -> None:
        """Closes the gate of a leadership that has ended, and opens one for a new leadership."""
        leading = None if self.node.waits_for_state else self.node.leadership
        if self.gate is not None and self.gate.leading is not leading:
            self.machine.end_rounds()
            self.gate = None
            self.on_gate_closed()
        if self.gate is None and leading is not None:
            self.gate = self.gate_of(leading)

    def release_frames(self) -> None:
        if self.gate is not None:
            self.gate.pump()

    def note_proposed(self) -> None:
        if self.gate is not None:
            self.gate.note_slots()

    def note_applied(self, slot: Slot, outcome: FrameOutcome) -> None:
        if type(outcome) is Stale and self.gate is not None:
            self.gate.note_stale(outcome.session)


def objects_policy(parts: ReplicaParts, notices: Notices, objects: EffectStateMachine) -> ObjectsPolicy:
    node, machine, settings = parts.node, parts.machine, parts.settings

    def gate_of(leading: LeaderView) -> Gate:
        return Gate(
            leading, node.propose, machine, objects, notices, settings, node.draw_nonce, parts.ask_turn
        )

    def new_registration() -> bytes:
        return register_frame(node.draw_nonce(), settings.session_timeout_ms, time_ms=parts.day_ms())

    return ObjectsPolicy(
        node, machine, objects, gate_of, parts.forget_sent, parts.on_dropped, new_registration
    )
