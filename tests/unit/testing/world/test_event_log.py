"""The timeline in the message of a failure."""

import asyncio
import logging

from paxos_rsm import AsyncClient
from paxos_rsm.testing.world.event_log import EVENTS_MAX
from tests.unit.testing.world.worlds import play


async def the_last_events_are_shown_and_processes_that_say_the_same_share_a_line(world):
    for who in ("b", "a", "a"):
        world.note(who, "starts")
    await world.sleep(1)
    world.note("a", "starts")
    assert [line.split(" s  ")[1].split() for line in world.timeline] == [
        ["a,", "b", "starts"],
        ["a", "starts"],
    ]
    for number in range(EVENTS_MAX + 1):
        world.note("a", f"event {number}")
    assert world.timeline[0] == "(3 earlier events are not shown)"
    assert len(world.timeline) == 1 + EVENTS_MAX


async def hold(endpoints):
    """Holds the lock "door", with a TTL of 2 s, for a minute."""
    async with AsyncClient(endpoints) as kv, kv.lock("door", ttl_s=2):
        await asyncio.sleep(60)


async def addresses_become_names_and_a_lost_lock_is_logged_once(world):
    cluster = await world.cluster(3)
    (leader,) = (line for line in world.timeline if "there is a leader" in line)
    assert leader.endswith(f'n1, n2, n3   "there is a leader: {await cluster.wait_for_leader()}"')
    logging.getLogger("test").info("left %s", cluster.endpoints[0])
    assert world.timeline[-1].endswith('program      "left n1"')

    holder = world.process(hold, cluster.endpoints)
    await world.sleep(3)
    holder.kill()
    await world.sleep(5)
    cluster["n1"].kill()
    cluster["n1"].start()  # it applies its log again
    await cluster.wait_for_leader()
    (line,) = (line for line in world.timeline if "lease" in line)
    assert "store        a lease expired after 2 s, which deletes door/" in line


def test_the_timeline_merges_lines_and_names_servers():
    play(
        the_last_events_are_shown_and_processes_that_say_the_same_share_a_line,
        addresses_become_names_and_a_lost_lock_is_logged_once,
    )
