"""The stage does what the tests on it rely on."""

import asyncio

from paxos_rsm.net.builtin.codes import StatusCode
from tests.calls import SessionClient, WatchStream
from tests.stage import simulated, staged_cluster

pytestmark = simulated


async def test_commands_and_reads_wait_while_the_log_is_held(stage):
    async with stage.client() as client:
        await client.put("k", "1")
        stage.hold()
        waiting = [
            asyncio.create_task(each) for each in (client.put("k", "2"), stage.call("KV/Range key: 'k'"))
        ]
        await asyncio.sleep(3)
        assert not any(each.done() for each in waiting)
        assert (stage.node.role, stage.machine.revision) == ("leader", 2)
        stage.release()
        await asyncio.gather(*waiting)
        assert stage.machine.revision == 3


async def test_there_is_no_leader_until_the_test_says_so(stage):
    await stage.set_leader(False)
    assert await stage.refused("KV/Put key: 'k'") == (StatusCode.UNAVAILABLE, "etcdserver: no leader")
    await stage.set_leader(True)
    assert (await SessionClient(stage.channel).open()).session


async def test_three_servers_replicate_and_change_their_leader():
    async with staged_cluster() as (first, second, third):
        assert first.node.role == "leader"
        watch = WatchStream(third.channel)
        await watch.created(b"k")
        await first.set_leader(False)
        await second.set_leader(True)
        await first.call("KV/Put key: 'k' value: 'v'")
        assert (await watch.receive()).events[0].kv.value == b"v"
