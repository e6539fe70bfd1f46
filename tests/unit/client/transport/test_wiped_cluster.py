"""A running client meets another cluster with the same ID, on a stream or a call other than its session."""

import asyncio

import pytest

from paxos_rsm import AsyncClient, Compacted, InvalidArgument
from paxos_rsm.client.transport.reads import PROBE_ID
from paxos_rsm.v1 import session_pb2
from tests.stage import simulated, until

pytestmark = simulated


def found_again(server, *ancestors):
    """Makes the server name other members, as that of a new cluster does. It keeps its keys and leases."""

    def edit(response):
        if type(response) is session_pb2.ServerMessage and response.read_results.id == PROBE_ID:
            response.read_results.incarnations[:] = [7]
            response.read_results.ancestors[:] = ancestors

    server.edit = edit


@pytest.fixture
async def other(start_server):
    async with AsyncClient((await start_server()).endpoint) as client:
        yield client


@pytest.mark.parametrize("ancestors", [(), (1,)], ids=["wiped", "restored"])
@pytest.mark.parametrize("has_session", [False, True])
async def test_a_watch_gets_no_event_of_the_new_cluster(kv, server, other, ancestors, has_session):
    if has_session:
        await kv.put("old")
    async with kv.watch(prefix="k") as watch:
        await server.stop()
        await other.put("k/foreign")
        found_again(server, *ancestors)
        await server.start()
        with pytest.raises(Compacted):
            await watch.next()


@pytest.mark.slow
async def test_a_view_gains_no_key_of_a_wiped_cluster(kv, server, other):
    await kv.put("flags/old")
    async with await kv.view("flags/") as view:
        await until(lambda: server.creates)
        await server.stop()
        await other.put("flags/foreign")
        found_again(server)
        await server.start()
        await asyncio.sleep(10)
        assert list(view) == ["old"]


@pytest.mark.parametrize("ancestors", [(), (1,)], ids=["wiped", "restored"])
async def test_a_lease_is_not_renewed_by_the_new_cluster(kv, server, ancestors):
    lease = await kv.lease(30).grant()
    await server.stop()
    found_again(server, *ancestors)
    await server.start()
    await asyncio.wait_for(lease.lost.wait(), 20)
    assert not server.kept_alive


async def test_a_unary_call_refuses_a_wiped_cluster(kv, server):
    lease = await kv.grant(60)
    await server.stop()
    found_again(server)
    await server.start()
    for call in (lambda: kv.time_to_live(lease), kv.members):
        with pytest.raises(InvalidArgument, match="create a new client"):
            await call()


async def test_a_connection_is_checked_only_once(kv, server):
    async with kv.lease(3) as lease:
        probes = server.probes
        async with kv.watch("k"):
            await lease.remaining()
            await until(lambda: server.kept_alive)
        assert server.probes == probes
