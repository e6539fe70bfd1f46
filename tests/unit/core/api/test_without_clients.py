"""A server lets the leader delay its decisions only while it has no client."""

from paxos_rsm.core.paxos.log import FEW_SLOTS
from paxos_rsm.core.paxos.messages import Accepted
from paxos_rsm.recipes import Counter
from tests.stage import settle, simulated, staged_cluster, until

pytestmark = simulated


async def can_wait(leader, follower):
    """Returns what the next vote of the follower says."""
    votes = []

    def step(sender, message):
        if sender == follower.node.me and type(message) is Accepted:
            votes.append(message)
        type(leader.node).step(leader.node, sender, message)

    await settle()
    leader.node.step = step
    leader.run_out()
    await until(lambda: votes)
    return votes[0].can_wait


async def test_a_follower_can_wait_until_a_client_connects_and_after_it_has_left():
    async with staged_cluster() as (leader, follower, _):
        assert await can_wait(leader, follower)
        await follower.channel.connect()
        assert not await can_wait(leader, follower)
        await follower.channel.close()
        assert await can_wait(leader, follower)


async def test_the_program_that_uses_an_object_of_its_server_is_a_client():
    async with staged_cluster() as (leader, follower, _):
        follower.server.object(Counter)
        assert not await can_wait(leader, follower)
        await follower.channel.connect()
        await follower.channel.close()
        assert not await can_wait(leader, follower)


async def test_the_program_that_has_the_state_machine_is_a_client():
    async with staged_cluster(make_machine=Counter) as (leader, follower, _):
        assert not await can_wait(leader, follower)


async def test_a_follower_applies_a_few_entries_together_and_all_when_a_client_connects():
    ticks = {"tick_ms": 1_000, "heartbeat_ms": 1_000, "election_timeout_ms": 10_000}
    async with staged_cluster(**ticks) as (leader, follower, _):
        log, waiting = follower.node.log, []
        assert await can_wait(leader, follower)
        while FEW_SLOTS not in waiting[:-3]:
            assert len(waiting) < 100
            await leader.call("KV/Put key: 'k'")
            waiting.append(log.decided_through - follower.replica.state.applied_slot)
        assert max(waiting) == FEW_SLOTS
        assert waiting[-1] > 0
        await follower.channel.connect()
        await settle()
        assert follower.replica.state.applied_slot == log.decided_through
