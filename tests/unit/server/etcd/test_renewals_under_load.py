"""Renewals do not wait for a backlog: neither that of a new leader, nor that of a lagging follower."""

import asyncio

import pytest

from paxos_rsm.paxos.messages import Accept, Accepted, CatchUpReply, Forward, HeartbeatReply
from paxos_rsm.server.etcd import store_leases
from paxos_rsm.v1 import kv_pb2 as kv
from tests.calls import RawStream
from tests.stage import settle, simulated, staged_cluster, until
from tests.unit.server.fakes import enable_auth

pytestmark = simulated

TICKS_S = 0.2
"""Seconds in which a leader notices that a timer was armed."""


@pytest.fixture
async def cluster(simulated_loop):
    """Three servers, of which the first leads. Lease 7 has a key and a TTL of 60 s."""
    async with staged_cluster() as stages:
        await stages[0].call("Lease/LeaseGrant TTL: 60 ID: 7")
        await stages[0].call("KV/Put key: 'k' lease: 7")
        await asyncio.sleep(TICKS_S)
        yield stages
        for stage in stages:
            lose(stage)


def lose(stage, *kinds):
    """Makes a server lose these messages from its peers, instead of those of an earlier call."""
    stage.loop.network.on_messages = lambda sender, messages: stage.loop.on_messages(
        sender, [each for each in messages if type(each) not in kinds]
    )


async def renew(stage, lease=7, token="", timeout_s=2):
    """Returns the TTL, or None if there is no response in time."""
    stream = RawStream(stage.channel, "Lease/LeaseKeepAlive", token=token)
    await stream.send(kv.LeaseKeepAliveRequest(ID=lease))
    try:
        return (await asyncio.wait_for(stream.receive(), timeout_s)).TTL
    except TimeoutError:
        return None


def armings(stage):
    return {lease.id: lease.armed for lease in stage.machine.leases()}


@pytest.mark.slow
@pytest.mark.parametrize("token", ["", "root"])
async def test_a_new_leader_rearms_a_lease_and_then_renews_it_in_memory(cluster, token):
    _, successor, follower = cluster
    for stage in cluster if token else ():
        enable_auth(stage.machine)
    sessions = successor.loop.replica.machine.session_count
    await successor.set_leader(True)
    assert armings(follower) == {7: 2}
    assert (await renew(follower, token=token), armings(follower)) == (60, {7: 2})
    assert successor.loop.replica.machine.session_count == sessions


@pytest.mark.slow
async def test_only_the_shortest_leases_are_rearmed(cluster, monkeypatch):
    leader, successor, _ = cluster
    monkeypatch.setattr(store_leases, "REARMED_MAX", 1)
    await leader.call("Lease/LeaseGrant TTL: 10 ID: 8")
    await successor.set_leader(True)
    assert armings(successor) == {7: 1, 8: 3}
    assert (await renew(successor), armings(successor)) == (60, {7: 4, 8: 3})


@pytest.mark.slow
async def test_a_lease_in_a_recovered_entry_is_rearmed(cluster):
    leader, successor, _ = cluster
    lose(leader, Accepted)
    grant = asyncio.create_task(leader.call("Lease/LeaseGrant TTL: 10 ID: 8"))
    await settle()
    await successor.set_leader(True)
    await grant
    assert armings(successor) == {7: 4, 8: 3}


@pytest.mark.slow
async def test_bulk_data_and_renewals_wait_for_the_rearming(cluster):
    _, successor, _ = cluster
    lose(successor, Accepted)
    await successor.set_leader(True)
    calls = asyncio.gather(renew(successor), successor.call(f"KV/Put key: 'big' value: '{'v' * 50_000}'"))
    await asyncio.sleep(TICKS_S)
    assert successor.node.max_slot == successor.node.leadership.recovery_end
    lose(successor)
    await calls
    assert len(successor.node.entry_at(successor.node.leadership.recovery_end + 1).data) < 1_000
    assert armings(successor) == {7: 2}


@pytest.mark.slow
async def test_a_renewal_that_waits_for_the_log_is_retried_in_memory(cluster):
    leader, successor, follower = cluster
    lose(leader, HeartbeatReply, Forward)
    lose(successor, Forward)
    renewal = asyncio.create_task(renew(follower))
    await settle()
    await successor.set_leader(True)
    assert (await renewal, follower.etcd._own.in_flight) == (60, 1)


@pytest.mark.slow
@pytest.mark.parametrize("lease", [7, 8])
async def test_a_lagging_follower_answers_with_the_leaders_ttl(cluster, lease):
    leader, _, follower = cluster
    lose(follower, Accept, CatchUpReply)
    await leader.call("Lease/LeaseRevoke ID: 7")
    await leader.call(f"Lease/LeaseGrant TTL: 10 ID: {lease}")
    assert (await renew(follower, lease), armings(follower)) == (10, {7: 1})


@pytest.mark.slow
async def test_a_lagging_follower_renews_no_revoked_lease(cluster):
    leader, _, follower = cluster
    lose(follower, Accept, CatchUpReply)
    await leader.call("Lease/LeaseRevoke ID: 7")
    assert await renew(follower) is None
    lose(follower)
    assert await renew(follower) == 0


@pytest.mark.slow
async def test_a_lease_may_be_replaced_during_the_poll(cluster):
    leader, _, follower = cluster
    lose(follower, Accept, CatchUpReply)
    lose(leader, HeartbeatReply)
    renewal = asyncio.create_task(renew(follower))
    await until(lambda: leader.node.reads.polls)
    await leader.call("Lease/LeaseRevoke ID: 7")
    await leader.call("Lease/LeaseGrant TTL: 10 ID: 7")
    lose(leader)
    assert await renewal == 10


@pytest.mark.slow
async def test_a_lagging_follower_cannot_bypass_access_control(cluster):
    leader, other, follower = cluster
    lose(follower, Accept, CatchUpReply)
    await leader.call("KV/Put key: 'missed'")
    await settle()
    for stage in (leader, other):
        enable_auth(stage.machine)
    assert await renew(follower) is None


@pytest.mark.slow
async def test_a_second_request_answers_a_renewal_whose_first_reply_is_late(cluster):
    leader, _, follower = cluster
    await leader.call("Lease/LeaseGrant TTL: 6 ID: 8")
    await asyncio.sleep(TICKS_S)
    lose(leader, HeartbeatReply, Forward)
    renewal = asyncio.create_task(renew(follower, 8, timeout_s=3.74))
    await asyncio.sleep(3.5)
    lose(leader, Forward)
    assert await renewal == 6


@pytest.mark.slow
async def test_a_lagging_follower_also_answers_through_a_relay(cluster):
    leader, relay, follower = cluster
    asyncio.get_running_loop().network.separate([leader.host], [follower.host])
    lose(follower, CatchUpReply)
    await until(lambda: follower.node.route and follower.node.route.next_hop == relay.node.me)
    await leader.call("KV/Put key: 'missed'")
    assert await renew(follower) == 60
