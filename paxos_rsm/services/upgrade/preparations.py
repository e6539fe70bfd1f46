"""Finds out whether all members could begin new terms with the same state (protocol.md, "The pause")."""

from paxos_rsm.machines.pausing import LoggedTerms
from paxos_rsm.machines.upgrade import Members
from paxos_rsm.paxos.messages import Prepared
from paxos_rsm.paxos.types import NodeId, Slot
from paxos_rsm.slot_log.replica.checks.comparison import EQUAL, Difference, StateVerdict, difference_among


class Preparations:
    """Keeps the latest report of each prepared peer, and compares it with this member's state.

    A prepared member has loaded a durable snapshot, and no later slot has changed its state. Invariant: a report counts
    only if this member's state was also the same at that report's slot, so both have converted the same state.
    """

    def __init__(self, me: NodeId, terms: LoggedTerms) -> None:
        self._me = me
        self._terms = terms
        self._reports: dict[NodeId, Prepared] = {}
        self.changed_in: Slot = 0
        """The last slot that may have changed this member's state, or that of the snapshot that it has loaded."""

    def own_report(self, applied_slot: Slot) -> Prepared:
        return Prepared(applied_slot, self._terms.standing.conversion, self._terms.conversion_source)

    def note(self, peer: NodeId, report: Prepared) -> None:
        self._reports[peer] = report

    def forget(self, peer: NodeId) -> None:
        """Call this when a peer disconnects. Its next process may have other code, or convert differently."""
        self._reports.pop(peer, None)

    def comparable(self, members: Members, applied_slot: Slot) -> dict[NodeId, Prepared]:
        """Returns the reports of the peers that have this member's version, and had its state."""
        version = members.codes[self._me].version
        return {
            peer: report
            for peer, report in self._reports.items()
            if peer in members.new
            and members.codes[peer].version == version
            and self.changed_in <= report.slot <= applied_slot
        }

    def missing(self, members: Members, applied_slot: Slot) -> list[NodeId]:
        """Returns the new peers without such a report."""
        reports = self.comparable(members, applied_slot)
        return [each for each in members.new if each != self._me and each not in reports]

    def differing(self, members: Members, applied_slot: Slot) -> dict[NodeId, Prepared]:
        """Returns those of the reports whose conversion is not this member's."""
        if self._me not in members.new:
            return {}
        own = self._terms.standing.conversion
        reports = self.comparable(members, applied_slot)
        return {peer: report for peer, report in reports.items() if report.conversion != own}

    def difference_of_sources(self, members: Members, applied_slot: Slot) -> Difference:
        """Names the peers whose conversions differ because their old states did. A copy of one state ends that."""
        differing = self.differing(members, applied_slot)
        if not differing:
            return EQUAL
        sources = dict.fromkeys(
            [self._me, *self.comparable(members, applied_slot)], self._terms.conversion_source
        )
        sources |= {peer: report.source for peer, report in differing.items()}
        result = difference_among(self._me, sources, members.voters, 0)
        if result.verdict is StateVerdict.UNDECIDED and not members.voters <= sources.keys():
            return EQUAL  # the voters that are not prepared yet may complete a majority
        return result
