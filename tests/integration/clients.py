"""Workers for :class:`~tests.integration.load.Load`. Each has its own client and retries until it succeeds.

Their operations reveal lost and repeated commands:

- ``writer`` writes each key once. Afterwards each key must have its value, at version 1.
- ``cas_counter`` counts by compare-and-swap. If a swap were executed twice, its client would get a failure, and the
  count would be higher than the number of successes.

A worker with one endpoint waits while that server is down. With several endpoints it changes to another server.
"""

import asyncio
import itertools

from paxos_rsm import AsyncClient, Client

COUNTER = b"counter"

DEADLINE_S = 60.0
"""Longer than any outage in the tests, so that no command is given up."""
TIMEOUT = "--command-timeout", f"{DEADLINE_S:g}s"
"""The same deadline for the command line."""


IN_FLIGHT = 2
"""Concurrent writes of each writer."""


def client_at(*endpoints):
    """Returns a blocking client with a long time-out, for busy machines."""
    return Client(endpoints, timeout_s=DEADLINE_S)


def key_of(worker, number):
    """Returns the ``number``-th key of a writer."""
    return b"%s/%06d" % (worker.encode(), number)


def value_of(worker, number):
    """Returns the value of this key. Each key has a different one."""
    return b"%s wrote %d" % (worker.encode(), number)


def writer(name, endpoints, tls=None):
    """Writes ``NAME/000000``, ``NAME/000001``, ..., each once. Records the numbers."""

    async def work(load):
        numbers = itertools.count()

        async def one(client):
            while not load.stopping:
                number = next(numbers)
                await client.put(key_of(name, number), value_of(name, number))
                await load.note(name, number)

        async with AsyncClient(endpoints, timeout_s=DEADLINE_S, tls=tls) as client:
            await asyncio.gather(*(one(client) for _ in range(IN_FLIGHT)))

    return work


def cas_counter(name, endpoints):
    """Increments ``counter`` by compare-and-swap. Records the value after each success."""

    async def work(load):
        async with AsyncClient(endpoints, timeout_s=DEADLINE_S) as client:
            while not load.stopping:
                held = (await client.get(COUNTER)).value
                following = int(held or b"0") + 1
                if await client.compare_and_swap(COUNTER, held, b"%d" % following):
                    await load.note(name, following)

    return work


def at_each_server(cluster):
    """Returns endpoints by name, for a client of each server and one that may use all."""
    return {**{server.name: [server.endpoint] for server in cluster}, "any": cluster.endpoints}


async def check_written(endpoint, written, tls=None):
    """Checks at one server that every recorded write exists and was executed once."""
    async with AsyncClient([endpoint], timeout_s=DEADLINE_S, tls=tls) as client:
        for worker, numbers in written.items():
            assert numbers, f"{worker} was never acknowledged a write: nothing was tested"
            found = {kv.key: kv for kv in await client.range(prefix=f"{worker}/")}
            for number in numbers:
                kv = found.get(key_of(worker, number))
                assert kv is not None, (
                    f"write {number} of {worker} was acknowledged and is lost at {endpoint}"
                )
                assert kv.value == value_of(worker, number)
                assert kv.version == 1, f"write {number} of {worker} was executed {kv.version} times"


def check_count(total, acknowledged):
    """Checks that every acknowledged increment counts once: all totals are different, and there are no others."""
    assert sorted(acknowledged) == list(range(1, total + 1))
