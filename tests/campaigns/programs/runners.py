"""``run_as_leader``, ``run_partitions`` and ``run_every`` with killed and paused holders, deleted keys, an outage."""

import asyncio
import itertools
from collections import Counter
from dataclasses import dataclass
from operator import itemgetter

from paxos_rsm import Compare, LeaseLost, Op
from paxos_rsm.testing.engine.loop import here
from tests.campaigns.programs.disruptions import Disruptions
from tests.campaigns.programs.store import until

TTL_S = 3
STEP_S = 0.2
"""Seconds between two checks of a lock."""
STOP_STEPS = 4
"""Steps that work needs after it was told to stop."""
LIFE_S = 15
"""Mean seconds after which a process closes its client and starts again, which is a planned hand-over."""
PARTITIONS = 5
INTERVAL_S = 4
RUN_STEPS = 10
"""Steps of a scheduled run, so that disruptions often hit one."""


@dataclass
class Term:
    """One call of ``work``."""

    subject: object
    """What its lock protects."""
    token: int
    owner: str
    begin: float
    end: float
    """The last time at which ``check()`` passed."""
    scheduled_at: float | None = None


class Terms:
    """Runs processes that make one of the calls, and records their work. This record survives them."""

    def __init__(self, world, cluster, call, count):
        """``call(terms, kv)`` makes the call."""
        self.world = world
        self.all = []
        self.fenced = []
        """The revision and the term of each write that the store accepted."""
        self._cluster = cluster
        self._is_calm = False
        self._deleted = {}
        self.processes = [world.process(self._live, call, name=f"runner-{number}") for number in range(count)]

    async def _live(self, call):
        while True:
            async with self._cluster.client() as kv:
                calling = asyncio.create_task(call(self, kv))
                while not calling.done():
                    await asyncio.wait([calling], timeout=self.world.random.expovariate(1 / LIFE_S))
                    if not self._is_calm:
                        break
                assert not calling.done(), f"the call has ended by itself: {calling}"
            await calling

    async def work(self, kv, lock, subject, steps=None, scheduled_at=None):
        """Makes a fenced write, works for some steps or until it is cancelled, and stops slowly."""
        now = self.world.now
        term = Term(subject, lock.fencing_token, here().machine.name, now, now, scheduled_at)
        self.all.append(term)
        is_held = Compare.create_revision(lock.key, "==", term.token)

        async def proceed(steps):
            for _ in itertools.islice(itertools.count(), steps):
                await asyncio.sleep(STEP_S)
                lock.check()
                term.end = self.world.now
            if written := await kv.txn([is_held], [Op.put(f"results/{subject}")]):
                self.fenced.append((written.revision, term))

        try:
            await proceed(0)
            await proceed(steps)
        except asyncio.CancelledError:
            await proceed(STOP_STEPS)
            raise LeaseLost("it was told to stop") from None

    def running(self):
        return [term for term in self.all if term.end > self.world.now - 1.5 * STEP_S]

    def process_of(self, term):
        return next(each for each in self.processes if each.name == term.owner)

    async def disrupt(self, work_s):
        def victims():
            return [self.process_of(term) for term in self.running()] or self.processes

        disruptions = Disruptions(self.world, self._cluster, "job", ttl_s=TTL_S, victims=victims)
        await disruptions.run(work_s)
        self._is_calm, self._deleted = True, disruptions.deleted
        await self.world.heal()
        await self.world.sleep(3 * TTL_S)  # the leases and pauses of victims end

    def of(self, subject):
        return sorted((term for term in self.all if term.subject == subject), key=lambda term: term.token)

    def check(self):
        """The terms of one subject do not overlap, and the store has accepted their writes in the order of tokens."""
        for subject in {term.subject for term in self.all}:
            for before, after in itertools.combinations(self.of(subject), 2):
                assert before.token < after.token, f"one token, two terms: {before}, {after}"
                assert before.end <= after.begin or before.token in self._deleted, (
                    f"overlap: {before}, {after}"
                )
            tokens = [
                term.token for _, term in sorted(self.fenced, key=itemgetter(0)) if term.subject == subject
            ]
            assert tokens == sorted(tokens), f"an old owner of {subject} has written: {tokens}"
        for process in self.processes:
            process.kill()


async def leaders(world, work_s):
    """At most one process leads. After the faults one does, and another one follows when it dies."""

    def call(terms, kv):
        return kv.run_as_leader("job", lambda lock: terms.work(kv, lock, "job"), ttl_s=TTL_S)

    terms = Terms(world, await world.cluster(3), call, 3)
    await terms.disrupt(work_s)
    for _ in terms.processes:
        await until(world, terms.running)
        terms.process_of(terms.running()[-1]).kill()
        await world.sleep(1)
    terms.check()


async def partitions(world, work_s):
    """Each partition has at most one owner. After the faults all have one, evenly, and a death moves only its own."""

    def call(terms, kv):
        async def work(partition, lock):
            await terms.work(kv, lock, partition)

        return kv.run_partitions("job", range(PARTITIONS), work, ttl_s=TTL_S)

    def is_spread(*counts):
        running = terms.running()
        is_complete = sorted(term.subject for term in running) == list(range(PARTITIONS))
        return is_complete and sorted(Counter(term.owner for term in running).values()) == list(counts)

    terms = Terms(world, await world.cluster(3), call, 3)
    await terms.disrupt(work_s)
    await until(world, lambda: is_spread(1, 2, 2))
    victim = world.random.choice(terms.processes)
    staying = [term for term in terms.running() if term.owner != victim.name]
    victim.kill()
    await until(world, lambda: is_spread(2, 3))
    assert all(term in terms.running() for term in staying), (
        f"more partitions moved than necessary: {staying}"
    )
    terms.check()


async def intervals(world, work_s):
    """Runs do not overlap or go back in time. After the faults each interval has one. A dead run is repeated."""

    async def call(terms, kv):
        async def work(scheduled_at, lock):
            await terms.work(kv, lock, "job", RUN_STEPS, scheduled_at)

        here().machine.wall_offset_s = world.random.uniform(-1e6, 1e6)
        await kv.run_every("job", INTERVAL_S, work, repeat=repeat, ttl_s=TTL_S)

    def times():
        return [term.scheduled_at for term in terms.of("job")]

    async def next_run():
        count = len(times())
        await until(world, lambda: len(times()) > count)
        return terms.of("job")[-1]

    repeat = world.random.random() < 0.7
    cluster = await world.cluster(3)
    for server in cluster:
        server.machine.wall_offset_s = world.random.uniform(-0.2, 0.2)
    terms = Terms(world, cluster, call, 3)
    await terms.disrupt(work_s)

    first, second = await next_run(), await next_run()
    assert second.scheduled_at == first.scheduled_at + INTERVAL_S, f"not consecutive: {first}, {second}"
    late_s = next(iter(cluster)).machine.wall(world.loop.now) - second.scheduled_at
    assert abs(late_s) < 1, f"a run began {late_s} s after its time"
    terms.process_of(second).kill()
    third = await next_run()
    assert (third.scheduled_at == second.scheduled_at) == repeat, f"{repeat=}, but {third} follows {second}"
    assert times() == sorted(times() if repeat else set(times()))
    terms.check()
