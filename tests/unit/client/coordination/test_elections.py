"""Campaigning, proclaiming and resigning through the client."""

import asyncio

import pytest

from paxos_rsm import Leader, LeaseLost
from tests.stage import simulated
from tests.unit.client.coordination.contenders import until_queued
from tests.unit.store.locking.contenders import keys

pytestmark = simulated


async def test_the_next_candidate_leads_when_the_leader_resigns(stage):
    async with stage.client() as kv, kv.election("e", ttl_s=60) as one, kv.election("e", ttl_s=60) as two:
        assert await one.leader() is None
        token = await one.campaign("host-1")
        assert one.leads
        assert one.fencing_token == token

        # The second candidate waits. It sees the leader, and cannot proclaim.
        campaign = asyncio.create_task(two.campaign("host-2"))
        await until_queued(kv, "e", 2)
        leader = await two.leader()
        assert leader == Leader(one.key, b"host-1", token, leader.revision)
        assert not two.leads
        with pytest.raises(LeaseLost, match="is not held"):
            await two.proclaim("me")

        # Resigning twice is harmless.
        await one.resign()
        await one.resign()
        assert await campaign > token
        assert two.key
        assert one.key == b""
    assert not keys(stage)
    assert not stage.machine.leases()


async def test_proclaim_changes_the_value_only_while_the_candidate_leads(stage):
    async with stage.client() as kv, kv.election("e", ttl_s=60, raise_if_lost=False) as election:
        await election.campaign("one")
        await election.proclaim("two")
        found = await kv.get(election.key)
        assert (found.value, found.create_revision) == (b"two", election.fencing_token)
        assert found.lease == election.lease.id

        # The leader's key is deleted.
        await kv.delete(election.key)
        with pytest.raises(LeaseLost, match="it was deleted"):
            await election.proclaim("three")

        # Its lease is no longer renewed.
        election.lease.forget()
        assert not election.leads
        with pytest.raises(LeaseLost):
            await election.proclaim("four")
