"""Converts the time of a server into the ticks of its node, and wakes its loop when work is due."""

import math
from collections.abc import Callable
from typing import Any

from paxos_rsm.paxos.node import Node
from paxos_rsm.slot_log.replica.replica import TICKS_AT_ONCE_MAX, Replica
from paxos_rsm.slot_log.replica.surroundings import Clock

PAUSE_TICKS_MIN = 12
"""A tick that is late by this many ticks means that this process or its machine was paused."""
PAUSE_FORGOTTEN_S = 1.0
"""Seconds after a pause during which messages that are read may have been sent before or during the pause."""
NO_AGE_MS = (1 << 32) - 1


class Ticker:
    """Converts elapsed time into ticks with a single timer, so that an idle server need not wake for every tick.

    Invariants:

    - The node learns of elapsed ticks before its next input (:meth:`catch_up`). Their periodic work may follow later,
      and is done once (:meth:`take`).
    - A pause of the process counts as only a few ticks, so that it does not look like a failure of the leader.
    """

    def __init__(
        self, node: Node, clock: Clock, call_at: Callable[..., Any], wake: Callable[[], None]
    ) -> None:
        """``call_at`` is the event loop's method for setting a timer. ``wake`` is called when that timer fires."""
        self._node = node
        self._clock = clock
        self._call_at, self._wake = call_at, wake
        self.now = 0.0
        """Time of the last input."""
        self.ticked_at = self._noticed_at = clock.now()
        """Time of the last tick whose work is done."""
        self.passed = 0
        """Ticks that have passed since ``ticked_at``."""
        self.idle = 1
        """Ticks that the timer waits for: nothing is due before the last of them."""
        self._paused_s = 0.0
        """Length of the last pause of the process, which ended at ``_resumed_at``."""
        self._resumed_at = 0.0
        self._unconfirmed = 0
        """A poll for reads that only some members were asked to confirm (``Reads.unconfirmed``)."""
        self.polls_all_at = math.inf
        """When all members are asked to confirm that poll, if it is still in progress."""
        self._timer: Any = None
        self._timer_at = 0.0
        self._timer_has_fired = False

    def start(self) -> None:
        """Counts ticks from now on, so that the time of the startup does not count."""
        self.ticked_at = self._clock.now()

    def catch_up(self) -> None:
        """Tells the node how many ticks have passed, and notes whether the process was paused.

        After a pause only a few ticks pass, but at least those that the timer waited for: a heartbeat may be due.
        """
        self.now = now = self._clock.now()
        tick_s = self._clock.tick
        # The timer may be early by the resolution of the clock.
        due = int((now - self.ticked_at) / tick_s + 0.01)
        if due <= self.passed:
            return
        # Fewer than an election timeout: after a pause, the leader's heartbeats are still unread in the sockets.
        late_ticks_max = min(TICKS_AT_ONCE_MAX, self._node.settings.election_ticks // 2)
        if due >= self.idle + late_ticks_max:
            due = max(self.idle, late_ticks_max, self.passed)
            self.ticked_at = now - due * tick_s
        self.passed = due
        self._node.pass_ticks(due)
        if now - self._noticed_at >= PAUSE_TICKS_MIN * tick_s:
            self._paused_s = self._recent_pause_s(now) + now - self._noticed_at
            self._resumed_at = now
        self._noticed_at = now

    def take(self) -> int:
        """Returns and resets the number of elapsed ticks. The caller must do the periodic work for them."""
        ticks, self.passed = self.passed, 0
        self.ticked_at += ticks * self._clock.tick
        return ticks

    def set_timer(self, replica: Replica, *, has_ticked: bool) -> None:
        """Sets the timer for the next tick at which work is due, or for :meth:`widen_poll` if that is earlier.

        ``has_ticked`` means that this turn has done the periodic work. Otherwise, the next tick can only move closer.
        """
        if has_ticked:
            self.idle = replica.idle_ticks
        elif self.idle > self.passed + 1 and replica.idle_ticks == 1:
            self.idle = self.passed + 1
        if self.polls_all_at == math.inf and (poll := self._node.unconfirmed_poll):
            self._unconfirmed = poll
            self.polls_all_at = self.now + replica.settings.confirm_delay_s
        due = min(self.ticked_at + self.idle * self._clock.tick, self.polls_all_at)
        # A timer may fire slightly before its time, and must then be set to the same time again.
        if due != self._timer_at or self._timer_has_fired:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._call_at(due, self._fire)
            self._timer_at, self._timer_has_fired = due, False

    def _fire(self) -> None:
        self._timer_has_fired = True
        self._wake()

    def cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def widen_poll(self) -> None:
        """Asks all members to confirm the leader's pending reads, if those asked first have still not answered."""
        self.polls_all_at = math.inf
        if self._node.unconfirmed_poll == self._unconfirmed:
            self._node.poll_all()

    def late_s(self) -> float:
        """Returns by how many seconds the event loop is late for its timer. Any thread may call this."""
        return self._clock.now() - self._timer_at if self._timer is not None else 0.0

    def leader_age_ms(self) -> int:
        """Returns the milliseconds since the leader's last message, or NO_AGE_MS. A recent pause counts, too.

        The first messages that a process reads after a pause are old, and may come from a former leader.
        """
        ticks = self._node.leader_age_ticks
        if ticks is None:
            return NO_AGE_MS
        now = self._clock.now()
        age_s = ticks * self._clock.tick + now - self._noticed_at + self._recent_pause_s(now)
        return min(int(age_s * 1000), NO_AGE_MS)

    def _recent_pause_s(self, now: float) -> float:
        """Returns the length of the last pause if it has only just ended, and otherwise 0."""
        return self._paused_s if now - self._resumed_at < PAUSE_FORGOTTEN_S else 0.0
