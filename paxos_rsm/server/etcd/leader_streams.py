"""Ends the streams whose clients have set etcd's ``WithRequireLeader`` when the server has lost its leader."""

from collections.abc import Iterator
from contextlib import contextmanager

from paxos_rsm.calls.callers.identity import status_of
from paxos_rsm.calls.leadership import NO_LEADER, Leadership, requires_leader
from paxos_rsm.calls.methods import status_of_error
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.util.ordered_set import OrderedSet


class LeaderStreams:
    """The open streams that require a leader. An idle one would not notice that its server is cut off.

    They survive an ordinary election, and end with "no leader" after ``Leadership.leader_wait_ms``. The watch service
    ends its streams itself. As in etcd, a snapshot that has begun is completed.

    Invariant: from that moment until there is a leader again, no stream is registered.
    """

    def __init__(self, replica: ReplicaHandle, tuning: Tuning) -> None:
        self._calls: OrderedSet[ServerCall] = OrderedSet()
        self._is_leader_lost = False
        self._leadership = Leadership(replica, tuning, self._end_all)
        replica.watch_leader(self._leader_changed)

    def add(self, call: ServerCall) -> None:
        """Registers a stream if it requires a leader. Raises StatusError if the leader is already lost."""
        if not requires_leader(call):
            return
        if self._is_leader_lost:
            raise status_of(NO_LEADER)
        self._calls.add(call)

    def discard(self, call: ServerCall) -> None:
        self._calls.discard(call)

    @contextmanager
    def registered(self, call: ServerCall) -> Iterator[None]:
        """Like :meth:`add`, for the duration of a block."""
        self.add(call)
        try:
            yield
        finally:
            self.discard(call)

    def _leader_changed(self, has_leader: bool) -> None:
        if has_leader:
            self._is_leader_lost = False

    def _end_all(self) -> None:
        self._is_leader_lost = True
        for call in list(self._calls):
            self.discard(call)
            call.fail(*status_of_error(status_of(NO_LEADER)))
