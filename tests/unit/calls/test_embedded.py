"""A program that is a server itself uses the objects without a client.

``stage`` is a running server in simulated time. ``stage.hold()`` delays decisions and read confirmations until
``stage.release()``.
"""

import asyncio

import pytest

from examples.inventory import Inventory, OutOfStock
from paxos_rsm.errors import DeadlineExceeded, Unavailable, UnknownOutcome
from paxos_rsm.machines.base import Position
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from tests.stage import settle, simulated, staged, staged_cluster

pytestmark = simulated


def inventory():
    """Returns a machine with an empty Inventory object."""
    return ObjectMachine(Inventory())


@pytest.mark.slow
async def test_three_programs_share_a_shop():
    async with staged_cluster(3, inventory) as cluster:
        # A command at any server changes the state at all of them.
        shops = [each.server.object(Inventory) for each in cluster]
        assert [await shop.call(Inventory.add, "bolt", 1) for shop in shops] == [1, 2, 3]
        with pytest.raises(OutOfStock):
            await shops[0].take("bolt", 4)
        assert [await shop.count("bolt") for shop in shops] == [3, 3, 3]

        # A waiting query returns once another server has changed the state.
        local = cluster[0].server.object(Inventory, serializable=True)
        assert await local.call(Inventory.count, "bolt") == 3
        delivered = asyncio.create_task(local.wait_for(Inventory.count, "nut"))
        await shops[1].add("nut", 5)
        assert await delivered == 5

        # A stopping server fails new commands and waiting queries.
        never = asyncio.create_task(local.wait_for(Inventory.count, "screw"))
        await settle()
        await cluster[0].server.stop(0)
        with pytest.raises(Unavailable):
            await shops[0].add("bolt", 1)
        with pytest.raises(Unavailable, match="this server is stopping"):
            await never


async def test_without_a_quorum_calls_end_after_a_time_and_no_timer_stays():
    async with staged(inventory()) as stage:
        shop = stage.server.object(Inventory)
        await shop.add("bolt", 1)
        stage.hold()
        with pytest.raises(UnknownOutcome):
            await shop.add("bolt", 1)
        with pytest.raises(DeadlineExceeded):
            await shop.count("bolt")
        await asyncio.sleep(1)
        assert not stage.server._services.api.in_process.client()._is_ticking


async def test_a_query_that_waits_needs_a_confirmed_state_and_outlasts_a_snapshot():
    async with staged(inventory()) as stage:
        shop = stage.server.object(Inventory)
        await shop.add("bolt", 3)
        stage.hold()  # others may have taken the bolts, and this server does not know it yet
        count = asyncio.create_task(shop.wait_for(Inventory.count, "bolt"))
        await settle()

        # The read is confirmed while a snapshot is being installed.
        stage.node.log.waits_for_state = True
        stage.release()
        await settle()

        # In the new state, one of the three bolts has been taken.
        stage.node.log.waits_for_state = False
        stage.machine.apply(definition_of(Inventory).methods["take"].call(("bolt", 1), {}), Position(9, 0))
        stage.queries.waiting._applied()
        assert await count == 2


async def test_a_stopped_server_refuses_the_commands_of_its_first_object():
    async with staged(inventory()) as stage:
        await stage.server.stop(0)
        with pytest.raises(Unavailable, match="this server is stopping"):
            await stage.server.object(Inventory).add("bolt", 1)
