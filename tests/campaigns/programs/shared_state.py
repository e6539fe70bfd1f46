"""Barriers, groups, updates and views, with killed and paused processes, deleted keys, compactions and an outage."""

import asyncio
import itertools
import random
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field

from paxos_rsm import Compacted, DeadlineExceeded, InvalidArgument, Op, Unavailable, UnknownOutcome
from tests.campaigns.programs.disruptions import AWAY, Disruptions
from tests.campaigns.programs.store import client_from, draw_tuning, until

TTL_S = 4
PARTIES = 3


async def disrupt(world, cluster, prefix, processes, work_s):
    await Disruptions(world, cluster, prefix, ttl_s=TTL_S, victims=lambda: processes).run(work_s)
    await world.heal()
    await until(world, lambda: all(each.is_running or each.is_done for each in processes))
    await asyncio.gather(*(each for each in processes if each.is_done))  # raises their failed assertions


async def until_empty(kv, prefix):
    async with asyncio.timeout(60):
        while await kv.range(prefix=prefix):  # noqa: ASYNC110
            await asyncio.sleep(0.5)


# ---- barriers --------------------------------------------------------------------------------------------


@dataclass
class Rounds:
    stopping: bool = False
    results: list = field(default_factory=list)
    """For each call with a known outcome: the leases of its places, and its index or None."""
    openings: dict = field(default_factory=lambda: defaultdict(dict))
    """The index of each lease, by the revision that wrote it. A compaction may leave out whole revisions."""

    def passes(self):
        return sum(index is not None for _, index in self.results)


async def take_part(cluster, rounds):
    async with cluster.client(timeout_s=TTL_S) as kv:
        leases, make_lease = [], kv.lease
        kv.lease = lambda ttl_s: leases.append(make_lease(ttl_s)) or leases[-1]
        while not rounds.stopping:
            await asyncio.sleep(random.uniform(0, 1))
            leases.clear()
            try:
                index = await kv.barrier("epoch", PARTIES, ttl_s=TTL_S).wait(
                    random.choice([0, 0.05, 0.3, 2, 20])
                )
            except UnknownOutcome:
                continue
            except (DeadlineExceeded, Unavailable):
                index = None
            rounds.results.append(([each.id for each in leases], index))


async def record_openings(kv, rounds):
    while True:
        with suppress(Compacted, *AWAY):
            async with kv.watch(prefix="epoch/") as watch:
                async for event in watch:
                    if b"passed" in event.value:
                        rounds.openings[event.revision][event.kv.lease] = int(event.value.split()[2])


async def barriers(world, work_s):
    """A round has three places with distinct indexes. A party counts once if it passes, and never if it gives up."""
    cluster, rounds = await world.cluster(3, tuning=draw_tuning(world)), Rounds()
    async with client_from(cluster, 0) as kv:
        recorder = asyncio.create_task(record_openings(kv, rounds))
        parties = [world.process(take_part, cluster, rounds) for _ in range(PARTIES + 2)]
        await disrupt(world, cluster, "epoch/", parties, work_s)
        enough = rounds.passes() + 2 * PARTIES
        await until(world, lambda: rounds.passes() >= enough)
        rounds.stopping = True
        await asyncio.gather(*parties)
        await until_empty(kv, "epoch/")
        recorder.cancel()
    counted = {}
    for revision, opening in rounds.openings.items():
        assert sorted(opening.values()) == list(range(PARTIES)), f"revision {revision} opened for {opening}"
        assert counted.keys().isdisjoint(opening), f"revision {revision} counts a place again"
        counted |= opening
    assert counted
    for leases, index in rounds.results:
        passed = [(lease, counted[lease]) for lease in leases if lease in counted]
        assert not passed or passed == [(leases[-1], index)], f"it returned {index}, but counted as {passed}"


# ---- groups ----------------------------------------------------------------------------------------------


@dataclass
class Roll:
    stopping: bool = False
    groups: dict = field(default_factory=dict)
    """The present group object of each process."""


async def be_member(cluster, number, name, roll):
    roll.groups.pop(number, None)
    async with cluster.client(timeout_s=TTL_S) as kv:
        while not roll.stopping:
            with suppress(*AWAY):
                async with kv.group("workers", name, value=f"{name} at {number}", ttl_s=TTL_S) as group:
                    roll.groups[number] = group
                    while not roll.stopping:
                        members = group.members
                        assert all(value.startswith(each.encode()) for each, value in members.items())
                        with suppress(DeadlineExceeded):
                            await group.wait(members, timeout_s=1)


async def groups(world, work_s):
    """After the faults, each name has one place, all members see the store's order, and no member evicts another."""
    cluster, roll = await world.cluster(3, tuning=draw_tuning(world)), Roll()
    names = ["a", "b", "c", "twin", "twin"]
    async with client_from(cluster, 0) as kv:
        members = [world.process(be_member, cluster, *each, roll) for each in enumerate(names)]
        await disrupt(world, cluster, "workers/", members, work_s)
        await world.sleep(6 * TTL_S)  # paused processes continue, and the keys of dead ones expire
        places = await kv.range(prefix="workers/", sort_by="create_revision")
        stored = [each.value.removesuffix(b" (member)").split(b"=") for each in places]
        stored = [(name.decode(), value) for name, value in stored]
        assert sorted(name for name, _ in stored) == sorted(set(names)), f"the store has {stored}"
        seen = [list(group.members.items()) for group in roll.groups.values()]
        assert seen == [stored] * len(names), f"the store has {stored}, but the members see {seen}"
        await world.sleep(TTL_S)
        assert (await kv.range(prefix="workers/", sort_by="create_revision")).kvs == places.kvs
        roll.stopping = True
        await asyncio.gather(*members)
        await until_empty(kv, "workers/")


