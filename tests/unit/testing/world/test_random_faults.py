"""Random faults in a simulated world."""

import asyncio
import time
from contextlib import suppress
from math import inf

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.errors import ClientError, ConfigError
from paxos_rsm.testing.engine.faults import PROGRAM_FAULTS
from paxos_rsm.testing.world import random_faults
from paxos_rsm.testing.world.random_faults import Faults
from tests.unit.testing.world.worlds import play

TIMELINE_TEXT = {
    "kill": "killed",
    "power": "loses its power",
    "freeze": "frozen",
    "cut": "cut off",
    "reset": "loses its connection with",
    "torn-frame": "in the middle of a frame",
    "half-open": "which does not notice",
    "narrow-link": "has a fast link again",
    "slow-network": "is fast again",
    "slow-disk": "has a fast disk again",
    "full-disk": "has space on its disk again",
    "bit-rot": "has a flipped bit in /data",
    "clocks": "has a wall clock that is",
    "drift": "has clocks that run",
}
"""The text for each fault in the timeline."""


def test_each_fault_is_reported_and_healed(monkeypatch):
    # Faults begin and end sooner than usual, because a cluster costs processor time while it waits for them.
    monkeypatch.setattr(random_faults, "PAUSE_S", 0.5)
    monkeypatch.setattr(random_faults, "LASTS_S", 1.0)

    async def program(world):
        cluster = await world.cluster(3)
        async with cluster.client() as kv:
            for name in PROGRAM_FAULTS:
                world.note("test", f"waits for {name}")
                faults = Faults(world, world.processes, (name,), inf)
                faults.start()
                while TIMELINE_TEXT[name] not in "\n".join(world.timeline).rpartition(f"waits for {name}")[2]:
                    with suppress(ClientError):
                        await kv.put("key", "value")
                    await world.sleep(0.5)
                faults.heal()
                await cluster.wait_for_leader()
                healed = world.now
                await kv.put("key", "value")
                # After one second, a server repeats what was lost with its connection to the leader.
                assert world.now - healed < 1.5, name

    play(program)


def test_a_leader_whose_disk_is_full_is_replaced_and_goes_on_once_there_is_space():
    async def program(world):
        cluster = await world.cluster(3)
        async with cluster.client() as kv:
            first = await cluster.wait_for_leader()
            cluster[first].machine.files.capacity_bytes = 0
            await kv.put("key", "while it is full")
            assert await cluster.wait_for_leader() != first
            (address,) = (
                each for each in cluster.endpoints if each.startswith(cluster[first].machine.address)
            )
            async with AsyncClient([address]) as full:
                assert (await full.get("key")).value == b"while it is full"
            cluster[first].kill()
            cluster[first].start()
            await world.sleep(5)
            assert not cluster[first].process.is_alive, "no server starts without space"
            cluster[first].machine.files.capacity_bytes = None
            await cluster.wait_for_leader()

    play(program)


def test_a_process_is_paused_for_longer_than_its_lease_lasts():
    """The program ends only when a freeze has cost the worker its lease of 20 s."""

    async def work(endpoints, seen):
        async with AsyncClient(endpoints) as kv:
            while True:
                async with kv.lease(20, raise_if_lost=False) as lease:
                    await lease.lost.wait()
                    seen.append(lease.id)

    async def program(world):
        cluster, seen = await world.cluster(1), []
        world.process(work, cluster.endpoints, seen)
        while not seen:
            await world.sleep(1)

    play(program, faults=("freeze",))


def test_a_change_of_the_clock_rate_applies_to_running_timers():
    """After 100 s of a 200 s sleep, the rest takes 50 s at double speed and 200 s at half speed."""

    async def sleep(seconds):
        began = time.monotonic()
        await asyncio.sleep(seconds)
        return time.monotonic() - began

    async def program(world):
        for rate, true_s in ((2.0, 150), (0.5, 300)):
            sleeper = world.process(sleep, 200)
            began = world.now
            await world.sleep(100)
            world.loop.set_clock_rate(sleeper.machine, rate)
            assert round(await sleeper) == 200
            assert round(world.now - began) == true_s

    play(program)


def test_an_unknown_fault_is_refused():
    async def program(_world):
        """Does nothing."""

    with pytest.raises(ConfigError, match="unknown faults: fire; choose from power, kill"):
        play(program, faults=("fire",))
