"""The header of all responses in etcd's API.

``raft_term`` is the round of the leader's ballot. ``revision`` is that of the result if it has one, otherwise the
store's newest.
"""

from collections.abc import Callable

from paxos_rsm._proto import kv_pb2 as pb
from paxos_rsm.core.codec.kv import HEADER_FIELD, REVISION_TAG
from paxos_rsm.core.paxos.types import Ballot
from paxos_rsm.core.replica.api import ReplicaHandle
from paxos_rsm.util.varint import VARINT_BYTES_MAX, length_prefix, varint


class Headers:
    __slots__ = ("_after", "_ballot", "_before", "_replica", "_revision", "cluster_id", "member_id")

    def __init__(
        self, replica: ReplicaHandle, cluster_id: int, member_id: int, revision: Callable[[], int]
    ) -> None:
        self._replica = replica
        self._revision = revision
        self.cluster_id = cluster_id
        self.member_id = member_id
        self._encode_with(replica.ballot)

    def make(self, revision: int | None = None) -> pb.ResponseHeader:
        """Creates a header. ``revision`` defaults to the store's newest."""
        return pb.ResponseHeader(
            cluster_id=self.cluster_id,
            member_id=self.member_id,
            revision=self._revision() if revision is None else revision,
            raft_term=self._replica.ballot.round,
        )

    def encode(self, revision: int) -> bytes:
        """Encodes a header as the first field of a response. ``revision`` must not be 0."""
        ballot = self._replica.ballot
        if ballot is not self._ballot:
            self._encode_with(ballot)
        number = varint(revision)
        return self._before[len(number)] + number + self._after

    def _encode_with(self, ballot: Ballot) -> None:
        """Precomputes the bytes before and after the revision, which stay the same while this ballot leads."""
        ids = pb.ResponseHeader(cluster_id=self.cluster_id, member_id=self.member_id).SerializeToString()
        self._ballot = ballot
        self._after = pb.ResponseHeader(raft_term=ballot.round).SerializeToString()
        self._before = [
            length_prefix(HEADER_FIELD, len(ids) + 1 + size + len(self._after)) + ids + REVISION_TAG
            for size in range(VARINT_BYTES_MAX + 1)
        ]
        """Encoded beginnings, by the size of the revision."""

    def fill(self, header: pb.ResponseHeader) -> None:
        """Completes ``header``, which keeps its revision unless that is 0."""
        header.cluster_id = self.cluster_id
        header.member_id = self.member_id
        header.raft_term = self._replica.ballot.round
        if not header.revision:
            header.revision = self._revision()
