"""Keeps a member from serving a replay that gave other results (protocol.md, "Checking a replay").

The member records the checksum of each slot in the file ``results``. Until it has caught up after its start, it
compares each slot with its own record and with those that its peers announce. If its results are overruled
(``result_votes.py``), it has a *conflict*. It then only votes, and exchanges records with its peers, until:

- a peer's state has the standing results of every slot that this member has recorded. It copies that state.
- the records of the others show that its new results stand, or that no execution repeats them. It resumes.
- the operator restarts it. Its snapshots, its log and its records are still as they were.
"""

import logging
from collections.abc import Sequence, Set
from typing import NamedTuple

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.frames import FrameOutcome
from paxos_rsm.machines.slot_results import RUNBOOK, describe_steps
from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.paxos.messages import Envelope, ResultRecords
from paxos_rsm.paxos.types import Entry, NodeId, Slot
from paxos_rsm.slot_log.datadir.results_file import ResultRecord, ResultsFile, Weight, crc_of
from paxos_rsm.slot_log.replica.policy import Obstacle, ReplicaParts, name_of
from paxos_rsm.slot_log.replica.replays.peer_results import PeerResults, packed
from paxos_rsm.slot_log.replica.replays.result_votes import is_overruled
from paxos_rsm.util.structs import mutable

log = logging.getLogger(__name__)

PAGE_SLOTS = 8192
"""Maximum records in one message."""
PAGE_MS = 250
"""Milliseconds between two messages of a blocked member."""
ABSENT_MS = 5_000
"""Milliseconds for which a blocked member waits for the records of all members. Then those of a majority suffice."""
REMIND_MS = 60_000
"""Milliseconds after which a blocked member repeats its error."""
LOG_BYTES_MAX = 256 << 20
"""Bytes of later entries at which a blocked member exits, because it cannot compact its log."""
RECORDS_LEVEL = 11
"""The first protocol level that knows ResultRecords."""

RESUMES = (
    "the members' records of slot %d agree with this replay, or differ in each execution, so this member serves again. "
    "Make sure that %s gives the same results everywhere"
)


class _Replayed(NamedTuple):
    """A slot that this process has executed, and whose record is not final."""

    record: ResultRecord
    steps: Set[str]
    earlier: ResultRecord | None
    """The binding record with other results. It stays in the file while it stands."""


@mutable
class _Conflict:
    slots: range
    """From the overruled slot to the last one that this member has ever executed."""
    records: dict[Slot, ResultRecord]
    """Those of the file."""
    steps: str
    unsent: range
    """The slots whose records are still to be exchanged in this round."""
    counted_through: Slot
    log_bytes: int = 0
    """Size of the entries after the conflict, up to ``counted_through``."""
    send_at_ms: int = 0
    remind_at_ms: int = 0
    sources: Set[NodeId] = frozenset()


