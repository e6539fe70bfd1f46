"""Uses what this release added to the client, as its documentation says. Stays as it is."""

import asyncio
import threading

from paxos_rsm import AsyncClient, Client

EVERY_SECOND = "* * * * * *"


async def main(endpoints: list[str]) -> None:
    async with AsyncClient(endpoints, timeout_s=30) as kv:
        await cron(kv)
        await limited_hold(kv)
        await view_without_waiting(kv)
    await asyncio.to_thread(blocking, endpoints)


async def cron(kv: AsyncClient) -> None:
    runs = asyncio.Queue()

    async def work(scheduled_at, lock) -> None:
        runs.put_nowait((scheduled_at, lock.fencing_token))

    async with asyncio.TaskGroup() as tasks:
        job = tasks.create_task(kv.run_cron("report", EVERY_SECOND, work, tz="UTC", max_delay_s=60))
        (first, token), (second, _) = await runs.get(), await runs.get()
        job.cancel()
    assert token > 0
    assert second > first
    assert first % 1 == second % 1 == 0


async def limited_hold(kv: AsyncClient) -> None:
    async with kv.lock("report/hangs", max_hold_s=0.1) as lock:
        await lock.lost.wait()
        assert not lock.held
        async with kv.lock("report/hangs") as successor:
            assert successor.held


async def view_without_waiting(kv: AsyncClient) -> None:
    await kv.put("limits/rate", "5")
    async with await kv.view("limits/", type=int, wait=False) as limits:
        while not (known := limits.snapshot()):
            await limits.wait(known)
        assert limits.is_loaded
        assert dict(limits) == {"rate": 5}


def blocking(endpoints: list[str]) -> None:
    with Client(endpoints, timeout_s=30) as kv:
        with kv.lock("report/blocks", max_hold_s=0.1) as lock:
            lock.lost.wait()
            assert not lock.held
        has_run = threading.Event()

        def work(_scheduled_at, _lock) -> None:
            has_run.set()
            kv.close()

        kv.run_cron("nightly", EVERY_SECOND, work)
        assert has_run.is_set()
