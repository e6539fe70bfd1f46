"""Uses what this release added to the client, as its documentation says. Stays as it is."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from paxos_rsm import (
    AsyncClient,
    Client,
    InvalidArgument,
    LeaseNotFound,
    PermissionDenied,
    RequestTooLarge,
    Unauthenticated,
)

NOT_FOUND = 5
"""A status code of gRPC."""


async def main(endpoints: list[str]) -> None:
    async with AsyncClient(endpoints, timeout_s=30) as kv:
        await errors(kv)
        await limited_run(kv)
    await on_grpcio(endpoints)
    await asyncio.to_thread(named_holds, endpoints)


async def errors(kv: AsyncClient) -> None:
    for each in (LeaseNotFound, PermissionDenied, RequestTooLarge, Unauthenticated):
        assert issubclass(each, InvalidArgument)
    with pytest.raises(LeaseNotFound) as refused:
        await kv.put("seat", "anna", lease=4711)
    assert refused.value.code == NOT_FOUND
    with pytest.raises(RequestTooLarge):
        await kv.put("film", bytes(64 << 20))


async def limited_run(kv: AsyncClient) -> None:
    runs = asyncio.Queue()

    async def hang(scheduled_at, _lock) -> None:
        runs.put_nowait(scheduled_at)
        await asyncio.Event().wait()

    async with asyncio.TaskGroup() as tasks:
        job = tasks.create_task(kv.run_every("report", 1, hang, max_hold_s=1, repeat=False))
        first, second = await runs.get(), await runs.get()
        job.cancel()
    assert second > first


async def on_grpcio(endpoints: list[str]) -> None:
    targets = []

    def factory(target, options):
        targets.append(target)
        return grpc.aio.insecure_channel(target, options=options)

    async with AsyncClient(endpoints, timeout_s=30, channel_factory=factory) as kv:
        await kv.put("colour", "blue")
        assert (await kv.get("colour")).value == b"blue"
    assert targets


def named_holds(endpoints: list[str]) -> None:
    with Client(endpoints, timeout_s=30) as kv, ThreadPoolExecutor(1) as helper:
        lock = kv.lock("job")
        with lock as mine:
            first = mine.fencing_token
            assert helper.submit(lambda: mine.fencing_token).result() == first
        second = helper.submit(lock.acquire).result()
        assert not mine.held
        lock.release(token=second)
        with kv.lock("job") as successor:
            assert successor.fencing_token > second > first
