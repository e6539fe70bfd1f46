"""Locks and elections whose contenders are killed, frozen or cut off. Writes of old holders are never accepted."""

import asyncio
import itertools
import random
import time
from dataclasses import dataclass, field
from typing import NamedTuple

from paxos_rsm import Compare, Op
from paxos_rsm.errors import DeadlineExceeded
from paxos_rsm.testing.engine.loop import here
from tests.campaigns.programs.leases import Held
from tests.campaigns.programs.store import client_from, draw_tuning, until

LOCK = "locks/election"
GUARD = "guard/election"
"""The key with the highest fencing token that has written the register."""
REGISTER = "register/election"
CONTENDERS = 5
TTL_S = 4
FIRST_DEATH_S = 0.5
DEATHS_EVERY_S = 12.0
"""Seconds between deaths of a process that holds the lock."""
TIMEOUT_S = 120.0
HOLD_S = 0.2
"""Seconds for which a candidate leads. A contender keeps the lock for at most as long."""
SHARED_SHARE = 0.5
"""Probability that a candidate uses one lease for all its terms."""
PATIENCE_S = 0.9
"""Seconds after which a candidate gives up. This often coincides with its election."""


def padded(token):
    """Formats a number so that the text has the same order."""
    return f"{token:020}"


class Hold(NamedTuple):
    """One period in which a process held the lock, by time.monotonic() of this process."""

    token: int
    owner: str
    begin: float
    end: float
    """The last time at which it certainly held the lock: just before it released the lock or lost the lease."""


async def write_fenced(kv, token, owner):
    """Writes to the register, which refuses lower tokens than the highest it has seen."""
    written = await kv.txn(
        [Compare.value(GUARD, "<", padded(token))],
        [Op.put(GUARD, padded(token)), Op.put(REGISTER, f"{token} {owner}")],
    )
    return bool(written)


@dataclass
class Turns:
    """The holders of a lock, or the leaders of an election. This record survives their processes."""

    stopping: bool = False
    holds: dict[int, Hold] = field(default_factory=dict)
    """By token."""

    def begin(self, token, owner, at):
        assert token not in self.holds, f"one token, two holders: {self.holds[token]}, {owner}"
        self.holds[token] = Hold(token, owner, at, at)

    def held_until(self, token, end):
        hold = self.holds[token]
        self.holds[token] = hold._replace(end=max(hold.begin, end))

    async def finish(self, world, kv, processes, first_revision, more):
        """Ends the faults, waits for ``more`` new holders, and checks that no two holders overlap."""
        await world.heal()
        enough = len(self.holds) + more
        await until(world, lambda: len(self.holds) >= enough)
        self.stopping = True
        await asyncio.gather(*processes)
        await until_all_gone(kv)
        for before, after in itertools.pairwise(sorted(self.holds.values())):
            assert before.end <= after.begin, f"two held it at once: {before}, {after}"
        await check_register(kv, first_revision, self.holds)


class Contention(Turns):
    """Processes that take turns with the lock. Some of them die and are replaced."""

    def __init__(self, cluster):
        super().__init__()
        self._cluster = cluster
        self._numbers = itertools.count()
        self._dead_tokens = []
        self._next_death = time.monotonic() + FIRST_DEATH_S

    async def contend(self):
        """The process of a contender. After each death with the lock it continues with a new client."""
        number = next(self._numbers)
        chance = random.Random(number)
        for life in itertools.count():
            async with client_from(self._cluster, number + life) as kv:
                while not self.stopping:
                    if not await self._turn(kv, f"{number}.{life}", chance):
                        break
            if self.stopping:
                return

    async def _turn(self, kv, owner, chance):
        """Takes the lock, works and releases it. Returns False if the contender should die with the lock."""
        lock = kv.lock(LOCK, ttl_s=TTL_S, raise_if_lost=False)
        token = await lock.acquire()
        self.begin(token, owner, time.monotonic())
        written = await write_fenced(kv, token, owner)
        if lock.held:
            self.held_until(token, time.monotonic())
            assert written, f"{owner} holds the lock with token {token}, but its write was refused"
            await self._try_old_tokens(kv)
        await asyncio.sleep(chance.uniform(0, HOLD_S))
        if lock.held:
            self.held_until(token, time.monotonic())
            if time.monotonic() >= self._next_death and not self.stopping:
                self._next_death = time.monotonic() + DEATHS_EVERY_S
                self._dead_tokens.append(token)
                self.held_until(token, lock.lease._deadline)  # no server may end the lease before
                lock.lease.forget()  # as if the process had died, which also sends no revocation
                return False
        await lock.release()  # also if it is lost, because its key may still exist
        return True

    async def _try_old_tokens(self, kv):
        """Writes with the tokens of dead holders, like a process that was paused. The register must refuse them."""
        for token in self._dead_tokens:
            assert not await write_fenced(kv, token, "a ghost"), f"the old token {token} was accepted"
        self._dead_tokens.clear()


