"""Linearizable reads at this server. A read is first queued, then requested, then granted an index, then served.

A late request stays open while another one is sent. The index of a request also serves the reads of all earlier ones,
because they arrived before it was sent.
"""

from collections.abc import Callable, Sequence

from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.ready import ReadGranted
from paxos_rsm.paxos.types import Slot
from paxos_rsm.slot_log.replica.checks.forked_logs import LogForked
from paxos_rsm.util.structs import mutable

ReadDone = Callable[[Slot | None], None]
"""Called with the applied slot that serves a read, or with None if there is no leader."""

REQUESTS_MAX = 1024
"""Open requests above which reads wait for an answer, or for the next retry."""


@mutable
class _ReadGroup:
    reads: list[ReadDone]
    index: Slot
    """The read index. Until it is granted, the lowest correct one."""


class PendingReads:
    """Delays linearizable reads until the local state is new enough. Reads that arrive together share a read index.

    Invariant (rule 8): a read is served at most once, and only when this server has applied a read index that was
    requested after the read arrived.
    """

    def __init__(self, node: Node, on_caught_up: Callable[[], None]) -> None:
        """``on_caught_up`` is called once, just before the first read is served."""
        self._node = node
        self._on_caught_up = on_caught_up
        self.queued: list[ReadDone] = []
        self.requested: dict[int, _ReadGroup] = {}
        self.granted: list[_ReadGroup] = []
        self._last_id = self._asked_at = self._leaderless_ticks = 0
        self.has_caught_up = False
        """Whether a linearizable read has succeeded since the start. Until then the state may be very old."""

    def add(self, done: ReadDone) -> None:
        self.queued.append(done)

    def add_granted(self, index: Slot, done: ReadDone) -> None:
        """Adds a read whose read index is already known. ``done`` is called once that slot is applied."""
        self.granted.append(_ReadGroup([done], index))

    def request_index(self) -> None:
        """Requests one read index for all queued reads. They stay queued if no request can be sent now.

        Until a read has succeeded, the request always goes to the leader, whose answer can reveal a forked log.
        """
        node = self._node
        if len(self.requested) >= REQUESTS_MAX and not self._is_retry_due:
            return
        if node.route is not None or (self.has_caught_up and node.uses_quorum_reads):
            self._last_id += 1
            self.requested[self._last_id] = _ReadGroup(self.queued, self._index_min())
            self.queued, self._asked_at = [], node.ticks.now
            node.read(self._last_id, by_leader=not self.has_caught_up)

    @property
    def _is_retry_due(self) -> bool:
        """Whether an election timeout has passed since the last request for a read index."""
        return self._node.ticks.now - self._asked_at >= self._node.election_ticks

    def _index_min(self) -> Slot:
        """Returns the lowest read index that the leader may grant now. A lower one proves that the logs have forked.

        Returns 0, which disables the check, once a read has succeeded or if the leader is unknown or may be deposed.
        """
        node = self._node
        if self.has_caught_up or node.route is None:
            return 0
        # A deposed leader whose clock has stood still answers from its lease. That is no fault of this server's log.
        may_be_deposed = node.route.ballot < node.promised
        return 0 if node.settings.read_lease_us and may_be_deposed else node.decided_through

    def grant(self, grants: Sequence[ReadGranted]) -> None:
        """Gives reads their index, and queues refused ones for a retry. Raises LogForked."""
        for grant in grants:
            if (group := self.requested.pop(grant.read_id, None)) is None:
                continue
            if grant.index is None:
                self.queued += group.reads
            elif grant.index < group.index:
                raise LogForked(f"it has decided slot {group.index}, but the leader only slot {grant.index}")
            else:
                while self.requested and (oldest := next(iter(self.requested))) < grant.read_id:
                    self.granted.append(_ReadGroup(self.requested.pop(oldest).reads, grant.index))
                group.index = grant.index
                self.granted.append(group)

    def serve(self, applied_slot: Slot, *, must_jump: bool = False) -> None:
        """Completes the reads whose index has been applied. The first one shows that this server has caught up.

        While the state ``must_jump``, they keep waiting. A cache that loaded the revision of the backup would take
        the lost revisions of its own clients for future ones.
        """
        granted, self.granted = self.granted, []
        for group in granted:
            if group.index > applied_slot:
                self.granted.append(group)
                continue
            if not self.has_caught_up:
                self.has_caught_up = True
                self._on_caught_up()
            if must_jump:
                self.granted.append(group)
                continue
            for done in group.reads:
                done(applied_slot)

    def fail_all(self) -> None:
        """Fails every read as if there were no leader, because this server will not apply its index soon."""
        groups = [*self.requested.values(), *self.granted]
        failed = self.queued + [done for group in groups for done in group.reads]
        self.queued = []
        self.requested = {}
        self.granted = []
        for done in failed:
            done(None)

    def tick(self, ticks: int, resend_ticks: int, *, has_leader: bool) -> None:
        """Asks again if the last request is late. Fails the queued reads after ``resend_ticks`` without a leader."""
        if self._is_retry_due and any(group.reads for group in self.requested.values()):
            self.request_index()
        self._leaderless_ticks = 0 if has_leader else self._leaderless_ticks + ticks
        if self.queued and self._leaderless_ticks >= resend_ticks:
            failed, self.queued = self.queued, []
            for done in failed:
                done(None)
