"""One process of ``benchmarks/fleet.py``: idle clients, each with separate connections, a view and a lock.

    fleet_clients.py API CLIENTS CA_FILE ENDPOINT...

For each line of input, it prints how many clients still hold their locks, how many views have that line as their
value, and how many TLS handshakes have begun. It runs as a script, so that it can use the package of another checkout.
"""

import asyncio
import gc
import itertools
import logging
import os
import random
import ssl
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any

import uvloop

from paxos_rsm import AsyncClient, Tls
from paxos_rsm.net.builtin.channel import Channel, ChannelOptions
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.services import message_types, path_of
from paxos_rsm.store.locking import kept_alive
from paxos_rsm.v1 import kv_pb2, watch_pb2

USER, PASSWORD = "app", "example"
VIEWED = b"app/config/version"
TTL_S = 10
"""The default of a lock."""
TIMEOUT_S = 120.0
RETRY_S = 0.5
STARTING_MAX = 4
"""Maximum number of clients that start at the same time."""


@asynccontextmanager
async def connected(endpoint: str, options: ChannelOptions) -> AsyncIterator[Channel]:
    channel = Channel(endpoint, options)
    try:
        yield channel
    finally:
        await channel.close()


async def call(channel: Channel, method: str, token: str = "", /, **fields: Any) -> Any:
    """Makes a unary call of etcd's API."""
    request, response = message_types(method)
    path, data = path_of(method, at_etcd=True), request(**fields).SerializeToString()
    metadata = (("token", token),) if token else ()
    return response.FromString(await channel.unary(path, data, metadata=metadata, timeout_s=TIMEOUT_S))


async def log_in(channel: Channel) -> str:
    return str((await call(channel, "Auth/Authenticate", name=USER, password=PASSWORD)).token)


class HandshakeCounter:
    """Counts the connections that use a context. Ours renews its certificates, so ``session_stats`` misses them."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        self.count = 0
        self._wrap_bio = tls.wrap_bio
        tls.wrap_bio = self._counted  # type: ignore[method-assign]

    def _counted(self, *args: Any, **options: Any) -> ssl.SSLObject:
        self.count += 1
        return self._wrap_bio(*args, **options)


class IdleLibraryClient:
    def __init__(self, endpoints: Sequence[str], tls: ssl.SSLContext) -> None:
        self._client = AsyncClient(endpoints, tls=tls, user=USER, password=PASSWORD, timeout_s=TIMEOUT_S)

    async def start(self, name: str) -> None:
        self._view = await self._client.view("app/config/")
        self._lock = self._client.lock(name)
        await self._lock.acquire()
        self._lost = self._lock.lost

    @property
    def has_lock(self) -> bool:
        return not self._lost.is_set()

    @property
    def value(self) -> bytes | None:
        return self._view.get("version")


class IdleEtcdClient:
    """A watch and a key with a lease on etcd's API, because our library cannot use etcd.

    It has one connection, asks for no progress, and logs in again only if a server refuses its token. Like our library,
    it gives its lock up when no renewal was confirmed for a TTL.
    """

    def __init__(self, endpoints: Sequence[str], tls: ssl.SSLContext, token: str) -> None:
        self._endpoints = itertools.cycle(random.sample(endpoints, len(endpoints)))
        self._options = ChannelOptions(tls=tls)
        self._channel = Channel(next(self._endpoints), self._options)
        self._token = token
        self._login = asyncio.Lock()
        self.value: bytes | None = None

    async def start(self, name: str) -> None:
        self._expires_at = time.monotonic() + TTL_S
        self._lease = (await call(self._channel, "Lease/LeaseGrant", self._token, TTL=TTL_S)).ID
        await call(self._channel, "KV/Put", self._token, key=name.encode(), lease=self._lease)
        self._tasks = [asyncio.create_task(self._retry(each)) for each in (self._renew, self._watch)]

    @property
    def has_lock(self) -> bool:
        return time.monotonic() < self._expires_at

    async def _retry(self, work: Callable[[], Awaitable[None]]) -> None:
        while True:
            channel, token = self._channel, self._token
            try:
                await work()
            except RpcError as error:
                if "auth token" in error.details:
                    await self._replace_token(token)
                    continue
                if channel is self._channel:
                    self._channel = Channel(next(self._endpoints), self._options)
                    await channel.close()
            await asyncio.sleep(random.uniform(0, 2 * RETRY_S))

    async def _replace_token(self, refused: str) -> None:
        async with self._login:
            with suppress(RpcError):
                if self._token == refused:
                    self._token = await log_in(self._channel)

    async def _stream(self, method: str) -> Any:
        return await self._channel.stream(path_of(method, at_etcd=True), metadata=(("token", self._token),))

    async def _renew(self) -> None:
        if not self.has_lock:
            return
        stream = await self._stream("Lease/LeaseKeepAlive")
        while True:
            sent_at = time.monotonic()
            await stream.write(kv_pb2.LeaseKeepAliveRequest(ID=self._lease).SerializeToString())
            if (data := await stream.read()) is None or not self.has_lock:
                return
            self._expires_at = sent_at + kv_pb2.LeaseKeepAliveResponse.FromString(data).TTL
            await asyncio.sleep(sent_at + TTL_S / 3 - time.monotonic())

    async def _watch(self) -> None:
        found = await call(self._channel, "KV/Range", self._token, key=VIEWED)
        self.value = found.kvs[0].value
        stream = await self._stream("Watch/Watch")
        request = watch_pb2.WatchCreateRequest(key=VIEWED, start_revision=found.header.revision + 1)
        await stream.write(watch_pb2.WatchRequest(create_request=request).SerializeToString())
        while (data := await stream.read()) and not (
            response := watch_pb2.WatchResponse.FromString(data)
        ).canceled:
            for event in response.events:
                self.value = event.kv.value


async def main(api: str, count: str, ca_file: str, *endpoints: str) -> None:
    logging.disable(logging.WARNING)
    # Clients that share a clock renew at the same moments. These stand for separate machines.
    kept_alive.STEP_SHARE = 1e-6
    tls, starting = Tls(ca_file=ca_file).for_client(), asyncio.Semaphore(STARTING_MAX)
    async with connected(endpoints[0], ChannelOptions(tls=tls)) as channel:
        token = await log_in(channel)  # shortens the start, which is not measured
    handshakes = HandshakeCounter(tls)

    async def started(number: int) -> IdleLibraryClient | IdleEtcdClient:
        client = IdleEtcdClient(endpoints, tls, token) if api == "etcd" else IdleLibraryClient(endpoints, tls)
        await asyncio.sleep(random.uniform(0, TTL_S / 3))
        async with starting:
            await client.start(f"app/locks/{os.getpid()}-{number}")
        return client

    clients = await asyncio.gather(*map(started, range(int(count))))
    gc.freeze()  # a collection would pause all clients at once
    while value := (await asyncio.to_thread(sys.stdin.buffer.readline)).strip():
        locks, views = sum(each.has_lock for each in clients), sum(each.value == value for each in clients)
        print(locks, views, handshakes.count, flush=True)


if __name__ == "__main__":
    uvloop.run(main(*sys.argv[1:]))
