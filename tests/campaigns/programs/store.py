"""Reads, writes and transactions, checked like those of `paxos-rsm chaos`, also while members change."""

import asyncio
import tempfile
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.config import Tuning
from paxos_rsm.errors import InvalidArgument, RefusedByCluster, Unavailable
from paxos_rsm.testing.chaos.attribution import attribute
from paxos_rsm.testing.chaos.observer import Observer
from paxos_rsm.testing.chaos.recorder import RunRecorder
from paxos_rsm.testing.chaos.verdict import Evidence, judge, read_everything
from paxos_rsm.testing.chaos.workload import ChaosLoad, Rates
from tests.integration.waiting import until_voter

PROCESSES = 2
"""Each runs several clients. With more processes, fewer faults would hit the servers."""
RATES = Rates(keys=15.0, transactions=4.0, counter=2.0, once=4.0, probes=3.0)
"""Operations per second of one process."""
CHANGE_PAUSE_S = 2.0
CLIENT_TIMEOUT_S = 300.0
SESSION_TIMEOUT_S = 3_600.0
"""Longer than any outage in these worlds, so that no session expires."""


@asynccontextmanager
async def client_from(cluster, number):
    """Returns a client that knows every server. The first one depends on ``number``."""
    first = cluster.endpoints[number % len(cluster)]
    client = AsyncClient([first], timeout_s=CLIENT_TIMEOUT_S, session_timeout_s=SESSION_TIMEOUT_S)
    async with client:
        found = await client.refresh_endpoints()  # after a failure, the client keeps its endpoints
        assert set(found) == set(cluster.endpoints)
        yield client


async def until(world, condition):
    """Waits, at most a minute, until a condition holds."""
    async with asyncio.timeout(60):
        while not condition():
            await world.sleep(0.1)


@asynccontextmanager
async def judged_load(world, cluster, client_type=AsyncClient):
    """Uses the store from several processes during the block. Then it heals the world and checks all results."""

    def endpoints():
        return dict(zip([server.name for server in cluster], cluster.endpoints, strict=True))

    with (
        tempfile.TemporaryDirectory() as directory,
        RunRecorder(Path(directory), lambda: world.now) as recorder,
    ):
        seed = world.random.getrandbits(32)
        load = ChaosLoad(endpoints(), recorder, seed=seed, rates=RATES, client_type=client_type)
        clients = [world.process(load.run, f"clients-{number}") for number in range(PROCESSES)]
        yield
        await world.heal()
        await cluster.wait_for_leader()
        load.stop()
        await asyncio.gather(*clients)
        observer = Observer(endpoints(), recorder)
        states = await observer.agreed_states()
        await observer.close()
        final = await read_everything(endpoints(), recorder)
        await attribute(cluster.endpoints, load.revisions, final.revision, recorder)
        recorder.flush()
        evidence = Evidence(
            recorder.history_path, states, final, load.once_acknowledged, client_failure=load.failure
        )
        failed = [each for each in judge(evidence) if each.outcome != "ok"]
    assert not failed, "\n".join(f"{each.name}: {each.summary} {each.details}" for each in failed)
    assert load.once_acknowledged, "nothing was written: nothing was tested"


def draw_tuning(world):
    """Draws settings of a cluster: the life of sessions, the way of reading, and the size of files."""
    draw = world.random.choice
    return Tuning(
        session_timeout_ms=draw((1_000, 60_000)),
        read_lease_ms=draw((0, 200)),
        quorum_reads=draw((0, 1)),
        snapshot_log_bytes=draw((64 * 1024, 64 << 20)),
        log_segment_bytes=draw((64 * 1024, 1 << 20)),
    )


async def store(world, work_s):
    """Clients use the whole store."""
    cluster = await world.cluster(world.random.choice((3, 3, 3, 5)), tuning=draw_tuning(world))
    async with judged_load(world, cluster):
        await world.sleep(work_s)


async def members(world, work_s):
    """Servers join and are removed while clients use the store."""
    cluster = await world.cluster(3, tuning=draw_tuning(world))
    removed = []
    async with client_from(cluster, 0) as kv, judged_load(world, cluster):
        while world.now < work_s:
            await world.sleep(CHANGE_PAUSE_S)
            added = await cluster.add(kv)
            await until_voter(kv, added.name)
            # There may be no leader, or the learner may not have caught up.
            with suppress(Unavailable, InvalidArgument):
                await kv.move_leader(added.name, timeout_s=1.0)
            # The clients know the first server only by its address, so that server stays.
            gone = world.random.choice([server.name for server in cluster if server.name != "n1"])
            removed.append(await cluster.remove(kv, gone))
    for server in removed:
        if server.is_done:  # otherwise too many members that could inform it are gone
            with pytest.raises(RefusedByCluster, match="removed from the cluster"):
                await server