class ReplayCheck:
    """Invariants:

    - A binding record is in the file before any caller sees the results or the state of its slot.
    - A binding record is replaced only after the other members have been heard, or with the state.
    - During a conflict, the node waits for its state. So it neither applies, leads nor takes a snapshot.
    - Until the replay has passed every binding record, a snapshot is taken only for a peer or to replace a lost one.
    """

    def __init__(self, parts: ReplicaParts, file: ResultsFile) -> None:
        self._node = parts.node
        self._peers = parts.peers
        self._transfer = parts.transfer
        self._reads = parts.reads
        self._tick_ms = parts.settings.tick_ms
        self._machine = parts.machine
        self._file = file
        self._accepts_all = file.was_deleted and self._node.max_slot > 0
        """Whether the operator has deleted the file. A new member has no log yet."""
        self._base_slot = self._node.released_through
        """The slot of the snapshot from which this process has started."""
        self._replayed: dict[Slot, _Replayed] = {}
        self._theirs = PeerResults()
        self._conflict: _Conflict | None = None
        self._first_blocked_ms: int | None = None
        file.prepare()
        self._machine.take_results(())

    @property
    def is_blocked(self) -> bool:
        return self._conflict is not None

    @property
    def is_unfinished(self) -> bool:
        """Whether a later slot may still show that the present state is wrong, although its results were right."""
        if self._reads.has_caught_up:
            return False
        following = self._file.read(self._node.released_through + 1)
        return following is not None and following.is_binding

    @property
    def _now_ms(self) -> int:
        return self._node.ticks.now * self._tick_ms

    # ---- slots ---------------------------------------------------------------------------------------------

    def admit(self, slot: Slot, entry: Entry, outcomes: Sequence[FrameOutcome]) -> bool:
        """Records the slot that was just applied. Returns False if its results must not leave this member.

        Raises MachineFailed instead if there is no other member.
        """
        checksum, steps = self._machine.take_results(outcomes)
        entry_crc = crc_of(entry)
        if self._reads.has_caught_up:  # so no earlier process has executed this slot
            self._file.write(slot, ResultRecord(checksum, Weight.GIVEN, entry_crc))
            return True
        if self._accepts_all:
            self._file.write(slot, ResultRecord(checksum, Weight.ACCEPTED, entry_crc))
            return True

        record = ResultRecord(checksum, Weight.TENTATIVE, entry_crc)
        earlier = self._file.read(slot)
        if earlier is None or not earlier.is_binding or earlier.entry_crc != entry_crc:
            earlier = None
            self._file.write(slot, record)
        elif earlier.checksum == checksum:
            return True
        self._replayed[slot] = _Replayed(record, steps, earlier)
        if self._is_overruled(slot):
            self._block(slot)
            return False
        self._replace_earlier(slot)
        return True

    def _is_overruled(self, slot: Slot) -> bool:
        record, _, earlier = self._replayed[slot]
        records = [record, *self._theirs.records(slot).values()]
        if earlier is not None:
            if not self._has_heard_enough(slot):
                return True
            records.append(earlier)
        return len(records) > 1 and is_overruled(record.checksum, records)

    def _has_heard_enough(self, slot: Slot) -> bool:
        configuration = self._node.configuration
        reporters = self._theirs.reporters(slot)
        if configuration is None or not reporters or self._first_blocked_ms is None:
            return False
        heard = reporters | {self._node.me}
        if configuration.everybody <= heard:
            return True
        is_majority = 2 * len(configuration.nodes & heard) > len(configuration.nodes)
        return is_majority and self._now_ms >= self._first_blocked_ms + ABSENT_MS

    def _replace_earlier(self, slot: Slot) -> None:
        """The new results inherit the weight, so that peers which are still blocked come to the same verdict."""
        record, _, earlier = self._replayed[slot]
        if earlier is not None:
            self._file.write(slot, record._replace(weight=min(earlier.weight, Weight.GIVEN)))
            del self._replayed[slot]

    def note_caught_up(self) -> None:
        """Makes the tentative records binding, because callers are about to see this state."""
        for slot, replayed in self._replayed.items():
            self._file.write(slot, replayed.record._replace(weight=Weight.LATE))
        self._replayed = {}
        self._theirs = PeerResults()

    def note_installed(self) -> None:
        """Drops the records, which may be those of a wrong state. Later ones still have to check the replay."""
        self._conflict = None
        self._replayed = {}
        if self._file.read(self._node.released_through + 1) is None:
            self._file.clear()

    # ---- the conflict --------------------------------------------------------------------------------------

    def _block(self, slot: Slot) -> None:
        node = self._node
        node.wait_for_state(True)
        self._transfer.interrupt()  # its source may have other results
        slots = range(slot, self._last_slot() + 1)
        records = self._file.read_all(slots)
        steps = describe_steps(type(self._machine.interfaces.original), self._replayed[slot].steps)
        self._conflict = _Conflict(slots, records, steps, unsent=slots, counted_through=slots[-1])
        if self._first_blocked_ms is None:
            self._first_blocked_ms = self._now_ms
        self._exit_if_alone()

    def _last_slot(self) -> Slot:
        """Returns the last slot that this member has executed, in this process or an earlier one."""
        last = self._node.released_through
        while later := self._file.read_all(range(last + 1, last + 1 + PAGE_SLOTS)):
            last = max(later)
        return last

    def _exit_if_alone(self) -> None:
        configuration = self._node.configuration
        if configuration is not None and configuration.everybody == {self._node.me}:
            raise MachineFailed(str(self.obstacle))

    @property
    def obstacle(self) -> Obstacle | None:
        conflict, node = self._conflict, self._node
        if conflict is None:
            return None
        text = (
            f"{name_of(node.me, node.configuration)} does not serve, because {conflict.steps} now gives other results "
            f"in slot {conflict.slots.start} than callers may have got"
        )
        if conflict.sources:
            return Obstacle(
                text,
                f"It copies the state of another member. Undo the change here too, and restart it {RUNBOOK}",
            )
        return Obstacle(
            text,
            "Restore what that code reads, such as environment variables, files and libraries, on every member where "
            "it has changed, and restart those before callers write again. To accept the new results instead, delete "
            f"{self._file.path}, and restart this member {RUNBOOK}",
        )

    @property
    def sources(self) -> Set[NodeId]:
        """The peers whose state this blocked member may copy."""
        return frozenset() if self._conflict is None else self._conflict.sources

    def snapshot_to_fetch(self, at_least: Slot) -> tuple[NodeId, Slot] | None:
        conflict, route = self._conflict, self._node.route
        if conflict is None or not conflict.sources:
            return None
        source = (
            route.leader if route is not None and route.leader in conflict.sources else min(conflict.sources)
        )
        return source, max(at_least, conflict.slots[-1])

    def tick(self) -> None:
        """Sends the next page of records, and judges after each round. Raises MachineFailed if waiting cannot help."""
        conflict = self._conflict
        if conflict is None:
            return
        self._reads.fail_all()  # which sends the callers elsewhere
        if self._now_ms < conflict.send_at_ms or self._transfer.fetching:
            return
        conflict.send_at_ms = self._now_ms + PAGE_MS
        self._exit_if_alone()
        self._limit_log(conflict)
        if not conflict.unsent:
            self._judge(conflict)
            if self._conflict is not conflict:
                return
            conflict.unsent = conflict.slots
            self._remind(conflict)
        page, conflict.unsent = conflict.unsent[:PAGE_SLOTS], conflict.unsent[PAGE_SLOTS:]
        for peer in sorted(self._node.reachable - {self._node.me}):
            self._send(peer, page, wants_reply=True)

    def _remind(self, conflict: _Conflict) -> None:
        if self._now_ms >= conflict.remind_at_ms:
            conflict.remind_at_ms = self._now_ms + REMIND_MS
            log.error("%s", self.obstacle)

    def _limit_log(self, conflict: _Conflict) -> None:
        while conflict.counted_through < self._node.decided_through:
            conflict.counted_through += 1
            conflict.log_bytes += entry_bytes(self._node.entry_at(conflict.counted_through))
        if conflict.log_bytes > LOG_BYTES_MAX and self._node.route is not None and self._has_waited(conflict):
            raise MachineFailed(str(self.obstacle))

    def _has_waited(self, conflict: _Conflict) -> bool:
        """Whether this member has looked for a source in vain for a long time."""
        since_ms = self._first_blocked_ms or 0
        return not conflict.sources and self._now_ms > since_ms + REMIND_MS

    def _judge(self, conflict: _Conflict) -> None:
        first, last = conflict.slots[0], conflict.slots[-1]
        if not (self._has_heard_enough(first) and self._has_heard_enough(last)):
            return
        if self._is_overruled(first):
            conflict.sources = self._theirs.sources(conflict.slots, conflict.records)
            return
        self._replace_earlier(first)
        overruled = next(filter(self._is_overruled, self._replayed), None)
        if overruled is not None:
            self._block(overruled)
            return
        for slot in list(self._replayed):
            self._replace_earlier(slot)
        log.warning(RESUMES, first, conflict.steps)
        self._conflict = None
        self._node.wait_for_state(False)

    # ---- the other members ---------------------------------------------------------------------------------

    def receive(self, sender: NodeId, message: ResultRecords) -> None:
        slots = range(message.first, message.first + len(message.records))
        if message.wants_reply:
            self._send(sender, slots[:PAGE_SLOTS], wants_reply=False)
        if self._reads.has_caught_up:
            return  # stopping now would only lose the results that this member has given since
        self._theirs.note(sender, message)
        if self._node.waits_for_state:
            return
        for slot in slots:
            if slot in self._replayed and self._is_overruled(slot):
                self._block(slot)
                return

    def note_link_up(self, peer: NodeId) -> None:
        """Announces the latest records of a replay, before this member's vote lets a peer without them serve."""
        if not self._reads.has_caught_up:
            slots = range(self._base_slot + 1, self._last_slot() + 1)[-PAGE_SLOTS:]
            if slots:
                self._send(peer, slots, wants_reply=False)

    def note_peer_down(self, peer: NodeId) -> None:
        self._theirs.note_down(peer)
        if self._conflict is not None:
            self._conflict.sources = self._conflict.sources - {peer}

    def _send(self, peer: NodeId, slots: range, *, wants_reply: bool) -> None:
        if self._peers.level_of(peer) < RECORDS_LEVEL:
            return  # its release would close the stream
        applied_slot = 0 if self._node.waits_for_state else self._node.released_through
        if self.is_unfinished:  # a peer would otherwise ask for a snapshot of this state, which may be wrong
            applied_slot = min(applied_slot, self._transfer.newest)
        records = packed(self._file.read_all(slots), slots)
        self._peers.send([Envelope(peer, ResultRecords(slots.start, records, applied_slot, wants_reply))])
