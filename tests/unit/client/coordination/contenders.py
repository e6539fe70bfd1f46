"""Clients that compete for a lock, and their places in its queue."""

import asyncio
from contextlib import asynccontextmanager

from tests.stage import settle
from tests.unit.store.locking.contenders import begin


async def queued(locks):
    """Starts ``acquire`` on each lock in order, without waiting for admission. Returns the locks."""
    for lock in locks:
        (await begin(lock.acquire())).add_done_callback(lambda task: task.cancelled() or task.exception())
    return locks


async def holders(locks):
    """Returns the indexes of the locks that are held."""
    await settle()
    return [number for number, lock in enumerate(locks) if lock.held]


@asynccontextmanager
async def ann(stage):
    """Yields a client that may only use keys below ``l/``, and a function that runs a command as root."""
    for line in (
        "UserAdd name: 'root' password: 'p'",
        "UserGrantRole user: 'root' role: 'root'",
        "UserAdd name: 'ann' password: 'p'",
        "RoleAdd name: 'r'",
        "RoleGrantPermission name: 'r' perm { permType: READWRITE key: 'l/' range_end: 'l0' }",
        "UserGrantRole user: 'ann' role: 'r'",
        "AuthEnable",
    ):
        await stage.call(f"Auth/{line}")
    token = (await stage.call("Auth/Authenticate name: 'root' password: 'p'")).token
    async with stage.client(user="ann", password="p") as kv:
        yield kv, lambda line: stage.call(f"Auth/{line}", token=token)


async def until_queued(kv, name, count):
    """Waits until the queue of the lock ``name`` has ``count`` keys, including that of the holder."""
    async with asyncio.timeout(20), kv.watch(prefix=name + "/") as watch:
        while len(await kv.range(prefix=name + "/")) != count:
            await watch.next()
