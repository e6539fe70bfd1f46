"""The slots of the log, as one server knows them."""

from collections.abc import Iterable

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Batch, Entry, Slot
from paxos_rsm.util.structs import mutable


def entry_bytes(entry: Entry) -> int:
    """Returns the approximate size of an entry in a message, in bytes."""
    return len(entry.data) + 64 if type(entry) is Batch else 512


@mutable
class SlotState:
    """A slot with this server's own vote, or with a decided entry. ``NO_BALLOT`` marks a decision learned from others.

    A slot decided with a ballot was decided in that ballot or a lower one. No higher ballot proposes another entry
    (rule 1).
    """

    ballot: Ballot
    entry: Entry
    decided: bool


class SlotLog:
    """Invariants:

    - ``compacted_through <= released_through <= decided_through``;
    - a decided entry never changes (rule 1), and the ballot of a vote never goes down (rule 3);
    - the slot after ``decided_through`` is not decided.
    """

    def __init__(self) -> None:
        self.slots: dict[Slot, SlotState] = {}
        self.undecided: set[Slot] = set()
        """Slots with a vote that are not decided. They are few, however long the log is."""
        self.max_slot: Slot = 0
        self.decided_through: Slot = 0
        """All slots up to here are decided."""
        self.released_through: Slot = 0
        """All slots up to here have been handed out to be applied."""
        self.compacted_through: Slot = 0
        """All slots up to here are deleted."""
        self.unreadable: set[Slot] = set()
        """Slots with an accepted or decided entry that cannot be read from the disk. They must not be reported as empty
        until they have an entry again (rule 5)."""
        self.written_watermark: Slot = 0
        """The watermark on disk. After a restart, all entries up to it count as decided."""
        self.waits_for_state = False
        """Whether to release no entries, because the state before them is missing or being replaced."""
        self.releases_on_request = False
        """Whether decided entries stay here until the driver asks for each one."""
        self.unapplied_slots = 0
        """Number of decided slots that the driver's last turn left for later. Safety never depends on it."""

    def put(self, slot: Slot, state: SlotState) -> None:
        """Fills an empty slot."""
        self.slots[slot] = state
        self.unreadable.discard(slot)
        self.max_slot = max(self.max_slot, slot)
        if not state.decided:
            self.undecided.add(slot)

    def accept(self, slot: Slot, ballot: Ballot, entry: Entry) -> None:
        """Records this server's vote. Raises InvariantViolation if it breaks rule 1, 2 or 3."""
        state = self.slots.get(slot)
        if state is None:
            self.put(slot, SlotState(ballot, entry, False))
            return
        if ballot < state.ballot:
            raise InvariantViolation(
                f"slot {slot}: vote in ballot {ballot} after one in {state.ballot} (rule 3)"
            )
        if state.decided and state.entry != entry:
            raise InvariantViolation(
                f"slot {slot}: ballot {ballot} proposes another entry than the decided one (rule 1)"
            )
        if ballot == state.ballot and state.entry != entry:
            raise InvariantViolation(f"slot {slot}: two entries proposed in one ballot {ballot} (rule 2)")
        state.ballot = ballot
        state.entry = entry

    def decide_vote(self, slot: Slot) -> None:
        """Marks the entry that this server voted for in ``slot`` as decided."""
        self.slots[slot].decided = True
        self.undecided.discard(slot)

    def decide(self, slot: Slot, entry: Entry) -> bool:
        """Stores a decision of others. Returns whether it is new. Raises InvariantViolation if it differs (rule 1)."""
        if slot <= self.compacted_through:
            return False
        state = self.slots.get(slot)
        if state is None:
            self.put(slot, SlotState(NO_BALLOT, entry, True))
            return True
        if state.decided:
            if state.entry != entry:
                raise InvariantViolation(f"slot {slot}: two entries decided (rule 1)")
            return False
        state.ballot = NO_BALLOT
        state.entry = entry
        state.decided = True
        self.undecided.discard(slot)
        return True

    def advance(self) -> None:
        """Raises ``decided_through`` to the last slot before a hole."""
        slot, slots = self.decided_through, self.slots
        while (state := slots.get(slot + 1)) is not None and state.decided:
            slot += 1
        self.decided_through = slot

    def start(self, slot: Slot, compacted_through: Slot) -> None:
        """Sets the watermarks after a restart. The state machine has executed the slots up to ``slot``."""
        self.decided_through = self.released_through = slot
        self.compacted_through = compacted_through
        self.max_slot = max(self.max_slot, slot)

    def compact(self, through: Slot) -> None:
        """Deletes the slots up to ``through``. Raises InvariantViolation if one of them was not released."""
        if through > self.released_through:
            raise InvariantViolation(
                f"cannot compact the log through slot {through}: only slots up to {self.released_through} were released"
            )
        for slot in range(self.compacted_through + 1, through + 1):
            del self.slots[slot]
        self.compacted_through = max(self.compacted_through, through)

    def install(self, slot: Slot) -> None:
        """Continues from a snapshot of ``slot``. Raises InvariantViolation if later slots were released (rule 7)."""
        if slot < self.released_through:
            raise InvariantViolation(
                f"a snapshot of slot {slot} would replace the later state of slot {self.released_through} (rule 7)"
            )
        for below in [s for s in self.slots if s <= slot]:
            del self.slots[below]
            self.undecided.discard(below)
        self.unreadable = {lost for lost in self.unreadable if lost > slot}
        self.max_slot = max(self.max_slot, slot)
        self.decided_through = max(self.decided_through, slot)
        self.released_through = self.compacted_through = max(self.compacted_through, slot)
        self.waits_for_state = False

    def lose(self, slots: Iterable[Slot]) -> None:
        """Marks slots as unreadable, after a restart."""
        self.unreadable.update(slots)
        self.max_slot = max(self.max_slot, *self.unreadable, 0)

    def from_slot(self, first: Slot) -> Iterable[Slot]:
        """Returns the slots from ``first`` on that may have content, in order, without visiting long holes."""
        if self.max_slot - first <= 2 * len(self.slots):
            return range(first, self.max_slot + 1)
        return sorted([slot for slot in self.slots if slot >= first])

    def release(self) -> list[tuple[Slot, Entry]]:
        """Returns the entries that may be applied, in order and each one once (rule 7)."""
        entries = []
        while self.released_through < self.decided_through:
            self.released_through += 1
            entries.append((self.released_through, self.slots[self.released_through].entry))
        return entries

    def release_next(self) -> tuple[Slot, Entry]:
        """Like :meth:`release`, for one entry. Raises InvariantViolation if none may be applied."""
        if self.waits_for_state or self.released_through >= self.decided_through:
            raise InvariantViolation(f"slot {self.released_through + 1} may not be applied yet (rule 7)")
        self.released_through += 1
        return self.released_through, self.slots[self.released_through].entry

    def decided_from(self, first: Slot, last: Slot, bytes_max: int) -> tuple[tuple[Slot, Entry], ...]:
        """Returns the decided entries from ``first`` to ``last``, up to a hole or ``bytes_max``. One always fits."""
        entries: list[tuple[Slot, Entry]] = []
        size = 0
        for slot in range(first, min(last, self.decided_through) + 1):
            state = self.slots.get(slot)
            if state is None:
                break
            size += entry_bytes(state.entry)
            if entries and size > bytes_max:
                break
            entries.append((slot, state.entry))
        return tuple(entries)

    def check(self) -> None:
        """Raises InvariantViolation if an invariant does not hold. Takes time in proportion to the log."""
        if (
            not self.compacted_through
            <= self.released_through
            <= self.decided_through
            <= max(self.max_slot, 0)
        ):
            raise InvariantViolation(
                f"watermarks out of order: compacted {self.compacted_through}, released {self.released_through}, "
                f"decided {self.decided_through}, highest {self.max_slot}"
            )
        for slot in range(self.compacted_through + 1, self.decided_through + 1):
            state = self.slots.get(slot)
            if state is None or not state.decided:
                raise InvariantViolation(
                    f"slot {slot} is below the watermark {self.decided_through}, but not decided"
                )
        if both := self.unreadable.intersection(self.slots):
            raise InvariantViolation(f"slots have content, but are marked unreadable: {sorted(both)}")
        above = self.slots.get(self.decided_through + 1)
        if above is not None and above.decided:
            raise InvariantViolation(
                f"slot {self.decided_through + 1} is decided, but the watermark stopped below it"
            )
        undecided = {slot for slot, state in self.slots.items() if not state.decided}
        if undecided != self.undecided:
            raise InvariantViolation(
                f"slots {sorted(undecided)} have undecided votes, but the log lists {sorted(self.undecided)}"
            )
