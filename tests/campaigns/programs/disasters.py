"""The cluster is restored from backups and rescued, while programs hold locks and keep caches by watches."""

import asyncio
import random
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace

from paxos_rsm import AsyncClient, Compacted
from paxos_rsm.cli.admin.snapshot import _from_ours
from paxos_rsm.errors import ClientError, DeadlineExceeded
from paxos_rsm.server.bootstrap.forcing import Survivor
from paxos_rsm.slot_log.datadir.backup_format import STORE, BackupHead, write_backup
from paxos_rsm.slot_log.datadir.identity import lineage, read_identity
from paxos_rsm.slot_log.datadir.restore import restore_directory
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.testing.checks.oracle import Oracle
from paxos_rsm.testing.engine.disk import DATA_DIRECTORY
from paxos_rsm.testing.engine.memory import MemoryFiles
from tests.campaigns.programs.store import draw_tuning, until

PREFIX = "data/"
KEYS = [f"{PREFIX}{name}" for name in "abc"]
RARE_KEY = f"{PREFIX}rare"
"""It is only written just before a disaster, so a restore brings back a value that is older than a cache's."""
DISASTERS = 4
OUTAGE_S = 0.5
"""Seconds that the operator's commands take."""


@dataclass
class Seen:
    """What the programs have seen of all clusters. This record survives their processes."""

    newest: int = 0
    floor: int = 0
    """The newest revision that was seen before the latest disaster."""
    changes: dict = field(default_factory=dict)
    tokens: set = field(default_factory=set)
    is_over: bool = False

    def note(self, what, revision, floor):
        """``floor`` is that from before the request, because an old cluster's answer may arrive late."""
        assert revision > floor, f"{what} has revision {revision}, but an earlier cluster has reached {floor}"
        self.newest = max(self.newest, revision)

    def note_change(self, revision, value):
        assert self.changes.setdefault(revision, value) == value, f"revision {revision} names two changes"


@dataclass
class Cache:
    """A copy of a prefix or of one key. It survives its process, and continues from its revision."""

    watched: dict
    values: dict = field(default_factory=dict)
    revision: int = 0


async def put(kv, seen, key):
    floor, value = seen.floor, f"{random.getrandbits(64):x}".encode()
    revision = (await kv.put(key, value)).revision
    seen.note("a put", revision, floor)
    seen.note_change(revision, value)


async def write(endpoints, seen):
    async with AsyncClient(endpoints, timeout_s=5) as kv:
        while not seen.is_over:
            await put(kv, seen, random.choice(KEYS))
            if random.random() < 0.02:
                with suppress(Compacted):
                    await kv.compact(seen.newest)
            await asyncio.sleep(random.uniform(0, 0.3))


async def contend(endpoints, seen):
    async with AsyncClient(endpoints, timeout_s=5) as kv:
        while not seen.is_over:
            floor = seen.floor
            async with kv.lock("lock", ttl_s=2) as lock:
                token = lock.fencing_token
                assert token not in seen.tokens, f"the fencing token {token} repeats"
                seen.tokens.add(token)
                seen.note("a fencing token", token, floor)
                await asyncio.sleep(random.uniform(0, 0.3))


async def read_all(kv, watched):
    found = await kv.range(**watched)
    return {each.key: each.value for each in found}, found.revision


async def follow(endpoints, seen, cache):
    """Each event must replace the value that the cache has. Returns when the cache equals the final store."""
    async with AsyncClient(endpoints, timeout_s=5) as kv:
        while True:
            if not cache.revision:
                cache.values, cache.revision = await read_all(kv, cache.watched)
            try:
                return await apply_events(kv, seen, cache)
            except Compacted:
                cache.revision = 0


async def apply_events(kv, seen, cache):
    async with kv.watch(**cache.watched, start_revision=cache.revision + 1, prev_kv=True) as watch:
        while True:
            try:
                event = await watch.next(1)
            except DeadlineExceeded:
                if not seen.is_over:
                    continue
                values, revision = await read_all(kv, cache.watched)
                if watch.resume_revision <= revision:
                    continue
                assert cache.values == values, f"a watch of {cache.watched} has missed a change"
                return
            if event.prev_kv is not None:
                assert cache.values.get(event.key) == event.prev_kv.value, (
                    f"a watch of {cache.watched} has missed a change before revision {event.revision}"
                )
            seen.note_change(event.revision, event.value)
            cache.values[event.key], cache.revision = event.value, event.revision


async def read_at_once(endpoint, seen):
    """Waits for a new cluster, as a cache that reloads does. The revision of the backup would mislead it."""
    floor = seen.floor
    async with AsyncClient([endpoint], timeout_s=30) as kv:
        seen.note("a read", (await kv.range(prefix=PREFIX)).revision, floor)


class NoOracle:
    """Checks nothing. The oracle only knows clusters whose log starts at slot 1, unlike that of a rescued one."""

    def __getattr__(self, name):
        return lambda *_: None


