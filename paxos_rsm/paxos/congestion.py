"""Decides how long a leader or candidate waits for congested links (docs/internals/overload.md).

A member cannot tell whether only its own links are slow. So it waits up to a limit, and then lets another member try.
If the successor is held up too, the change did not help, and the successor waits twice as long.

A wrong guess must be cheap, because no lease is renewed until the successor has recovered the undecided entries. So a
leader first *drains*: it stops proposing, and hands over when little is left to recover.
Safety never depends on any of this.
"""

from collections.abc import Set

from paxos_rsm.paxos.core import NodeCore
from paxos_rsm.paxos.election import LeaderElection
from paxos_rsm.paxos.leading import Leading, Proposal
from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.messages import BULK_BYTES, Heartbeat
from paxos_rsm.paxos.preparing import Preparing
from paxos_rsm.paxos.proposer import Proposer
from paxos_rsm.paxos.types import NodeId, Slot
from paxos_rsm.util.structs import mutable, record

CONGESTED_TIMEOUTS = 24
"""Election timeouts for which a leader or candidate waits for its links, before any doubling. Also limits a drain."""
DOUBLINGS_MAX = 4
DOUBLED_TIMEOUTS = 7_200
"""Election timeouts for which a doubling lasts: an hour by default, to outlast the pauses of a periodic job."""
SUCCESSOR_TIMEOUTS = 6
"""Election timeouts for a HandOver and the successor's Prepare to pass congested links."""
MEMORY_FACTOR = 8
"""A stall is remembered for this many times its length, so that periodic stalls add up. Each doubling halves it."""
BOTTLENECK_TIMEOUTS = 12
"""Election timeouts with a backlog for a quick leader, after which a follower considers its own link too slow."""


@record
class LinkLoad:
    """The peers with loaded links, and the progress of the queues, as measured by the transport."""

    congested: Set[NodeId] = frozenset()
    """Their messages are late, because data waits for the link."""
    slow: Set[NodeId] = frozenset()
    """Bulk data to or from them has lately been slow, so a lost packet may silence them for seconds."""
    backlogged: Set[NodeId] = frozenset()
    """A bulk message to them has been queued for more than an election timeout."""
    sent_slot: Slot = 0
    """The highest slot whose Accept has left the queue of a link, and can no longer be cancelled."""


@mutable
class _Drain:
    ends_at: int
    decided_through: Slot
    """The watermark at the previous tick."""


