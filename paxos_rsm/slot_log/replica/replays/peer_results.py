"""What the other members have reported of their files ``results``."""

from collections.abc import Mapping, Set
from dataclasses import field

from paxos_rsm.paxos.messages import ResultRecords
from paxos_rsm.paxos.types import NodeId, Slot
from paxos_rsm.slot_log.datadir.results_file import ResultRecord
from paxos_rsm.slot_log.replica.replays.result_votes import is_overruled
from paxos_rsm.util.structs import mutable

CHECKSUM_BITS = 32
NO_RECORD = 0


def packed(records: Mapping[Slot, ResultRecord], slots: range) -> tuple[int, ...]:
    """Returns the records of these slots as a ResultRecords message has them."""
    found = map(records.get, slots)
    return tuple(
        NO_RECORD if each is None else each.weight << CHECKSUM_BITS | each.checksum for each in found
    )


def _unpacked(number: int) -> ResultRecord:
    weight, checksum = divmod(number, 1 << CHECKSUM_BITS)
    return ResultRecord(checksum, weight)


@mutable
class _Report:
    records: dict[Slot, int] = field(default_factory=dict)
    """Packed records. They outlast the connection, so that the restart of a peer does not void what it has given."""
    has_state: bool = False
    applied: range = range(0)
    """Consecutive slots whose records are those of the peer's present state."""


class PeerResults:
    def __init__(self) -> None:
        self._reports: dict[NodeId, _Report] = {}

    def note(self, peer: NodeId, message: ResultRecords) -> None:
        report = self._reports.setdefault(peer, _Report())
        report.records.update(enumerate(message.records, message.first))
        report.has_state = message.applied_slot > 0
        applied = range(message.first, min(message.first + len(message.records), message.applied_slot + 1))
        if report.has_state and report.applied.start <= applied.start <= report.applied.stop:
            applied = range(report.applied.start, max(report.applied.stop, applied.stop))
        report.applied = applied

    def note_down(self, peer: NodeId) -> None:
        if (report := self._reports.get(peer)) is not None:
            report.has_state, report.applied = False, range(0)

    def reporters(self, slot: Slot) -> set[NodeId]:
        """Returns the peers that have said whether they have a record of this slot."""
        return {peer for peer, report in self._reports.items() if slot in report.records}

    def records(self, slot: Slot) -> dict[NodeId, ResultRecord]:
        numbers = {peer: report.records.get(slot, NO_RECORD) for peer, report in self._reports.items()}
        return {peer: _unpacked(number) for peer, number in numbers.items() if number != NO_RECORD}

    def sources(self, slots: range, own: Mapping[Slot, ResultRecord]) -> Set[NodeId]:
        """Returns the peers whose state has the standing results of all these slots.

        A peer without a record has installed a snapshot. It counts only if no peer could have sent it a wrong one.
        """
        with_state = {peer for peer, report in self._reports.items() if report.has_state}
        sources = {peer for peer in with_state if self._has_applied(peer, slots)}
        for slot in slots:
            if not sources:
                break
            theirs = self.records(slot)
            records = [*theirs.values(), own[slot]] if slot in own else list(theirs.values())
            if len({each.checksum for each in records}) > 1:
                overruled = {peer for peer in theirs if is_overruled(theirs[peer].checksum, records)}
                if overruled & with_state:
                    sources &= theirs.keys() - overruled
        return sources

    def _has_applied(self, peer: NodeId, slots: range) -> bool:
        applied = self._reports[peer].applied
        return slots[0] in applied and slots[-1] in applied
