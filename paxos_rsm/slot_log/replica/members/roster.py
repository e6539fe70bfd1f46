"""Forms a new cluster, and then keeps the node and the network in agreement about the members."""

import logging
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import field

from paxos_rsm.errors import RefusedByCluster
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, NodeId, Route
from paxos_rsm.slot_log.replica.surroundings import Peers
from paxos_rsm.slot_log.transport.handshake import how_to_replace
from paxos_rsm.util.structs import mutable, record

log = logging.getLogger(__name__)


@record
class InitialCluster:
    """The initial members. Without ``member_ids``, this server joins a running cluster and forms nothing."""

    cluster_id: int
    member_ids: Sequence[int]
    me: Member
    phase2_quorum: int = 0


@mutable
class Roster:
    """Passes the founding members to the node, and each later configuration to the network. Tracks the leader."""

    _node: Node
    _peers: Peers
    _initial: InitialCluster
    _tick_ms: int
    _founders: dict[int, Member] = field(default_factory=dict)
    _configuration: Configuration | None = None
    """The members that the network was given last."""
    route: Route | None = None
    """The way to the leader, as of the last turn."""
    route_watchers: list[Callable[[Route | None, Route | None], None]] = field(default_factory=list)
    """Called with the old and the new route."""
    leader_changes: int = 0
    failovers: int = 0
    leader_losses: int = 0
    _last_leader_ballot: Ballot = NO_BALLOT

    def meet(self, member: Member) -> None:
        """Notes a connected member. Once all founders are known, gives the node the first configuration (rule 9)."""
        initial, founders = self._initial, self._founders
        if member.member_id in initial.member_ids:
            founders[member.member_id] = member
        if initial.me.member_id in founders and founders.keys() == set(initial.member_ids):
            count, phase2 = len(founders), initial.phase2_quorum
            sizes = QuorumSizes.flexible(count, phase2) if phase2 else QuorumSizes.majority(count)
            members = tuple(founders[member_id] for member_id in sorted(founders))
            self._node.set_genesis(Configuration(initial.cluster_id, members, sizes))

    def change_route(self, route: Route | None) -> None:
        """Records the route to the leader, or None if there is no leader, and notifies the watchers.

        A leader with a higher ballot counts in ``leader_changes``, and also in ``failovers`` unless its predecessor
        handed over. A leader that is found again without an election counts in ``leader_losses``.
        """
        before, self.route = self.route, route
        if route is not None and (before is None or before.leader != route.leader):
            if route.ballot > self._last_leader_ballot:
                self.leader_changes += 1
                if self._last_leader_ballot > self._node.handed_over_ballot:
                    self.failovers += 1
            else:  # no election has taken place
                self.leader_losses += 1
        if route is not None:
            self._last_leader_ballot = max(self._last_leader_ballot, route.ballot)
        for changed in self.route_watchers:
            changed(before, route)

    def update_network(self) -> None:
        """Passes changed members to the network.

        Raises RefusedByCluster if this server is a founder, but the first configuration does not list it.
        """
        node, configuration = self._node, self._node.configuration
        if configuration is None or configuration is self._configuration:
            return
        is_first, self._configuration = self._configuration is None, configuration
        log.info("the members are %s", ", ".join(map(_describe, configuration.members)))
        self._peers.set_configuration(configuration)
        is_listed = node.me in configuration.everybody or node.me in configuration.removed
        if is_first and self._initial.member_ids and not is_listed:
            raise RefusedByCluster(
                "the cluster was formed with another incarnation of this member, from another data directory. "
                f"{how_to_replace(self._initial.me)}"
            )

    def fit_time_outs(self, rtts_ms: Mapping[NodeId, int]) -> None:
        """Adapts the node's timeouts to the round-trip times that the network has measured."""
        node, tick_ms = self._node, self._tick_ms
        before = node.election_ticks
        node.note_round_trips({peer: math.ceil(ms / tick_ms) for peer, ms in rtts_ms.items()})
        # The election timeout has just risen above the setting.
        if before == node.settings.election_ticks < node.election_ticks:
            log.info(
                "round trips to a member take up to %d ms, so its election timeout is %d ms, above --election-timeout",
                max(rtts_ms.values()),
                node.election_ticks * tick_ms,
            )


def _describe(member: Member) -> str:
    text = f"{member.name} ({member.peer_url})" if member.incarnation else f"a new member ({member.peer_url})"
    return f"{text}, a learner" if member.learner and member.incarnation else text
