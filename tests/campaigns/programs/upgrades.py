"""Servers get other versions of a class, one after the other and at times back again, while clients use it."""

import asyncio
import re

from paxos_rsm.errors import InvalidArgument, MachineFailed
from paxos_rsm.server.bootstrap.machine_loading import as_machine, load_store
from paxos_rsm.testing.engine.loop import here
from tests.campaigns.programs.class_versions import REFUSED_TYPES, draw_versions
from tests.campaigns.programs.store import CLIENT_TIMEOUT_S, until

CLIENTS = 3
SERVERS_MAX = 5
PLACES = {"": "", "jobs": "jobs", "jobs/": "jobs/1"}
"""How the servers have the object, and the name by which clients know it."""


class Upgrade:
    """The servers with their versions."""

    def __init__(self, world):
        self.world = world
        self.place = world.random.choice(list(PLACES))
        self.versions = draw_versions(world.random, REFUSED_TYPES)
        self.installed = {}
        """The class of each server."""
        self.machines = {}
        self.is_over = False
        world.note("world", f"{self.place!r}: {self.versions.changes}, wrong: {self.versions.refusal!r}")

    def machine(self):
        """Makes the state machine of the server that starts."""
        name = here().machine.name
        cls = self.installed.setdefault(name, self.versions.good[0])
        made = load_store({self.place: cls}) if self.place else as_machine(cls())
        self.machines[name] = made
        return made

    async def install(self, server, cls):
        """Restarts a server with a version."""
        which = self.versions.good.index(cls) if cls in self.versions.good else "wrong"
        self.world.note(server.name, f"gets version {which}")
        self.installed[server.name] = cls
        server.kill()
        await self.world.sleep(0.3)
        server.start()
        await self.world.sleep(self.world.random.uniform(0.1, 4))

    def watch(self, server):
        """Checks why a server refuses its version, and gives it the newest one."""

        def ended(error):
            told = re.search(r"does not fit the stored data|the stored Jobs has", str(error))
            is_wrong = self.installed[server.name] is self.versions.wrong
            if not isinstance(error, MachineFailed) or not told:
                self.world.fail(error)
            elif is_wrong and self.versions.refusal not in str(error):
                self.world.fail(AssertionError(f"{error} does not name {self.versions.refusal!r}"))
            elif self.installed[server.name] is self.versions.good[-1]:
                self.world.fail(AssertionError(f"the newest version was refused: {error}"))
            else:
                self.installed[server.name] = self.versions.good[-1]
                server._outcome.exception()  # or asyncio reports it later
                server._outcome = self.world.loop.create_future()
                self.world.loop.after(0.5, server.start)

        server.on_error = ended


class Work:
    """What a client has done."""

    def __init__(self):
        self.sent = 0
        self.acknowledged = []


async def add(cluster, upgrade, client, work):
    """Adds numbers, each once, and remembers those that were acknowledged."""
    good, draw, name = upgrade.versions.good, upgrade.world.random, PLACES[upgrade.place]
    async with cluster.client(timeout_s=CLIENT_TIMEOUT_S) as connection:
        while not upgrade.is_over:
            cls = draw.choice(good) if work.acknowledged else good[0]
            work.sent += 1
            number = work.sent
            jobs = connection.object(cls, name)
            try:
                await jobs.call(draw.choice([cls.add, getattr(cls, "mark", cls.add)]), client, number)
                work.acknowledged.append(number)
                if draw.random() < 0.1:
                    await jobs.call(good[0].forget, client)
            except InvalidArgument as error:
                if not re.search("not all servers have|is retired", str(error)):
                    raise
            await upgrade.world.sleep(0.03)


async def upgrades(world, work_s):
    """Upgrades the servers during the faults, and adds members."""
    upgrade, draw = Upgrade(world), world.random
    good, wrong = upgrade.versions.good, upgrade.versions.wrong
    cluster = await world.cluster(3, upgrade.machine)
    for server in cluster:
        upgrade.watch(server)
    works = [Work() for _ in range(CLIENTS)]
    clients = [
        world.process(add, cluster, upgrade, client, work, name=f"client-{client}")
        for client, work in enumerate(works)
    ]
    await until(world, lambda: all(work.acknowledged for work in works))
    async with cluster.client(timeout_s=CLIENT_TIMEOUT_S) as connection:
        while world.now < work_s:
            target = draw.choice(good)
            for server in draw.sample(list(cluster), len(cluster)):
                await upgrade.install(server, target)
                if draw.random() < 0.3:
                    await upgrade.install(draw.choice(list(cluster)), draw.choice([*good, wrong]))
            if len(cluster) < SERVERS_MAX and draw.random() < 0.3:
                upgrade.watch(await cluster.add(connection))
        await world.heal()
        for server in cluster:
            if upgrade.installed.get(server.name) is not good[-1]:
                await upgrade.install(server, good[-1])
        before = [len(work.acknowledged) for work in works]
        await until(
            world,
            lambda: all(len(work.acknowledged) > then + 5 for work, then in zip(works, before, strict=True)),
        )
        upgrade.is_over = True
        await asyncio.gather(*clients)
        jobs = connection.object(good[-1], PLACES[upgrade.place])
        for client, work in enumerate(works):
            stored = await jobs.call(good[-1].numbers, client)
            assert len(stored) == len(set(stored)), stored
            # A command that was in flight when its client was killed may run after those of the next session.
            acknowledged = set(work.acknowledged)
            assert [number for number in stored if number in acknowledged] == work.acknowledged, client
        async with asyncio.timeout(60):
            while await jobs.call(good[-1].missing_rings):
                await world.sleep(1)
    await until(world, lambda: len({machine.digest() for machine in upgrade.machines.values()}) == 1)
