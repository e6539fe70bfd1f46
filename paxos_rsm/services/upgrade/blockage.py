"""What a member does while its code cannot execute the next slot (protocol.md, "The pause").

Only a snapshot takes it past that slot. A snapshot helps most after a change of the terms, because the entries after a
pause or after a new version need no earlier code. So the member reads on in its decided log until it finds one.
"""

import logging
from dataclasses import replace
from itertools import chain

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.frames import Frame
from paxos_rsm.machines.pausing import LoggedTerms
from paxos_rsm.machines.upgrade import MemberCode, Members, Offer, ServicePhase, TermsName
from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import ConfigChange, Slot
from paxos_rsm.services.upgrade.obstacles import describe_blockage
from paxos_rsm.slot_log.codec.frames import frames_in
from paxos_rsm.slot_log.replica.policy import Obstacle, name_of
from paxos_rsm.slot_log.replica.timing.notices import has_new_form

log = logging.getLogger(__name__)

LEADERLESS_TIMEOUTS = 5
"""Election timeouts without a leader between two warnings."""


def refuse_if_alone(node: Node, terms: LoggedTerms, code: MemberCode) -> None:
    """Raises MachineFailed at the start of the only member, if its log would block it. No snapshot could come."""
    entries = node.entries_after(node.released_through)
    changes = [each.configuration for each in entries if type(each) is ConfigChange]
    configuration = changes[-1] if changes else node.configuration
    if node.waits_for_state or configuration is None or configuration.everybody != {node.me}:
        return
    standing = terms.predict(chain.from_iterable(map(frames_in, entries)), code)
    if standing.phase is ServicePhase.BLOCKED:
        raise MachineFailed(str(describe_blockage("this member", code, standing.terms, has_leader=False)))


class Blockage:
    """Exists from the slot that blocks this member until a snapshot is installed.

    Invariants:

    - The node waits for its state, so it votes, but neither applies nor leads.
    - Each decided slot is scanned once, beginning with the blocking one, which may also hold the pause.
    - The log stays bounded, because a snapshot is wanted after ``log_bytes_max`` even without a change of the terms.
    """

    def __init__(
        self, node: Node, terms: LoggedTerms, code: MemberCode, needed: TermsName, log_bytes_max: int
    ) -> None:
        self._node = node
        self._terms = terms
        self._code = code
        self._log_bytes_max = log_bytes_max
        self._scanned_through: Slot = node.released_through
        self._scanned_bytes = 0
        self._wanted_slot: Slot | None = None
        self._needed = needed
        """The latest terms so far that this member cannot follow. The log may have later ones than the state."""
        self._leaderless_ticks = 0
        self._was_hopeless = False
        """Whether no member could execute the log at the last warning."""

    def describe(self) -> Obstacle:
        self._scan()
        node = self._node
        name = name_of(node.me, node.configuration)
        return describe_blockage(name, self._code, self._needed, has_leader=node.route is not None)

    def wanted_slot(self) -> Slot | None:
        """Returns the slot that a useful snapshot must cover, or None if the log shows none yet."""
        self._scan()
        return self._wanted_slot

    def _scan(self) -> None:
        while self._scanned_through < self._node.decided_through:
            self._scanned_through += 1
            entry = self._node.entry_at(self._scanned_through)
            self._scanned_bytes += entry_bytes(entry)
            for frame in frames_in(entry):
                self._note(frame)
        if self._wanted_slot is None and self._scanned_bytes > self._log_bytes_max:
            self._wanted_slot = self._scanned_through

    def _note(self, frame: Frame) -> None:
        if not has_new_form(frame.timeouts):
            return
        self._wanted_slot = self._scanned_through
        for entry in self._terms.entries_in(frame.timeouts):
            if isinstance(entry, Offer) and not self._code.fits(entry.terms):
                self._needed = max(self._needed, entry.terms)

    def watch_for_leader(self, ticks: int, members: Members, *, is_fetching: bool) -> None:
        """Says what to do if no member leads for long. Raises MachineFailed if waiting cannot change that."""
        node = self._node
        if node.route is not None or is_fetching:
            self._leaderless_ticks = 0
            self._was_hopeless = False
            return
        self._leaderless_ticks += ticks
        if self._leaderless_ticks <= LEADERLESS_TIMEOUTS * node.election_ticks:
            return
        self._leaderless_ticks = 0
        remedy = str(self.describe())
        is_hopeless = self._is_hopeless(members)
        if is_hopeless and self._was_hopeless:
            raise MachineFailed(remedy)
        self._was_hopeless = is_hopeless
        log.warning("%s", remedy)

    def _is_hopeless(self, members: Members) -> bool:
        """Whether all members are new, and none is silent or busy. Such a one may be loading a useful snapshot."""
        node = self._node
        if not replace(members, terms=self._needed).all_are_new:
            return False
        others = members.everybody - {node.me}
        return all(node.hears(peer) and not node.is_peer_busy(peer) for peer in others)
