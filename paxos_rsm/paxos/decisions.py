"""Knows which slots are decided, and fetches missed entries. The Paxos papers call this the learner.

The leader's watermark *names slots, not values* (rule 6). Below the watermark of ballot b, a follower takes a slot as
decided only if its own vote there is in b. It fetches all other slots from a peer, or the peer's snapshot if the peer's
log starts later.

If the cluster was founded from a backup, only the first members have the state before slot 1. They answer all other
servers as if slot 1 were compacted.
"""

from collections.abc import Iterable

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.chunk_requests import ChunkRequests, SlotRange
from paxos_rsm.paxos.core import NodeCore
from paxos_rsm.paxos.messages import CatchUp, CatchUpReply
from paxos_rsm.paxos.ready import WriteCompacted, WriteDecided, WriteDecidedThrough
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, ConfigChange, Entry, NodeId, Slot


class Decisions:
    """Invariant: the watermark on disk is at most the one in memory, unless a slot below it is unreadable."""

    def __init__(self, core: NodeCore, written_watermark: Slot) -> None:
        self._core = core
        core.log.written_watermark = written_watermark
        self._watermark_ballot = NO_BALLOT
        self._watermark: Slot = 0
        self._requests: ChunkRequests | None = None
        """The catch-up in progress."""
        self._progress_at = 0
        """The tick at which it began, or its last chunk arrived."""
        self._silent_peer: NodeId | None = None
        """The peer that has not answered the last request."""
        self._backoff_ticks = 0
        """Extra wait for the answer of a distant peer. It lasts until the catch-up ends, because a chunk that was
        requested twice delays the next one, which would be requested even more often."""
        self._known_decided = range(0)
        """Slots that :meth:`_last_missing` found decided. Checking them again at each reply would take too long."""

    def learn(self, slot: Slot, entry: Entry) -> None:
        """Stores a decided entry, which came in a promise or by catching up."""
        if self._core.log.decide(slot, entry):
            self._core.out.write(WriteDecided(slot, entry))
            self.advance()

    def watermark(self, ballot: Ballot, through: Slot) -> bool:
        """Handles the watermark of the leader of ``ballot``. Returns whether it covers a slot to fetch (rule 6)."""
        log = self._core.log
        if ballot > self._watermark_ballot:
            self._watermark_ballot, self._watermark = ballot, 0
        if ballot == self._watermark_ballot and through > self._watermark:
            self._watermark = through
            for slot in [s for s in log.undecided if s <= through]:
                self._take(slot)
            self.advance()
        return log.decided_through < through

    def voted(self, slot: Slot, ballot: Ballot) -> None:
        """Handles a vote of this server in a slot that an earlier watermark of the same ballot may cover."""
        if ballot == self._watermark_ballot and slot <= self._watermark:
            self._take(slot)
            self.advance()

    def _take(self, slot: Slot) -> None:
        """Takes a slot below the watermark as decided if this server's vote is in the watermark's ballot (rule 6)."""
        state = self._core.log.slots.get(slot)
        if state is not None and not state.decided and state.ballot == self._watermark_ballot:
            self._core.log.decide_vote(slot)

    def advance(self) -> None:
        """Raises the watermark. A change of the configuration takes effect when the watermark passes it."""
        log = self._core.log
        before = log.decided_through
        log.advance()
        for slot in range(before + 1, log.decided_through + 1):
            entry = log.slots[slot].entry
            if type(entry) is ConfigChange:
                self._core.configurations.decided(slot, entry.configuration)

    def write_watermark(self) -> None:
        """Writes the watermark if it has moved."""
        log = self._core.log
        through = log.decided_through
        if through > log.written_watermark:
            log.written_watermark = through
            self._core.out.write(WriteDecidedThrough(through))

    def ask(self, candidates: Iterable[tuple[NodeId, Slot]]) -> None:
        """Asks one of ``candidates`` (node, its watermark) for missing entries, unless a request is in flight."""
        core = self._core
        if self._requests is not None:
            extra_ticks = core.rtts.farthest_ticks + self._backoff_ticks
            if core.now - self._progress_at < core.settings.answer_ticks + extra_ticks:
                return
            self._back_off(self._requests.peer, core.settings.answer_ticks + extra_ticks)
            self._silent_peer, self._requests = self._requests.peer, None
        first = core.log.decided_through + 1
        sources = [(node, through) for node, through in candidates if through >= first]
        if not sources:
            return
        # Prefer a peer other than the one that last failed to answer.
        node, through = next((source for source in sources if source[0] != self._silent_peer), sources[0])
        self._requests = ChunkRequests(
            node, SlotRange(first, through), core.rtts.ticks_to(node), core.settings.chunk_bytes_max
        )
        self._progress_at = core.now
        self._request_more(self._requests)

    def _request_more(self, requests: ChunkRequests) -> None:
        core = self._core
        for first, last in requests.next_requests(core.log.decided_through):
            core.out.send(requests.peer, CatchUp(first, last))

    def _back_off(self, peer: NodeId, waited_ticks: int) -> None:
        """Waits longer for the next answer, unless the peer that has not answered is near or not connected."""
        rtts = self._core.rtts
        is_distant = rtts.ticks_to(peer) > 0
        ticks_max = rtts.ticks_for(self._core.settings.chunk_bytes_max) if is_distant else 0
        self._backoff_ticks = min(2 * waited_ticks, ticks_max)

    def lost(self, node: NodeId) -> None:
        """Lets the next request be sent, because ``node`` will not answer."""
        if self._requests is not None and node == self._requests.peer:
            self._silent_peer, self._requests, self._backoff_ticks = node, None, 0

    def answer(self, sender: NodeId, message: CatchUp, promised: Ballot) -> None:
        """Answers a request with a chunk of decided entries."""
        log = self._core.log
        if self._core.withholds_beginning and message.first == 1 and self._lacks_the_beginning(sender):
            reply = CatchUpReply(promised, (), log.decided_through, max(1, log.compacted_through))
        else:
            entries = log.decided_from(message.first, message.last, self._core.settings.chunk_bytes_max)
            reply = CatchUpReply(promised, entries, log.decided_through, log.compacted_through)
        self._core.out.send(sender, reply)

    def _lacks_the_beginning(self, node: NodeId) -> bool:
        """Whether ``node`` is not a first member. False if the genesis entry is not decided or not here any more."""
        genesis = self._core.log.slots.get(1)
        return (
            genesis is not None
            and genesis.decided
            and type(genesis.entry) is ConfigChange
            and node not in genesis.entry.configuration.everybody
        )

    def caught(self, sender: NodeId, message: CatchUpReply) -> None:
        """Stores decided entries. Ignores duplicate answers when it decides whether to request more."""
        for slot, entry in message.entries:
            self.learn(slot, entry)
        # This peer cannot send the slots that it has compacted, so the snapshot should cover all that are missing.
        self.compacted(sender, message.compacted_through, self._last_missing(message.compacted_through))
        core, requests = self._core, self._requests
        if requests is None or sender != requests.peer:
            return
        self._progress_at = core.now  # also for a duplicate, because it has delayed the requested chunks
        if message.entries and not requests.arrived(message.entries, core.now):
            return
        # A near peer gets one request at a time. A distant peer counts as near until its round trip is measured.
        # A catch-up that began before that measurement restarts below, so that its window can grow.
        if message.entries and requests.round_trip_ticks and core.rtts.ticks_to(sender):
            self._request_more(requests)
            if not requests.is_complete:
                return
        self._silent_peer = self._requests = None
        if message.entries:
            self.ask([(sender, message.decided_through)])
        if self._requests is None:
            self._backoff_ticks = 0

    def _last_missing(self, through: Slot) -> Slot:
        """Returns the last slot up to ``through`` whose decision is missing here. If none is, returns a decided slot.

        A server votes while it fetches a snapshot, so it often has the decisions of the newest slots.
        """
        log, known, slot = self._core.log, self._known_decided, through
        while slot > log.decided_through and (state := log.slots.get(slot)) is not None and state.decided:
            slot = known.start - 1 if slot in known else slot - 1
        self._known_decided = range(slot + 1, through + 1)
        return slot

    def compacted(self, sender: NodeId, through: Slot, at_least: Slot = 0) -> None:
        """If this server lacks a slot that the peer has compacted, fetches a snapshot that covers ``at_least``."""
        if through > self._core.log.decided_through:
            self._core.out.ready.fetch_snapshot = sender, max(at_least, self._core.log.decided_through + 1)

    def installed(self, slot: Slot) -> None:
        """Continues after a snapshot of ``slot``, which is now the state."""
        self._core.out.write(WriteCompacted(slot))
        self._core.log.written_watermark = max(self._core.log.written_watermark, slot)
        self._silent_peer = self._requests = None
        self._core.out.ready.fetch_snapshot = None  # requested for the earlier state
        self.advance()

    def check(self) -> None:
        """Raises InvariantViolation if the invariant does not hold."""
        log = self._core.log
        if log.written_watermark > log.decided_through and not log.unreadable:
            raise InvariantViolation(
                f"the watermark on disk, {log.written_watermark}, is above the one in memory, {log.decided_through}"
            )
