"""A client holds a short lock while its own uploads, downloads and watch saturate a narrow link."""

import asyncio
from random import Random

from paxos_rsm.testing.engine.bandwidth import Bandwidth
from paxos_rsm.testing.engine.loop import here

TTL_S = 3
BYTES_PER_S = 125_000, 250_000, 500_000
VALUE_S = 0.2, 1.0, 2.5
"""Seconds for which one value occupies the link."""
TRAFFIC_S = 6
"""Seconds for which each kind of traffic would occupy the link alone."""
TIMEOUT_S = 200


async def put_all(kv, folder, values):
    for number, value in enumerate(values):
        await kv.put(f"{folder}/{number}", value, timeout_s=TIMEOUT_S)


async def fill(cluster, values):
    async with cluster.client() as kv:
        await put_all(kv, "old", values)


async def download(kv, values):
    for number, value in enumerate(values):
        assert (await kv.get(f"old/{number}", timeout_s=TIMEOUT_S)).value == value


async def catch_up(kv, values):
    async with kv.watch(prefix="old/", start_revision=1) as watch:
        for value in values:
            assert (await anext(watch)).value == value


async def narrow_link(world, _work_s):
    """The scenario determines the duration. Random faults are off, because they may rightly end the lock."""
    await world.heal()
    bytes_per_s, value_s = world.random.choice(BYTES_PER_S), world.random.choice(VALUE_S)
    values = [Random(n).randbytes(int(bytes_per_s * value_s)) for n in range(round(TRAFFIC_S / value_s))]
    cluster = await world.cluster(3, tls=world.random.random() < 0.5)
    await world.process(fill, cluster, values)
    up, down = Bandwidth(bytes_per_s), Bandwidth(bytes_per_s)
    for server in cluster:
        world.network.limits[here().machine, server.machine] = up
        world.network.limits[server.machine, here().machine] = down

    async def soon(work, *arguments):
        await world.sleep(world.random.uniform(0, 2))
        await work(*arguments)

    async with cluster.client(timeout_s=TIMEOUT_S) as kv:
        lock = kv.lock("job", ttl_s=TTL_S)
        await lock.acquire()
        await asyncio.gather(
            soon(put_all, kv, "new", values), soon(download, kv, values), soon(catch_up, kv, values)
        )
        assert lock.held, f"the lock was lost at {bytes_per_s} B/s, with values of {len(values[0])} bytes"
        assert [each.version for each in await kv.range(prefix="new/", keys_only=True)] == [1] * len(values)
