"""Two of our clusters, the second of which copies the first. tests/etcd/test_mirror.py has a real etcd on one side."""

import asyncio

import pytest

from paxos_rsm import Op
from paxos_rsm.cli.mirror.mirror_cluster import MirroredCluster
from paxos_rsm.cli.mirror.mirroring import copy_changes
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.testing import InProcessCluster

EACH = range(0, 300, 100)


@pytest.fixture
async def clusters():
    async with (
        InProcessCluster(1) as source,
        InProcessCluster(1) as copy,
        source.client() as client,
        copy.client() as copied,
    ):
        yield client, copied, [GlobalOptions(endpoints=tuple(each.endpoints)) for each in (source, copy)]


async def copy_all(settings, **options):
    """Copies what the source has, as if Ctrl-C were pressed at once."""
    stopping = asyncio.Event()
    stopping.set()
    await copy_changes(*settings, stopping, **options)


async def put_many(client, name):
    for start in EACH:
        await client.txn([], [Op.put(name.format(number), "1") for number in range(start, start + 100)])


async def require_equal_histories(source, copied):
    for revision in range(2, (await source.range("k")).revision + 1):
        theirs, ours = [(await each.range(prefix="", revision=revision)).kvs for each in (source, copied)]
        assert ours == theirs


async def transact(settings, *operations):
    """Executes a transaction at the source, in any form that etcd's API allows."""
    source = MirroredCluster(settings[0])
    try:
        await source.call("KV/Txn", success=operations)
    finally:
        await source.close()


def put(key, value="1", **more):
    return {"request_put": {"key": key.encode(), "value": value.encode(), **more}}


def delete(key, range_end=""):
    return {"request_delete_range": {"key": key.encode(), "range_end": range_end.encode()}}


def inner(*operations):
    return {"request_txn": {"success": operations}}


def intercept(monkeypatch, wanted, handle):
    """Awaits ``handle(cluster, fields)`` before each call of a method."""
    call = MirroredCluster.call

    async def intercepted(cluster, method, **fields):
        if method == wanted:
            await handle(cluster, fields)
        return await call(cluster, method, **fields)

    monkeypatch.setattr(MirroredCluster, "call", intercepted)
