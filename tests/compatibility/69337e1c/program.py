"""Uses what this release added to the client, as its documentation says. Stays as it is."""

import asyncio

import grpc
import pytest

from paxos_rsm import AsyncClient, Client, DeadlineExceeded, LeaseLost, Unavailable
from paxos_rsm.grpcio import kv_pb2, kv_pb2_grpc


async def main(endpoints: list[str]) -> None:
    async with AsyncClient(endpoints, timeout_s=30) as kv:
        await standard_errors(kv)
        await locks(kv)
        await cancelled_blocks(kv)
        await overview(kv)
    await asyncio.to_thread(blocking, endpoints)
    await asyncio.to_thread(stubs, endpoints[0])


async def standard_errors(kv: AsyncClient) -> None:
    with pytest.raises(ValueError, match="key"):
        await kv.put("", "no key")
    assert issubclass(Unavailable, ConnectionError)
    assert issubclass(DeadlineExceeded, TimeoutError)


async def locks(kv: AsyncClient) -> None:
    async with kv.lock("jobs/1"):
        jobs = kv.lock("jobs")
        await jobs.acquire(timeout_s=0)
        assert jobs.held
        await jobs.release()

    async def lose_the_lease() -> None:
        async with kv.lock("nightly", ttl_s=60, raise_if_lost=True) as lock:
            assert lock.lease is not None
            await kv.revoke(lock.lease.id)
            assert await lock.lease.remaining() == 0

    with pytest.raises(LeaseLost):
        await lose_the_lease()


async def cancelled_blocks(kv: AsyncClient) -> None:
    async def hold() -> None:
        async with asyncio.timeout(None) as limit, kv.lock("report", ttl_s=3_600):
            limit.reschedule(0)
            await asyncio.Event().wait()

    with pytest.raises(TimeoutError):
        await hold()
    async with asyncio.timeout(30), kv.lock("report") as lock:
        assert lock.held


async def overview(kv: AsyncClient) -> None:
    await kv.put("last", "1")
    revision = (await kv.put("last", "2")).revision
    (server,) = (await kv.overview()).servers
    assert server.revision >= revision
    assert server.old_bytes > 0


def blocking(endpoints: list[str]) -> None:
    with Client(endpoints, timeout_s=30) as kv:
        kv.lock("left", ttl_s=3_600).acquire()
    with Client(endpoints, timeout_s=30) as kv:
        assert kv.lock("left").try_acquire(), "`close` has freed it"


def stubs(endpoint: str) -> None:
    with grpc.insecure_channel(endpoint) as channel:
        kv = kv_pb2_grpc.KVStub(channel)
        kv.Put(kv_pb2.PutRequest(key=b"greeting", value=b"hello"))
        assert kv.Range(kv_pb2.RangeRequest(key=b"greeting")).kvs[0].value == b"hello"
