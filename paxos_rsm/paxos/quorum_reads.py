"""Reads from a quorum, without the leader. An option, off by default (docs/adr/0014-quorum-reads.md).

A server that does not lead asks every voter for the highest slot in which it holds anything, even if compacted or
unreadable. Once a phase-1 quorum has answered, a state that has applied the highest of these slots may serve the read.

**Why the read is linearizable** (rule 8). Take an entry that was acknowledged before the question. A phase-2 quorum of
K, the configuration that governs its slot, had durably accepted it.

1. *This server asked the members of K.* Then that quorum intersects the one that answers, so the highest slot named is
   not below the slot of the entry.
2. *This server asked an earlier configuration, because it is behind.* A phase-2 quorum of that configuration accepted
   the change that ended it, before anything beyond the change was proposed (rule 10). So the highest slot named is not
   below the change. Once this server has applied the change, it asks the next configuration, to which the same argument
   applies.
"""

from paxos_rsm.paxos.core import NodeCore
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.messages import ReadReply, ReadRequest
from paxos_rsm.paxos.types import NodeId, Slot
from paxos_rsm.util.structs import mutable


@mutable
class _Question:
    read_id: int
    configuration: Configuration
    highest: Slot
    answered: set[NodeId]
    asked_at: int


class QuorumReads:
    """The questions of this server to the voters, and its answers to others."""

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self._questions: dict[int, _Question] = {}
        self._by_leader_until = 0
        self.has_news = False
        """Whether a voter has answered since the last turn."""

    @property
    def are_on(self) -> bool:
        """Whether reads should use a quorum now."""
        core = self._core
        return (
            core.settings.quorum_reads > 0
            and core.configurations.current is not None
            and core.now >= self._by_leader_until
        )

    def ask(self, number: int, read_id: int) -> None:
        """Asks all voters, for the reads of this server that wait as ``read_id``."""
        core = self._core
        configuration = core.configurations.newest
        if configuration is None:
            core.out.grant(read_id, None)
            return
        self._questions[number] = _Question(read_id, configuration, core.log.max_slot, {core.me}, core.now)
        others = sorted(configuration.nodes - {core.me})
        core.out.send_all(others, ReadRequest(number, 0, accepted=True))

    def asked(self, sender: NodeId, message: ReadRequest) -> None:
        """Answers the question of another server."""
        self._core.out.send(sender, ReadReply(message.read_id, self._core.log.max_slot))

    def answered(self, sender: NodeId, message: ReadReply) -> bool:
        """Counts the answer of a voter. Returns False if it does not answer a quorum read."""
        question = self._questions.get(message.read_id)
        if question is not None and message.index:
            question.answered.add(sender)
            question.highest = max(question.highest, message.index)
            self.has_news = True
        return question is not None

    def turn(self) -> None:
        """Grants reads that a quorum has answered once this server has caught up. Called once a turn."""
        self.has_news = False
        if not self._questions:
            return
        core = self._core
        through = core.log.decided_through
        for number, question in list(self._questions.items()):
            if question.highest > through or not question.configuration.is_phase1_quorum(question.answered):
                continue
            del self._questions[number]
            is_same = question.configuration is core.configurations.newest
            core.out.grant(question.read_id, question.highest if is_same else None)

    def tick(self) -> None:
        """Gives up reads that wait too long, perhaps for an abandoned vote, and prefers the leader for a while."""
        core = self._core
        latest = core.now - core.rtts.retransmit_ticks
        for number in [n for n, q in self._questions.items() if q.asked_at <= latest]:
            core.out.grant(self._questions.pop(number).read_id, None)
            self._by_leader_until = core.now + core.settings.election_ticks
