"""Locks, elections, semaphores and read-write locks under all disruptions. They never admit too many holders."""

import asyncio
import itertools
import random
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from paxos_rsm import LeaseLost
from paxos_rsm.testing.engine.loop import here
from tests.campaigns.programs.disruptions import AWAY, Disruptions
from tests.campaigns.programs.leases import Held
from tests.campaigns.programs.store import draw_tuning, until

NAME = "held"
TTL_S = 4
PROCESSES = 3
TASKS = 2
"""Number of tasks in each process. They share one object, except in an election."""
LIMIT = 3
HOLD_S = 3.0
"""Longest time of work."""
PATIENCE_S = (None, None, None, 0, 2)
"""The timeouts of callers. Those that give up leave from the middle of the queue."""
END_S = 120


@dataclass
class Period:
    """The true time in which a caller certainly believed that it held the lock."""

    token: int
    reads: bool
    begin: float
    end: float


@dataclass
class Record:
    """What all holders saw. It survives their processes."""

    limit: int
    periods: dict[int, Period] = field(default_factory=dict)
    stopping: bool = False
    failures: list[Exception] = field(default_factory=list)
    """Errors of the processes. A restart would hide them."""

    def allows(self, reading):
        """Whether these holders may work together. For each of them, ``reading`` tells whether it is a reader."""
        return len(reading) <= self.limit or all(reading)

    def check_overlaps(self, deleted):
        periods = [each for each in self.periods.values() if each.token not in deleted]
        for period in periods:
            together = [each for each in periods if each.begin <= period.begin < each.end]
            assert self.allows([each.reads for each in together]), f"too many holders at once: {together}"


async def work(kv, record, holder, token, reads):
    process, key, lost = here(), holder.key, holder.lost
    assert token not in record.periods, f"two holders have the token {token}"
    period = record.periods[token] = Period(token, reads, process.loop.now, process.loop.now)

    def note_time():
        assert holder.fencing_token == token, "it sees the hold of another task"
        period.end = min(process.loop.now, Held(holder.lease, process.machine).ends_at)

    # Older tokens can only leave. So those that still exist were there at the admission.
    places = await kv.range(prefix=f"{NAME}/")
    ahead = [each.value.startswith(b"reader") for each in places if each.create_revision < token]
    if any(each.create_revision == token for each in places):
        assert record.allows([*ahead, reads]), f"token {token} was admitted behind {places}"
    note_time()
    with suppress(TimeoutError):
        await asyncio.wait_for(lost.wait(), random.uniform(0, HOLD_S))
    if not await kv.get(key):
        await lost.wait()  # if it never learns that, the program does not end
    note_time()


async def take_turns(kv, record, shared):
    while not record.stopping:
        holder, reads = shared()
        timeout_s = random.choice(PATIENCE_S)
        with suppress(LeaseLost, *AWAY):
            is_election = hasattr(holder, "campaign")
            token = await (partial(holder.campaign, "me") if is_election else holder.acquire)(
                timeout_s=timeout_s
            )
            try:
                await work(kv, record, holder, token, reads)
            finally:
                await (holder.resign() if is_election else holder.release())
        await asyncio.sleep(random.uniform(0, 1))


async def contend(cluster, record, recipe):
    async with cluster.client(timeout_s=TTL_S) as kv:
        shared = recipe(kv)
        try:
            await asyncio.gather(*(take_turns(kv, record, shared) for _ in range(TASKS)))
        except Exception as error:
            record.failures.append(error)


async def play(world, work_s, recipe, limit=1):
    """``recipe(kv)`` returns a function that gives the object for a turn, and whether that only reads."""
    cluster = await world.cluster(3, tuning=draw_tuning(world))
    record = Record(limit)
    processes = [world.process(contend, cluster, record, recipe) for _ in range(PROCESSES)]
    disruptions = Disruptions(world, cluster, f"{NAME}/", ttl_s=TTL_S, victims=lambda: processes)
    await disruptions.run(work_s)
    await world.heal()
    enough = len(record.periods) + PROCESSES * TASKS
    async with asyncio.timeout(END_S), cluster.client() as kv:
        await until(world, lambda: record.failures or len(record.periods) >= enough)
        record.stopping = True
        await asyncio.gather(*processes)
        if record.failures:
            raise record.failures[0]
        while await kv.range(prefix=f"{NAME}/") or await kv.leases():  # noqa: ASYNC110
            await asyncio.sleep(0.5)
    record.check_overlaps(disruptions.deleted)


def always(lock):
    return itertools.repeat((lock, False)).__next__


async def shared_locks(world, work_s):
    await play(world, work_s, lambda kv: always(kv.lock(NAME, ttl_s=TTL_S)))


async def candidacies(world, work_s):
    await play(world, work_s, lambda kv: lambda: (kv.election(NAME, ttl_s=TTL_S), False))


async def semaphores(world, work_s):
    await play(world, work_s, lambda kv: always(kv.semaphore(NAME, LIMIT, ttl_s=TTL_S)), LIMIT)


async def read_write_locks(world, work_s):
    def recipe(kv):
        reader = kv.read_write_lock(NAME, ttl_s=TTL_S, owner="reader").read(), True
        writer = kv.read_write_lock(NAME, ttl_s=TTL_S, owner="writer").write(), False
        return lambda: random.choice((reader, reader, writer))

    await play(world, work_s, recipe)
