"""The Lease service of a server. ``test_keep_alives.py`` tests its stream."""

import asyncio

from paxos_rsm.v1 import kv_pb2 as kv
from tests.stage import simulated

pytestmark = simulated


async def test_a_lease_is_granted_inspected_renewed_listed_and_revoked(stage):
    granted = await stage.call("Lease/LeaseGrant TTL: 60 ID: 7")
    assert (granted.ID, granted.TTL, granted.error) == (7, 60, "")
    ids = {"cluster_id": stage.config.cluster_id, "member_id": stage.config.member_id}
    assert granted.header == kv.ResponseHeader(revision=1, raft_term=1, **ids)
    await stage.call("KV/Put key: 'b' lease: 7")
    await stage.call("KV/Put key: 'a' lease: 7")

    # 57.5 s remain, which is rounded down.
    await asyncio.sleep(2.5)
    left = await stage.call("Lease/LeaseTimeToLive ID: 7 keys: true")
    assert (left.ID, left.TTL, left.grantedTTL, list(left.keys)) == (7, 57, 60, [b"a", b"b"])
    assert left.header.revision == 3
    assert not (await stage.call("Lease/LeaseTimeToLive ID: 7")).keys

    # A keep-alive restores the full TTL.
    (kept,) = await (await stage.stream("Lease/LeaseKeepAlive ID: 7")).rest()
    assert (kept.ID, kept.TTL, kept.header.member_id) == (7, 60, ids["member_id"])
    assert [each.ID for each in (await stage.call("Lease/LeaseLeases")).leases] == [7]

    # Revoking deletes both keys in one revision.
    revoked = await stage.call("Lease/LeaseRevoke ID: 7")
    assert revoked.header.revision == 4
    assert len(stage.machine) == 0


async def test_a_lease_without_an_id_gets_a_random_one_and_starts_with_its_full_ttl(stage):
    drawn = {int((await stage.call("Lease/LeaseGrant TTL: 60")).ID) for _ in range(20)}
    assert len(drawn) == 20
    assert all(0 < lease < 2**53 for lease in drawn)
    assert (await stage.call(f"Lease/LeaseTimeToLive ID: {drawn.pop()}")).TTL == 60