class Congestion:
    """Adds up the stalls of this node, and says when it should give way.

    Invariant: a leader drains and gives way only while it has links to a phase-1 quorum, which a successor needs.
    """

    def __init__(self, core: NodeCore, election: LeaderElection, proposer: Proposer) -> None:
        self._core = core
        self._election = election
        self._proposer = proposer
        self.load = LinkLoad()
        self._doublings = self._doubled_until = 0
        self._kept_doublings = 0
        """The highest announced doublings since this node last remembered no stall."""
        self._stall_ticks = 0.0
        """Rises while the links hold this node up, and slowly falls otherwise."""
        self._stalled_at = 0
        self._bottleneck_ticks = 0
        self._drain: _Drain | None = None

    def tick(self, ticks: int, configuration: Configuration) -> bool:
        """Extends the timeout of a leader or candidate with congested links. Returns whether it must give way now."""
        leading, preparing = self._proposer.leading, self._proposer.preparing
        if leading:
            stalled_ticks = self._wait_as_leader(leading, ticks, configuration)
        else:
            stalled_ticks = ticks if preparing and self._wait_as_candidate(preparing, configuration) else 0
        if stalled_ticks:
            self._stall_ticks += stalled_ticks
            self._stalled_at = self._core.now
        else:
            self._stall_ticks = max(0, self._stall_ticks - (ticks << self._kept_doublings) / MEMORY_FACTOR)
        self._kept_doublings = self._highest_doublings() if self._stall_ticks else 0
        self._bottleneck_ticks = self._bottleneck_ticks + ticks if self._waits_for_quick_leader() else 0
        is_over_limit = stalled_ticks > 0 and self._stall_ticks > self._ticks_max(self._kept_doublings)
        if leading and (is_over_limit or self._drain):
            return self._continue_drain(leading, configuration)
        return is_over_limit

    def restart(self) -> None:
        """Forgets the stalls, because a leadership begins or ends."""
        self._stall_ticks, self._drain = 0, None

    # ---- stalls ----------------------------------------------------------------------------------------------

    def _wait_as_candidate(self, preparing: Preparing, configuration: Configuration) -> bool:
        """Extends the timeout if the promises need congested links. Returns whether they do."""
        if preparing.needs_snapshot or not self._quorum_depends_on(self.load.congested, configuration):
            return False
        preparing.restart_time_out()
        return True

    def _wait_as_leader(self, leading: Leading, ticks: int, configuration: Configuration) -> int:
        """Extends the timeout if the votes need congested links. Returns the ticks to count as a stall."""
        is_blocked = self._quorum_depends_on(self.load.congested, configuration)
        if is_blocked:
            # Silence is no progress, unless TCP may be repairing a loss.
            may_be_silent = self._quorum_depends_on(self.load.slow, configuration)
            leading.restart_time_out(0 if may_be_silent else self._election.quorum_age_ticks() or 0)
        if is_blocked and leading.is_late:
            # The stall began an election timeout before the proposal became late.
            ticks = min(self._core.now - self._stalled_at, self._core.settings.election_ticks)
        elif not self._delays_followers(leading, configuration):
            return 0
        return ticks if configuration.is_phase1_quorum(self._election.links()) else 0

    def _delays_followers(self, leading: Leading, configuration: Configuration) -> bool:
        """Whether frames queue up at followers, and this leader's links may be the cause.

        The frames then arrive no faster than they can be proposed, so no proposal is ever late. A follower's own link
        may be slow, too. But in that case, the others vote as quickly as this leader's disk.
        """
        core = self._core
        backlogged = {node for node, said in self._heartbeats().items() if said.has_backlog}
        if not backlogged:
            return False
        quick_since = core.now - core.rtts.farthest_ticks - 1
        return self._quorum_depends_on(backlogged, configuration) or any(
            core.me in each.acks and each.proposed_at < quick_since
            for each in _bulk_in_flight(leading).values()
        )

    def _quorum_depends_on(self, peers: Set[NodeId], configuration: Configuration) -> bool:
        """Whether this node has links to a quorum for its phase, but only with some of these peers."""
        if not peers:
            return False
        is_quorum = (
            configuration.is_phase2_quorum if self._proposer.leading else configuration.is_phase1_quorum
        )
        links = self._election.links()
        return is_quorum(links) and not is_quorum(links - peers)

    @property
    def has_backlog(self) -> bool:
        """The value for heartbeats: whether this leader remembers a stall, or this follower's frames queue up."""
        if self._proposer.leading:
            return self._stall_ticks > 0
        leader = self._election.leader()
        return leader is not None and leader[0] in self.load.backlogged

    @property
    def is_bottleneck(self) -> bool:
        """Whether only this follower's link to the leader seems slow, so that its clients should use another server."""
        return self._bottleneck_ticks > BOTTLENECK_TIMEOUTS * self._core.settings.election_ticks

    def _waits_for_quick_leader(self) -> bool:
        return self.has_backlog and any(
            said.leading and not said.has_backlog for said in self._heartbeats().values()
        )

    # ---- giving way ------------------------------------------------------------------------------------------

    def _continue_drain(self, leading: Leading, configuration: Configuration) -> bool:
        """Begins, continues or aborts the drain. Returns whether it is time to hand over."""
        core, links = self._core, self._election.links()
        if not configuration.is_phase1_quorum(links):
            self._drain = None
            leading.resume()
            return False
        leading.pause()
        drain = self._drain = self._drain or _Drain(core.now + self._ticks_max(0), core.log.decided_through)
        has_decided = core.log.decided_through > drain.decided_through
        drain.decided_through = core.log.decided_through
        if not leading.in_flight:
            return True
        if not configuration.is_phase1_quorum(links - {core.me}):
            return False  # The successor would fetch every undecided entry from here, and then send it back.
        # The successor must recover each entry that a peer has accepted, or is about to receive.
        is_cheap = has_decided and not any(
            each.acks - {core.me} or slot <= self.load.sent_slot
            for slot, each in _bulk_in_flight(leading).items()
        )
        return is_cheap or core.now >= drain.ends_at

    def give_way(self) -> None:
        """Announces a doubled limit."""
        self._doublings = min(self._highest_doublings() + 1, DOUBLINGS_MAX)
        self._doubled_until = self._core.now + DOUBLED_TIMEOUTS * self._core.settings.election_ticks
        self.restart()

    @property
    def doublings(self) -> int:
        """The value for this node's heartbeats."""
        return self._doublings if self._core.now < self._doubled_until else 0

    def _highest_doublings(self) -> int:
        announced = [said.doublings for said in self._heartbeats().values()]
        return min(max(self.doublings, self._kept_doublings, *announced), DOUBLINGS_MAX)

    def _ticks_max(self, doublings: int) -> int:
        return CONGESTED_TIMEOUTS * self._core.settings.election_ticks << doublings

    def _heartbeats(self) -> dict[NodeId, Heartbeat]:
        """Returns the last heartbeat of each live peer."""
        election = self._election
        return {
            node: peer.said for node, peer in election.peers.items() if peer.said and election.fresh(node)
        }


def _bulk_in_flight(leading: Leading) -> dict[Slot, Proposal]:
    return {slot: each for slot, each in leading.in_flight.items() if entry_bytes(each.entry) > BULK_BYTES}
