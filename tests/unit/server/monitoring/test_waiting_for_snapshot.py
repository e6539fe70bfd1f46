"""The overview of a server that has no state, and so cannot know the users."""

import asyncio

import pytest

from paxos_rsm.server.monitoring.busiest import EVERY, SAMPLES_MIN
from tests.stage import simulated, staged_cluster, until
from tests.support.lost_snapshots import without_snapshots

pytestmark = [simulated, pytest.mark.slow]


async def test_keys_and_clients_are_omitted_until_the_snapshot_has_arrived():
    async with staged_cluster() as stages, stages[0].client() as kv:
        enough_for_any_sampling = 2 * EVERY * SAMPLES_MIN
        await asyncio.gather(*(kv.put("secret", "v") for _ in range(enough_for_any_sampling)))
        async with without_snapshots(stages[2]) as waiting:
            await asyncio.sleep(2)
            overview = await waiting.call("Admin/Overview")
            assert [server.error for server in overview.servers] == ["", "", ""]
            assert b"secret" not in overview.SerializeToString()
            assert not any(server.busy_clients for server in overview.servers)

            waiting.resume_fetching()
            await until(lambda: waiting.replica.has_caught_up)
            first, *_ = (await waiting.call("Admin/Overview")).servers
            assert first.busy_keys[0].key == b"secret"
            assert first.busy_clients
            await waiting.call("Admin/Log")
