"""The acceptor: promises and votes (Lamport, *Paxos Made Simple*, section 2.2), sent once they are durable (rule 4)."""

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.core import NodeCore
from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.paxos.messages import Accept, CatchUpReply, Nack, Prepare, Promise
from paxos_rsm.paxos.read_leases import LeasePromises
from paxos_rsm.paxos.ready import WriteAccepted, WritePromise
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Batch, Entry, NodeId, Slot, are_frames

SLOTS_AHEAD_MAX = 1 << 20
"""Maximum distance of an Accept's slot from the watermark. Only the slots that a new leader recovers come near it."""


class Acceptor:
    """Invariant: ``promised`` covers all slots, never goes down, and is at least the ballot of every vote (rule 3)."""

    def __init__(self, core: NodeCore, promised: Ballot, earlier_hold_us: int = 0) -> None:
        self._core = core
        self.promised = promised
        self.lease_promises = LeasePromises(core, earlier_hold_us)

    def promise(self, ballot: Ballot) -> None:
        """Raises the promise and writes it. Raises InvariantViolation if it would go down."""
        if ballot < self.promised:
            raise InvariantViolation(f"promise of {ballot} after one of {self.promised} (rule 3)")
        if ballot > self.promised:
            self.promised = ballot
            self._core.out.write(WritePromise(ballot))

    def prepare(self, sender: NodeId, message: Prepare) -> bool:
        """Handles phase 1a. Returns False if it refuses the ballot or does not answer now."""
        if message.ballot < self.promised:
            self.refuse(sender, message.ballot)
            return False
        self.lease_promises.release(message.given_up)
        if message.ballot > self.promised and self.lease_promises.forbid_promise_to(sender):
            # A leader may serve reads on a lease that we have confirmed. The candidate asks again (read_leases.py).
            return False
        self.promise(message.ballot)
        self._core.out.send_after_writes(sender, self._chunk(message))
        return True

    def accept(self, sender: NodeId, message: Accept) -> bool:
        """Handles phase 2a. Returns False if it does not accept the entry."""
        ballot = message.ballot
        if ballot < self.promised:
            self.refuse(sender, ballot)
            return False
        log = self._core.log
        if message.slot <= log.compacted_through:
            # The slot is decided, but deleted here. A leader that needs this server's vote needs a snapshot.
            reply = CatchUpReply(self.promised, (), log.decided_through, log.compacted_through)
            self._core.out.send(sender, reply)
            return False
        if self._is_absurd(sender, message):
            return False
        if message.slot in log.unreadable and message.slot <= log.written_watermark:
            # The slot is decided, but its entry is damaged here, so this server fetches it. The proposal may have
            # another entry, and after a restart a vote for that would count as decided.
            return False
        state = log.slots.get(message.slot)
        if state is not None and state.decided and state.ballot == NO_BALLOT:
            if state.entry != message.entry:
                # A higher ballot, which this server never heard of, has decided the slot and deposed the sender.
                return False
            self.promise(ballot)
        else:
            self.promised = ballot
            if state is None or state.ballot != ballot:
                log.accept(message.slot, ballot, message.entry)
                self._core.out.write(WriteAccepted(message.slot, ballot, message.entry))
        self._core.out.accepted(sender, ballot, message.slot)
        return True

    def _is_absurd(self, sender: NodeId, message: Accept) -> bool:
        """Whether only a bug at the sender explains this proposal. A vote for it would harm the cluster.

        A new leader would fill every slot up to the vote, and an invalid batch would stop every server that applies it.
        The leader's own watermark counts, so that a follower that is far behind still votes.
        """
        if message.slot > max(message.decided_through, self._core.log.decided_through) + SLOTS_AHEAD_MAX:
            return True
        entry = message.entry
        return type(entry) is Batch and sender != self._core.me and not are_frames(entry.data)

    def refuse(self, sender: NodeId, ballot: Ballot) -> None:
        """Refuses ``ballot`` and names the promised one."""
        self._core.out.send(sender, Nack(ballot, self.promised))

    def _chunk(self, message: Prepare) -> Promise:
        """Returns the votes and decided entries from ``message.first`` on, as many as fit into one Promise."""
        log = self._core.log
        first = message.first
        if first <= log.compacted_through:  # report only the compacted range, without entries
            return Promise(message.ballot, first, log.compacted_through, (), (), log.compacted_through)
        accepted: list[tuple[Slot, Ballot, Entry]] = []
        decided: list[tuple[Slot, Entry]] = []
        last: Slot | None = None  # None: the chunk covers all later slots
        size = 0
        for slot in log.from_slot(first):
            state = log.slots.get(slot)
            if state is None:
                continue
            if size >= self._core.settings.chunk_bytes_max:
                last = slot - 1
                break
            size += entry_bytes(state.entry)
            if state.decided:
                decided.append((slot, state.entry))
            else:
                accepted.append((slot, state.ballot, state.entry))
        lost = sorted(s for s in log.unreadable if s >= first and (last is None or s <= last))
        return Promise(message.ballot, first, last, tuple(accepted), tuple(decided), unreadable=tuple(lost))
