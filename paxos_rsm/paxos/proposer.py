"""The proposer: phase 1, the choice of values, and phase 2 with several slots in flight.

Phase 1 covers all slots at once. Acceptors report their votes in chunks, until a phase-1 quorum covers every slot from
the next undecided one on (rule 5). Phase 2 keeps a window of undecided slots. When it has room, all queued frames go
into one entry, so batches grow with the load.

The watermark in the next Accept announces decisions. If the same turn sends none, the leader sends a Decide.
"""

import enum
from collections import deque
from collections.abc import Sequence, Set
from dataclasses import field

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.ground.structs import mutable
from paxos_rsm.paxos.acceptor import Acceptor
from paxos_rsm.paxos.core import Core
from paxos_rsm.paxos.decisions import Decisions
from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.messages import Accept, Accepted, Decide, Prepare, Promise
from paxos_rsm.paxos.types import (
    NO_BALLOT,
    Ballot,
    Batch,
    ConfigChange,
    Entry,
    NodeId,
    Noop,
    Slot,
    join_frames,
)

HOLES_MAX = 1 << 21
"""Maximum number of empty slots that a new leader fills with no-ops. Correct leaders leave fewer below a vote."""


class Phase(enum.Enum):
    """The state of the proposer."""

    IDLE = "idle"
    PREPARING = "preparing"
    LEADING = "leading"


@mutable
class Proposal:
    """The proposal of the leader in an undecided slot."""

    entry: Entry
    sent_at: int
    patience: int
    """Ticks without an answer before it is sent again."""
    acks: set[NodeId] = field(default_factory=set)
    decided: bool = False
    """Whether it has its votes. It may have to wait for the slots below."""


