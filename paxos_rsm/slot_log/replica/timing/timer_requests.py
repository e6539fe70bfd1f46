"""Restarts timers without the log, or asks for their remaining time, at the leader.

The leader restarts a timer in its memory (``timers.py``), and answers after the check of a linearizable read::

    follower                       leader                          a quorum
       |------ TimerRequest -------->| restarts the timers             |
       |                             |------ poll, as for reads ------>|
       |                             |<--------- confirmed ------------|
       |<----- TimerReply(slot) -----|
       | answers when it has applied the slot

So no other leader was elected before the request came, and a later one gives every timer its whole time. A timer that
the leader cannot restart must be armed again in the log.

The follower needs the slot to check that the timers exist, and that the callers have the rights. Without access
control, the leader or a relay can check that. The reply is then *final*, and a lagging follower answers at once.
"""

from collections.abc import Callable, Sequence
from dataclasses import field
from functools import partial
from typing import TypeAlias

from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.paxos.messages import Envelope, TimerReply, TimerRequest
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import Ballot, NodeId, Slot
from paxos_rsm.slot_log.replica.pending_reads import PendingReads
from paxos_rsm.slot_log.replica.timing.rearming import Rearming
from paxos_rsm.slot_log.replica.timing.timers import Timers
from paxos_rsm.util.structs import mutable

TimersAnswered: TypeAlias = Callable[[Sequence[int] | None], None]
"""Called with the remaining milliseconds of each timer, once this server's state is as new as the request. A timer with
-1 was not restarted and must be armed in the log. None means -1 for all, because no leader has answered."""

TRIES_MAX = 5
"""Times that a request is sent before it fails. The answer to any of them counts."""


@mutable
class _SentTimerRequest:
    ballot: Ballot
    asked_at: int
    done: TimersAnswered
    done_early: TimersAnswered | None
    message: TimerRequest
    tries: int = 1


@mutable
class TimerRequests:
    """Lets any server renew a lease or query its remaining time through the leader, without a write to the log.

    Invariant: the leader reports success only after a linearizable read has confirmed that it still leads.
    """

    _node: Node
    _machine: SessionMachine
    _timers: Timers
    _rearming: Rearming
    _reads: PendingReads
    _send: Callable[[Envelope], None]
    _asked: dict[int, _SentTimerRequest] = field(default_factory=dict)
    """Requests to the leader, by number."""
    _next_id: int = 0

    @property
    def waiting(self) -> bool:
        """Whether any request waits for the leader's reply."""
        return bool(self._asked)

    def ask(
        self,
        timers: Sequence[int],
        done: TimersAnswered,
        *,
        restarts: bool,
        done_early: TimersAnswered | None = None,
        hops: int = 0,
    ) -> None:
        """Asks the leader how long these timers have left, after restarting them if ``restarts`` is set.

        ``done`` gets the answer once this server has applied the slot that the leader names, or None on failure. If
        this server lags and the reply needs no local check, ``done_early`` gets it at once instead. ``hops`` is 1 for a
        request that is relayed for a peer.
        """
        route = self._node.route
        if route is None:
            done(None)
            return
        if route.leader == self._node.me:
            self._rearming.when_done(partial(self._serve, timers, restarts, lambda _, left_ms: done(left_ms)))
        else:
            # Starts at random, so that an answer to the process before a restart is not taken for a later one.
            self._next_id = self._next_id + 1 if self._next_id else self._node.draw_nonce()
            message = TimerRequest(self._next_id, tuple(timers), restarts, hops)
            self._asked[self._next_id] = _SentTimerRequest(
                route.ballot, self._node.ticks.now, done, done_early, message
            )
            self._send(Envelope(route.next_hop, message))

    def tick(self, resend_ticks: int) -> None:
        """Repeats late requests. Fails those that have timed out, or that were sent to a former leader."""
        for number, sent in list(self._asked.items()):
            route = self._node.route
            is_late = self._node.ticks.now - sent.asked_at >= sent.tries * resend_ticks
            if route is None or route.ballot != sent.ballot or (is_late and sent.tries == TRIES_MAX):
                self._asked.pop(number).done(None)
            elif is_late:
                sent.tries += 1
                self._send(Envelope(route.next_hop, sent.message))

    def asked(self, sender: NodeId, message: TimerRequest) -> None:
        """Answers a peer's request as the leader, or relays it to the leader. A request is relayed at most once."""

        def answer(slot: Slot, remaining_ms: Sequence[int] | None, *, is_final: bool = False) -> None:
            reply = TimerReply(message.request_id, slot, tuple(remaining_ms or ()), is_final)
            self._send(Envelope(sender, reply))

        def served(slot: Slot, remaining_ms: Sequence[int] | None) -> None:
            """Sends the leader's reply. A restart without access control is final: the follower need not check it."""
            leases = self._rearming.leases
            if message.restarts and remaining_ms and leases and leases.required_caller() is None:
                answer(slot, self._timers.recheck(message.timers, remaining_ms, self._machine), is_final=True)
            else:
                answer(slot, remaining_ms)

        def relay(remaining_ms: Sequence[int] | None) -> None:
            """Passes the leader's answer on to the peer. Slot 0 reports a failure."""
            served(0 if remaining_ms is None else self._machine.applied_slot, remaining_ms)

        if self._node.leadership:
            self._rearming.when_done(partial(self._serve, message.timers, message.restarts, served))
        elif message.hops == 0:
            self.ask(message.timers, relay, restarts=message.restarts, hops=1)
        else:
            answer(0, None)

    def _serve(
        self, timers: Sequence[int], restarts: bool, answer: Callable[[Slot, Sequence[int] | None], None]
    ) -> None:
        """As the leader, restarts the timers if asked to, and answers once a read has confirmed the leadership.

        The answer is the applied slot and the remaining times, or ``(0, None)`` if this server no longer leads.
        """
        node = self._node
        if node.leadership is None:
            answer(0, None)
            return
        ballot = node.leadership.ballot
        restarted = [self._timers.restart(timer, ballot) for timer in timers] if restarts else None

        def confirmed(applied: Slot | None) -> None:
            # Another leader may have confirmed the read, if this one has lost the leadership meanwhile.
            if applied is None or not node.leadership or node.leadership.ballot != ballot:
                answer(0, None)
            elif restarted is not None:
                answer(applied, restarted)
            else:
                answer(applied, [self._timers.remaining_ms(timer, self._machine) for timer in timers])

        self._reads.add(confirmed)

    def answered(self, message: TimerReply) -> None:
        """Handles the leader's reply. Unless it is final, the caller gets it once this server has applied its slot."""
        asked = self._asked.pop(message.request_id, None)
        if asked is None:
            return

        def on_applied(applied: Slot | None) -> None:
            """Fails the request if this server could not apply the slot, because its state would be out of date."""
            asked.done(None if applied is None else message.remaining_ms)

        if message.is_final and asked.done_early and message.index > self._machine.applied_slot:
            asked.done_early(message.remaining_ms)
        elif message.index:
            self._reads.add_granted(message.index, on_applied)
        else:
            asked.done(None)
