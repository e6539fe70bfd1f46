"""Callers of the Lock and Election services of a staged server."""

import asyncio

from paxos_rsm.machines.base import Timeout
from paxos_rsm.store.machine.types import LeaseGrant, Range
from tests.stage import settle


async def begin(work):
    """Starts a task, and returns it when it is done or waits."""
    task = asyncio.create_task(work)
    await settle()
    return task


def granted(stage, lease):
    """Grants a lease unless it exists. It outlives the test."""
    stage.execute(LeaseGrant(3600, lease))
    return lease


async def expire(stage, lease):
    """Makes a lease expire now."""
    stage.run_out(Timeout(lease, stage.machine.lease(lease).armed))
    await settle()


def stored(stage):
    """Returns all key-value pairs of the store."""
    return stage.machine.execute_query(Range(b"\0", b"\0")).kvs


def keys(stage):
    """Returns all keys of the store."""
    return [kv.key for kv in stored(stage)]


def lock(stage, lease, name="l", **options):
    """Calls the Lock service with this lease ID, and grants the lease if necessary."""
    return stage.call(f"Lock/Lock name: '{name}' lease: {granted(stage, lease)}", **options)


def unlock(stage, lease, name="l"):
    return stage.call(f"Lock/Unlock key: '{name}/{lease:x}'")


async def queue(stage, *leases):
    """Returns the calls with which the leases hold the lock ``l`` or wait for it, in this order."""
    return [await begin(lock(stage, lease)) for lease in leases]


async def campaign(stage, lease, value, name="e"):
    """Campaigns with this lease ID. Returns the leader key once it is elected."""
    line = f"Election/Campaign name: '{name}' lease: {granted(stage, lease)} value: '{value}'"
    return (await stage.call(line)).leader


def proclaim(stage, leader, value):
    return stage.call(f"Election/Proclaim leader {{ {leader} }} value: '{value}'")


def resign(stage, leader):
    return stage.call(f"Election/Resign leader {{ {leader} }}")


async def observe(stage):
    """Returns a stream that observes the election ``e``."""
    stream = await stage.stream("Election/Observe name: 'e'")
    await settle()
    return stream


async def heard(stream):
    """Returns the key and the value of the next leader that an observer receives."""
    kv = (await stream.receive()).kv
    return kv.key, kv.value


def watched(stage):
    """Returns the key of each watch of the server."""
    return sorted(watch.key for watch in stage.etcd._hub._head.index)