# ---- updates ---------------------------------------------------------------------------------------------


@dataclass
class Appends:
    stopping: bool = False
    tokens: itertools.count = field(default_factory=itertools.count)
    results: list = field(default_factory=list)
    refused: set = field(default_factory=set)


async def append(cluster, appends):
    async with cluster.client(timeout_s=TTL_S) as kv:
        while not appends.stopping:
            await asyncio.sleep(random.uniform(0, 0.5))
            token = b"%d" % next(appends.tokens)
            try:
                new = await kv.update("lists/tokens", lambda old, token=token: b"%s %s" % (old or b"", token))
            except UnknownOutcome:
                continue
            except AWAY:
                appends.refused.add(token)
                continue
            assert new.split()[-1] == token
            appends.results.append(new.split())


async def attach(kv):
    """Gives the key a lease, so that disruptions delete it."""
    lease = await kv.grant(3_600)
    while True:
        await asyncio.sleep(2)
        with suppress(InvalidArgument, *AWAY):
            await kv.put("lists/tokens", lease=lease, ignore_value=True)


async def updates(world, work_s):
    """Processes append tokens to one value. Until the key is deleted, no token is lost or appended twice."""
    cluster, appends = await world.cluster(3, tuning=draw_tuning(world)), Appends()
    async with client_from(cluster, 0) as kv:
        attaching = asyncio.create_task(attach(kv))
        writers = [world.process(append, cluster, appends) for _ in range(4)]
        await disrupt(world, cluster, "lists/", writers, work_s)
        enough = len(appends.results) + 10
        await until(world, lambda: len(appends.results) >= enough)
        appends.stopping = True
        await asyncio.gather(*writers)
        attaching.cancel()
    longest = {tokens[0]: tokens for tokens in sorted(appends.results, key=len)}
    for tokens in appends.results:
        assert longest[tokens[0]][: len(tokens)] == tokens, f"the update with token {tokens[-1]} is lost"
    stored = [token for tokens in longest.values() for token in tokens]
    assert len(stored) == len(set(stored)), "an update was applied twice"
    assert appends.refused.isdisjoint(stored), "an update that was called not executed was applied"


# ---- views -----------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Step:
    number: int


@dataclass
class Readings:
    stopping: bool = False
    views: dict = field(default_factory=dict)
    ages_s: dict = field(default_factory=dict)
    """By the clock of each view's machine."""
    written: dict = field(default_factory=dict)
    """The revision of each acknowledged step."""
    seen: set = field(default_factory=set)
    """Revisions of snapshots, with their steps."""


async def write_steps(kv, readings):
    """Each transaction writes its number twice, and replaces one key by another."""
    lease = await kv.grant(3_600)
    for number in itertools.count():
        value, name = f'{{"number": {number}}}', f"flags/at/{number:06}"
        puts = [Op.put("flags/first", value), Op.put(name, value), Op.put("flags/last", value)]
        with suppress(*AWAY):
            written = await kv.txn([], [Op.delete("flags/at/", end=name), *puts])
            readings.written[number] = written.revision
            if number % 8 == 0:
                await kv.put("flags/leased", value, lease=lease)
                with suppress(Compacted):
                    await kv.compact(written.revision)
        if readings.stopping:
            return
        await asyncio.sleep(0.4)


async def read_steps(cluster, number, readings):
    readings.views.pop(number, None)
    async with cluster.client(timeout_s=TTL_S) as kv:
        while number not in readings.views:
            with suppress(*AWAY):
                readings.views[number] = await kv.view("flags/", type=Step)
        view, last = readings.views[number], -1
        known = view.snapshot()
        while True:
            steps = [step.number for key, step in known.items() if key in ("first", "last") or "at/" in key]
            assert not steps or steps == [steps[0]] * 3, f"it shows a state that never was: {known}"
            if steps:
                assert steps[0] >= last, f"it went back from step {last} to {known}"
                last = steps[0]
                readings.seen.add((known.revision, last))
            if random.random() < 0.1 and not readings.stopping:
                with suppress(*AWAY):
                    await view.put(key := f"own/{number}/{last}", Step(last))
                    assert view[key] == Step(last)
            with suppress(DeadlineExceeded):
                known = (await view.wait(known, timeout_s=2)).after
            readings.ages_s[number] = view.age_s


async def views(world, work_s):
    """A view shows only states that the store had, in order, and its own writes. After the faults it is current."""
    cluster, readings = await world.cluster(3, tuning=draw_tuning(world)), Readings()
    async with client_from(cluster, 0) as kv:
        writer = asyncio.create_task(write_steps(kv, readings))
        readers = [world.process(read_steps, cluster, number, readings) for number in range(3)]
        await disrupt(world, cluster, "flags/", readers, work_s)
        readings.stopping = True
        await writer
        await world.sleep(4 * TTL_S)
        stored = await kv.view("flags/", type=Step)
        assert list(readings.views.values()) == [stored] * len(readers), f"{readings.views} are not {stored}"
        assert max(readings.ages_s.values()) < 2
    for revision, step in readings.seen:
        assert readings.written.get(step, 0) <= revision < readings.written.get(step + 1, revision + 1)
