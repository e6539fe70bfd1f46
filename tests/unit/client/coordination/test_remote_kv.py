"""The reads and watches of the recipe over a client, within a namespace. tests/unit/store/locking has its rules."""

from contextlib import aclosing

from paxos_rsm.client.coordination.remote_kv import RemoteKv
from paxos_rsm.client.methods.recipe_client import RecipeClient
from paxos_rsm.store.machine.types import Compact
from tests.stage import simulated
from tests.unit.store.locking.contenders import (
    begin,
)

pytestmark = simulated


async def test_an_election_ignores_other_keys_below_its_name(stage):
    async with stage.client() as client:
        view = client.namespace("app/")
        await view.put("e/7", "a record")
        one, two = view.election("e"), view.election("e")
        async with aclosing(view.election("e").observe()) as leaders:
            first = await begin(anext(leaders))
            await one.campaign("one")
            assert (await first).key == one.key

            await view.put("e/8", "a record")
            waiting = await begin(two.campaign("two"))
            assert (await two.leader()).key == one.key
            assert not waiting.done()

            await one.proclaim("more")
            leader = await anext(leaders)
            assert (leader.key, leader.value, leader.revision) == (one.key, b"more", stage.machine.revision)
            await one.resign()
            assert (await anext(leaders)).fencing_token == await waiting


async def test_a_watch_from_a_compacted_revision_ends(stage):
    """Both calls start at the compacted revision 1. They must return instead of raising or hanging."""
    for _ in range(2):
        stage.put(b"k")
    stage.execute(Compact(stage.put(b"k")))
    async with stage.client() as client:
        await RemoteKv(RecipeClient(client)).until_deleted(b"k", 1, b"own")
        assert [each async for each in RemoteKv(RecipeClient(client)).changes(b"k", b"", 1)] == []
