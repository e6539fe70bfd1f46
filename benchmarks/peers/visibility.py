"""Measures when a put at the leader is visible to watchers, and to serializable reads at a follower.

The client puts, waits, and puts again. It is the same for both stores: one process on ``paxos_rsm.wire``. It has one
connection to the leader, as a program that writes and watches, and one to a follower.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from time import perf_counter, process_time
from typing import TypeAlias

from benchmarks.peers.stores import TIMEOUT_S, Store, both_stores, take_turns
from benchmarks.peers.table import Samples, Settings, percentiles
from benchmarks.peers.unary import KEY, PUT
from paxos_rsm._proto import kv_pb2, watch_pb2
from paxos_rsm.wire.channel import Channel, ChannelOptions

__all__ = ["events", "stale_reads"]

PAUSE_S = 0.01
WATCH = watch_pb2.WatchRequest(create_request=watch_pb2.WatchCreateRequest(key=KEY)).SerializeToString()
SERIALIZABLE_RANGE = kv_pb2.RangeRequest(key=KEY, serializable=True).SerializeToString()

Arrivals: TypeAlias = "asyncio.Queue[tuple[float, bytes]]"


@asynccontextmanager
async def connected(store: Store, *endpoints: str) -> AsyncIterator[list[Channel]]:
    """Opens a connection for each endpoint."""
    tls = None if store.ca_file is None else ssl.create_default_context(cafile=store.ca_file)
    async with AsyncExitStack() as stack:
        channels = [Channel(endpoint, ChannelOptions(tls=tls)) for endpoint in endpoints]
        for channel in channels:
            stack.push_async_callback(channel.close)
            await channel.connect()
        yield channels


async def put(channel: Channel) -> int:
    """Returns the revision of the put."""
    answer = await channel.unary("/etcdserverpb.KV/Put", PUT)
    return kv_pb2.PutResponse.FromString(answer).header.revision


async def watch(channel: Channel) -> Arrivals:
    """Returns the responses that a new watch of the key will receive, each with its time."""
    arrivals: Arrivals = asyncio.Queue()
    call = await channel.stream(
        "/etcdserverpb.Watch/Watch", on_message=lambda message: arrivals.put_nowait((perf_counter(), message))
    )
    await call.write(WATCH)
    await arrivals.get()  # the watch is created
    return arrivals


async def event_latencies(store: Store, seconds: float) -> dict[str, float]:
    """Returns percentiles in milliseconds, from the start of a put to its event, and the client's own costs."""
    leader, follower = store.leader_and_follower()
    took_ms: dict[str, list[float]] = {"leader": [], "follower": []}
    async with (
        asyncio.timeout(seconds + TIMEOUT_S),
        connected(store, leader, follower) as channels,
    ):
        watches = dict(zip(took_ms, [await watch(channel) for channel in channels], strict=True))
        writer = channels[0]
        await put(writer)
        for arrivals in watches.values():
            await arrivals.get()
        end_s, before_s = perf_counter() + seconds, process_time()
        while perf_counter() < end_s:
            await asyncio.sleep(PAUSE_S)
            began_s = perf_counter()
            revision = await put(writer)
            for name, arrivals in watches.items():
                arrived_s, message = await arrivals.get()
                seen = [event.kv.mod_revision for event in watch_pb2.WatchResponse.FromString(message).events]
                if seen != [revision]:
                    raise RuntimeError(f"{store.name} sent events of the revisions {seen}, not of {revision}")
                took_ms[name].append((arrived_s - began_s) * 1000)
        cpu_us = (process_time() - before_s) / len(took_ms["leader"]) * 1e6
    return (
        percentiles("leader", took_ms["leader"])
        | percentiles("follower", took_ms["follower"])
        | {"cpu": cpu_us}
    )


async def stale_share(store: Store, seconds: float) -> dict[str, float]:
    """Returns how many percent of the serializable reads at a follower do not see the put acknowledged before them."""
    reads = stale = 0
    async with (
        asyncio.timeout(seconds + TIMEOUT_S),
        connected(store, *store.leader_and_follower()) as (writer, reader),
    ):
        await put(writer)
        end_s = perf_counter() + seconds
        while perf_counter() < end_s:
            await asyncio.sleep(PAUSE_S)
            revision = await put(writer)
            answer = await reader.unary("/etcdserverpb.KV/Range", SERIALIZABLE_RANGE)
            found = kv_pb2.RangeResponse.FromString(answer).kvs
            reads += 1
            stale += not found or found[0].mod_revision < revision
    return {"stale": 100 * stale / reads}


Client: TypeAlias = Callable[[Store, float], Coroutine[None, None, Mapping[str, float]]]


def with_client(client: Client, tls: bool, settings: Settings) -> dict[str, Samples]:
    with both_stores(tls=tls) as stores:
        return take_turns(settings.rounds, stores, lambda store: asyncio.run(client(store, settings.seconds)))


events = partial(with_client, event_latencies)
stale_reads = partial(with_client, stale_share, False)
