"""The oracle: sees every disk and every message, and detects broken rules of the protocol (docs/internals/protocol.md).

An entry is *chosen* once a phase-2 quorum of the members that govern its slot has it on disk in the same ballot (for
slot 1: every initial member). The oracle detects this at once, before any server can. From then on, no server may
propose, report or apply another entry in that slot. The cost of a check does not depend on the length of the log.

Slots are judged in order, because the configuration that governs a slot is known only once all slots below are chosen.
A leader that proposed another entry where a change of the members was chosen has assumed another configuration. Then
its quorums for later slots do not count (paxos/configuration_changes.py).
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import copy
from typing import Any, NamedTuple

from paxos_rsm.paxos import messages
from paxos_rsm.paxos.membership import Base, Configuration
from paxos_rsm.paxos.ready import (
    Write,
    WriteAccepted,
    WriteCompacted,
    WriteDecided,
    WriteDecidedThrough,
    WritePromise,
)
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, ConfigChange, Entry, NodeId, Slot
from paxos_rsm.slot_log.wal.base import Recovered
from paxos_rsm.testing.checks.marks import Flaws
from paxos_rsm.testing.engine.failure import Broken


class DiskModel:
    """The content of one incarnation's disk according to its writes, independent of the recovery of the log.

    After a power failure, any prefix of ``unsynced`` may have survived, but nothing else.
    """

    __slots__ = ("compacted_through", "decided_through", "host", "promised", "unsynced", "votes")

    def __init__(self, host: NodeId) -> None:
        self.host = host
        self.promised = NO_BALLOT
        self.votes: dict[Slot, tuple[Ballot | None, Entry]] = {}
        """Ballot and entry of each vote, by slot. A decided entry that was learned from a peer has no ballot."""
        self.decided_through: Slot = 0
        self.compacted_through: Slot = 0
        self.unsynced: list[Write] = []

    def clone(self) -> "DiskModel":
        other = copy(self)
        other.votes, other.unsynced = dict(self.votes), list(self.unsynced)
        return other

    def write(self, write: Write) -> None:
        """Makes a write durable. Raises Broken if a value decreases (rule 3) or a decision changes (rule 1)."""
        match write:
            case WriteAccepted():
                self._accept(write)
            case WritePromise():
                self._promise(write.ballot)
            case WriteDecided(slot=slot, entry=entry):
                self._expect_not_compacted(slot)
                old_ballot, old_entry = self.votes.get(slot, (None, entry))
                if old_entry != entry and (old_ballot is None or slot <= self.decided_through):
                    raise Broken("1", f"slot {slot} was decided on the disk of {self.host:x} and changes")
                self.votes[slot] = None, entry
            case WriteDecidedThrough():
                self._mark_decided(write.slot)
            case WriteCompacted():
                self._compact(write.slot)

    def _expect_not_compacted(self, slot: Slot) -> None:
        if slot <= self.compacted_through:
            what = f"the disk of {self.host:x} gets an entry for slot {slot}"
            raise Broken("7", f"{what}, but has compacted all slots up to {self.compacted_through}")

    def _compact(self, through: Slot) -> None:
        if through < self.compacted_through:
            why = f"the log of {self.host:x} starts above {self.compacted_through}, and then above {through}"
            raise Broken("7", why)
        self.compacted_through = through
        self.decided_through = max(self.decided_through, through)
        self.votes = {slot: vote for slot, vote in self.votes.items() if slot > through}

    def _promise(self, ballot: Ballot) -> None:
        if ballot < self.promised:
            why = f"the promise on the disk of {self.host:x} goes from {self.promised} to {ballot}"
            raise Broken("3", why)
        self.promised = ballot

    def _accept(self, write: WriteAccepted) -> None:
        """Stores a vote. Raises Broken if its ballot is older than the slot's, or it changes an entry that is fixed."""
        self._promise(write.ballot)
        self._expect_not_compacted(write.slot)
        held = self.votes.get(write.slot)
        if held is not None:
            ballot, entry = held
            if ballot is None:
                return
            where = f"slot {write.slot} on the disk of {self.host:x}"
            if write.ballot < ballot:
                raise Broken("3", f"{where} goes from ballot {ballot} to {write.ballot}")
            if entry != write.entry and write.ballot == ballot:
                raise Broken("2", f"{where} gets a second entry in ballot {ballot}")
            if entry != write.entry and write.slot <= self.decided_through:
                raise Broken("1", f"{where} was decided and changes")
        self.votes[write.slot] = write.ballot, write.entry

    def _mark_decided(self, through: Slot) -> None:
        """Advances the decided mark. Raises Broken if it goes back, or passes a slot that the disk lacks."""
        if through < self.decided_through:
            raise Broken(
                "3",
                f"the decided slot on the disk of {self.host:x} goes from {self.decided_through} to {through}",
            )
        missing = [slot for slot in range(self.decided_through + 1, through + 1) if slot not in self.votes]
        if missing:
            raise Broken(
                "7",
                f"the disk of {self.host:x} marks slots up to {through} as decided but does not have slot {missing[0]}",
            )
        self.decided_through = through

    def matches(self, recovered: Recovered, *, is_damaged: bool = False) -> bool:
        """Whether the recovered log has exactly this content, except for slots that it reports as unreadable.

        With ``is_damaged``, a vote for a decided slot may be missing if an older vote for the same entry is there.
        """
        ours = self.promised, self.decided_through, self.compacted_through
        if ours != (recovered.promised, recovered.decided_through, recovered.compacted_through):
            return False
        if recovered.unreadable or is_damaged:
            return self._has_readable_votes(self.votes, recovered)
        return self.votes == recovered.slots

    def may_match(self, recovered: Recovered) -> bool:
        """Whether a recovered log has all synced writes and a prefix of the others."""
        trial = self.clone()
        for write in self.unsynced:
            if trial.matches(recovered, is_damaged=True):
                return True
            trial.write(write)
        return trial.matches(recovered, is_damaged=True)

    def _has_readable_votes(
        self, votes: Mapping[Slot, tuple[Ballot | None, Entry]], recovered: Recovered
    ) -> bool:
        """Whether recovery found all readable ``votes``. In a decided slot, any vote for the same entry counts."""
        readable = {slot: vote for slot, vote in votes.items() if slot not in recovered.unreadable}
        return readable.keys() == recovered.slots.keys() and all(
            vote == recovered.slots[slot]
            or (slot <= self.decided_through and vote[1] == recovered.slots[slot].entry)
            for slot, vote in readable.items()
        )

    def matches_after_compaction(self, recovered: Recovered) -> bool:
        """Whether recovery found this disk's content and a newer snapshot, and compacted the log up to its slot."""
        through = recovered.compacted_through
        return (
            self.promised == recovered.promised
            and self.decided_through < through == recovered.decided_through
            and self._has_readable_votes({s: v for s, v in self.votes.items() if s > through}, recovered)
        )


