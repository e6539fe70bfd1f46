from types import SimpleNamespace

from paxos_rsm.paxos.types import Ballot
from paxos_rsm.server.etcd.response_headers import Headers
from paxos_rsm.v1 import kv_pb2 as pb


def test_a_header_has_the_newest_revision_unless_the_result_has_one():
    revision = 5
    headers = Headers(SimpleNamespace(ballot=Ballot(7, 1)), 0xC1, 0x31, lambda: revision)
    assert headers.make() == pb.ResponseHeader(cluster_id=0xC1, member_id=0x31, revision=5, raft_term=7)
    revision = 6
    assert [headers.make().revision, headers.make(3).revision, headers.make(0).revision] == [6, 3, 0]
    for preset, filled in ((3, 3), (0, 6)):
        header = pb.ResponseHeader(revision=preset)
        headers.fill(header)
        assert header == pb.ResponseHeader(cluster_id=0xC1, member_id=0x31, revision=filled, raft_term=7)


def test_an_encoded_header_follows_the_revision_and_the_term():
    replica = SimpleNamespace(ballot=Ballot(7, 1))
    headers = Headers(replica, 0xC1, 0x31, lambda: 5)
    for term in (7, 0, 300):  # 0: before the first election
        replica.ballot = Ballot(term, 0)
        for revision in ((1 << bits) - less for bits in range(1, 63) for less in (0, 1)):
            response = pb.PutResponse(header=headers.make(revision))
            assert headers.encode(revision) == response.SerializeToString()
