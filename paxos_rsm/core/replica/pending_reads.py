"""Linearizable reads at this server. A read is first queued, then requested, then granted an index, then served."""

from collections.abc import Callable, Sequence

from paxos_rsm.core.paxos.node import Node
from paxos_rsm.core.paxos.ready import ReadGranted
from paxos_rsm.core.paxos.types import Slot
from paxos_rsm.core.replica.forked_logs import LogForked
from paxos_rsm.util.structs import mutable

ReadDone = Callable[[Slot | None], None]
"""Called with the applied slot that serves a read, or with None if there is no leader."""


@mutable
class _ReadGroup:
    reads: list[ReadDone]
    index: Slot
    """The read index. Until it is granted, the lowest correct one."""
    asked_at: int = 0


class PendingReads:
    """Invariant (rule 8): a read is served once, after an index that was requested after its arrival is applied."""

    def __init__(self, node: Node, on_caught_up: Callable[[], None]) -> None:
        self._node = node
        self._on_caught_up = on_caught_up
        self.queued: list[ReadDone] = []
        self.requested: dict[int, _ReadGroup] = {}
        self.granted: list[_ReadGroup] = []
        self._last_id = self._leaderless_ticks = 0
        self.has_caught_up = False
        """Whether a linearizable read has succeeded since the start. Until then the state may be very old."""

    def add(self, done: ReadDone) -> None:
        self.queued.append(done)

    def add_granted(self, index: Slot, done: ReadDone) -> None:
        self.granted.append(_ReadGroup([done], index))

    def request_index(self) -> None:
        """Requests one index for all queued reads. The first asks the leader, whose answer can show a forked log."""
        node = self._node
        if node.route is not None or (self.has_caught_up and node.reads.quorum.are_on):
            self._last_id += 1
            self.requested[self._last_id] = _ReadGroup(self.queued, self._index_min(), node.ticks.now)
            self.queued = []
            node.read(self._last_id, by_leader=not self.has_caught_up)

    def _index_min(self) -> Slot:
        """Returns the lowest correct index for a read that starts now, or 0. A lower one proves a forked log."""
        node = self._node
        if self.has_caught_up or node.route is None:
            return 0
        # A deposed leader whose clock has stood still answers from its lease. That is no fault of this server's log.
        may_be_deposed = node.route.ballot < node.acceptor.promised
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
                group.index = grant.index
                self.granted.append(group)

    def serve(self, applied_slot: Slot) -> None:
        """Completes the reads whose index has been applied. The first one shows that this server has caught up."""
        granted, self.granted = self.granted, []
        for group in granted:
            if group.index > applied_slot:
                self.granted.append(group)
                continue
            if not self.has_caught_up:
                self.has_caught_up = True
                self._on_caught_up()
            for done in group.reads:
                done(applied_slot)

    def tick(self, ticks: int, resend_ticks: int, *, has_leader: bool) -> None:
        """Retries reads after ``resend_ticks`` without an answer. They fail if there has been no leader for as long."""
        overdue_tick = self._node.ticks.now - resend_ticks
        for read_id in [n for n, group in self.requested.items() if group.asked_at <= overdue_tick]:
            self.queued += self.requested.pop(read_id).reads
        self._leaderless_ticks = 0 if has_leader else self._leaderless_ticks + ticks
        if self.queued and self._leaderless_ticks >= resend_ticks:
            failed, self.queued = self.queued, []
            for done in failed:
                done(None)
