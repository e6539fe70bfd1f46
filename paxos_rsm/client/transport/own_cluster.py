"""Decides which cluster a client uses.

A client uses the cluster of the first server that answers, and refuses all others. The exception is a *successor*: a
cluster that was restored from a backup of it, or forced from one of its members. Servers of such a cluster name its
*ancestors* in their answers to pings. The client follows a successor once no endpoint answers for the old cluster.

The same settings, with the same backup or with none, always give the same cluster id. Such clusters differ in the
incarnations of their members. The client follows the new one like a successor.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence

from paxos_rsm._proto import session_pb2 as pb
from paxos_rsm.client.transport.endpoints import Endpoint
from paxos_rsm.client.transport.reads import PROBE_ID
from paxos_rsm.client.transport.wire import SESSION_METHOD
from paxos_rsm.rpc.failures import MAY_SUCCEED_LATER
from paxos_rsm.wire.codes import RpcError

PING_S = 2.0
"""Seconds after which an endpoint counts as not answering."""
REPLACED = "the cluster was replaced by a restored one or a new one"

log = logging.getLogger(__name__)


class OwnCluster:
    """The identity of a client's cluster, shared by all its streams. A client with a given ID follows no successor."""

    def __init__(self, cluster_id: int = 0) -> None:
        self.id = cluster_id
        self.is_pinned = bool(cluster_id)
        self.replacements = 0
        """How often the client has followed a successor."""
        self.when_replaced: Callable[[], None] = lambda: None
        self._ancestors: set[int] = set()
        """Ids of earlier clusters, and incarnations of their members. Both are random, so they cannot be confused."""
        self._members: set[int] = set()
        """The known incarnations of the members of its cluster."""

    @property
    def knows_members(self) -> bool:
        """Whether a ping would reveal another cluster with the same id."""
        return bool(self._members)

    def refusal(self, cluster_id: int) -> str:
        """Returns why a server of ``cluster_id`` is refused; empty if it is not. Remembers the first cluster."""
        if cluster_id and self.id and cluster_id != self.id:
            return f"it is of cluster {cluster_id:x}, but this client uses cluster {self.id:x}"
        self.id = cluster_id or self.id
        return ""

    def take_ping(self, answer: pb.ReadResults) -> None:
        """Learns the members and ancestors from the answer to a ping. Follows a new cluster that has the same ID."""
        if (answer.ancestors or answer.incarnations) and not self.refusal(answer.cluster_id):
            if self._members and answer.incarnations and self._members.isdisjoint(answer.incarnations):
                self._follow(answer)
            else:
                self._remember(answer)

    async def is_successor(self, endpoint: str, endpoints: Sequence[str]) -> bool:
        """Whether the other cluster at ``endpoint`` is a successor, or cannot be asked now.

        Follows a successor once it has formed and none of ``endpoints`` answers for the old cluster.
        """
        try:
            answer = await _ping(endpoint)
        except RpcError as error:
            return error.code in MAY_SUCCEED_LATER
        if not self._replaces_ours(answer):
            return False
        if answer.incarnations:  # otherwise it has not formed yet
            old = self.id
            others = await asyncio.gather(*(_cluster_at(each) for each in endpoints if each != endpoint))
            if old == self.id and old not in others:
                self._follow(answer)
        return True

    def _replaces_ours(self, answer: pb.ReadResults) -> bool:
        """Whether the answering cluster descends from a known one, and has none of the known clusters' members.

        So the client never returns to an earlier cluster, although a new one may have the same ID.
        """
        known = {self.id, *self._ancestors, *self._members}
        return known.isdisjoint(answer.incarnations) and not known.isdisjoint(answer.ancestors)

    def _remember(self, answer: pb.ReadResults) -> None:
        self._ancestors.update(answer.ancestors)
        self._members.update(answer.incarnations)

    def _follow(self, answer: pb.ReadResults) -> None:
        """Switches to the answering cluster, and notifies the client."""
        successor = f"the restored cluster {answer.cluster_id:x}"
        log.warning(
            "cluster %x was replaced by %s; following it. Locks and leases are lost, and watches end",
            self.id,
            successor if answer.ancestors else "a new cluster with the same id, which has none of its data",
        )
        self._ancestors |= {self.id, *self._members}
        self.id, self._members = answer.cluster_id, set()
        self._remember(answer)
        self.replacements += 1
        self.when_replaced()


async def _ping(endpoint: str) -> pb.ReadResults:
    """Pings a server, or raises RpcError. Does not log in, because a server without a leader must answer, too."""
    from paxos_rsm.client.transport.calls import ask_one  # few clients need it

    if isinstance(endpoint, Endpoint):
        endpoint = endpoint.without_login()
    ping = pb.ClientMessage(read=pb.Read(id=PROBE_ID, serializable=True))
    return (await ask_one(endpoint, SESSION_METHOD, ping, pb.ServerMessage, PING_S)).read_results


async def _cluster_at(endpoint: str) -> int:
    """Returns the id of the cluster that answers at an endpoint, or 0."""
    try:
        return (await _ping(endpoint)).cluster_id
    except RpcError:
        return 0
