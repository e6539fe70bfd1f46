"""The header of all responses in etcd's API.

``raft_term`` is the round of the leader's ballot. ``revision`` is that of the result if it has one, otherwise the
store's newest.
"""

from collections.abc import Callable

from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.v1 import kv_pb2 as pb


class Headers:
    __slots__ = ("_header", "_replica", "_response", "_revision", "cluster_id", "member_id")

    def __init__(
        self, replica: ReplicaHandle, cluster_id: int, member_id: int, revision: Callable[[], int]
    ) -> None:
        self._replica = replica
        self._revision = revision
        self.cluster_id = cluster_id
        self.member_id = member_id
        self._response = pb.PutResponse(header=self.make(0))  # reused, because creating a message is slow
        self._header = self._response.header

    def make(self, revision: int | None = None) -> pb.ResponseHeader:
        """Creates a header. ``revision`` defaults to the store's newest."""
        return pb.ResponseHeader(
            cluster_id=self.cluster_id,
            member_id=self.member_id,
            revision=self._revision() if revision is None else revision,
            raft_term=self._replica.ballot.round,
        )

    def encode(self, revision: int | None) -> bytes:
        """Encodes a header as the first field of a response. None stands for the store's newest revision."""
        if revision is None:
            revision = self._revision()
        self._header.revision, self._header.raft_term = revision, self._replica.ballot.round
        return self._response.SerializeToString()

    def fill(self, header: pb.ResponseHeader) -> None:
        """Completes ``header``, which keeps its revision unless that is 0."""
        header.cluster_id = self.cluster_id
        header.member_id = self.member_id
        header.raft_term = self._replica.ballot.round
        if not header.revision:
            header.revision = self._revision()
