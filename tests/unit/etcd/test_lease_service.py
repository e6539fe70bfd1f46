"""The Lease service of a server. ``test_keep_alives.py`` tests its stream."""

import asyncio

from paxos_rsm._proto import kv_pb2 as kv
from tests.stage import simulated

pytestmark = simulated


async def test_the_life_of_a_lease(stage):
    granted = await stage.call("Lease/LeaseGrant TTL: 60 ID: 7")
    assert (granted.ID, granted.TTL, granted.error) == (7, 60, "")
    ids = {"cluster_id": stage.config.cluster_id, "member_id": stage.config.member_id}
    assert granted.header == kv.ResponseHeader(revision=1, raft_term=1, **ids)
    await stage.call("KV/Put key: 'b' lease: 7")
    await stage.call("KV/Put key: 'a' lease: 7")
    await asyncio.sleep(2.5)
    left = await stage.call("Lease/LeaseTimeToLive ID: 7 keys: true")
    assert (left.ID, left.TTL, left.grantedTTL, list(left.keys)) == (7, 57, 60, [b"a", b"b"])
    assert left.header.revision == 3
    assert not (await stage.call("Lease/LeaseTimeToLive ID: 7")).keys
    (kept,) = await (await stage.stream("Lease/LeaseKeepAlive ID: 7")).rest()
    assert (kept.ID, kept.TTL, kept.header.member_id) == (7, 60, ids["member_id"])
    assert [each.ID for each in (await stage.call("Lease/LeaseLeases")).leases] == [7]
    revoked = await stage.call("Lease/LeaseRevoke ID: 7")
    assert revoked.header.revision == 4
    assert len(stage.machine) == 0


async def test_an_id_is_drawn_where_none_is_given_and_a_new_lease_has_all_its_time(stage):
    drawn = {int((await stage.call("Lease/LeaseGrant TTL: 60")).ID) for _ in range(20)}
    assert len(drawn) == 20
    assert all(0 < lease < 2**53 for lease in drawn)
    assert (await stage.call(f"Lease/LeaseTimeToLive ID: {drawn.pop()}")).TTL == 60


async def test_the_remaining_time_comes_from_this_server_if_the_leader_does_not_tell(stage):
    stage.loop.replica.timer_requests.are_known = lambda: False
    await stage.call("Lease/LeaseGrant TTL: 60 ID: 7")
    await asyncio.sleep(2.5)
    assert (await stage.call("Lease/LeaseTimeToLive ID: 7")).TTL == 57
