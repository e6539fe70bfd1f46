"""Groups: the order of members, registering again, and two processes with one name."""

import asyncio

import pytest

from paxos_rsm import AsyncClient, DeadlineExceeded, InvalidArgument, ResourceExhausted, Unavailable
from tests.stage import simulated, until

pytestmark = simulated


async def keys(kv):
    """Returns all keys of the store."""
    return [each.key for each in await kv.range()]


async def test_members_are_in_the_order_of_joining_and_leave_no_keys(kv):
    async with kv.group("g") as observer, kv.group("g", "b", value="1") as first:
        assert first.members == {"b": b"1"}
        # A name and a value with special characters. wait(known) returns when the members differ from known.
        async with kv.group("g", "a=%é/\0", value=b"=\xff") as second:
            both = [("b", b"1"), ("a=%é/\0", b"=\xff")]
            assert list(second.members.items()) == both
            assert list((await first.wait({"b": b"1"})).items()) == both
            await until(lambda: list(observer.members.items()) == both)
        assert await first.wait(dict(both)) == {"b": b"1"}
    assert not await keys(kv)
    assert not await kv.leases()


async def test_wait_ignores_keys_that_are_not_members_and_ends_on_timeout_or_leaving(kv):
    async with kv.group("g", "a") as group:
        with pytest.raises(DeadlineExceeded):
            await group.wait(timeout_s=0)
        waiting = asyncio.create_task(group.wait())
        await kv.put("g/stray", "b=")
        async with kv.group("g/inner", "c"):
            await asyncio.sleep(3)
        assert not waiting.done()
    with pytest.raises(Unavailable, match="closed"):
        await waiting


@pytest.mark.slow
@pytest.mark.parametrize("how", ["delete", "revoke", "overwrite"])
async def test_a_member_whose_key_is_lost_registers_again_as_the_newest_member(kv, how):
    async with kv.group("g", "a", value="1") as group, kv.group("g", "b"):
        key_of_a = (await kv.range(prefix="g/", sort_by="create_revision"))[0]
        await {"delete": kv.delete, "overwrite": kv.put, "revoke": lambda _: kv.revoke(key_of_a.lease)}[how](
            key_of_a.key
        )
        await until(lambda: list(group.members.items()) == [("b", b""), ("a", b"1")])
        await asyncio.sleep(1)
        assert len(await kv.leases()) == 2


@pytest.mark.slow
async def test_a_member_rejoins_after_an_outage_and_reports_the_age_of_its_stale_list(
    kv, server, start_server
):
    """The observer uses a server that stays up, so it sees the member's lease expire."""
    other = AsyncClient((await start_server()).endpoint)
    async with other, other.group("g") as observer, kv.group("g", "a", ttl_s=3) as group:
        await server.stop()
        await asyncio.sleep(20)
        assert (observer.members, group.members) == ({}, {"a": b""})
        assert observer.age_s < 2 < 20 <= group.age_s
        await server.start()
        assert await observer.wait({}) == {"a": b""}
        await until(lambda: group.age_s < 2)


async def test_a_restarted_member_replaces_its_old_key(kv):
    dead = await kv.grant(600)
    await kv.put(f"g/{dead.id:x}", "a=old (member)", lease=dead)
    async with kv.group("g") as observer:
        assert observer.members == {"a": b"old"}
        async with kv.group("g", "a", value="new") as group:
            assert group.members == {"a": b"new"}
        await until(lambda: observer.members == {})


async def test_of_two_processes_with_one_name_the_earlier_one_stands_by(kv, caplog):
    async with kv.group("g", "a", value="first") as first:
        async with kv.group("g", "a", value="second") as second:
            await asyncio.sleep(1)
            revision = (await kv.range()).revision
            await asyncio.sleep(10)
            assert (await kv.range()).revision == revision, "they do not evict each other"
            assert first.members == second.members == {"a": b"second"}
            assert caplog.text.count("another process") == 1
        await until(lambda: first.members == {"a": b"first"})


async def test_a_lock_of_the_same_name_is_no_member_and_is_not_evicted(kv):
    """The owner ``a=1`` resembles the value that a member ``a`` stores."""
    async with kv.lock("g", owner="a=1") as lock, kv.group("g") as observer:
        assert observer.members == {}
        async with kv.group("g", "a", value="2") as group:
            assert group.members == {"a": b"2"}
            assert await kv.get(lock.key)


@pytest.mark.slow
@pytest.mark.parametrize(
    "error", [ResourceExhausted("the store is full"), InvalidArgument("permission denied")]
)
async def test_a_member_that_cannot_register_again_warns_once(kv, monkeypatch, caplog, error):
    async def refuse(*_, **__):
        raise error

    async with kv.group("g", "a") as group:
        with monkeypatch.context() as patch:
            patch.setattr(kv, "txn", refuse)
            await kv.delete(prefix="g/")
            await asyncio.sleep(15)
        assert caplog.text.count(str(error)) == 1
        assert await group.wait({}) == {"a": b""}


@pytest.mark.slow
async def test_closing_the_client_leaves_the_group(kv, server):
    other = AsyncClient(server.endpoint)
    async with other.namespace("app/").group("g", "a"):
        assert [key[:6] for key in await keys(kv)] == [b"app/g/"]
        await other.close()
        assert not await keys(kv)


async def test_joining_without_a_server_raises_and_can_be_repeated(kv, server):
    group = kv.group("g", "a")
    await server.stop()
    with pytest.raises(Unavailable):
        await group.join(timeout_s=1)
    await server.start()
    async with group:
        assert group.members == {"a": b""}
        with pytest.raises(InvalidArgument, match="already"):
            await group.join()


async def test_wrong_arguments_are_refused_before_anything_is_sent(kv, server):
    for wrong in ({"name": ""}, {"member": ""}, {"member": 1}, {"value": 1}, {"ttl_s": 0}, {"member": None}):
        with pytest.raises(InvalidArgument):
            kv.group(**{"name": "g", "member": "a", "value": "v"} | wrong)
    with pytest.raises(InvalidArgument, match="not joined"):
        kv.group("g", "a").members  # noqa: B018
    assert not server.received
