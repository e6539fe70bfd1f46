"""Watchers of a replicated object under faults: each gets every event once, in order."""

from paxos_rsm import AsyncClient
from paxos_rsm.objects import Events, Replicated, command
from paxos_rsm.testing import World
from tests.campaigns.programs.store import client_from, until

SEND_S = 0.05
WATCHERS = 3


class Feed(Replicated):
    """Sends numbers, and says how many there are."""

    numbers: Events[int] = Events()

    @command
    def send(self, number: int) -> None:
        self.numbers.send(number)


async def watch(endpoints: list[str], seen: list[int]) -> None:
    """Continues after the last number that was seen before the process was killed."""
    async with AsyncClient(endpoints) as client:
        async for number in client.object(Feed).watch(Feed.numbers, after=len(seen)):
            seen.append(number)  # noqa: PERF401 (the loop never ends)


async def events(world: World, work_s: float) -> None:
    """Sends numbers while watchers and servers fail."""
    cluster = await world.cluster(3, Feed)
    seen: list[list[int]] = [[] for _ in range(WATCHERS)]
    for numbers in seen:
        world.process(watch, cluster.endpoints, numbers)
    sent = 0
    async with client_from(cluster, 0) as client:
        feed = client.object(Feed)
        while world.now < work_s:
            await feed.call(Feed.send, sent)
            sent += 1
            await world.sleep(SEND_S)
        await world.heal()
        await until(world, lambda: all(len(numbers) >= sent for numbers in seen))
    assert all(numbers == list(range(sent)) for numbers in seen), seen