class Operator:
    """Backs up, restores and rescues the simulated servers with the code of the commands."""

    def __init__(self, world, cluster):
        self._world, self._cluster = world, cluster
        self.members = list(cluster)
        self.backups = []
        self._clusters = []
        """The IDs of all earlier clusters, newest first, so that running clients follow any restore."""

    def back_up(self):
        """Saves the state of any member. It may be behind, and may not have jumped yet."""
        server = self._world.random.choice(self.members)
        loop = self._cluster.replicas.get(server.name)
        if loop is None or not loop.replica.reads.has_caught_up:
            return
        store, files = loop.replica.machine.interfaces.original, MemoryFiles()
        identity = read_identity(server.machine.disk.files, DATA_DIRECTORY)
        head = BackupHead(0, identity.cluster_id, identity.member_id, 1, store.revision, STORE, len(store))
        with closing(files.create("/backup", 0)) as file:
            write_backup(file, head, store.snapshot())
        self.backups.append(files)

    def stop_all(self):
        """Ends the servers, so that neither their supervisors nor the end of a fault start them again."""
        identity = read_identity(self.members[0].machine.disk.files, DATA_DIRECTORY)
        self._clusters.insert(0, identity.cluster_id)
        for server in self.members:
            server.thaw()
            server.kill()
            server._outcome = self._world.loop.create_future()
            server._outcome.set_result(None)
            server.machine.disk.cancel_faults()

    def start(self, members, oracle):
        self._cluster._rules._oracle = oracle
        self.members = members
        for server in members:
            server._outcome = self._world.loop.create_future()
            server.start()

    def restore(self):
        backup = self._world.random.choice(self.backups)
        for server in self._cluster:
            config = server._arguments[0]
            server.machine.disk.wipe()
            with closing(backup.open("/backup")) as source:
                fill, _ = _from_ours(source, "/backup", None, tasks=None)
                restore_directory(
                    server.machine.disk.files,
                    DATA_DIRECTORY,
                    fill,
                    name=config.name,
                    member_id=config.member_id,
                    cluster_id_of=lambda sha256, config=config: (
                        replace(config, restored_from=sha256).cluster_id
                    ),
                    draw_bits=self._world.random.getrandbits,
                    ancestors=lineage(self._clusters),
                )
        self.start(list(self._cluster), Oracle())

    def rescue(self, server):
        files = server.machine.disk.files
        with Survivor(server._arguments[0], files, self._world.random.getrandbits) as survivor:
            survivor.force(KeyValueMachine(KvCodec()))
        self.start([server], NoOracle())


async def patiently(cluster, call):
    """Repeats a call with new clients until it succeeds."""
    while True:
        with suppress(ClientError):
            async with cluster.client(timeout_s=5) as kv:
                return await call(kv)


async def disasters(world, work_s):
    """No revision and no fencing token repeats, and a watch either delivers every change or raises Compacted."""
    cluster = await world.cluster(3, tuning=draw_tuning(world))
    endpoints, draw = cluster.endpoints, world.random
    operator, seen = Operator(world, cluster), Seen()
    await patiently(cluster, lambda kv: put(kv, seen, RARE_KEY))

    def process(main, *arguments):
        started = world.process(main, *arguments)
        started.on_error = world.fail
        return started

    writers = [process(each, endpoints, seen) for each in (write, contend, contend)]
    caches = [Cache(each) for each in ({"prefix": PREFIX}, {"key": RARE_KEY}) for _ in range(2)]
    followers = [process(follow, endpoints, seen, cache) for cache in caches]

    for _ in range(DISASTERS):
        # 1. A backup, and writes that the disaster may lose. The survivor of a rescue misses the last ones.
        await world.sleep(draw.uniform(0, work_s / DISASTERS))
        operator.back_up()
        while not operator.backups:
            await world.sleep(0.1)
            operator.back_up()
        await patiently(cluster, lambda kv: put(kv, seen, KEYS[0]))
        survivor = draw.choice(operator.members)
        is_rescue = draw.random() < 0.4 and has_formed(cluster, survivor)
        if is_rescue and len(operator.members) > 1:
            survivor.kill()
        with suppress(TimeoutError):
            async with asyncio.timeout(10):
                await patiently(cluster, lambda kv: put(kv, seen, RARE_KEY))
        await world.sleep(draw.uniform(0, work_s / DISASTERS))

        # 2. The disaster. Some followers return only after the new cluster has written something.
        operator.stop_all()
        late = draw.sample(followers, 2)
        for each in late:
            each.kill()
        await world.sleep(OUTAGE_S)
        seen.floor = seen.newest
        world.note("operator", f"rescues {survivor.name}" if is_rescue else "restores a backup")
        if is_rescue:
            operator.rescue(survivor)
        else:
            operator.restore()
        process(read_at_once, endpoints[list(cluster).index(survivor)], seen)
        for each in late:
            world.loop.after(draw.uniform(0, 4), each.start)
        await patiently(cluster, lambda kv: put(kv, seen, KEYS[0]))

    await world.heal()
    tokens = len(seen.tokens)
    await until(world, lambda: len(seen.tokens) > tokens)
    seen.is_over = True
    await asyncio.gather(*writers, *followers)


def has_formed(cluster, server):
    """Whether the server has joined the present cluster, so that there is something to rescue."""
    loop = cluster.replicas.get(server.name)
    return server.is_running and loop is not None and loop.replica.reads.has_caught_up
