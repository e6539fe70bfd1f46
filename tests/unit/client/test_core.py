"""The parts that all views of a client share: the endpoints, and closing."""

import asyncio
import gc
import weakref

import pytest

from paxos_rsm import AsyncClient, LeaseLost, Member, Unavailable, UnknownOutcome
from paxos_rsm.client import core
from paxos_rsm.v1 import cluster_pb2
from tests.stage import settle, simulated, staged_cluster, until

pytestmark = simulated


async def test_refresh_endpoints_adds_all_members_and_enables_failover():
    async with staged_cluster() as stages, stages[1].client(timeout_s=30) as kv:
        configured, config = stages[1].endpoint, stages[0].config
        members = await kv.members()
        assert members[0] == Member(
            config.member_id, "n1", (config.peer_url,), (f"http://{stages[0].endpoint}",)
        )
        assert [member.name for member in members] == ["n1", "n2", "n3"]
        assert kv.endpoints == (configured,), "reading the members does not change the endpoints"

        assert await kv.refresh_endpoints() == kv.endpoints
        assert set(kv.endpoints) == {each.endpoint for each in stages}
        await kv.put("k", "v")
        await stages[1].crash()
        assert (await kv.get("k")).value == b"v", "the client uses the new endpoints"


@pytest.mark.parametrize("variable", ["", "127.0.0.1:2379"])
async def test_a_client_without_endpoints_learns_the_members_on_its_machine(
    start_server, monkeypatch, variable
):
    server = await start_server()
    urls = ["http://127.0.0.1:2381", "http://[::1]:2383", "http://n2.example:2379"]
    members = [cluster_pb2.ClusterMember(ID=2, name="n2", clientURLs=urls)]
    server.says("MemberList", cluster_pb2.MemberListResponse(members=members))
    monkeypatch.setattr("paxos_rsm.client.transport.environment.DEFAULT_ENDPOINT", server.endpoint)
    monkeypatch.setenv("PAXOS_RSM_ENDPOINTS", variable and server.endpoint)
    async with AsyncClient() as kv:
        await kv.put("k", "v")
        await settle()
        assert kv.endpoints == (*(() if variable else ("127.0.0.1:2381", "[::1]:2383")), server.endpoint)


async def test_the_error_of_a_client_without_endpoints_names_the_variable(monkeypatch):
    monkeypatch.delenv("PAXOS_RSM_ENDPOINTS", raising=False)
    async with AsyncClient() as kv:  # the network is simulated
        with pytest.raises(Unavailable, match="PAXOS_RSM_ENDPOINTS"):
            await kv.get("k")


async def test_endpoints_are_refreshed_on_connecting_at_most_once_per_interval(start_server):
    one, two = await start_server(), await start_server()
    other = cluster_pb2.ClusterMember(ID=2, name="n2", clientURLs=[f"http://{two.endpoint}"])
    one.says("MemberList", cluster_pb2.MemberListResponse(members=[other]))
    async with AsyncClient(one.endpoint, timeout_s=30, refresh_endpoints_s=1000) as kv:
        await kv.put("k", "v")
        await settle()
        assert kv.endpoints == (two.endpoint, one.endpoint), "the given endpoints stay"

        one.end_streams()
        await kv.put("k", "v")
        await settle()
        assert len(one.calls_of("MemberList") + two.calls_of("MemberList")) == 1, "the second comes too soon"


@pytest.mark.slow
async def test_close_leaves_nothing_behind(server, monkeypatch):
    """The server's fixture checks that no task and no unread exception is left."""
    monkeypatch.setattr(core, "CLOSE_S", 0.1)  # the server does not answer at the end
    kv = AsyncClient(server.endpoint, timeout_s=30)

    # Open a watch, a lease and a lock, and leave three calls waiting.
    watch = kv.watch(prefix="")
    await watch.start()
    lease = await kv.lease(60).grant()
    lock = kv.lock("l", ttl_s=60)
    await lock.acquire()
    waiting = asyncio.create_task(kv.lock("l", ttl_s=60).acquire())
    consumer = asyncio.create_task(kv.watch("nothing").next())
    await until(lambda: len(server.creates) == 3)
    server.hold()
    frames = len(server.frames)
    granting = asyncio.create_task(kv.lease(60).grant())
    await until(lambda: len(server.frames) > frames)

    # Closing ends them all, and is idempotent.
    await kv.close()
    await kv.close()
    with pytest.raises(UnknownOutcome):
        await granting
    for task in (waiting, consumer):
        with pytest.raises(Unavailable):
            await task
    assert lease.lost.is_set()
    with pytest.raises(LeaseLost, match="the client was closed"):
        lease.check()
    await lease.revoke()
    assert not lock.held
    for call in (kv.put("k", "v"), kv.lease(60).grant()):
        with pytest.raises(Unavailable, match="closed"):
            await call

    # Finalizers must not warn.
    del kv, watch, lease, lock, waiting, consumer, granting, task, call
    gc.collect()


async def test_a_client_that_was_never_used_has_nothing_to_close():
    kv = AsyncClient("127.0.0.1:1")
    await kv.close()
    with pytest.raises(Unavailable, match="closed"):
        await kv.members()
    with pytest.raises(Unavailable, match="closed"):
        await kv.watch("k").start()


def member_list(*servers, cluster_id=0):
    members = [cluster_pb2.ClusterMember(clientURLs=[f"http://{each.endpoint}"]) for each in servers]
    return cluster_pb2.MemberListResponse(header={"cluster_id": cluster_id}, members=members)


async def test_a_watching_client_survives_the_replacement_of_all_servers(start_server):
    servers = [await start_server() for _ in range(6)]
    endpoints = [each.endpoint for each in servers]
    async with AsyncClient(endpoints[:3], refresh_endpoints_s=1) as kv, kv.watch("k") as watch:
        for old in range(3):
            for each in servers:
                each.says("MemberList", member_list(*servers[old + 1 : old + 4]))
            await servers[old].stop()
            await until(lambda new=endpoints[old + 3]: new in kv.endpoints)
        async with AsyncClient(endpoints[-1]) as writer:
            await writer.put("k", "v")
        assert (await watch.next(30)).value == b"v"


async def test_endpoints_are_refreshed_at_most_once_a_second_until_the_client_closes(server):
    async with AsyncClient(server.endpoint, refresh_endpoints_s=0) as kv:
        await kv.get("k")
        await asyncio.sleep(3.5)
    await asyncio.sleep(3)
    assert len(server.calls_of("MemberList")) == 4


async def test_a_refresh_ignores_the_members_of_another_cluster(server, start_server):
    server.says("MemberList", member_list(await start_server(), cluster_id=99))
    async with AsyncClient(server.endpoint, refresh_endpoints_s=1) as kv:
        await kv.get("k")
        await settle()
        assert server.calls_of("MemberList")
        assert kv.endpoints == (server.endpoint,)


async def test_the_refresh_timer_keeps_no_dropped_client_alive(server):
    kv = AsyncClient(server.endpoint, refresh_endpoints_s=1)
    await kv.members()
    await asyncio.sleep(1.5)
    assert len(server.calls_of("MemberList")) == 2
    dropped = weakref.ref(kv._core)
    del kv
    gc.collect()
    assert dropped() is None
    await asyncio.sleep(2)  # the timer finds no client
