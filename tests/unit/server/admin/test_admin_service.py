"""The status that a server reports, with and without a leader, and while the cluster forms."""

import logging
from unittest.mock import AsyncMock, Mock

import pytest

from paxos_rsm import _version
from paxos_rsm.config import ServerConfig
from paxos_rsm.errors import DiskFull, Unavailable
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.paxos.membership import Member
from paxos_rsm.server.admin.admin_service import AdminService
from paxos_rsm.server.kinds import hosting_of
from paxos_rsm.slot_log.replica.driver.ticker import NO_AGE_MS
from tests.stage import joining, simulated, staged, staged_cluster, until
from tests.unit.server.fakes import formed

pytestmark = simulated


def members_of(status, *fields):
    """Returns these fields of each member in a status, as tuples."""
    return [tuple(getattr(member, field) for field in fields) for member in status.members]


@pytest.mark.slow
async def test_the_status_is_complete_with_and_without_a_leader():
    async with staged_cluster() as stages:
        first, second, third = stages
        await first.call("KV/Put key: 'a'")
        await third.crash()
        await until(lambda: second.replica.state.applied_slot == first.replica.state.applied_slot)
        status, config = await second.call("Admin/Status"), second.config
        assert (status.cluster_id, status.name, status.member_id) == (
            config.cluster_id,
            "n2",
            config.member_id,
        )
        assert (status.incarnation, status.boot_count, status.version) == (
            second.node.me,
            1,
            _version.__version__,
        )
        assert (status.role, status.leader) == ("follower", "n1")
        assert (status.ballot.round, status.ballot.node) == (first.replica.ballot.round, first.node.me)
        slot, own = first.replica.state.applied_slot, second.replica.status()
        assert (status.decided_slot, status.applied_slot, status.compacted_slot) == (slot, slot, 0)
        assert (status.revision, status.log_bytes, status.sessions) == (2, own.log_bytes, own.sessions)
        assert status.leader_age_ms < config.tuning.election_timeout_ms
        assert status.memory_bytes > 1_000_000
        assert sorted(members_of(status, "name", "member_id", "peer_url", "client_urls", "connected")) == [
            (
                each.host.name,
                each.config.member_id,
                each.config.peer_url,
                [f"http://{each.endpoint}"],
                each is not third,
            )
            for each in stages
        ]
        assert status.digest == b""

        # Without a majority there is no leader.
        await first.crash()
        await until(lambda: second.node.leader is None)
        status = await second.call("Admin/Status")
        assert (status.leader, status.leader_age_ms) == ("", NO_AGE_MS)


async def test_a_forming_server_lists_the_founders_and_a_joining_one_only_itself(stage):
    stage.show_status(role="forming", configuration=None)
    founder = ServerConfig("n1", initial_cluster="n2=http://b:2380,n1=http://a:2380")
    identity, ids = stage.server._directory.identity, founder.member_ids
    for config, expected in (
        (founder, [("n1", ids["n1"], True), ("n2", ids["n2"], False)]),
        (founder.joined_as(0xC1, 0x31), [("n1", 0x31, True)]),
    ):
        status = AdminService(
            stage.replica, hosting_of(stage.machine), config, identity, stage.identities
        ).status()
        assert (status.role, status.leader, status.learner) == ("forming", "", False)
        assert members_of(status, "name", "member_id", "connected") == expected
        assert tuple(status.members[0].client_urls) == config.client_urls


async def test_a_digest_is_computed_on_request_and_once_per_state(stage):
    digest = stage.machine.digest = Mock(return_value=b"digest")
    await stage.call("Admin/Status")
    assert not digest.called
    assert [(await stage.call("Admin/Status digest: true")).digest for _ in range(3)] == [b"digest"] * 3
    assert digest.call_count == 1
    await stage.call("KV/Put key: 'a'")
    await stage.call("Admin/Status digest: true")
    assert digest.call_count == 2


async def test_the_status_shows_learners_and_members_that_have_not_joined(stage):
    async with joining(stage, learner=True) as learner:
        await learner.call("Cluster/MemberAdd peerURLs: 'http://d:2380'")
        status = await learner.call("Admin/Status")
        assert status.learner
        assert members_of(status, "learner", "joined") == [(False, True), (True, True), (True, False)]
    assert not (await stage.call("Admin/Status")).learner
    stage.show_status(configuration=formed(Member(2, 0x32, "n2", "http://b:2380")))
    assert (await stage.call("Admin/Status")).learner, "it is not a member"


async def test_the_log_level_changes_for_a_while(stage):
    logger = logging.getLogger("paxos_rsm")
    usual = logger.level

    async def change(level, seconds=0):
        await stage.call(f"Admin/SetLogLevel level: '{level}' seconds: {seconds}")

    await change("error")
    await change("debug")
    assert logger.level == logging.DEBUG
    await change("")
    assert logger.level == usual
    await change("error", 1)
    await until(lambda: logger.level == usual)
    code, details = await stage.refused("Admin/SetLogLevel level: 'loud'")
    assert (code, details) == (
        StatusCode.INVALID_ARGUMENT,
        "'loud' is not one of debug, info, warning, error",
    )


async def test_a_snapshot_is_taken_on_demand_and_its_errors_become_status_codes(stage):
    taken = await stage.call("Admin/TakeSnapshot")
    assert taken.slot == stage.replica.state.applied_slot == stage.replica.status().snapshot_slot
    assert taken.bytes > 0
    for error, code in (
        (Unavailable("later"), StatusCode.UNAVAILABLE),
        (DiskFull("no space"), StatusCode.RESOURCE_EXHAUSTED),
    ):
        stage.replica.admin.take_snapshot = AsyncMock(side_effect=error)
        assert await stage.refused("Admin/TakeSnapshot") == (code, str(error))


async def test_settings_are_shown_without_tokens():
    async with staged(settings={"initial_cluster_token": "hidden"}) as stage:
        answer = await stage.call("Admin/Settings")
    assert answer.settings["initial-cluster"] == stage.config.initial_cluster
    assert answer.settings["initial-cluster-token"] == "set"
    assert answer.settings["election-timeout"] == "500"
    assert "hidden" not in str(answer)
