"""Calls of an object on real servers."""

import asyncio
from types import SimpleNamespace

import pytest

from examples.inventory import Inventory, OutOfStock
from paxos_rsm import AsyncClient
from paxos_rsm.errors import DeadlineExceeded, InvalidArgument
from paxos_rsm.objects import AsyncStub, Replicated, query
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.remote import AsyncObject
from paxos_rsm.testing import InProcessCluster


class AsyncInventory(Inventory, AsyncStub): ...


@pytest.mark.slow
async def test_an_object_on_three_servers_answers_calls_survives_a_restart_and_wakes_waiters():
    async with InProcessCluster(3, machine=Inventory) as cluster, cluster.client() as client:
        shop = client.object(Inventory)
        assert await shop.call(Inventory.add, "bolt", 3) == 3
        assert await client.object(AsyncInventory).methods.add("bolt", count=1) == 4

        # Errors reach the caller.
        with pytest.raises(OutOfStock, match=r"nut"):
            await shop.call(Inventory.take, "nut", 1)
        with pytest.raises(InvalidArgument, match=r"Inventory.add: Expected `int` >= 1 - at `count`"):
            await shop.call(Inventory.add, "bolt", 0)
        with pytest.raises(AttributeError, match=r"Inventory has no command or query 'steal'"):
            shop.steal("bolt")

        # The state survives a restart.
        await cluster["n1"].stop()
        await cluster["n1"].start()
        assert await shop.call(Inventory.count, "bolt") == 4

        # `wait_for` returns the first true result of a query, or times out.
        delivered = asyncio.create_task(shop.wait_for(Inventory.count, "nut"))
        impatient = client.object(Inventory, timeout_s=0.01)
        with pytest.raises(DeadlineExceeded, match=r"Inventory.count was not true within 0.01 s"):
            await impatient.wait_for(Inventory.count, "nut")
        with pytest.raises(InvalidArgument, match=r"Inventory.add is a command"):
            await shop.wait_for(Inventory.add, "nut", 7)
        await shop.call(Inventory.add, "nut", 7)
        assert await delivered == 7


def test_an_object_in_place_of_its_class_is_refused():
    with pytest.raises(InvalidArgument, match="give the class of the object"):
        AsyncObject(None, Inventory())


@pytest.mark.slow
async def test_a_serializable_read_without_a_leader_reports_a_growing_leader_age():
    async with (
        InProcessCluster(2, machine=Inventory) as cluster,
        AsyncClient(cluster["n1"].endpoint) as client,
    ):
        await client.object(Inventory).add("bolt", 3)
        programs = client, cluster["n1"]._server  # a remote and an in-process caller
        shops = [each.object(Inventory, serializable=True) for each in programs]
        await cluster["n2"].stop()  # the quorum is lost
        ages = [0, 0]
        async with asyncio.timeout(60):
            while min(ages) < 200:
                found = [await shop.read(Inventory.count, "bolt") for shop in shops]
                assert [each.value for each in found] == [3, 3]
                ages = [each.leader_age_ms for each in found]
        with pytest.raises(InvalidArgument, match=r"Inventory.add is a command"):
            await shops[0].read(Inventory.add, "nut", 7)


class Oracle(Replicated):
    @query(raises=TimeoutError)
    def answer(self) -> str:
        raise TimeoutError("it was too late")


async def test_wait_for_passes_on_a_timeout_error_that_the_query_raises():
    async def ask(request, **_):
        return ObjectMachine(Oracle()).query(request)

    with pytest.raises(TimeoutError, match="it was too late"):
        await AsyncObject(SimpleNamespace(query=ask), Oracle).wait_for(Oracle.answer)
