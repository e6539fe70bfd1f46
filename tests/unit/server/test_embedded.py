"""A program that is a server itself uses the objects without a client."""

import asyncio
import gc
import weakref

import pytest

from examples.inventory import Inventory, OutOfStock
from paxos_rsm.errors import Unavailable, UnknownOutcome
from paxos_rsm.server import embedded
from paxos_rsm.server.embedded import EmbeddedCalls
from paxos_rsm.server.identity import Identities
from paxos_rsm.server.queries import Queries
from paxos_rsm.testing import InProcessCluster
from tests.unit.server.fakes import FakeReplica, config


async def test_three_programs_share_a_shop():
    async with InProcessCluster(3, machine=Inventory) as cluster:
        shops = [each._server.object(Inventory) for each in cluster]
        assert [await shop.call(Inventory.add, "bolt", 1) for shop in shops] == [1, 2, 3]
        with pytest.raises(OutOfStock):
            await shops[0].take("bolt", 4)
        assert [await shop.count("bolt") for shop in shops] == [3, 3, 3]
        local = cluster["n1"]._server.object(Inventory, serializable=True)
        assert await local.call(Inventory.count, "bolt") == 3
        delivered = asyncio.create_task(local.wait_for(Inventory.count, "nut"))
        await shops[1].add("nut", 5)
        assert await delivered == 5
        never = asyncio.create_task(local.wait_for(Inventory.count, "screw"))
        await cluster["n1"].stop()
        with pytest.raises(Unavailable):
            await shops[0].add("bolt", 1)
        with pytest.raises(Unavailable, match="this server is stopping"):
            await never


async def test_without_a_leader_the_outcome_is_unknown_after_a_time_and_no_timer_stays(monkeypatch):
    monkeypatch.setattr(embedded, "TIMEOUT_S", 0.05)
    replica = FakeReplica(leader=False)
    calls = EmbeddedCalls(Queries(replica, replica.kv, Identities(replica.kv)), config().tuning)
    for timeout_s in (0.01, None):
        with pytest.raises(UnknownOutcome):
            await calls.submit(b"", timeout_s=timeout_s)
    gone = weakref.ref(calls)
    del calls, replica
    gc.collect()
    assert gone() is None


async def test_a_stopped_server_refuses_the_commands_of_its_first_object():
    async with InProcessCluster(1, machine=Inventory) as cluster:
        server = cluster["n1"]._server
        await cluster["n1"].stop()
        with pytest.raises(Unavailable, match="this server is stopping"):
            await server.object(Inventory).add("bolt", 1)
