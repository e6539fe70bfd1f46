"""Expires the sessions of silent clients. The leader measures the timeouts and proposes the expiry in the log.

Every frame in the log shows that its session is alive. A server sends an empty frame for an attached session that has
sent nothing for a quarter of its timeout. So a session has expired if its last active slot has not changed for a whole
timeout under this leadership. The ``Expire`` frame is void if another command was executed meanwhile.

A slow or full log must not make a session look silent:

- Time only counts once the frames that reached the leader in that time are applied (:class:`Backlog`).
- A frame that the leader drops, because its queue is full, also shows that its session is alive.
- A session that is attached to the leader is alive, wherever its frames wait.
- A session whose frames wait in the gate is alive (``objects/hosting/gate.py``).
"""

from collections.abc import Container, Iterable

from paxos_rsm.machines.frames import Expire, Frame
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.paxos.core import Ticks
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import NO_BALLOT, Slot
from paxos_rsm.slot_log.codec.frames import decode_frame, encode_frame
from paxos_rsm.util.structs import record


class Backlog:
    """Measures how long frames take from the leader's queue until they are applied.

    It follows one sample frame at a time. When that frame is applied, the last frame in the queue is the next sample.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._applied_until = 0
        """Every frame that was queued before this tick is applied, or was dropped with a leadership."""
        self._followed_at = 0
        self._followed_in = NO_BALLOT
        """The ballot in which the leader queued the followed frame."""
        self._followed = 0
        """Number of the frame that was the last one in the queue at the tick ``_followed_at``."""
        self._slot: Slot | None = None
        """A slot at or after that of this frame. None while it is in the queue."""

    def lag_ticks(self, applied_slot: Slot) -> int:
        """Returns an upper bound on how many ticks the oldest unapplied frame has waited at the leader.

        Call it on each tick, because it also tracks the sample frame from the queue to its slot until it is applied.
        """
        leading, now = self._node.leadership, self._node.ticks.now
        if leading is None:
            self._applied_until, self._followed_at, self._slot = self._followed_at, now, 0
            return now - self._applied_until
        if self._slot is not None and applied_slot >= self._slot:  # the sample is applied: take the next one
            self._applied_until, self._followed_at, self._slot = self._followed_at, now, None
            self._followed_in, self._followed = leading.ballot, leading.queued_count
        was_dropped = leading.ballot != self._followed_in
        if self._slot is None and (was_dropped or leading.dequeued_count >= self._followed):
            self._slot = leading.next_slot - 1
        return now - self._applied_until


@record
class _LastActivity:
    slot: Slot
    tick: int


class Expiry:
    """Measures at the leader how long each session has been silent, because the state machine has no clock.

    Invariant: only silence while this server leads counts, so a new leader gives every session its full timeout.
    """

    def __init__(self, ticks: Ticks, tick_ms: int) -> None:
        self.ticks = ticks
        self._tick_ms = tick_ms
        self._every_ticks = max(1, 1000 // tick_ms)
        self._seen: dict[int, _LastActivity] = {}
        """Each session's last active slot, and the tick from which its silence counts."""
        self._next_at = 0
        """Tick of the next check."""

    def dropped(self, frames: Iterable[bytes]) -> None:
        """Restarts the timeouts of the sessions whose frames the leader's full queue has dropped."""
        for frame in map(decode_frame, frames):
            if isinstance(frame, Frame):
                self._seen.pop(frame.session, None)

    def tick(
        self,
        leading: bool,
        machine: SessionMachine,
        lag_ticks: int = 0,
        attached: Container[int] = (),
        deferred: Container[int] = (),
    ) -> list[bytes]:
        """Checks the sessions about once a second, and returns an Expire frame for each that has timed out.

        ``lag_ticks`` (see :class:`Backlog`) do not count as silence. Sessions never time out while they are
        ``attached`` to this server or ``deferred`` in the gate. A server that does not lead resets all timeouts.
        """
        if not leading:
            self._seen = {}
            return []
        now = self.ticks.now
        if now < self._next_at:
            return []
        self._next_at = now + self._every_ticks
        seen: dict[int, _LastActivity] = {}
        frames: list[bytes] = []
        for info in machine.sessions():
            last, slot = self._seen.get(info.session), info.last_active_slot
            if last is None or last.slot != slot or info.session in attached or info.session in deferred:
                last = _LastActivity(slot, now)
            elif (now - lag_ticks - last.tick) * self._tick_ms >= info.timeout_ms:
                frames.append(encode_frame(Frame(expire=Expire(info.session, info.last_seq))))
                last = _LastActivity(slot, now)
            seen[info.session] = last
        self._seen = seen
        return frames