class _ChosenChange(NamedTuple):
    """A configuration that was chosen in ``slot``, with the voters and the phase-2 quorum from the next slot on."""

    slot: Slot
    configuration: Configuration
    voters: frozenset[NodeId]
    phase2: int


class _Votes(NamedTuple):
    entry: Entry
    voters: set[NodeId]


class Oracle:
    """Knows what is chosen, and checks disks, messages, applied slots and reads."""

    def __init__(self) -> None:
        self.flaws = Flaws()
        self.changes: list[_ChosenChange] = []
        """The chosen configurations, starting with the genesis entry's."""
        self._requests: set[int] = set()
        self.chosen: dict[Slot, Entry] = {}
        self.chosen_through: Slot = 0
        self.applied_through: Slot = 0
        """Highest slot that any server has ever applied, so that clients may have seen it."""
        self.ballots: dict[Ballot, tuple[NodeId, int]] = {}
        """Incarnation and boot count of the user of each ballot."""
        self._read_ids: dict[tuple[NodeId, int], int] = {}
        """Boot count in which each server has used each number of a read."""
        self._chosen_in: dict[Slot, Ballot] = {}
        self._proposed: dict[Slot, dict[Ballot, Entry]] = defaultdict(dict)
        self._votes: defaultdict[Slot, dict[Ballot, _Votes]] = defaultdict(dict)
        self._digests: dict[tuple[Slot, bool], bytes] = {}
        self._running_digests: dict[Slot, bytes] = {}
        self._watermarks: defaultdict[Ballot, Slot] = defaultdict(int)
        """Highest watermark that was sent in each ballot."""
        self._checks: dict[type, Callable[[NodeId, int, DiskModel, Any], None]] = {
            messages.Prepare: self._check_prepare,
            messages.Promise: self._check_promise,
            messages.Accept: self._check_accept,
            messages.Accepted: self._check_accepted,
            messages.Decide: self._check_decide,
            messages.Heartbeat: self._check_heartbeat,
            messages.ReadRequest: self._check_read_request,
        }

    # ---- disks -----------------------------------------------------------------------------------------------

    def appended(self, disk: DiskModel, writes: Sequence[Write]) -> None:
        """Records that the log has appended ``writes``. A WriteCompacted makes all writes up to it durable."""
        compacted = [at for at, write in enumerate(writes, 1) if type(write) is WriteCompacted]
        if compacted:
            self.synced(disk, len(disk.unsynced) - len(writes) + compacted[-1])

    def synced(self, disk: DiskModel, count: int | None = None) -> None:
        count = len(disk.unsynced) if count is None else count
        writes, disk.unsynced = disk.unsynced[:count], disk.unsynced[count:]
        for write in writes:
            self._make_durable(disk, write)

    def recovered(self, disk: DiskModel, found: Recovered) -> int:
        """Checks that a recovered log has all synced writes and a prefix of the others. Returns how many were lost."""
        writes, disk.unsynced = disk.unsynced, []
        # A damaged vote that recovery need not report is rare, so the strict comparison comes first.
        for is_damaged in (False, True):
            trial = disk.clone()
            for at in range(len(writes) + 1):
                is_equal = trial.matches(found, is_damaged=is_damaged)
                if is_equal or trial.matches_after_compaction(found):
                    for write in writes[:at]:
                        self._make_durable(disk, write)
                    if not is_equal:
                        self._make_durable(disk, WriteCompacted(found.compacted_through))
                    return len(writes) - at
                if at < len(writes):
                    trial.write(writes[at])
        for write in writes:
            self._make_durable(disk, write)
        raise Broken(
            "4",
            f"the log of {disk.host:x} came back with promise {found.promised}, {len(found.slots)} slots, decided "
            f"through {found.decided_through}. This is not what was synced plus a part of the later writes (all writes "
            f"together are {disk.promised}, {len(disk.votes)}, {disk.decided_through})",
        )

    def _make_durable(self, disk: DiskModel, write: Write) -> None:
        """Applies a synced write to the model of a disk. Counts its vote, or checks that what it decides is chosen."""
        marked = disk.decided_through
        disk.write(write)
        match write:
            case WriteAccepted():
                self._count_vote(disk.host, write)
            case WriteDecided():
                self._expect_chosen(disk.host, write.slot, write.entry)
            case WriteDecidedThrough():
                for slot in range(marked + 1, write.slot + 1):
                    self._expect_chosen(disk.host, slot, disk.votes[slot][1])
            case WriteCompacted() if write.slot > self.chosen_through:
                why = f"{disk.host:x} compacts slots up to {write.slot}, but only {self.chosen_through} are chosen"
                raise Broken("7", why)

    @property
    def configuration(self) -> Configuration | None:
        """The newest chosen configuration. None before the genesis entry is chosen."""
        return self.changes[-1].configuration if self.changes else None

    def configurations_above(self, decided_through: Slot) -> list[Configuration]:
        """Returns the configurations that may govern slots above ``decided_through``."""
        governing = self.governing(decided_through + 1)
        changes = [change.configuration for change in self.changes if change.slot > decided_through]
        proposed = [
            entry.configuration
            for slot, entries in self._proposed.items()
            if slot > self.chosen_through
            for entry in entries.values()
            if type(entry) is ConfigChange
        ]
        return [*([governing.configuration] if governing is not None else []), *changes, *proposed]

    def _count_vote(self, host: NodeId, write: WriteAccepted) -> None:
        """Counts a durable vote, and chooses every slot that now has a quorum. Checks that none is chosen twice."""
        slot, ballot = write.slot, write.ballot
        votes = self._votes[slot].get(ballot)
        if votes is None:
            votes = self._votes[slot][ballot] = _Votes(write.entry, set())
        elif votes.entry is not write.entry and votes.entry != write.entry:
            raise Broken("2", f"two entries have votes in slot {slot} of ballot {ballot}")
        votes.voters.add(host)
        if slot <= self.chosen_through:
            chosen = self.chosen[slot]
            if chosen is not write.entry and chosen != write.entry and self._is_quorum(slot, ballot):
                raise Broken("1", f"slot {slot} is chosen twice: {_clip(chosen)} and {_clip(write.entry)}")
            return
        if slot > self.chosen_through + 1 or not self._is_quorum(slot, ballot):
            return
        self._choose(slot, ballot, write.entry)
        while (slot := self.chosen_through + 1) in self._votes:
            winning = [b for b in sorted(self._votes[slot]) if self._is_quorum(slot, b)]
            if not winning:
                return
            self._choose(slot, winning[0], self._votes[slot][winning[0]].entry)
            for other in winning[1:]:
                if self._votes[slot][other].entry != self.chosen[slot]:
                    raise Broken("1", f"slot {slot} is chosen twice, by {winning[0]} and {other}")

    def _is_quorum(self, slot: Slot, ballot: Ballot) -> bool:
        """Whether the durable votes in this ballot choose the slot. The genesis entry needs all its members."""
        entry, voters = self._votes[slot][ballot]
        if slot == 1:
            members = entry.configuration.members if type(entry) is ConfigChange else None
            return members is not None and all(member.incarnation in voters for member in members)
        governing = self.governing(slot)
        if governing is None or len(voters & governing.voters) < governing.phase2:
            return False
        return self._knows_members(ballot, slot)

    def _knows_members(self, ballot: Ballot, slot: Slot) -> bool:
        """Whether the proposer of ``ballot`` knows the configuration that governs ``slot``."""
        return all(
            self._proposed[change.slot].get(ballot, self.chosen[change.slot]) == self.chosen[change.slot]
            for change in self.changes[1:]
            if change.slot < slot
        )

    def governing(self, slot: Slot) -> _ChosenChange | None:
        """Returns the configuration that governs a slot. All slots below must be chosen."""
        return next((change for change in reversed(self.changes) if change.slot < slot), None)

    def _choose(self, slot: Slot, ballot: Ballot, entry: Entry) -> None:
        """Marks an entry as chosen, and checks that no higher ballot has proposed another one (rule 5)."""
        self.chosen[slot] = entry
        self._chosen_in[slot] = ballot
        self.chosen_through = slot
        if type(entry) is ConfigChange:
            self._record_change(slot, entry.configuration)
        for other, proposed in self._proposed[slot].items():
            if other > ballot and proposed != entry:
                why = f"{other} proposed {_clip(proposed)} in slot {slot}, {ballot} chose {_clip(entry)}"
                raise Broken("5", why)

    def author_of(self, slot: Slot) -> Ballot:
        """Returns the first ballot in which the chosen entry of a slot got a vote."""
        return min(ballot for ballot, votes in self._votes[slot].items() if votes.entry == self.chosen[slot])

    def _record_change(self, slot: Slot, after: Configuration) -> None:
        """Checks a change: it may affect only one voter and must not reuse or exchange members (rules 9 and 10)."""
        voters = frozenset(m.incarnation for m in after.members if not m.learner)
        sizes = after.quorum
        if sizes.phase1 + sizes.phase2 <= len(voters) or max(sizes.phase1, sizes.phase2) > len(voters):
            raise Broken("10", f"slot {slot} sets the quorums of {len(voters)} voters to {sizes}")
        if self.changes:
            before = self.changes[-1]
            if len(before.voters ^ voters) > 1:
                raise Broken("10", f"slot {slot} changes {len(before.voters ^ voters)} voters in one change")
            were = {m.member_id: m.incarnation for m in before.configuration.members if m.incarnation}
            now = {m.member_id: m.incarnation for m in after.members if m.incarnation}
            if any(now.get(member_id, node) != node for member_id, node in were.items()):
                raise Broken("9", f"slot {slot} gives a member another incarnation: {were} becomes {now}")
            gone = set(were.values()) - set(now.values())
            if gone | set(before.configuration.removed) != set(after.removed):
                raise Broken("9", f"slot {slot} removes {gone}, but lists {after.removed} as removed")
            if set(now.values()) & set(after.removed):
                raise Broken("9", f"slot {slot} makes removed servers members again")
            # A configuration lists the ids of the latest requests. A change must append exactly one.
            requests = (*before.configuration.changes, after.changes[-1])
            if after.changes != requests[-len(after.changes) :]:
                raise Broken("10", f"slot {slot} changes another configuration than the one before")
            if after.changes[-1] in self._requests:
                raise Broken("11", f"slot {slot} executes the request {after.changes[-1]:x} again")
            self._requests.add(after.changes[-1])
        self.changes.append(_ChosenChange(slot, after, voters, sizes.phase2))

    def _expect_chosen(self, host: NodeId, slot: Slot, entry: Entry) -> None:
        chosen = self.chosen.get(slot)
        if chosen is None:
            raise Broken("1", f"{host:x} considers slot {slot} decided, but no quorum has it on disk")
        if chosen is not entry and chosen != entry:
            why = f"{host:x} considers {_clip(entry)} decided in slot {slot}, not {_clip(chosen)}"
            raise Broken("1", why)

    # ---- applying and reading --------------------------------------------------------------------------------

    def applies(self, host: NodeId, before: Slot, slot: Slot, entry: Entry) -> None:
        if slot != before + 1:
            raise Broken("7", f"{host:x} was told to apply slot {slot} after {before}")
        self._expect_chosen(host, slot, entry)
        if slot > self.applied_through:
            self.applied_through = slot

    def digest(self, host: NodeId, slot: Slot, digest: bytes, *, has_retired: bool = False) -> None:
        """Checks the state of a server after ``slot``. Servers with the same applied slot must have the same state.

        Servers that have retired an attribute drop its data, so they are only compared with each other.
        """
        if self._digests.setdefault((slot, has_retired), digest) != digest:
            raise Broken("7", f"{host:x} has another state than others after slot {slot}")

    def running_digest(self, host: NodeId, slot: Slot, digest: bytes) -> None:
        """Checks a digest that servers compare. A short run may end before they would raise the false alarm."""
        if not self.flaws.ever and self._running_digests.setdefault(slot, digest) != digest:
            raise Broken("7", f"{host:x} has another running digest than others after slot {slot}")

    def stands_for(self, host: NodeId, base: Base, applied: Slot) -> None:
        if base.slot != applied or base.slot > self.applied_through:
            why = f"{host:x} has applied slot {applied} (any server: {self.applied_through}), its snapshot: {base.slot}"
            raise Broken("7", why)
        governing = self.governing(base.slot + 1)
        if governing is None or (base.changed_in, base.configuration) != governing[:2]:
            raise Broken("10", f"the snapshot of slot {base.slot} at {host:x} has a wrong configuration")

    def reads(self, host: NodeId, asked_at: Slot, applied: Slot) -> None:
        """Checks a read at slot ``applied``. ``asked_at`` is the highest slot applied anywhere when it was asked."""
        if applied < asked_at:
            raise Broken(
                "8",
                f"{host:x} serves a read at slot {applied}, but {asked_at} had been applied when it was asked",
            )

    # ---- messages --------------------------------------------------------------------------------------------

    def says(self, host: NodeId, boot: int, disk: DiskModel, envelopes: Iterable[messages.Envelope]) -> None:
        """Checks sent messages: their claims must be on disk (rule 4), and ballots must be the sender's (rule 2)."""
        last: messages.Message | None = None
        checks = self._checks
        for envelope in envelopes:
            message = envelope.message
            if message is last:
                continue  # the same message to several peers
            last = message
            check = checks.get(type(message))
            if check is not None:
                check(host, boot, disk, message)

    def _check_ballot_owner(self, host: NodeId, boot: int, ballot: Ballot) -> None:
        """Checks that only one process of one server ever uses a ballot (rule 2)."""
        if ballot.node != host:
            raise Broken("2", f"{host:x} uses ballot {ballot} of another server")
        if self.ballots.setdefault(ballot, (host, boot)) != (host, boot):
            raise Broken("2", f"{host:x} uses ballot {ballot} again after a restart")

    def _check_prepare(self, host: NodeId, boot: int, disk: DiskModel, message: messages.Prepare) -> None:
        ballot = message.ballot
        self._check_ballot_owner(host, boot, ballot)
        if disk.promised < ballot:
            raise Broken("4", f"{host:x} prepares {ballot}, but its disk has promised {disk.promised}")

    def _has_voted(self, host: NodeId, slot: Slot, ballot: Ballot) -> bool:
        votes = self._votes[slot].get(ballot)
        return votes is not None and host in votes.voters

    def is_missing(self, disk: DiskModel, votes: messages.Accepted) -> bool:
        """Whether ``disk``, an old copy, lacks one of these votes that its server has since made durable."""
        later = disk.clone()
        for write in disk.unsynced:
            later.write(write)
        for slot in votes.slots:
            ballot = later.votes.get(slot, (NO_BALLOT, None))[0]  # None: learned as decided
            is_open = slot > later.decided_through and ballot is not None and ballot < votes.ballot
            if is_open and self._has_voted(disk.host, slot, votes.ballot):
                return True
        return False

    def _check_promise(self, host: NodeId, boot: int, disk: DiskModel, message: messages.Promise) -> None:
        """Checks that a Promise is on the sender's disk, and reports exactly its votes in the covered slots."""
        if (promised := disk.promised) < message.ballot:
            raise Broken("4", f"{host:x} claims a promise for {message.ballot}, but its disk has {promised}")
        for slot, ballot, _ in message.accepted:
            # The same turn may have replaced the vote by a decided entry.
            if not self._has_voted(host, slot, ballot):
                raise Broken("4", f"{host:x} reports a vote in slot {slot} that was never on its disk")
        for slot, entry in message.decided:
            self._expect_chosen(host, slot, entry)
        reported = {slot for slot, _, _ in message.accepted}.union(slot for slot, _ in message.decided)
        for slot in range(max(message.first, message.compacted_through + 1), disk.compacted_through + 1):
            # Slots may have been compacted while the promise waited for the disk. They are in the promise.
            is_beyond = message.last is not None and slot > message.last
            if is_beyond or slot in reported or slot in message.unreadable:
                continue
            if any(b < message.ballot and host in votes.voters for b, votes in self._votes[slot].items()):
                raise Broken("5", f"{host:x} covers slot {slot} in its promise, but has lost its vote there")
        for slot, (voted_in, _) in disk.votes.items():
            # Votes in this ballot and decisions may have been added while the promise waited for the disk.
            if slot < message.first or slot in reported or voted_in is None or voted_in >= message.ballot:
                continue
            covered = slot > message.compacted_through and (message.last is None or slot <= message.last)
            if covered and slot not in message.unreadable:
                raise Broken("5", f"{host:x} covers slot {slot} in its promise but omits its vote there")

    def _check_accepted(self, host: NodeId, boot: int, disk: DiskModel, message: messages.Accepted) -> None:
        """Checks that every vote in an Accepted is on the sender's disk (rule 4)."""
        if (promised := disk.promised) < message.ballot:
            raise Broken("4", f"{host:x} voted in {message.ballot}, but its disk has promised {promised}")
        for slot in message.slots:
            if self._has_voted(host, slot, message.ballot):
                continue
            # If the disk marks a slot as decided, a server votes for it without writing it again.
            ballot: Ballot | None
            ballot, entry = disk.votes.get(slot, (NO_BALLOT, None))
            if slot <= disk.compacted_through:
                ballot, entry = None, self.chosen[slot]
            proposed = self._proposed[slot].get(message.ballot, entry)
            if entry != proposed or not (ballot is None or slot <= disk.decided_through):
                raise Broken("4", f"{host:x} claims a vote in slot {slot} that is not on its disk")

    def _check_accept(self, host: NodeId, boot: int, disk: DiskModel, message: messages.Accept) -> None:
        """Checks an Accept: one entry per slot and ballot, and no other entry than one that a lower ballot chose."""
        ballot, slot, entry = message.ballot, message.slot, message.entry
        self._check_ballot_owner(host, boot, ballot)
        earlier = self._proposed[slot].setdefault(ballot, entry)
        if earlier is not entry and earlier != entry:
            raise Broken("2", f"two entries are proposed in slot {slot} of ballot {ballot}")
        if slot > 1 and 1 not in self.chosen:
            raise Broken("9", f"slot {slot} is proposed before the genesis entry is chosen")
        chosen = self.chosen.get(slot)
        if chosen is not None and chosen is not entry and ballot > self._chosen_in[slot] and entry != chosen:
            why = f"{ballot} proposes {_clip(entry)} in slot {slot}, but {_clip(chosen)} is chosen"
            raise Broken("5", why)
        self._check_watermark(ballot, message.decided_through)

    def _check_decide(self, host: NodeId, boot: int, disk: DiskModel, message: messages.Decide) -> None:
        self._check_ballot_owner(host, boot, message.ballot)
        self._check_watermark(message.ballot, message.decided_through)

    def _check_heartbeat(self, host: NodeId, boot: int, disk: DiskModel, message: messages.Heartbeat) -> None:
        """Checks that a heartbeat reports only chosen slots as decided, and that a leader's ballot is its own."""
        if message.leading:
            self._check_ballot_owner(host, boot, message.ballot)
            self._check_watermark(message.ballot, message.decided_through)
        elif message.decided_through > self.chosen_through:
            why = f"{host:x} reports {message.decided_through} as decided, but only {self.chosen_through} are chosen"
            raise Broken("6", why)

    def _check_read_request(
        self, host: NodeId, boot: int, disk: DiskModel, message: messages.ReadRequest
    ) -> None:
        if self._read_ids.setdefault((host, message.read_id), boot) != boot:
            raise Broken("8", f"{host:x} uses the number of a read again after a restart")

    def _check_watermark(self, ballot: Ballot, through: Slot) -> None:
        """Checks rule 6: all slots up to ``through`` are chosen, with this ballot's entries where it proposed any."""
        checked_through = self._watermarks[ballot]
        if through <= checked_through:
            return
        for slot in range(checked_through + 1, through + 1):
            chosen = self.chosen.get(slot)
            if chosen is None:
                why = f"the watermark {through} of {ballot} includes slot {slot}, which is not chosen"
                raise Broken("6", why)
            if self._proposed[slot].get(ballot, chosen) != chosen:
                raise Broken("6", f"the watermark {through} of {ballot} includes slot {slot}, which it lost")
        self._watermarks[ballot] = through


def _clip(entry: Entry) -> str:
    text = repr(entry)
    return text if len(text) <= 80 else f"{text[:77]}..."
