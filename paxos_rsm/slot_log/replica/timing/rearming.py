"""A new leader arms the leases again in the log, after its recovery and before it proposes bulk data (ADR 18).

A leader restarts only its own armings in memory (``timers.py``). Without this entry, the first renewal of each lease
would wait in the log behind the whole backlog. The entry registers a session, runs ordinary commands in it, and ends
it. So every release executes it in the same way. Safety never depends on it.
"""

from collections.abc import Callable, Sequence
from enum import Enum, auto
from typing import Protocol

from paxos_rsm.machines.base import Caller
from paxos_rsm.machines.sessions import FRAME_INDEX_BITS, SessionMachine
from paxos_rsm.paxos.leading import LeaderView
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import Batch, Slot, join_frames
from paxos_rsm.slot_log.codec.frames import commands_frame, expire_frame, register_frame
from paxos_rsm.slot_log.replica.timing.lease_ages import AgeRules
from paxos_rsm.slot_log.replica.timing.timers import Timers


class RenewableLeases(Protocol):
    """The leases in the applied state, which the replica knows only as timers."""

    @property
    def age_rules(self) -> AgeRules:
        """Which leases keep their age. :meth:`renewals` leaves them out."""

    def renewals(self) -> Sequence[bytes]:
        """Returns the commands that renew the most urgent leases."""

    def required_caller(self) -> Caller | None:
        """Returns a caller that may renew every lease, or None if renewals need no rights."""


class _Step(Enum):
    RECOVERING = auto()
    QUEUED = auto()
    PROPOSED = auto()
    DONE = auto()


class Rearming:
    """Renews the most urgent leases in one log entry when this server becomes the leader.

    The leader can then renew them in memory, without waiting for the log. Timer requests wait for that entry.

    Invariant: each action that :meth:`when_done` has postponed is called once, even if the leadership ends first.
    """

    def __init__(self, node: Node, machine: SessionMachine, timers: Timers) -> None:
        self._node = node
        self._machine = machine
        self._timers = timers
        self.leases: RenewableLeases | None = None
        """None if the state machine has no leases that can be renewed in memory."""
        self._leadership: LeaderView | None = None
        self._step = _Step.DONE
        self._awaited: Slot = 0
        """The end of the recovery, and then the slot of the entry."""
        self._postponed: list[Callable[[], None]] = []

    def when_done(self, action: Callable[[], None]) -> None:
        """Calls ``action`` now, or when the rearming in progress has ended."""
        if self._step is _Step.DONE:
            action()
        else:
            self._postponed.append(action)

    @property
    def needs_turn(self) -> bool:
        """Whether the slot that the current step waits for is applied, so that :meth:`turn` can continue."""
        return (
            self._step in (_Step.RECOVERING, _Step.PROPOSED) and self._machine.applied_slot >= self._awaited
        )

    def turn(self) -> None:
        """Advances a new leader's renewal of the leases. Call it in each turn, before the leader proposes.

        The leader holds bulk data back until its recovered entries are applied, and then proposes the renewals first.
        Once those are applied, the postponed actions run.
        """
        leadership = self._node.leadership
        if self.leases is None:
            return
        if leadership is not self._leadership:
            self._leadership = leadership
            self._finish()
            if leadership is not None:
                self._step, self._awaited = _Step.RECOVERING, leadership.recovery_end
                self._node.defer_bulk(True)
        if leadership is None or not self.needs_turn:
            return
        self._timers.note_leader(leadership.ballot, True, self._machine)
        if self._step is _Step.RECOVERING and (commands := self.leases.renewals()):
            self._step, caller = _Step.QUEUED, self.leases.required_caller()
            self._node.propose_first(lambda slot: self._entry(slot, commands, caller))
            # On slow links, the poll for the postponed renewals must precede the bulk data, too.
            self._node.defer_bulk(self._node.has_slow_links)
        else:
            self._node.defer_bulk(False)
            self._finish()

    def _entry(self, slot: Slot, commands: Sequence[bytes], caller: Caller | None) -> Batch:
        """Builds the entry for ``slot``, which registers a session, renews the leases in it, and ends it.

        A session's number derives from the slot of its registration, so the entry cannot be built earlier.
        """
        self._step, self._awaited = _Step.PROPOSED, slot
        session = slot << FRAME_INDEX_BITS
        frames = [
            register_frame(self._node.draw_nonce(), timeout_ms=0),
            commands_frame(session, 1, 1, commands, caller),
            expire_frame(session, len(commands)),
        ]
        return Batch(join_frames(frames))

    def _finish(self) -> None:
        """Ends the rearming, and runs the actions that :meth:`when_done` has postponed."""
        self._step, postponed, self._postponed = _Step.DONE, self._postponed, []
        for action in postponed:
            action()
