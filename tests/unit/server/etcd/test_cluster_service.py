"""The Cluster service over real gRPC. Requests are a method and protobuf's text format."""

from contextlib import asynccontextmanager

import pytest

from paxos_rsm._proto import cluster_pb2 as pb
from paxos_rsm.errors import MembershipRefused, Unavailable
from paxos_rsm.paxos.configuration_changes import Reason
from paxos_rsm.paxos.membership import Member
from paxos_rsm.server.etcd.cluster_service import REFUSALS, ClusterService
from paxos_rsm.server.etcd.services import names_of
from paxos_rsm.server.rpc import methods_of
from paxos_rsm.wire.codes import StatusCode as Code
from tests.unit.server.fakes import FakeReplica, ask, call, etcd_calls, formed, refused, serving

NO_LEADER = (Code.UNAVAILABLE, "etcdserver: no leader")

FORMED = formed(
    Member(1, 0x39, "n1", "http://a:2380", ("http://a:2379", "http://a:4001")),
    Member(2, 0x32, "n2", "http://b:2380", ("http://b:2379",)),
)
LIST, LINEARIZABLE = "Cluster/MemberList", "Cluster/MemberList linearizable: true"
REMOVE = "Cluster/MemberRemove ID: 0x39"


@asynccontextmanager
async def staged(leader=True, configuration=FORMED):
    replica = FakeReplica(leader=leader)
    replica.configuration = configuration
    calls = etcd_calls(replica, request_timeout_ms=300)
    async with serving(methods_of(names_of("Cluster"), ClusterService(replica, calls))) as (
        _,
        channel,
    ):
        yield replica, channel


async def test_the_members_are_those_of_the_log_by_id():
    awaited = Member(0, 0x41, "n5", "http://e:2380", learner=True)
    async with staged(configuration=formed(*FORMED.members, awaited)) as (_, channel):
        response = await ask(channel, LIST)
    assert (response.header.cluster_id, response.header.raft_term) == (0xC1, 7)
    assert list(response.members) == [
        pb.ClusterMember(ID=0x32, name="n2", peerURLs=["http://b:2380"], clientURLs=["http://b:2379"]),
        pb.ClusterMember(
            ID=0x39, name="n1", peerURLs=["http://a:2380"], clientURLs=["http://a:2379", "http://a:4001"]
        ),
        # A member has no name until its server has connected.
        pb.ClusterMember(ID=0x41, peerURLs=["http://e:2380"], isLearner=True),
    ]


async def test_without_a_leader_the_list_is_there_unless_it_must_be_new():
    async with staged(leader=False) as (replica, channel):
        assert len((await ask(channel, LIST)).members) == 2
        assert await refused(ask(channel, LINEARIZABLE)) == NO_LEADER
        replica.set_leader(True)
        await ask(channel, LINEARIZABLE)
        assert replica.reads_asked == 1


# ---- changes -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("learner", [False, True])
async def test_who_is_added_is_a_learner_that_is_promoted_by_itself_or_not(learner):
    async with staged() as (replica, channel):
        add = f"Cluster/MemberAdd peerURLs: 'http://c:2380/' isLearner: {learner}"
        response = await ask(channel, add)
        again = await ask(channel, "Cluster/MemberAdd peerURLs: 'http://d:2380'")
        added = replica.configuration.by_member_id(response.member.ID)
        listed = (await ask(channel, LIST)).members
    assert (added.incarnation, added.name, added.peer_url) == (0, "", "http://c:2380")
    assert (added.learner, added.promote) == (True, not learner)
    assert response.member == pb.ClusterMember(
        ID=added.member_id, peerURLs=["http://c:2380"], isLearner=learner
    )
    assert response.member in response.members
    assert 0 < added.member_id < 1 << 63
    assert added.member_id != again.member.ID
    assert [each.ID for each in response.members] == sorted([0x32, 0x39, added.member_id])
    assert response.header.cluster_id == 0xC1
    assert [each.isLearner for each in listed if each.ID not in (0x32, 0x39)] == [True, True]


async def test_our_own_name_of_the_service_shows_that_a_new_voter_begins_as_a_learner():
    async with staged() as (_, channel):
        request = pb.MemberAddRequest(peerURLs=["http://c:2380"])
        assert (await call(channel, "paxos_rsm.v1.Cluster/MemberAdd", request)).member.isLearner


async def test_removing_updating_and_promoting():
    learner = Member(3, 0x40, "n3", "http://c:2380", learner=True)
    async with staged(configuration=formed(*FORMED.members, learner)) as (replica, channel):
        response = await ask(channel, "Cluster/MemberPromote ID: 0x40")
        assert not any(each.isLearner for each in response.members)
        response = await ask(channel, "Cluster/MemberUpdate ID: 0x39 peerURLs: 'http://d:2380'")
        assert [list(each.peerURLs) for each in response.members if each.ID == 0x39] == [["http://d:2380"]]
        response = await ask(channel, REMOVE)
        assert [each.ID for each in response.members] == [0x32, 0x40]
        assert replica.configuration.nodes == {2, 3}


async def test_refusals_are_in_etcds_words_where_it_has_any():
    ours = (Code.FAILED_PRECONDITION, "paxos_rsm: a sentence of ours")
    async with staged() as (replica, channel):
        for reason in filter(None, Reason):
            replica.change_error = MembershipRefused("a sentence of ours", reason)
            assert await refused(ask(channel, REMOVE)) == REFUSALS.get(reason, ours), reason


async def test_a_change_waits_for_a_leader_and_no_longer_than_a_request_may():
    async with staged(leader=False) as (replica, channel):
        assert await refused(ask(channel, REMOVE)) == NO_LEADER
        assert replica.changes == []
        replica.set_leader(True)
        replica.change_hangs = True
        assert await refused(ask(channel, REMOVE)) == (Code.UNAVAILABLE, "etcdserver: request timed out")
        replica.change_hangs = False
        replica.change_error = Unavailable("this server is stopping; use another one")
        assert (await refused(ask(channel, REMOVE)))[0] == Code.UNAVAILABLE
