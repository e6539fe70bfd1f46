"""Real servers in a simulated world."""

from datetime import UTC, datetime

import pytest

from examples.counter import Counter
from examples.inventory import Inventory
from paxos_rsm.errors import RefusedByCluster
from paxos_rsm.objects import Replicated, command
from tests.integration.waiting import until_voter
from tests.unit.testing.world.worlds import play

KEYS = 20


class Visits(Replicated):
    last: datetime | None = None

    @command
    def add(self, at: datetime) -> datetime:
        self.last = at
        return at


async def what_was_acknowledged_survives_the_loss_of_all_power(world):
    cluster = await world.cluster(3)
    async with cluster.client() as kv:
        for number in range(KEYS):
            await kv.put(f"key{number}", "value")
        for server in cluster:
            server.lose_power()
        await world.sleep(1)
        for server in cluster:
            server.start()
        await cluster.wait_for_leader()
        assert len((await kv.range(prefix="key")).kvs) == KEYS


async def servers_run_a_state_machine_of_the_program(world):
    cluster = await world.cluster(1, Counter)
    async with cluster.client() as client:
        assert [await client.submit(b"5") for _ in range(2)] == [b"5", b"10"]


async def objects_are_beside_the_store(world):
    cluster = await world.cluster(1, objects={"shop": Inventory, "old": "examples.inventory:Inventory"})
    async with cluster.client() as kv:
        await kv.put("key", "value")
        for name in ("shop", "old"):
            assert await kv.object(Inventory, name).call(Inventory.add, "bolt", 3) == 3


async def times_are_as_usual_in_objects(world):
    cluster = await world.cluster(1, Visits)
    noon = datetime(2026, 1, 1, 12, tzinfo=UTC)
    async with cluster.client() as client:
        visits = client.object(Visits)
        for at in (datetime.now(UTC), noon):
            assert await visits.call(Visits.add, at) == at


async def servers_join_and_are_removed(world):
    cluster = await world.cluster(1)
    async with cluster.client() as kv:
        await kv.put("key", "value")
        await cluster.add(kv)
        await until_voter(kv, "n2")
        removed = await cluster.remove(kv, "n1")
        with pytest.raises(RefusedByCluster, match="removed from the cluster"):
            await removed
    assert [server.name for server in cluster] == ["n2"]
    async with cluster.client() as kv:
        assert (await kv.get("key")).value == b"value"


def test_real_servers_support_power_loss_machines_objects_and_member_changes():
    play(
        what_was_acknowledged_survives_the_loss_of_all_power,
        servers_run_a_state_machine_of_the_program,
        objects_are_beside_the_store,
        times_are_as_usual_in_objects,
        servers_join_and_are_removed,
    )


@pytest.mark.slow
def test_wait_for_leader_does_not_return_an_isolated_server():
    async def program(world):
        cluster = await world.cluster(3)
        old = cluster[await cluster.wait_for_leader()]
        world.network.separate([old.machine], [each.machine for each in cluster])
        world.loop.after(3, world.network.cuts.clear)
        assert await cluster.wait_for_leader() != old.name

    play(program)
