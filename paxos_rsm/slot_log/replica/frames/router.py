"""The way of frames into the log.

::

    LocalSessions.outgoing --> FrameRouter.turn --> Policy.propose --> Node.propose --> this leader's queue
                                                                            |
    the leader's queue <-- Node.step <-- FrameRouter.forwarded <-- Forward -+ (if another member leads)

A frame can be lost anywhere on this way. Its session therefore keeps it until it is applied here, and ``outgoing`` is
only the *line* of frames to send next. After a change of leader:

1. ``Node.route`` changes. While it is None, the router drops the line, except that bulk data first waits.
2. The first turn with a new route refills the line with all unapplied frames (``LocalSessions.resend_all``).
   A lagging follower with many of them first probes which ones the log already has.
3. The router sends the line by that route, behind a notice if the state machine needs one.
4. The old leader may have logged some of these frames too. ``SessionMachine`` still executes each command only once.
"""

from collections.abc import Sequence
from enum import Enum, auto

from paxos_rsm.paxos.messages import BULK_BYTES, Forward
from paxos_rsm.paxos.types import NodeId, Route
from paxos_rsm.slot_log.codec.frames import DIGEST_POINT
from paxos_rsm.slot_log.replica.frames.local_sessions import LocalSessions
from paxos_rsm.slot_log.replica.pending_reads import PendingReads
from paxos_rsm.slot_log.replica.policy import Policy
from paxos_rsm.slot_log.replica.surroundings import Peers
from paxos_rsm.slot_log.replica.timing.notices import Notices, member_frame


class LineState(Enum):
    """Says whether the line of outgoing frames waits, and for what.

    A policy that defers frames or a missing leader needs no state, because the router drops the line then.
    """

    MOVING = auto()
    """The next turn sends the line."""
    QUEUE_FULL = auto()
    """This leader's queue took only some frames, and their notice. Ends when the rest fit, or the route changes."""
    AWAITS_DIRECT_ROUTE = auto()
    """Bulk data has lost its direct route to the leader. Ends when there is one again, or after an election timeout.

    Resending is expensive, and the old route may return, or a relay may be out of date.
    """


class FrameRouter:
    """Sends the frames of this server's sessions to the leader, and passes on those of other members.

    Invariant: when frames may be lost or were dropped, ``sent_by`` is reset or the route changes, so they are resent.
    """

    def __init__(
        self, local: LocalSessions, reads: PendingReads, policy: Policy, notices: Notices | None, peers: Peers
    ) -> None:
        self._node, self._policy, self._notices = policy.node, policy, notices
        self._local, self._reads, self._peers = local, reads, peers
        self.catches_up_first = notices is not None or policy.checks_replays
        """Whether this server sends no frame before its first linearizable read."""
        self.state = LineState.MOVING
        self.sent_by: Route | None = None
        """The route by which the sessions' frames were sent. None: the next turn with a route resends them all."""
        self.is_notice_due = False
        """Whether to send a notice even without frames."""
        self._direct_at = 0
        """The last tick with a direct route to the leader."""

    def forget_sent(self) -> None:
        """Treats all unapplied frames as lost, so that they are resent even if the route stays the same."""
        self.sent_by = None

    def peer_down(self, peer: NodeId) -> None:
        if self.sent_by is not None and self.sent_by.next_hop == peer:
            self.forget_sent()

    def turn(self) -> None:
        """Sends the line, lets it wait, or drops it until the frames can be resent."""
        node, local, route = self._node, self._local, self._node.route

        # 1. A service logs nothing that its code could not apply. Its frames are resent in the next phase.
        if self._policy.defers_frames:
            self.forget_sent()
            local.dequeue(len(local.outgoing))
            return

        # 2. Bulk data waits for a direct route.
        if route is not None and route.next_hop == route.leader:
            self._direct_at = node.ticks.now
        elif node.ticks.now - self._direct_at <= node.election_ticks and local.sent_bytes > BULK_BYTES:
            self.state = LineState.AWAITS_DIRECT_ROUTE
            return
        if self.state is LineState.AWAITS_DIRECT_ROUTE:
            self.state = LineState.MOVING

        # 3. Frames that took another route may be lost, so the line starts again with all unapplied frames.
        if route is not None and route != self.sent_by:
            self._start_over(route)
            local.resend_all(is_lagging=node.is_lagging and node.leadership is None)
        if not local.outgoing and not self.is_notice_due:
            return

        # 4. The line needs a leader, and perhaps a first read. Otherwise step 3 refills it once they are available.
        if route is not None and (not self.catches_up_first or self._catch_up()):
            self._send_line()
        else:
            self._start_over(route)
            local.dequeue(len(local.outgoing))

    def _start_over(self, route: Route | None) -> None:
        """Switches to ``route``, and discards the forwarded frames that still wait in the network's queues."""
        self.sent_by, self.state = route, LineState.MOVING
        self._peers.discard((Forward,))

    def _send_line(self) -> None:
        """Proposes the line, behind a notice if it needs one. Frames that do not fit stay in the line."""
        local = self._local
        notices = None if self.state is LineState.QUEUE_FULL else self._notices
        if notices is not None and (self.is_notice_due or notices.must_precede(local.outgoing)):
            local.outgoing.insert(0, member_frame(notices.make()))
        self.is_notice_due = False
        taken = self._policy.propose(local.outgoing)
        self.state = LineState.QUEUE_FULL if taken < len(local.outgoing) else LineState.MOVING
        local.dequeue(taken)
        local.note_forwarded()

    def forwarded(self, sender: NodeId, forward: Forward) -> None:
        """Queues another member's frames if this server leads, and otherwise relays them to the leader."""
        if self._policy.defers_frames:
            return  # they come from a member with old code, which resends them
        if not self._policy.intercept(forward.frames):
            self._log_time_before(forward.frames)
            self._node.step(sender, forward)

    def _log_time_before(self, forwarded: Sequence[bytes]) -> None:
        """Proposes a leader's notice. Its time ends deadlines, so they must not count from a follower's earlier one.

        A huge frame gets none, because it may fit only into an empty queue. The start of its batch got one. A digest
        point gets none, because a notice can raise the version of an idle machine, and so prevent a rollback.
        """
        node, notices = self._node, self._notices
        if notices is not None and node.leadership and self._catch_up():
            is_huge = bool(forwarded) and len(forwarded[0]) > node.settings.waiting_bytes_max // 2
            is_digest_point = all(each == DIGEST_POINT for each in forwarded)
            if not is_huge and not is_digest_point and notices.must_precede(forwarded):
                node.propose([member_frame(notices.make())])

    def _catch_up(self) -> bool:
        """Returns whether this server has caught up. If not, starts a read. ``Replica`` then calls :meth:`forget_sent`.

        The first notice in a cluster fixes the form of a class, and stops servers that have another form. So a server
        that starts or joins first reads what the others have decided. Its records of results bind only after that read.
        """
        reads = self._reads
        if not (reads.has_caught_up or reads.requested or reads.queued):
            reads.add(lambda _applied: None)
        return reads.has_caught_up