class Proposer:
    """Invariant: it proposes only after phase 1, one entry in each slot, and never in a ballot given up (rule 2)."""

    def __init__(self, core: Core, acceptor: Acceptor, decisions: Decisions) -> None:
        self._core = core
        self._acceptor = acceptor
        self._decisions = decisions
        self._enter(Phase.IDLE)
        self.ballot = NO_BALLOT
        self.given_up = NO_BALLOT
        """The ballot of a leader that has handed over to this node and has no more lease in it (read_leases.py)."""
        self.refused_by: set[NodeId] = set()
        self.refused_at = 0
        # phase 1
        self._next: dict[NodeId, Slot | None] = {}
        """By acceptor: the first slot that it has not covered yet. None if it has covered all."""
        self._best: dict[Slot, tuple[Ballot, Entry]] = {}
        """By slot: the vote in the highest ballot that was reported."""
        self._asked_at: dict[NodeId, int] = {}
        self._unanswered: set[NodeId] = set()
        self.advanced_at = 0
        """The tick at which an acceptor last covered more of the log."""
        self._highest: Slot = 0
        # phase 2
        self.first: Slot = 0
        """The first slot of this leadership. All slots below it were decided earlier (rule 6)."""
        self.next_slot: Slot = 0
        self.recovery_end: Slot = 0
        """The last slot that phase 1 obliged this leader to propose. Reads wait until it is decided (rule 8)."""
        self.in_flight: dict[Slot, Proposal] = {}
        self.decided_at = 0
        self._recovered: deque[Entry] = deque()
        self._waiting: deque[bytes] = deque()
        self._waiting_bytes = 0
        self.queued_count = 0
        """Number of frames that the queue has ever taken."""
        self._announced: Slot = 0
        """The highest watermark that was sent to the other members."""
        self._proposed_at = 0
        self._changed_in: Slot = 0
        """The last slot of this leadership that changes the configuration. Later slots wait until it is decided."""
        self.governed: Configuration | None = None
        """The newest configuration of which the promises of this ballot are known to be a phase-1 quorum."""
        self._promised_by: frozenset[NodeId] = frozenset()
        """The nodes that promised this ballot: a phase-1 quorum of every configuration that governs its slots."""
        self.outgrown = False
        """A change is decided, and the promises of this ballot are no quorum of the new configuration."""
        self._asked_under: Configuration | None = None
        """The configuration that governed the next slot when phase 1 began."""
        self.change: ConfigChange | None = None
        """A change to propose once everything before it is decided. Set it only if :meth:`may_change`."""
        self.paused = False
        """Whether to propose nothing new, because the leadership is being handed over."""
        self.acked: dict[NodeId, Slot] = {}
        """By node: the highest slot that it has accepted in this ballot."""

    def _enter(self, phase: Phase) -> None:
        self.phase = phase
        self.leading = phase is Phase.LEADING

    # ---- phase 1 ---------------------------------------------------------------------------------------------

    def prepare(self, ballot: Ballot) -> None:
        """Starts phase 1. The caller must have written the promise of ``ballot`` just before (rule 2)."""
        if ballot <= self.ballot:
            raise InvariantViolation(f"ballot {ballot} would be used after {self.ballot} (rule 2)")
        self.give_up()
        core = self._core
        self._enter(Phase.PREPARING)
        self.ballot = ballot
        self.advanced_at = core.now
        first = core.log.decided_through + 1
        self._asked_at = dict.fromkeys(core.others, core.now)
        self._unanswered = set(core.others)
        self._highest = core.log.max_slot
        self._asked_under = core.configurations.newest
        for node in core.others:
            core.out.send_after_writes(node, Prepare(ballot, first, self.given_up))
        # The node's own promise counts once it is durable. Its votes are read from its own log.
        core.out.send_after_writes(core.me, Promise(ballot, first, None, (), ()))

    def promised(self, sender: NodeId, message: Promise) -> None:
        """Handles a chunk of phase 1b: asks for the next one, or starts to lead."""
        if self.phase is not Phase.PREPARING or message.ballot != self.ballot:
            return
        core = self._core
        self._unanswered.discard(sender)
        if self._next.get(sender, 0) is None:
            return
        for slot, entry in message.decided:
            self._highest = max(self._highest, slot)
            self._decisions.learn(slot, entry)
        for slot, ballot, entry in message.accepted:
            self._highest = max(self._highest, slot)
            best = self._best.get(slot)
            if best is None or ballot > best[0]:
                self._best[slot] = ballot, entry
        # Decided slots need no cover, and the watermark may have passed the slot that this acceptor was asked for.
        wanted = max(self._next.get(sender) or 0, core.log.decided_through + 1)
        if message.compacted_through >= message.first:  # not simulated: rare
            # These slots are not covered (rule 5). Other acceptors may cover them, or a snapshot is needed.
            self._decisions.compacted(sender, message.compacted_through)
        elif message.first <= wanted:
            self._cover(sender, wanted, message)
        self._conclude()

    def _cover(self, sender: NodeId, wanted: Slot, message: Promise) -> None:
        """Records how far ``sender`` has covered the log. Asks for more only after progress, so that requests end."""
        ends = [slot for slot in message.unreadable if slot >= wanted]
        if message.last is not None:
            ends.append(message.last + 1)
        if not ends:
            self._next[sender] = None
            self.advanced_at = self._core.now
        elif min(ends) > (self._next.get(sender) or 0):
            self._next[sender] = max(min(ends), wanted)
            self.advanced_at = self._core.now
            self._ask(sender)

    def _ask(self, node: NodeId) -> None:
        core = self._core
        self._asked_at[node] = core.now
        self._unanswered.add(node)
        first = max(self._next.get(node) or 0, core.log.decided_through + 1)
        core.out.send(node, Prepare(self.ballot, first, self.given_up))

    def ask_again(self, nodes: Sequence[NodeId]) -> None:
        """Asks those of ``nodes`` that have not covered everything, once our own promise is durable (rule 2)."""
        if self.phase is Phase.PREPARING and self._core.me in self._next:
            for node in nodes:
                if node in self._core.others and self._next.get(node, 0) is not None:
                    self._ask(node)

    def awaits(self, nodes: Set[NodeId]) -> bool:
        """Whether one of ``nodes`` has not answered a Prepare."""
        return self._core.me in self._next and not self._unanswered.isdisjoint(nodes)

    def _conclude(self) -> None:
        core = self._core
        configuration = core.configurations.newest
        covering = [node for node, following in self._next.items() if following is None]
        if (
            self.has_missed_a_change()
            or configuration is None
            or core.me not in covering
            or not configuration.is_phase1_quorum(covering)
        ):
            return
        highest = max(self._highest, core.log.max_slot)
        if highest - core.log.decided_through > len(self._best) + len(core.log.slots) + HOLES_MAX:
            raise InvariantViolation(
                f"slot {highest} has an entry, but almost all slots from {core.log.decided_through + 1} on are "
                "empty. No leader proposes so far ahead: this is a bug in paxos_rsm, or another program is connected "
                "to the peer port"
            )
        self._enter(Phase.LEADING)
        self.governed = configuration
        self._promised_by = frozenset(covering)
        self.first = self.next_slot = core.log.decided_through + 1
        # The first decision may take twice as long, because phase 1 has just shown that a quorum answers.
        self.decided_at = core.now + core.distances.election_ticks
        self._announced = 0
        # At least one entry, because reads and changes of the members wait for one of this ballot.
        for slot in range(self.first, max(highest, self.first) + 1):
            self._recovered.append(self._choose(slot))
        self.recovery_end = self.first + len(self._recovered) - 1
        self._best = {}

    def has_missed_a_change(self) -> bool:
        """Whether a change of the members was learned during phase 1. Promises may be older than its decision."""
        return self.phase is Phase.PREPARING and self._core.configurations.newest != self._asked_under

    def _choose(self, slot: Slot) -> Entry:
        """Returns the decided entry, else the highest ballot's value, else a no-op or the genesis entry (rule 5)."""
        state = self._core.log.slots.get(slot)
        best = self._best.get(slot)
        if state is not None and (state.decided or best is None or state.ballot > best[0]):
            return state.entry
        if best is not None:
            return best[1]
        if slot == 1 and self._core.configurations.forming is not None:
            return ConfigChange(self._core.configurations.forming)
        return Noop()

    def retry_prepare(self) -> None:
        """Asks acceptors again that have not answered for too long (on a tick)."""
        core = self._core
        latest = core.now - core.distances.retransmit_ticks - core.ticks_for(core.settings.frame_bytes_max)
        self.ask_again([n for n in core.others if self._asked_at.get(n, core.now) <= latest])

    # ---- phase 2 ---------------------------------------------------------------------------------------------

    def offer(self, frames: Sequence[bytes]) -> int:
        """Queues frames in order, while there is room. Returns how many."""
        room = self._core.settings.waiting_bytes_max - self._waiting_bytes
        size = sum(map(len, frames))
        taken = len(frames)
        if size > room:
            taken = size = 0
            alone = not self._waiting  # the first frame always fits into an empty queue
            while taken < len(frames) and (size + len(frames[taken]) <= room or (alone and not taken)):
                size += len(frames[taken])
                taken += 1
        self._waiting.extend(frames[:taken])
        self._waiting_bytes += size
        self.queued_count += taken
        return taken

    @property
    def dequeued_count(self) -> int:
        """Number of frames that have left the queue, for a slot or with the end of a leadership."""
        return self.queued_count - len(self._waiting)

    def may_change(self) -> bool:
        """Whether the members may be changed: an entry of this ballot is decided, and no change is in progress."""
        decided_through = self._core.log.decided_through
        return (
            self.leading
            and not self.paused
            and self.change is None
            and self._changed_in <= decided_through
            and self.recovery_end <= decided_through
        )

    def pump(self) -> None:
        """Proposes queued entries while the window has room. Called once a turn, so that a turn fills one entry."""
        if not self.leading:
            return
        while self._has_room() and not self._next_is_barred():
            state = self._core.log.slots.get(self.next_slot)
            if state is not None and state.decided:  # not simulated: rare
                # The slot is beyond a hole, and was learned as decided in phase 1. It needs no proposal.
                if self._recovered and type(self._recovered.popleft()) is ConfigChange:
                    self._changed_in = self.next_slot
                self.next_slot += 1
            elif self._recovered:
                self._propose(self._recovered.popleft())
            elif self.paused:
                return
            elif self.change is not None:
                self._propose(self.change)
                self.change = None
            elif self._waiting:
                self._propose(Batch(self._take_batch()))
            else:
                return

    def _has_room(self) -> bool:
        """Whether another slot may be opened now.

        Every entry costs every server a write. So a short queue waits for the entry in flight, but for at most a tick,
        so that slow links do not keep the window shut.
        """
        settings = self._core.settings
        if not self.in_flight:
            return True
        if len(self.in_flight) >= settings.window_slots:
            return False
        if self._recovered or self._waiting_bytes >= settings.pipeline_bytes:
            return True
        return self._core.now > self._proposed_at

    def _next_is_barred(self) -> bool:
        """Whether the next slot must wait for a change, or a change for the slots before it (rule 10)."""
        core = self._core
        if self._changed_in > core.log.decided_through:
            return True
        following = self._recovered[0] if self._recovered else self.change
        if self.in_flight and type(following) is ConfigChange:
            return True
        configuration = core.configurations.governing(self.next_slot)
        if configuration is not None and configuration is not self.governed:
            if core.me not in configuration.nodes:
                return True  # This node was removed and will step down.
            if not configuration.is_phase1_quorum(self._promised_by):
                self.outgrown = True
                return True
            self.governed = configuration
        return False

    def _take_batch(self) -> bytes:
        frames: list[bytes] = []
        size = 0
        while self._waiting and (
            not frames or size + len(self._waiting[0]) < self._core.settings.entry_bytes_max
        ):
            frame = self._waiting.popleft()
            frames.append(frame)
            size += len(frame) + 4
            self._waiting_bytes -= len(frame)
        return join_frames(frames)

    def _propose(self, entry: Entry) -> None:
        core = self._core
        slot = self.next_slot
        self.next_slot += 1
        time = self._ticks_for(entry)
        self.in_flight[slot] = Proposal(entry, core.now, core.distances.retransmit_ticks + time)
        if type(entry) is ConfigChange:
            self._changed_in = slot
        self._proposed_at = core.now
        if len(self.in_flight) == 1:
            self.decided_at = max(self.decided_at, core.now)
        self._announced = core.log.decided_through
        accept = Accept(self.ballot, slot, entry, core.log.decided_through)
        core.out.send_all(core.others, accept)
        self._acceptor.accept(core.me, accept)

    def accepted(self, sender: NodeId, message: Accepted) -> None:
        """Counts votes. Slots are decided in order, because a change decides who votes in later ones (rule 10)."""
        if not self.leading or message.ballot != self.ballot:
            return
        core, log = self._core, self._core.log
        if message.slots:
            self.acked[sender] = max(self.acked.get(sender, 0), message.slots[-1])
        for slot in message.slots:
            proposal = self.in_flight.get(slot)
            if proposal is None or proposal.decided:
                continue  # decided before, or named twice in this message
            proposal.acks.add(sender)
            configuration = core.configurations.governing(slot)
            if configuration is not None and configuration.is_phase2_quorum(proposal.acks):
                proposal.decided = True
        while (proposal := self.in_flight.get(log.decided_through + 1)) is not None and proposal.decided:
            slot = log.decided_through + 1
            log.decide_vote(slot)
            self._decisions.advance()
            del self.in_flight[slot]
            self.decided_at = core.now

    def retransmit(self) -> None:
        """Sends unanswered proposals again. Then waits twice as long, to spare busy disks and links."""
        core = self._core
        for slot, proposal in self.in_flight.items():
            if core.now - proposal.sent_at >= proposal.patience:
                proposal.sent_at = core.now
                time = self._ticks_for(proposal.entry)
                proposal.patience = 2 * (core.distances.retransmit_ticks + time)
                self._send_again(slot, proposal, core.others)

    def _ticks_for(self, entry: Entry) -> int:
        """Returns the extra ticks that disks and distant links may need for an entry."""
        size_bytes = entry_bytes(entry)
        return self._core.ticks_for(size_bytes) + self._core.distances.ticks_for(size_bytes)

    def resend_to(self, node: NodeId) -> None:
        """Sends a member that is back every proposal that it has not accepted."""
        if node not in self._core.others:  # not simulated: wrong use
            return
        for slot, proposal in self.in_flight.items():
            self._send_again(slot, proposal, [node])

    def _send_again(self, slot: Slot, proposal: Proposal, nodes: Sequence[NodeId]) -> None:
        owing = [n for n in nodes if n not in proposal.acks]
        self._core.out.send_all(
            owing, Accept(self.ballot, slot, proposal.entry, self._core.log.decided_through)
        )

    @property
    def is_stalled(self) -> bool:
        """Whether no slot was decided for an election time-out plus the time that entries in flight may take."""
        distances, waited = self._core.distances, self._core.now - self.decided_at
        if not self.in_flight or waited <= distances.election_ticks:
            return False
        travel_ticks = distances.ticks_for(entry_bytes(self.in_flight[min(self.in_flight)].entry))
        return waited > distances.election_ticks + self._core.ticks_for(self.in_flight_bytes) + travel_ticks

    @property
    def in_flight_bytes(self) -> int:
        """Size of the entries in flight."""
        return sum(entry_bytes(proposal.entry) for proposal in self.in_flight.values())

    def announce(self) -> None:
        """Sends the others the watermark, unless an Accept did."""
        through = self._core.log.decided_through
        if self.leading and through > self._announced and through >= self.first:
            self._announced = through
            self._core.out.send_all(self._core.others, Decide(self.ballot, through))

    # ---- giving up -------------------------------------------------------------------------------------------

    def give_up(self) -> None:
        """Stops proposing in this ballot. Drops queued frames, which their owners send again."""
        self._enter(Phase.IDLE)
        self.in_flight = {}
        self.outgrown = self.paused = False
        self._changed_in = 0
        self.change = None
        self.acked = {}
        self.refused_by = set()
        self._next = {}
        self._best = {}
        self._recovered.clear()
        self._waiting.clear()
        self._waiting_bytes = 0

    def check(self) -> None:
        """Raises InvariantViolation if an invariant does not hold."""
        if not self.leading and self.in_flight:
            raise InvariantViolation(f"{len(self.in_flight)} proposals are in flight without leading")
        for slot in range(min(self.in_flight, default=0), self.next_slot if self.in_flight else 0):
            state = self._core.log.slots.get(slot)
            if state is not None and state.decided and state.ballot == self.ballot:
                raise InvariantViolation(f"slot {slot} is decided before a slot below it (rule 10)")
        if any(slot >= self.next_slot for slot in self.in_flight):
            raise InvariantViolation(f"a proposal is in flight at or above the next slot {self.next_slot}")
