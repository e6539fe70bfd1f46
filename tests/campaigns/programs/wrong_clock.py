"""One member's wall clock is wrong and jumps, while clients set deadlines through every member."""

import asyncio
import json
import time
from contextlib import suppress

from paxos_rsm import AsyncClient, ClientError
from paxos_rsm.machines.base import SimpleTimedMachine
from tests.integration.waiting import until_voter

ERRORS_S = 0.7, 3, 60, 86_400
TOLERANCE_MS = 1_100
HOLD_MS = 2_000
PAUSE_S = 0.3
SETTLE_S = 3
"""Seconds after which all members know a clock that was set back."""


class Holds(SimpleTimedMachine):
    """A command holds its name for HOLD_MS, and returns the time. A query says whether a name is free."""

    def __init__(self):
        self.until_ms = {}

    def apply(self, command, at):
        self.until_ms[command.decode()] = self.time_ms + HOLD_MS
        return b"%d" % self.time_ms

    def query(self, request):
        return b"" if request.decode() in self.until_ms else b"free"

    def next_deadline_ms(self):
        return min(self.until_ms.values(), default=None)

    def on_deadline(self, at):
        self.until_ms = {name: until for name, until in self.until_ms.items() if until > self.time_ms}

    def dump(self):
        return json.dumps([self.cluster_version, self.time_ms, self.until_ms]).encode()

    def load(self, state):
        self.cluster_version, self.time_ms, self.until_ms = json.loads(state)


async def hold(client, name):
    """Checks a command's time and its deadline against the caller's clock, which must be right."""
    called_ms = 1000 * time.time()
    logged_ms = int(await client.submit(name))
    assert called_ms - TOLERANCE_MS <= logged_ms <= 1000 * time.time() + TOLERANCE_MS, (
        f"the logged time is {logged_ms - called_ms:+.0f} ms from the call"
    )
    assert await client.query(name, wait_s=60), "a deadline never ended"
    assert 1000 * time.time() >= called_ms + HOLD_MS - TOLERANCE_MS, "a deadline ended early"


async def hold_until(world, end_s, endpoint):
    async with AsyncClient([endpoint], timeout_s=20) as client:
        while world.now < end_s:
            with suppress(ClientError):
                await hold(client, endpoint.encode())
            await asyncio.sleep(PAUSE_S)


async def wrong_clock(world, work_s):
    """One wrong clock neither moves the logged time nor ends a deadline more than about a second early.

    The clock is fast during the random faults, and slow afterwards. A slow clock may prevail at a server that has
    restarted and has not heard every voter since.
    """
    cluster = await world.cluster(world.random.choice([3, 3, 4, 5]), Holds)
    wrong = world.random.choice(list(cluster))
    programs = [world.process(hold_until, world, work_s, each) for each in cluster.endpoints]
    while world.now < work_s:
        wrong.machine.wall_offset_s = world.random.choice(ERRORS_S)
        await world.sleep(world.random.uniform(0, 5))
    await world.heal()
    await asyncio.gather(*programs)

    await cluster.wait_for_leader()
    await world.sleep(SETTLE_S)
    wrong.machine.wall_offset_s = -world.random.choice(ERRORS_S)
    async with AsyncClient([cluster.endpoints[list(cluster).index(wrong)]], timeout_s=60) as client:
        await world.sleep(15)  # long enough for a time that runs at 90% to fall behind
        await hold(client, b"slow")
        world.random.choice([each for each in cluster if each is not wrong]).kill()
        await hold(client, b"slow while a voter is down")


async def replaced_clock(world, work_s):
    """One clock is fast while a member of three is replaced, or while a cluster grows from one.

    It is that of the new member, or of one of two remaining voters. Afterwards, one of two voters sets its clock back.
    """
    draw = world.random
    cluster = await world.cluster(draw.choice([1, 3, 3]), Holds)
    async with AsyncClient(cluster.endpoints[:1], timeout_s=200) as admin:
        wrong = None
        if len(cluster) == 3:
            wrong = draw.choice([None, cluster["n1"], cluster["n2"]])
            cluster["n3"].kill()
            await cluster.remove(admin, "n3")
        end_s = world.now + work_s
        programs = [world.process(hold_until, world, end_s, each) for each in cluster.endpoints]
        if wrong is not None:
            wrong.machine.wall_offset_s = draw.choice(ERRORS_S)
        await world.sleep(draw.uniform(0, work_s / 3))
        added = await cluster.add(admin)
        if wrong is None:
            wrong = added
            wrong.machine.wall_offset_s = draw.choice(ERRORS_S)
        programs.append(world.process(hold_until, world, end_s, cluster.endpoints[-1]))
        await asyncio.gather(*programs)

        await world.heal()
        wrong.machine.wall_offset_s = 0
        await cluster.wait_for_leader()
        await until_voter(admin, added.name)
        await world.sleep(15)  # for all members to reconnect, or the removal is refused
        if len(cluster) == 3:
            await cluster.remove(admin, "n2")
        await cluster.wait_for_leader()
        await world.sleep(SETTLE_S)
        added.machine.wall_offset_s = -draw.choice(ERRORS_S)
        await world.sleep(15)
        await hold(admin, b"the other clock is set back")
