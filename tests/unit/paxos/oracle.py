"""The simulator's oracle for clusters of bare nodes. It also checks the order in which leaders propose changes."""

from collections import defaultdict
from dataclasses import replace

from paxos_rsm.paxos.membership import Base, Configuration
from paxos_rsm.paxos.messages import Accept, Accepted, Message, Promise
from paxos_rsm.paxos.ready import Write, WriteAccepted, WriteCompacted
from paxos_rsm.paxos.types import Ballot, ConfigChange, Entry, Slot
from paxos_rsm.testing.checks.oracle import DiskModel
from paxos_rsm.testing.checks.oracle import Oracle as SimulatorOracle
from paxos_rsm.testing.engine.failure import Broken


class Disk(DiskModel):
    """The content of a node's disk, with its newest durable snapshot."""

    snapshot: tuple[Base, tuple[tuple[Slot, Entry], ...]] | None = None
    """The base of the snapshot, and the entries that were applied by then."""

    def write(self, write: Write) -> None:
        """Makes a write durable. Slots may be compacted only if the snapshot contains them."""
        if isinstance(write, WriteCompacted) and (
            self.snapshot is None or self.snapshot[0].slot < write.slot
        ):
            raise Broken("7", f"slots up to {write.slot} are compacted, but no durable snapshot has them")
        super().write(write)


class Oracle(SimulatorOracle):
    """Raises :class:`~paxos_rsm.testing.engine.failure.Broken` if a rule is broken."""

    def __init__(self, founders: Configuration) -> None:
        super().__init__()
        self.founders = founders
        """The initial members. All of them must vote for the genesis entry, even if it names a lost incarnation."""
        self._promisers: defaultdict[Ballot, set[int]] = defaultdict(set)
        self._last_change: defaultdict[Ballot, Slot] = defaultdict(int)
        """The highest slot in which each ballot has proposed a change."""
        self._reads: dict[int, Slot] = {}

    def wrote(self, disk: Disk, write: Write) -> None:
        disk.unsynced.append(write)
        self.synced(disk)

    def read_asked(self, read_id: int) -> None:
        """Records the state that a linearizable read must see."""
        self._reads[read_id] = self.applied_through

    def read_granted(self, host: int, read_id: int, index: Slot) -> None:
        """Checks that the read sees everything that was applied when it was requested (rule 8)."""
        self.reads(host, self._reads[read_id], index)

    def arrives(self, sender: int, message: Message) -> None:
        """Records a delivered promise. A test may have written the message itself."""
        if isinstance(message, Promise):
            self._promisers[message.ballot].add(sender)

    def _check_promise(self, host: int, boot: int, disk: DiskModel, message: Promise) -> None:
        if message.ballot.node == host:
            message = replace(message, last=0)  # its votes are in its own log, so it does not report them
        super()._check_promise(host, boot, disk, message)
        self._promisers[message.ballot].add(host)

    def _check_accepted(self, host: int, boot: int, disk: DiskModel, message: Accepted) -> None:
        super()._check_accepted(host, boot, disk, message)
        for slot in message.slots:
            if not self._has_voted(host, slot, message.ballot):
                # The server knows that the entry is decided, so it votes without writing it again.
                self._count_vote(host, WriteAccepted(slot, message.ballot, self.chosen[slot]))

    def _check_accept(self, host: int, boot: int, disk: DiskModel, message: Accept) -> None:
        super()._check_accept(host, boot, disk, message)
        self._keeps_order(message.ballot, message.slot, message.entry)

    def _keeps_order(self, ballot: Ballot, slot: Slot, entry: Entry) -> None:
        """Checks that a change is proposed alone, and after an entry of the same ballot was chosen (rule 10)."""
        last = self._last_change[ballot]
        if 0 < last < slot and last not in self.chosen:
            raise Broken("10", f"{ballot} proposes slot {slot} beyond a change in {last} that is not chosen")
        governing = self.governing(slot)
        if governing is not None and slot - 1 in self.chosen and self._knows_members(ballot, slot):
            quorum = governing.configuration.quorum.phase1
            if len(self._promisers[ballot] & governing.voters) < quorum:
                raise Broken("10", f"{ballot} proposes slot {slot} without a quorum of {governing.voters}")
        if slot == 1 or not isinstance(entry, ConfigChange):
            return
        self._last_change[ballot] = max(last, slot)
        if slot - 1 not in self.chosen:
            raise Broken("10", f"{ballot} proposes a change in slot {slot}, but {slot - 1} is not chosen")
        is_new = all(other >= ballot or held != entry for other, held in self._proposed[slot].items())
        if is_new and not self._has_decided(ballot):
            raise Broken("10", f"{ballot} proposes a change in slot {slot} and has decided nothing")

    def _is_quorum(self, slot: Slot, ballot: Ballot) -> bool:
        if slot == 1:
            return self._votes[1][ballot].voters >= self.founders.everybody
        return super()._is_quorum(slot, ballot)

    def _has_decided(self, ballot: Ballot) -> bool:
        return any(ballot in self._votes[slot] and self._is_quorum(slot, ballot) for slot in self.chosen)
