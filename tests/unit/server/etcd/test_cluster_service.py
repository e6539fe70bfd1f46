"""The Cluster service of a server. Requests are a method and protobuf's text format."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from paxos_rsm.errors import MembershipRefused, Unavailable
from paxos_rsm.net.builtin.codes import StatusCode as Code
from paxos_rsm.paxos.configuration_changes import Reason
from paxos_rsm.paxos.membership import Member
from paxos_rsm.server.etcd.cluster_service import REFUSALS
from paxos_rsm.v1 import cluster_pb2 as pb
from tests.stage import joining, simulated
from tests.unit.server.fakes import formed

pytestmark = simulated

NO_LEADER = (Code.UNAVAILABLE, "etcdserver: no leader")
LIST, LINEARIZABLE = "Cluster/MemberList", "Cluster/MemberList linearizable: true"
ADD = "Cluster/MemberAdd peerURLs: 'http://d:2380'"


async def test_the_members_are_those_of_the_log_by_id(stage):
    stage.show_status(
        configuration=formed(
            Member(1, 0x39, "n1", "http://a:2380", ("http://a:2379", "http://a:4001")),
            Member(2, 0x32, "n2", "http://b:2380", ("http://b:2379",)),
            Member(0, 0x41, "n5", "http://e:2380", learner=True),
        )
    )
    response = await stage.call(LIST)
    assert (response.header.cluster_id, response.header.raft_term) == (stage.config.cluster_id, 1)
    assert list(response.members) == [
        pb.ClusterMember(ID=0x32, name="n2", peerURLs=["http://b:2380"], clientURLs=["http://b:2379"]),
        pb.ClusterMember(
            ID=0x39, name="n1", peerURLs=["http://a:2380"], clientURLs=["http://a:2379", "http://a:4001"]
        ),
        # A member has no name until its server has connected.
        pb.ClusterMember(ID=0x41, peerURLs=["http://e:2380"], isLearner=True),
    ]


async def test_only_a_linearizable_member_list_needs_a_leader(stage):
    await stage.set_leader(False)
    assert len((await stage.call(LIST)).members) == 1
    assert await stage.refused(LINEARIZABLE) == NO_LEADER
    await stage.set_leader(True)
    await stage.call(LINEARIZABLE)
    assert stage.reads == 1


# ---- changes -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("learner", [False, True])
async def test_a_new_member_starts_as_a_learner_and_is_promoted_automatically_unless_it_asked_to_be_one(
    stage, learner
):
    response = await stage.call(f"Cluster/MemberAdd peerURLs: 'http://c:2380/' isLearner: {learner}")
    again = await stage.call(ADD)
    added, own_id = stage.node.configuration.by_member_id(response.member.ID), stage.config.member_id
    assert (added.incarnation, added.name, added.peer_url) == (0, "", "http://c:2380")
    assert (added.learner, added.promote) == (True, not learner)
    assert response.member == pb.ClusterMember(
        ID=added.member_id, peerURLs=["http://c:2380"], isLearner=learner
    )
    assert response.member in response.members
    assert 0 < added.member_id < 1 << 63
    assert added.member_id != again.member.ID
    assert [each.ID for each in response.members] == sorted([own_id, added.member_id])
    assert response.header.cluster_id == stage.config.cluster_id
    assert [each.isLearner for each in (await stage.call(LIST)).members if own_id != each.ID] == [True, True]


async def test_the_native_service_shows_that_a_new_voter_starts_as_a_learner(stage):
    assert (await stage.call(f"paxos_rsm.v1.{ADD}")).member.isLearner


async def test_updating_and_removing(stage):
    added = (await stage.call(ADD)).member.ID
    response = await stage.call(f"Cluster/MemberUpdate ID: {added} peerURLs: 'http://e:2380'")
    assert [list(each.peerURLs) for each in response.members if added == each.ID] == [["http://e:2380"]]
    response = await stage.call(f"Cluster/MemberRemove ID: {added}")
    assert [each.ID for each in response.members] == [stage.config.member_id]
    assert len(stage.node.configuration.members) == 1


async def test_a_learner_is_promoted_once_its_server_has_caught_up(stage):
    async with joining(stage, learner=True) as learner:
        response = await stage.call(f"Cluster/MemberPromote ID: {learner.config.member_id}")
        assert [each.isLearner for each in response.members] == [False, False]
        assert len(stage.node.configuration.nodes) == 2


async def test_a_learner_is_not_promoted_while_its_disk_is_full(stage):
    async with joining(stage, learner=True) as learner:
        promote = f"Cluster/MemberPromote ID: {learner.config.member_id}"
        learner.loop.on_storage_full(True)
        await asyncio.sleep(1)
        assert await stage.refused(promote) == REFUSALS[Reason.LEARNER_NOT_READY]
        learner.loop.on_storage_full(False)
        await asyncio.sleep(1)
        await stage.call(promote)
        assert len(stage.node.configuration.nodes) == 2


async def test_membership_refusals_use_etcds_message_where_there_is_one(stage):
    ours = (Code.FAILED_PRECONDITION, "paxos_rsm: a sentence of ours")
    for reason in filter(None, Reason):
        stage.replica.admin.change_members = AsyncMock(
            side_effect=MembershipRefused("a sentence of ours", reason)
        )
        assert await stage.refused(ADD) == REFUSALS.get(reason, ours), reason


@pytest.mark.slow
async def test_a_membership_change_fails_without_a_leader_after_a_timeout_and_during_a_stop(stage):
    await stage.set_leader(False)
    assert await stage.refused(ADD) == NO_LEADER
    await stage.set_leader(True)
    assert len(stage.node.configuration.members) == 1
    stage.replica.admin.change_members = lambda _change: asyncio.Event().wait()
    assert await stage.refused(ADD) == (Code.UNAVAILABLE, "etcdserver: request timed out")
    stage.replica.admin.change_members = AsyncMock(
        side_effect=Unavailable("this server is stopping; use another one")
    )
    assert (await stage.refused(ADD))[0] == Code.UNAVAILABLE
