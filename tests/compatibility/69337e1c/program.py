"""Uses the client, blocking and not, and the checker, as the documentation of this release says. Stays as it is."""

import asyncio

import pytest

from paxos_rsm import AsyncClient, Client, Compacted, Compare, InvalidArgument, Op, OutOfRange
from paxos_rsm.checker import Recorder, check, models


async def main(endpoints: list[str]) -> None:
    async with AsyncClient(endpoints, timeout_s=30, session_timeout_s=60, in_flight_max=100) as kv:
        await keys(kv)
        await transactions(kv)
        await changes(kv)
        await coordination(kv)
        await errors(kv)
        await overview(kv)
    await asyncio.to_thread(blocking, endpoints)
    linearizability()


async def keys(kv: AsyncClient) -> None:
    first = await kv.put("fruit/apple", "red")
    second = await kv.put("fruit/apple", "green", prev_kv=True)
    assert second.prev.value == b"red"
    assert second.revision == first.revision + 1

    apple = await kv.get("fruit/apple")
    assert (apple.value, apple.version, apple.create_revision) == (b"green", 2, first.revision)
    assert (await kv.get("fruit/apple", revision=first.revision)).value == b"red"
    assert not await kv.get("fruit/none", serializable=True)

    await asyncio.gather(*(kv.put(f"fruit/{name}", name) for name in ("banana", "cherry", "date")))
    found = await kv.range(prefix="fruit/", limit=2, sort_by="key", descending=True, keys_only=True)
    assert [each.key for each in found] == [b"fruit/date", b"fruit/cherry"]
    assert found.more
    assert found.count == 4
    assert len([each async for each in kv.scan(prefix="fruit/", page=3)]) == 4

    assert await kv.compare_and_swap("fruit/apple", "green", "yellow")
    assert not await kv.compare_and_swap("fruit/apple", "green", "brown")
    assert (await kv.delete("fruit/date", prev_kv=True)).prev_kvs[0].value == b"date"
    assert await kv.delete("fruit/b", "fruit/d") == 2

    room = kv.namespace("room/")
    await room.put("door", "open")
    assert (await kv.get("room/door")).value == b"open"


async def transactions(kv: AsyncClient) -> None:
    done = await kv.txn(
        [Compare.value("fruit/apple", "==", "yellow"), Compare.missing("fruit/none")],
        [Op.put("basket", "full"), Op.get("basket"), Op.range(prefix="fruit/"), Op.delete("fruit/none")],
        [Op.get("fruit/apple")],
    )
    assert done.succeeded
    assert done.responses[1].value == b"full"
    refused = await (
        kv.txn()
        .when(Compare.version("basket", ">", 9))
        .then(Op.put("basket", ""))
        .otherwise(Op.get("basket"))
        .commit()
    )
    assert not refused
    assert refused.responses[0].value == b"full"


async def changes(kv: AsyncClient) -> None:
    async with kv.watch(prefix="news/", prev_kv=True) as watch:
        written = await kv.put("news/today", "sun")
        event = await watch.next(30)
        assert (event.kind, event.key, event.value, event.revision) == (
            "put",
            b"news/today",
            b"sun",
            written.revision,
        )
    async with kv.watch("news/today", start_revision=written.revision) as watch:
        async for event in watch:
            assert event.value == b"sun"
            break


async def coordination(kv: AsyncClient) -> None:
    async with kv.lease(ttl_s=30) as lease:
        await kv.put("workers/7", "here", lease=lease)
        assert (await kv.time_to_live(lease, keys=True)).keys == (b"workers/7",)
    assert not await kv.get("workers/7")

    async with kv.lock("nightly", ttl_s=30) as lock:
        assert lock.held
        assert lock.fencing_token
        assert not await kv.lock("nightly").try_acquire()
        assert await lock.guard(asyncio.sleep(0, "done")) == "done"

    async with kv.election("chair", ttl_s=30) as election:
        await election.campaign("me")
        await election.proclaim("still me")
        assert (await election.leader()).value == b"still me"


async def errors(kv: AsyncClient) -> None:
    revision = (await kv.put("last", "")).revision
    await kv.compact(revision)
    with pytest.raises(Compacted):
        await kv.get("last", revision=1)
    with pytest.raises(OutOfRange):
        await kv.get("last", revision=revision + 1_000)
    with pytest.raises(InvalidArgument):
        await kv.put("", "no key")


async def overview(kv: AsyncClient) -> None:
    found = await kv.overview()
    (server,) = found.servers
    assert (found.asked, server.status.role) == ("n1", "leader")
    assert server.keys > 0


def blocking(endpoints: list[str]) -> None:
    with Client(endpoints, timeout_s=30) as kv:
        with kv.watch(prefix="color") as watch:
            kv.put("color", "blue")
            assert next(watch).value == b"blue"
        assert kv.get("color").value == b"blue"
        assert [each.key for each in kv.range(prefix="color")] == [b"color"]
        with kv.lock("nightly") as lock, kv.lease(30) as lease:
            lock.check()
            kv.put("color", "grey", lease=lease)
        assert not kv.get("color")
        assert [each.name for each in kv.members()] == ["n1"]
        assert [each.role for each in kv.status()] == ["leader"]


def linearizability() -> None:
    times = iter(range(10))
    recorder = Recorder(lambda: next(times))
    recorder.ok(recorder.call("a", "write", "key", "1"))
    recorder.ok(recorder.call("b", "read", "key"), "1")
    assert check(recorder.operations, models.Register)
    recorder.ok(recorder.call("c", "read", "key"), "0")
    assert not check(recorder.operations, models.Register)
