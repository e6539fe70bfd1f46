"""Uses what this release added to the client, as its documentation says. Stays as it is."""

import asyncio
from dataclasses import dataclass

import pytest

from paxos_rsm import AsyncClient, Busy, Client, SessionExpired, UnknownOutcome


@dataclass(frozen=True)
class Flag:
    enabled: bool = False


async def main(endpoints: list[str]) -> None:
    assert issubclass(SessionExpired, UnknownOutcome)
    async with AsyncClient(endpoints, timeout_s=30) as kv:
        await updates(kv)
        await locks(kv)
        await runners(kv)
        await views(kv)
    await asyncio.to_thread(blocking, endpoints)


async def updates(kv: AsyncClient) -> None:
    assert await kv.compare_and_swap("owner", None, "me")
    assert not await kv.compare_and_swap("owner", None, "you")
    await kv.update("owner", lambda value: value + b" too")
    assert await kv.compare_and_swap("owner", "me too", "you")


async def locks(kv: AsyncClient) -> None:
    async def enter(lock) -> int:
        async with lock:
            lock.check()
            return lock.fencing_token

    async with kv.lock("migrate", owner="anna"):
        with pytest.raises(Busy) as busy:
            await asyncio.create_task(enter(kv.lock("migrate", timeout_s=0)))
    assert busy.value.owner == "anna"

    async with kv.semaphore("seats", 2) as first:
        assert await asyncio.create_task(enter(kv.semaphore("seats", 2))) > first.fencing_token

    async with kv.read_write_lock("table").read():
        await asyncio.create_task(enter(kv.read_write_lock("table").read()))
        with pytest.raises(Busy):
            await asyncio.create_task(enter(kv.read_write_lock("table").write(timeout_s=0)))

    assert sorted(await asyncio.gather(*(kv.barrier("start", 2).wait() for _ in range(2)))) == [0, 1]


async def runners(kv: AsyncClient) -> None:
    started = asyncio.Queue()

    async def work(what, lock) -> None:
        lock.check()
        started.put_nowait(what)
        await lock.lost.wait()

    async def lead(lock) -> None:
        started.put_nowait(lock.held)

    await kv.run_as_leader("importer", lead)
    assert started.get_nowait()

    async with asyncio.TaskGroup() as tasks:
        partitions = tasks.create_task(kv.run_partitions("shards", ["a", "b"], work))
        assert {await started.get(), await started.get()} == {"a", "b"}
        daily = tasks.create_task(kv.run_every("report", 86_400, work))
        assert await started.get() % 86_400 == 0
        partitions.cancel()
        daily.cancel()


async def views(kv: AsyncClient) -> None:
    async with await kv.view("flags/", type=Flag) as flags:
        known = flags.snapshot()
        await flags.put("beta", Flag(enabled=True))
        assert flags["beta"].enabled
        assert list((await flags.wait(known)).keys) == ["beta"]

    async with kv.group("services", "first", value="v1"), kv.group("services") as observed:
        assert list(observed.members) == ["first"]


def blocking(endpoints: list[str]) -> None:
    with Client(endpoints, timeout_s=30) as kv:
        assert kv.compare_and_swap("owner", "you", "me")
        with kv.semaphore("seats", 2) as seat, kv.read_write_lock("table").write() as writer:
            assert seat.held
            assert writer.held
        assert kv.barrier("alone", 1).wait() == 0
        tokens = []
        kv.run_as_leader("importer", lambda lock: tokens.append(lock.fencing_token))
        assert tokens[0] > 0
        with kv.view("flags/", type=Flag) as flags:
            assert dict(flags) == {"beta": Flag(enabled=True)}
        with kv.group("services", "second") as group:
            assert list(group.members) == ["second"]
