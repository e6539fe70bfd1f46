"""Phase 1: a candidate collects promises, and chooses the values that it must propose as the leader.

Phase 1 covers all slots at once. Acceptors report their votes in chunks, until a phase-1 quorum covers every slot from
the next undecided one on (rule 5).
"""

from collections.abc import Iterable, Sequence, Set

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.core import NodeCore
from paxos_rsm.paxos.decisions import Decisions
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.messages import Prepare, Promise
from paxos_rsm.paxos.types import Ballot, ConfigChange, Entry, NodeId, Noop, Slot
from paxos_rsm.util.structs import record

HOLES_MAX = 1 << 21
"""Maximum number of empty slots that a new leader fills with no-ops. Correct leaders leave fewer below a vote."""


@record
class Mandate:
    """The result of phase 1, with which a leader starts."""

    ballot: Ballot
    configuration: Configuration
    promised_by: frozenset[NodeId]
    """A phase-1 quorum of ``configuration``."""
    entries: Sequence[Entry]
    """The entries that the leader must propose first, for the slots after the watermark. At least one."""


class Preparing:
    """The state of a candidate in one ballot."""

    def __init__(self, core: NodeCore, decisions: Decisions, ballot: Ballot) -> None:
        self._core = core
        self._decisions = decisions
        self._ballot = ballot
        self._configuration = core.configurations.newest
        """The configuration that governed the next slot when phase 1 began."""
        self._covering: set[NodeId] = set()
        """The acceptors that have covered all slots. This node is among them once its own promise is durable."""
        self._next: dict[NodeId, Slot] = {}
        """By acceptor that has covered some slots: the first slot that it has not covered yet."""
        self._asked_at = dict.fromkeys(core.others, core.now)
        self._unanswered = set(core.others)
        self._best: dict[Slot, tuple[Ballot, Entry]] = {}
        """By slot: the vote in the highest ballot that was reported."""
        self._highest = core.log.max_slot
        """The highest slot in which this node or a report has an entry."""
        self._advanced_at = core.now
        """The tick at which an acceptor last covered more of the log."""
        self.needs_snapshot = False
        """Whether an acceptor has compacted slots that this node lacks."""

    # ---- asking ----------------------------------------------------------------------------------------------

    def ask_all(self) -> None:
        """Sends the first Prepare to all members, once this node's own promise is durable (rule 2)."""
        core = self._core
        first = core.log.decided_through + 1
        for node in core.others:
            core.out.send_after_writes(node, Prepare(self._ballot, first, core.predecessor))
        # The node's own promise counts once it is durable. Its votes are read from its own log.
        core.out.send_after_writes(core.me, Promise(self._ballot, first, None, (), ()))

    def ask_again(self, nodes: Iterable[NodeId]) -> None:
        """Asks those of ``nodes`` that have not covered everything, once our own promise is durable (rule 2)."""
        if self._core.me in self._covering:
            for node in nodes:
                if node in self._core.others and node not in self._covering:
                    self._ask(node)

    def retransmit(self) -> None:
        """Asks acceptors again that have not answered for too long (on a tick)."""
        core = self._core
        latest = core.now - core.rtts.retransmit_ticks - core.ticks_for(core.settings.frame_bytes_max)
        self.ask_again([n for n in core.others if self._asked_at.get(n, core.now) <= latest])

    def _ask(self, node: NodeId) -> None:
        core = self._core
        self._asked_at[node] = core.now
        self._unanswered.add(node)
        core.out.send(node, Prepare(self._ballot, self._wanted_from(node), core.predecessor))

    def _wanted_from(self, node: NodeId) -> Slot:
        """Returns the first slot that ``node`` has yet to cover. Decided slots need no cover."""
        return max(self._next.get(node, 0), self._core.log.decided_through + 1)

    # ---- promises --------------------------------------------------------------------------------------------

    def promised(self, sender: NodeId, message: Promise) -> None:
        """Records a chunk of phase 1b, and asks for the next one."""
        self._unanswered.discard(sender)
        if sender in self._covering:
            return
        for slot, entry in message.decided:
            self._highest = max(self._highest, slot)
            self._decisions.learn(slot, entry)
        for slot, ballot, entry in message.accepted:
            self._highest = max(self._highest, slot)
            best = self._best.get(slot)
            if best is None or ballot > best[0]:
                self._best[slot] = ballot, entry
        # The watermark may have passed the slot that this acceptor was asked for.
        wanted = self._wanted_from(sender)
        if message.compacted_through >= message.first:
            # These slots are not covered (rule 5). Other acceptors may cover them, or a snapshot is needed.
            self.needs_snapshot |= message.compacted_through > self._core.log.decided_through
            self._decisions.compacted(sender, message.compacted_through)
        elif message.first <= wanted:
            self._cover(sender, wanted, message)

    def _cover(self, sender: NodeId, wanted: Slot, message: Promise) -> None:
        """Records how far ``sender`` has covered the log. Asks for more only after progress, so that requests end."""
        ends = [slot for slot in message.unreadable if slot >= wanted]
        if message.last is not None:
            ends.append(message.last + 1)
        if not ends:
            self._covering.add(sender)
            self._advanced_at = self._core.now
        elif min(ends) > self._next.get(sender, 0):
            self._next[sender] = max(min(ends), wanted)
            self._advanced_at = self._core.now
            self._ask(sender)

    def conclude(self) -> Mandate | None:
        """Returns the result of phase 1, or None if no quorum that includes this node has covered all slots."""
        core, configuration = self._core, self._core.configurations.newest
        if (
            self.has_missed_a_change
            or configuration is None
            or core.me not in self._covering
            or not configuration.is_phase1_quorum(self._covering)
        ):
            return None
        highest = max(self._highest, core.log.max_slot)
        if highest - core.log.decided_through > len(self._best) + len(core.log.slots) + HOLES_MAX:
            raise InvariantViolation(
                f"slot {highest} has an entry, but almost all slots from {core.log.decided_through + 1} on are "
                "empty. No leader proposes so far ahead: this is a bug in paxos_rsm, or another program is connected "
                "to the peer port"
            )
        first = core.log.decided_through + 1
        # At least one entry, because reads and changes of the members wait for one of this ballot.
        entries = [self._choose(slot) for slot in range(first, max(highest, first) + 1)]
        return Mandate(self._ballot, configuration, frozenset(self._covering), entries)

    def _choose(self, slot: Slot) -> Entry:
        """Returns the decided entry, else the highest ballot's value, else a no-op or the genesis entry (rule 5)."""
        state = self._core.log.slots.get(slot)
        best = self._best.get(slot)  # (ballot, entry) of the highest vote in the promises
        if state is not None and (state.decided or best is None or state.ballot > best[0]):
            return state.entry
        if best is not None:
            return best[1]
        if slot == 1 and self._core.configurations.forming is not None:
            return ConfigChange(self._core.configurations.forming)
        return Noop()

    # ---- reasons to give up ----------------------------------------------------------------------------------

    @property
    def has_missed_a_change(self) -> bool:
        """Whether a change of the members was learned during phase 1. Promises may be older than its decision."""
        return self._core.configurations.newest != self._configuration

    def awaits(self, nodes: Set[NodeId]) -> bool:
        """Whether one of ``nodes`` has not answered a Prepare."""
        return self._core.me in self._covering and not self._unanswered.isdisjoint(nodes)

    def is_stalled(self, awaited_bytes: int) -> bool:
        """Whether phase 1 has made no progress for two election timeouts plus the time that an answer may take."""
        core = self._core
        answer_ticks = core.ticks_for(awaited_bytes) + core.rtts.ticks_for(awaited_bytes)
        return core.now - self._advanced_at > 2 * core.rtts.election_ticks + answer_ticks

    def restart_time_out(self) -> None:
        """Restarts the timeout of :meth:`is_stalled`."""
        self._advanced_at = self._core.now
