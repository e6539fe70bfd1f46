"""Applies the decided slots of a raw state machine in steps, so that a backlog does not block the event loop."""

import asyncio
from collections.abc import Callable

from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.slot_log.replica.replica import Effects, Replica
from paxos_rsm.slot_log.replica.surroundings import Clock

STEP_S = 0.05
"""Seconds of work after which a step ends. A slot is never split."""


class ApplySteps:
    """Takes the decided slots from the node one at a time, and pauses after each step that leaves a backlog.

    Invariants:

    - The backlog stays in the node's log. So between turns, every released slot is applied, which snapshots,
      compaction and installs rely on.
    - After a turn, the backlog has at most ``pending_bytes_max``, unless the server waits for its state.
    """

    def __init__(
        self,
        replica: Replica,
        clock: Clock,
        apply: Callable[[Effects], None],
        ask_turn: Callable[[], None],
        on_blocked: Callable[[], None],
    ) -> None:
        """``on_blocked`` is called when the code cannot execute the next slot, so that only a snapshot helps."""
        self._node, self._policy = replica.node, replica.snapshot_policy
        self._admit_next_slot = replica.policy.admit_next_slot
        self._on_blocked = on_blocked
        self._clock, self._apply, self._ask_turn = clock, apply, ask_turn
        self._bytes_max = self._node.settings.waiting_bytes_max  # the node's name for pending_bytes_max
        self._is_paused = False
        self._bytes = 0
        self._counted = range(0)
        """The slots of the backlog whose total size is ``_bytes``."""
        self._node.release_on_request()

    @property
    def has_backlog(self) -> bool:
        node = self._node
        return node.released_through < node.decided_through and not node.waits_for_state

    def turn(self) -> None:
        """Takes a step unless it pauses. A backlog that is too large blocks the server, which stops its growth."""
        if not self._is_paused and self.has_backlog:
            self.step()
        while self.has_backlog and self._backlog_bytes() > self._bytes_max:
            self.step()
        if not self._is_paused and self.has_backlog:
            self._is_paused = True
            asyncio.get_running_loop().call_later(self._clock.pause_s(), self._resume)
        self._node.note_unapplied()

    def _resume(self) -> None:
        self._is_paused = False
        self._ask_turn()

    def step(self) -> None:
        """Applies whole slots for about STEP_S."""
        began, spent_s = self._clock.work_s(), 0.0
        while spent_s < STEP_S and self.has_backlog:
            if not self._admit_next_slot():
                self._on_blocked()
                break
            slot, entry = self._node.release_next()
            if slot in self._counted:
                self._bytes -= entry_bytes(entry)
                self._counted = self._counted[1:]
            self._apply(Effects(decided=[(slot, entry)]))
            spent_s = self._clock.work_s() - began
        self._policy.work_s += spent_s

    def _backlog_bytes(self) -> int:
        """Returns the size of the backlog. Reads only the slots that were decided since the last call."""
        node = self._node
        backlog = range(node.released_through + 1, node.decided_through + 1)
        if self._counted.start != backlog.start:  # a new backlog, or a snapshot has replaced a part of it
            self._bytes, self._counted = 0, range(0)
        self._bytes += sum(entry_bytes(node.entry_at(slot)) for slot in backlog[len(self._counted) :])
        self._counted = backlog
        return self._bytes
