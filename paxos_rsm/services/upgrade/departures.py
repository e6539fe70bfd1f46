"""Keeps stopping members of a service until the log is safe for any code (protocol.md, "Stopping").

A command that was accepted but never executed would block changed code after a full stop. So a stopping member asks
the leader, which first pauses the service if the others could not go on. The leader answers one request at a time,
so members that stop at the same moment cannot each count on the others.
"""

from collections.abc import Callable

from paxos_rsm.machines.upgrade import Members
from paxos_rsm.paxos.messages import Envelope, Stopping
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.slot_log.replica.surroundings import Peers


class Departures:
    """Knows which members are stopping. Every member is told, because it may become the leader."""

    def __init__(self, node: Node, peers: Peers) -> None:
        self._node = node
        self._peers = peers
        self.stopping: set[NodeId] = set()
        self._unanswered: set[NodeId] = set()
        self._on_granted: Callable[[], None] | None = None
        """Set while this member waits to leave."""

    def begin(self, on_granted: Callable[[], None]) -> None:
        self._on_granted = on_granted
        self._note_request(self._node.me)

    def receive(self, sender: NodeId, message: Stopping) -> None:
        if message.is_reply:
            self._leave()
        else:
            self._note_request(sender)

    def _note_request(self, node: NodeId) -> None:
        self.stopping.add(node)
        self._unanswered.add(node)

    def forget(self, peer: NodeId) -> None:
        self.stopping.discard(peer)
        self._unanswered.discard(peer)

    def ask(self, members: Members) -> None:
        """Sends or repeats this member's request. It leaves at once if no leader could answer."""
        if self._on_granted is None:
            return
        peers = [node for node in members.codes if node != self._node.me]
        self._peers.send([Envelope(node, Stopping(is_reply=False)) for node in peers])
        if not self._can_decide(members) or not members.old_voters:
            self._leave()

    def _can_decide(self, members: Members) -> bool:
        """Whether the connected voters could log a pause. Without a leader, they must elect one first."""
        configuration = self._node.configuration
        if configuration is None:
            return False
        needed = configuration.quorum.phase2
        if self._node.route is None:
            needed = max(needed, configuration.quorum.phase1)
        return len(members.voters & members.codes.keys()) >= needed

    def grant(self) -> None:
        """As the leader, answers all requests."""
        me = self._node.me
        self._peers.send(
            [Envelope(node, Stopping(is_reply=True)) for node in sorted(self._unanswered - {me})]
        )
        self._unanswered.clear()
        self._leave()

    def _leave(self) -> None:
        on_granted, self._on_granted = self._on_granted, None
        if on_granted is not None:
            on_granted()
