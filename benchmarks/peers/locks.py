"""Measures ``with lock: pass`` as Python programs run it: with our two clients, with aetcd and with kazoo.

Each client runs in a separate process and knows only one server, the leader or a follower.
"""

import asyncio
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Executor, ProcessPoolExecutor
from contextlib import AbstractAsyncContextManager, AbstractContextManager, ExitStack
from dataclasses import dataclass
from functools import partial
from multiprocessing import get_context
from pathlib import Path

from benchmarks.peers.checkouts import import_from
from benchmarks.peers.stores import ROOT, TIMEOUT_S, Store, all_stores, take_turns
from benchmarks.peers.table import ETCD, ZOOKEEPER, Row
from benchmarks.peers.zookeeper import zookeeper
from paxos_rsm import AsyncClient, Client
from paxos_rsm.testing.chaos.gaps import percentile

PROCESSES = 6
LEAD_S = 0.3
"""Seconds in which the clients connect and cycle before a measurement begins."""
WARM_UP_LOADS = 10
"""Duration of the JVM's warm-up at each of two servers, as a multiple of the duration of a load."""
AETCD_TTL_S = 3600
"""aetcd never revokes the lease of a lock. If these leases expired during the run, they would slow down all systems."""


@dataclass(frozen=True)
class Job:
    endpoint: str
    name: str
    until_s: float
    """On the monotonic clock, which all processes share."""


Cycles = list[tuple[float, float, float]]
"""When each cycle of acquiring and releasing began and ended, and the CPU time of its process at the end."""


def cycle(job: Job, lock: Callable[[], AbstractContextManager[object]]) -> Cycles:
    cycles = []
    while (began := time.monotonic()) < job.until_s:
        with lock():
            pass
        cycles.append((began, time.monotonic(), time.process_time()))
    return cycles


async def cycle_async(job: Job, lock: Callable[[], AbstractAsyncContextManager[object]]) -> Cycles:
    cycles = []
    while (began := time.monotonic()) < job.until_s:
        async with lock():
            pass
        cycles.append((began, time.monotonic(), time.process_time()))
    return cycles


def with_client(job: Job) -> Cycles:
    with Client(job.endpoint) as client:
        return cycle(job, partial(client.lock, job.name))


def with_async_client(job: Job) -> Cycles:
    async def run() -> Cycles:
        async with AsyncClient(job.endpoint) as client:
            return await cycle_async(job, partial(client.lock, job.name))

    return asyncio.run(run())


def with_aetcd(job: Job) -> Cycles:
    import aetcd

    async def run() -> Cycles:
        host, _, port = job.endpoint.rpartition(":")
        async with aetcd.Client(host, int(port)) as client:
            return await cycle_async(job, partial(client.lock, job.name.encode(), AETCD_TTL_S))

    return asyncio.run(run())


def with_kazoo(job: Job) -> Cycles:
    from kazoo.client import KazooClient

    client = KazooClient(job.endpoint)
    client.start(TIMEOUT_S)
    try:
        lock = client.Lock(f"/{job.name}")  # a new object would check its parent node in each cycle
        return cycle(job, lambda: lock)
    finally:
        client.stop()
        client.close()


def load(
    pool: Executor, client: Callable[[Job], Cycles], endpoint: str, names: Sequence[str], seconds: float
) -> Cycles:
    """Runs a process for each lock name. Returns the cycles that ended within the measured ``seconds``."""
    until_s = time.monotonic() + LEAD_S + seconds
    results = pool.map(client, [Job(endpoint, name, until_s) for name in names])
    return [each for cycles in results for each in cycles if 0 <= until_s - each[1] <= seconds]


def sample(
    pool: Executor, client: Callable[[Job], Cycles], find_server: Callable[[], str], seconds: float
) -> dict[str, float]:
    endpoint, name = find_server(), uuid.uuid4().hex
    alone, together = (load(pool, client, endpoint, names, seconds) for names in ([name], [name] * PROCESSES))
    free, contended = (
        sorted((ended - began) * 1000 for began, ended, _ in each) for each in (alone, together)
    )
    if len(free) < 2 or not contended:
        raise RuntimeError(f"{client.__name__} completed too few cycles within {seconds:g} s")
    return {
        "free lock, p50, ms": percentile(free, 50),
        "free lock, p99, ms": percentile(free, 99),
        "free lock, client's CPU time, ms": (alone[-1][2] - alone[0][2]) * 1000 / (len(alone) - 1),
        "contended lock, cycles/s": len(contended) / seconds,
        "contended lock, p99, ms": percentile(contended, 99),
    }


def pool_of(checkout: Path) -> Executor:
    return ProcessPoolExecutor(PROCESSES, get_context("spawn"), import_from, (checkout,))


def lock_rows(rounds: int, seconds: float, beside: Sequence[Path]) -> Iterator[Row]:
    with all_stores(beside) as (ours, *others, etcd), zookeeper() as ensemble, ExitStack() as stack:
        pool = stack.enter_context(pool_of(ROOT))
        clients: dict[str, tuple[Executor, Callable[[Job], Cycles], Store]] = {
            ZOOKEEPER: (pool, with_kazoo, ensemble),
            ETCD: (pool, with_aetcd, etcd),
            "Client": (pool, with_client, ours),
            "AsyncClient": (pool, with_async_client, ours),
        }
        for checkout, store in zip(beside, others, strict=True):
            clients[store.name] = stack.enter_context(pool_of(checkout)), with_client, store
        # The JVM compiles only code that has run thousands of times. Separate locks get there sooner.
        for endpoint in (ensemble.leader(), ensemble.follower()):
            load(pool, with_kazoo, endpoint, [f"warm-{n}" for n in range(PROCESSES)], WARM_UP_LOADS * seconds)
        for workers, client, store in clients.values():
            load(workers, client, store.follower(), ["warm"] * PROCESSES, seconds)

        for where, find in (("leader", Store.leader), ("follower", Store.follower)):
            measures = {
                name: partial(sample, workers, client, partial(find, store), seconds)
                for name, (workers, client, store) in clients.items()
            }
            for figure, samples in take_turns(rounds, measures).items():
                for name, versions in (("Client", others), ("AsyncClient", [])):
                    systems = {each.name: samples[each.name] for each in (etcd, ensemble, *versions)}
                    systems[ours.name] = samples[name]
                    yield Row(f"`{name}` at the {where}: {figure}", systems, figure.endswith("/s"))
