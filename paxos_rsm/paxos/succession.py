"""Hands over the leadership. Safety does not depend on this: the successor wins a usual election."""

from paxos_rsm.paxos.core import NodeCore
from paxos_rsm.paxos.election import LeaderElection
from paxos_rsm.paxos.leading import Leading
from paxos_rsm.paxos.messages import HandOver
from paxos_rsm.paxos.read_leases import LeaderLease
from paxos_rsm.paxos.types import NodeId, Slot


class Succession:
    def __init__(self, core: NodeCore, election: LeaderElection, lease: LeaderLease) -> None:
        self._core = core
        self._lease = lease
        self._election = election
        self._successor: NodeId | None = None
        self._since = 0
        self._has_asked_successor = False

    def begin(self, leading: Leading, to: NodeId | None) -> NodeId | None:
        """Starts to hand over to ``to``, or else to the best voter. Returns the successor, or None."""
        if self._successor is not None and to in (None, self._successor):
            return self._successor
        candidates = self._candidates()
        if to is None and self._could_elect():
            to = self._closest(leading, candidates)
        if to is None or to not in candidates:
            return None
        self._successor, self._since, self._has_asked_successor = to, self._core.now, False
        leading.pause()
        return to

    def turn(self, leading: Leading) -> None:
        """Sends HandOver once the successor has everything. Called once a turn, after all its proposals."""
        if self._successor is None or self._has_asked_successor:
            return
        if self._highest_slot(leading, self._successor) >= leading.next_slot - 1:
            self._has_asked_successor = True
            self._lease.give_up()
            self._core.out.send(self._successor, HandOver(leading.ballot))

    def leave(self, leading: Leading) -> None:
        """Asks the best voter to start an election at once, even if it lacks entries. The caller steps down."""
        successor = self._closest(leading, self._candidates())
        if successor is not None:
            self._lease.give_up()
            self._core.out.send(successor, HandOver(leading.ballot))

    def tick(self, leading: Leading) -> None:
        """Aborts the hand-over if the successor has not taken over in time."""
        if self._successor is not None and self._core.now - self._since > self._core.rtts.election_ticks:
            leading.resume()
            self._successor = None

    def step_down(self) -> None:
        """Forgets the hand-over, because this node no longer leads."""
        self._successor = None

    def _could_elect(self) -> bool:
        """A small phase-2 quorum keeps a leader that too few members could replace. A hand-over would leave none."""
        configuration = self._core.configurations.newest
        return configuration is not None and len(self._candidates()) + 1 >= configuration.quorum.phase1

    def _candidates(self) -> list[NodeId]:
        configuration = self._core.configurations.newest
        links = self._election.links() - {self._core.me}
        return sorted(configuration.nodes.intersection(links)) if configuration is not None else []

    def _closest(self, leading: Leading, candidates: list[NodeId]) -> NodeId | None:
        """Returns the voter with the fewest slots to fetch or apply. Returns a busy one only if all are busy."""

        def readiness(node: NodeId) -> tuple[bool, Slot]:
            unapplied_slots = self._election.peers[node].unapplied_slots
            return not self._election.is_busy(node), self._highest_slot(leading, node) - unapplied_slots

        return max(candidates, key=readiness, default=None)

    def _highest_slot(self, leading: Leading, node: NodeId) -> Slot:
        """Estimates the highest slot that ``node`` has from this leader. Phase 1 fills any holes."""
        peer = self._election.peers.get(node)
        return max(leading.acked.get(node, 0), peer.decided_through if peer is not None else 0)
