"""Phase 2: a leader proposes entries and counts their votes, with several slots in flight.

The leader keeps a window of undecided slots. When a slot is free, all queued frames go into one entry, so batches grow
with the load.

The watermark in the next Accept announces decisions. If the same turn sends none, the leader sends a Decide.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import field
from typing import Protocol

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.acceptor import Acceptor
from paxos_rsm.paxos.core import NodeCore
from paxos_rsm.paxos.decisions import Decisions
from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.paxos.messages import BULK_BYTES, Accept, Accepted, Decide
from paxos_rsm.paxos.preparing import Mandate
from paxos_rsm.paxos.types import Ballot, Batch, ConfigChange, Entry, NodeId, Slot, join_frames
from paxos_rsm.util.structs import mutable


@mutable
class Proposal:
    """The proposal of the leader in an undecided slot."""

    entry: Entry
    proposed_at: int
    sent_at: int
    acks: set[NodeId] = field(default_factory=set)
    decided: bool = False
    """Whether it has its votes. It may have to wait for the slots below."""


class LeaderView(Protocol):
    """The attributes of :class:`Leading` that the driver may read, to follow its frames through the queue."""

    @property
    def ballot(self) -> Ballot: ...

    @property
    def recovery_end(self) -> Slot: ...

    @property
    def next_slot(self) -> Slot: ...

    @property
    def queued_count(self) -> int: ...

    @property
    def dequeued_count(self) -> int: ...


class Leading:
    """The state of a leader in one ballot. Invariant: it proposes one entry in each slot (rule 2)."""

    def __init__(self, core: NodeCore, acceptor: Acceptor, decisions: Decisions, mandate: Mandate) -> None:
        self._core = core
        self._acceptor = acceptor
        self._decisions = decisions
        # The result of phase 1.
        self.ballot = mandate.ballot
        self._promised_by = mandate.promised_by
        """The nodes that promised this ballot: a phase-1 quorum of every configuration that governs its slots."""
        self._governed = mandate.configuration
        """The newest configuration of which the promises of this ballot are known to be a phase-1 quorum."""
        self.is_outgrown = False
        """Whether a change is decided, and the promises of this ballot are no quorum of the new configuration."""
        self._first = core.log.decided_through + 1
        """The first slot of this leadership. All slots below it were decided earlier (rule 6)."""
        self.recovery_end = core.log.decided_through + len(mandate.entries)
        """The last slot that phase 1 obliged this leader to propose. Reads wait until it is decided (rule 8)."""
        # The queues, in the order in which they get slots.
        self._recovered = deque(mandate.entries)
        self.make_first: Callable[[Slot], Entry] | None = None
        """Makes an entry of the driver that precedes all queued frames."""
        self._change: ConfigChange | None = None
        self._waiting: deque[bytes] = deque()
        self._waiting_bytes = 0
        self.queued_count = 0
        """Number of frames that the queue has taken."""
        self.is_paused = False
        self.defers_bulk = False
        """Whether a long queue waits, because the driver has more urgent work for the links."""
        self.holds_frames = False
        """Whether the whole queue waits, because the driver wants its frames to share one later slot."""
        # The window.
        self.next_slot = self._first
        self.in_flight: dict[Slot, Proposal] = {}
        self._proposed_at = core.now
        self._decided_at = core.now + core.rtts.election_ticks
        """The tick of the last decision. The first may take twice as long: a quorum has just answered in phase 1."""
        self._changed_in: Slot = 0
        """The last slot of this leadership that changes the configuration. Later slots wait until it is decided."""
        self._announced: Slot = 0
        """The highest watermark that was sent to the other members."""
        self.acked: dict[NodeId, Slot] = {}
        """By node: the highest slot that it has accepted in this ballot."""

    # ---- queueing --------------------------------------------------------------------------------------------

    def offer(self, frames: Sequence[bytes]) -> int:
        """Queues frames in order, while they fit. Returns how many."""
        free_bytes = self._core.settings.waiting_bytes_max - self._waiting_bytes
        size = sum(map(len, frames))
        taken = len(frames)
        if size > free_bytes:
            taken = size = 0
            is_queue_empty = not self._waiting  # the first frame always fits into an empty queue
            while taken < len(frames) and (
                size + len(frames[taken]) <= free_bytes or (is_queue_empty and not taken)
            ):
                size += len(frames[taken])
                taken += 1
        self._waiting.extend(frames[:taken])
        self._waiting_bytes += size
        self.queued_count += taken
        return taken

    @property
    def dequeued_count(self) -> int:
        """Number of frames that have left the queue for a slot."""
        return self.queued_count - len(self._waiting)

    @property
    def may_change(self) -> bool:
        """Whether the members may be changed: an entry of this ballot is decided, and no change is in progress."""
        decided_through = self._core.log.decided_through
        return (
            not self.is_paused
            and self._change is None
            and self._changed_in <= decided_through
            and self.recovery_end <= decided_through
        )

    def offer_change(self, change: ConfigChange) -> None:
        """Queues a change, which is proposed once everything before it is decided. Requires :attr:`may_change`."""
        self._change = change

    def pause(self) -> None:
        """Proposes nothing new until :meth:`resume`, because the leadership is being handed over."""
        self.is_paused = True

    def resume(self) -> None:
        self.is_paused = False

    # ---- proposing -------------------------------------------------------------------------------------------

    def pump(self) -> None:
        """Proposes queued entries while the window allows it. Called once a turn, so that a turn fills one entry."""
        log, configurations = self._core.log, self._core.configurations
        # _next_is_barred adopts a new configuration. Reads wait for that, so it runs even if nothing is queued.
        while (
            self._waiting
            or self._recovered
            or self.make_first
            or self._change
            or self._governed is not configurations.newest
        ):
            if (self.in_flight and not self._may_open_slot()) or self._next_is_barred():
                return
            state = log.slots.get(self.next_slot)
            if state is not None and state.decided:
                # The slot is beyond a hole, and was learned as decided in phase 1. It needs no proposal.
                skipped = self._recovered.popleft() if self._recovered else None
                if type(skipped) is ConfigChange:
                    self._changed_in = self.next_slot
                self.next_slot += 1
            elif self._recovered:
                self._propose(self._recovered.popleft())
            elif self.make_first:
                self._propose(self.make_first(self.next_slot))
                self.make_first = None
            elif self.is_paused:
                return
            elif self._change is not None:
                self._propose(self._change)
                self._change = None
            elif self.holds_frames:
                return
            elif self._waiting and not (self.defers_bulk and self._waiting_bytes > BULK_BYTES):
                self._propose(Batch(self._take_batch()))
            else:
                return

    def _may_open_slot(self) -> bool:
        """Whether another slot may be opened beside those in flight.

        Every entry costs every server a write. So a short queue waits for the entry in flight, but for at most a tick,
        so that slow links do not keep the window shut.
        """
        settings = self._core.settings
        if len(self.in_flight) >= settings.window_slots:
            return False
        if self._recovered or self.make_first or self._waiting_bytes >= settings.pipeline_bytes:
            return True
        return self._core.now > self._proposed_at

    def _next_is_barred(self) -> bool:
        """Whether the next slot must wait for a change, or a change for the slots before it (rule 10).

        Adopts the slot's configuration if this leader's promises are a quorum of it.
        """
        core = self._core
        if self._changed_in > core.log.decided_through:
            return True
        following = self._recovered[0] if self._recovered else self._change
        if self.in_flight and type(following) is ConfigChange:
            return True
        if self._governed is core.configurations.newest:
            return False
        configuration = core.configurations.governing(self.next_slot)
        if configuration is not None and configuration is not self._governed:
            if core.me not in configuration.nodes:
                return True  # This node was removed and will step down.
            if not configuration.is_phase1_quorum(self._promised_by):
                self.is_outgrown = True
                return True
            self._governed = configuration
        return False

    def _take_batch(self) -> bytes:
        """Removes the queued frames that fit into one entry, at least one, and returns them joined."""
        frames: list[bytes] = []
        size = 0
        while self._waiting and (
            not frames or size + len(self._waiting[0]) < self._core.settings.entry_bytes_max
        ):
            frame = self._waiting.popleft()
            frames.append(frame)
            size += len(frame) + 4  # with its length prefix
            self._waiting_bytes -= len(frame)
        return join_frames(frames)

    def _propose(self, entry: Entry) -> None:
        core = self._core
        slot = self.next_slot
        self.next_slot += 1
        self.in_flight[slot] = Proposal(entry, core.now, core.now)
        if type(entry) is ConfigChange:
            self._changed_in = slot
        self._proposed_at = core.now
        if len(self.in_flight) == 1:
            self.restart_time_out()
        self._announced = core.log.decided_through
        accept = Accept(self.ballot, slot, entry, core.log.decided_through)
        core.out.send_all(core.others, accept)
        self._acceptor.accept(core.me, accept)

    # ---- deciding --------------------------------------------------------------------------------------------

    def accepted(self, sender: NodeId, message: Accepted) -> None:
        """Counts votes. Slots are decided in order, because a change decides who votes in later ones (rule 10)."""
        if message.ballot != self.ballot:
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
            self._decided_at = core.now

    def announce(self) -> None:
        """Sends the watermark to the other members, unless an Accept did."""
        through = self._core.log.decided_through
        if through > self._announced and through >= self._first:
            self._announced = through
            self._core.out.send_all(self._core.others, Decide(self.ballot, through))

    @property
    def may_serve_reads(self) -> bool:
        """Whether this leader has decided everything that phase 1 obliged it to propose.

        Phase 1 may have missed entries after a change of the members, if its promises are no quorum of the new ones.
        """
        core = self._core
        return core.log.decided_through >= self.recovery_end and self._governed is core.configurations.newest

    # ---- missing answers -------------------------------------------------------------------------------------

    def retransmit(self, is_slow: Callable[[NodeId], bool]) -> None:
        """Sends unanswered proposals again. Then waits twice as long, to spare busy disks and links.

        A member that ``is_slow`` probably has the entry in the queue for its disk, and gets no copy of a large one.
        """
        core = self._core
        for slot, proposal in self.in_flight.items():
            if core.now - proposal.sent_at >= self._retransmit_ticks(proposal):
                proposal.sent_at = core.now
                is_bulk = entry_bytes(proposal.entry) > BULK_BYTES
                self._send_again(slot, proposal, [n for n in core.others if not (is_bulk and is_slow(n))])

    def _retransmit_ticks(self, proposal: Proposal) -> int:
        """Returns how long to wait for an answer. Disks and distant links need extra time for a large entry."""
        core, size_bytes = self._core, entry_bytes(proposal.entry)
        ticks = core.rtts.retransmit_ticks + core.ticks_for(size_bytes) + core.rtts.ticks_for(size_bytes)
        return 2 * ticks if proposal.sent_at > proposal.proposed_at else ticks

    def resend_to(self, node: NodeId) -> None:
        """Sends a member that is back every proposal that it has not accepted."""
        if node not in self._core.others:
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
        """Whether no slot was decided for an election timeout plus the time that entries in flight may take."""
        rtts, waited = self._core.rtts, self._core.now - self._decided_at
        if not self.in_flight or waited <= rtts.election_ticks:
            return False
        oldest = self.in_flight[min(self.in_flight)].entry
        travel_ticks = rtts.ticks_for(entry_bytes(oldest))  # its round trips to the farthest member
        write_ticks = self._core.ticks_for(self.in_flight_bytes)  # the others share its links and disks
        return waited > rtts.election_ticks + travel_ticks + write_ticks

    @property
    def is_late(self) -> bool:
        """Whether the oldest proposal has waited for more than an election timeout beyond its round trip."""
        core, oldest = self._core, next(iter(self.in_flight.values()), None)
        ticks_max = core.settings.election_ticks + core.rtts.farthest_ticks
        return oldest is not None and core.now - oldest.proposed_at > ticks_max

    def restart_time_out(self, ticks_ago: int = 0) -> None:
        """Restarts the timeout of :attr:`is_stalled`, but never shortens it."""
        self._decided_at = max(self._decided_at, self._core.now - ticks_ago)

    @property
    def in_flight_bytes(self) -> int:
        """Size of the entries in flight."""
        return sum(entry_bytes(proposal.entry) for proposal in self.in_flight.values())

    def check(self) -> None:
        """Raises InvariantViolation if an invariant does not hold."""
        for slot in range(min(self.in_flight, default=0), self.next_slot if self.in_flight else 0):
            state = self._core.log.slots.get(slot)
            if state is not None and state.decided and state.ballot == self.ballot:
                raise InvariantViolation(f"slot {slot} is decided before a slot below it (rule 10)")
        if any(slot >= self.next_slot for slot in self.in_flight):
            raise InvariantViolation(f"a proposal is in flight at or above the next slot {self.next_slot}")