async def new_register(kv):
    """Returns the revision at which the register begins."""
    await kv.put(GUARD, padded(0))
    return (await kv.get(GUARD)).revision + 1


async def check_register(kv, first_revision, holds):
    """Checks that the tokens in the register only grow, and that each was written by its holder."""
    last = await kv.get(REGISTER)
    written = []
    async with kv.watch(REGISTER, start_revision=first_revision) as watch:
        while watch.resume_revision <= last.mod_revision:
            for event in await watch.next_batch():
                token, owner = event.value.decode().split()
                written.append(int(token))
                assert holds[int(token)].owner == owner
    assert written == sorted(set(written)), "the register has accepted a lower token"
    assert written[-1] == max(holds)


async def until_all_gone(kv):
    """Waits until no key of the lock and no lease is left. Those of dead processes expire."""
    async with asyncio.timeout(TIMEOUT_S):
        while await kv.range(prefix=f"{LOCK}/") or await kv.leases():  # noqa: ASYNC110
            await asyncio.sleep(0.1)


async def locks(world, work_s):
    """Each contender for the lock is a separate process."""
    cluster = await world.cluster(3, tuning=draw_tuning(world))
    contention = Contention(cluster)
    async with client_from(cluster, 0) as kv:
        first_revision = await new_register(kv)
        contenders = [world.process(contention.contend) for _ in range(CONTENDERS)]
        await world.sleep(work_s)
        await contention.finish(world, kv, contenders, first_revision, CONTENDERS)


@dataclass
class Office(Turns):
    """The terms of an election, in true time, and what its observers saw."""

    seen: list[list[tuple[int, str]]] = field(default_factory=list)
    """For each observer's process: the tokens and values of the leaders."""


async def stand(cluster, numbers, office):
    """A process that campaigns again and again."""
    process = here()
    owner = str(next(numbers))
    async with cluster.client() as kv:
        lease = await kv.lease(TTL_S).grant() if random.random() < SHARED_SHARE else None
        while not office.stopping:
            async with kv.election(LOCK, ttl_s=TTL_S, lease=lease, raise_if_lost=False) as election:
                try:
                    token = await election.campaign(owner, timeout_s=PATIENCE_S)
                except DeadlineExceeded:
                    continue  # the candidate has left the queue
                office.begin(token, owner, process.loop.now)
                await write_fenced(kv, token, owner)
                await asyncio.sleep(HOLD_S)
                if election.leads:
                    ends_at = Held(election.lease, process.machine).ends_at
                    office.held_until(token, min(process.loop.now, ends_at))


async def observe(cluster, number, office):
    """A process that observes the leaders."""
    seen = []
    office.seen.append(seen)
    async with client_from(cluster, number) as kv:
        async for leader in kv.election(LOCK).observe():
            seen.append((leader.fencing_token, leader.value.decode()))  # noqa: PERF401


def are_in_order(leaders):
    """A candidate that repeats its call writes its key again, so observers are told of it again."""
    return leaders == sorted(leaders)


async def elections(world, work_s):
    """Each candidate and observer of the election is a separate process."""
    cluster = await world.cluster(3, tuning=draw_tuning(world))
    numbers = itertools.count()
    office = Office()
    async with client_from(cluster, 0) as kv:
        first_revision = await new_register(kv)
        candidates = [world.process(stand, cluster, numbers, office) for _ in range(CONTENDERS)]
        for number in range(2):
            world.process(observe, cluster, number, office)
        await world.sleep(work_s)
        await office.finish(world, kv, candidates, first_revision, 2 * CONTENDERS)
    for seen in office.seen:
        assert are_in_order(seen), f"observed leaders are out of order: {seen}"
        assert all(office.holds[token].owner == owner for token, owner in seen if token in office.holds)
    assert any(office.seen)
