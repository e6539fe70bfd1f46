"""All leases of a client are renewed on one stream, at any server that works."""

import asyncio
from functools import partial

import pytest

from paxos_rsm import AsyncClient, InvalidArgument, Unavailable
from paxos_rsm.client.transport.keep_alive_stream import KeepAliveStream
from paxos_rsm.client.transport.own_cluster import OwnCluster
from paxos_rsm.net.builtin.channel import ChannelCall
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.v1.kv_pb2 import LeaseKeepAliveResponse
from tests.stage import settle, simulated, until

pytestmark = simulated


@pytest.fixture
async def servers(kv, start_server):
    """Two servers of a cluster that has the leases 7 and 8, each with a TTL of 60 s."""
    for lease in (7, 8):
        await kv.grant(60, id=lease)
    return [await start_server(), await start_server()]


@pytest.fixture
async def stream(servers):
    """A keep-alive stream to both servers. Checks at the end that a closed stream refuses calls."""
    leases = {7, 8}
    stream = KeepAliveStream([each.endpoint for each in servers], leases)
    yield stream
    await stream.close()
    with pytest.raises(Unavailable, match="closed"):
        stream.renew(7)


async def test_answers_come_in_order_and_say_which_leases_have_ended(stream, servers):
    """``renew`` returns the TTL, or 0 for the unknown lease 9. One server gets all requests."""
    assert await asyncio.gather(*map(stream.renew, (7, 9, 8, 7))) == [60, 0, 60, 60]
    assert sorted(each.kept_alive for each in servers) == [[], [7, 9, 8, 7]]


async def test_unanswered_keep_alives_are_resent_to_another_server(stream, servers):
    await stream.renew(7)
    silent, other = servers if servers[0].kept_alive else servers[::-1]
    silent.silent = True
    assert await asyncio.gather(stream.renew(7), stream.renew(8)) == [60, 60]
    assert set(other.kept_alive) == {7, 8}


async def test_a_cancelled_keep_alive_is_not_sent(stream, servers):
    stream.renew(7).cancel()
    assert await stream.renew(8) == 60
    assert sorted(each.kept_alive for each in servers) == [[], [8]]


async def test_a_refusal_concerns_one_lease(stream, servers):
    def refuse(response):
        if type(response) is LeaseKeepAliveResponse and response.ID == 7:
            raise RpcError(StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")

    for server in servers:
        server.edit = refuse
    refused, kept = stream.renew(7), stream.renew(8)
    with pytest.raises(InvalidArgument, match="permission denied"):
        await refused
    assert await kept == 60


async def test_a_server_of_another_cluster_does_not_say_that_a_lease_has_ended(start_server):
    stray = await start_server()
    stream = KeepAliveStream([stray.endpoint], {7})
    stream.cluster = OwnCluster(cluster_id=1)
    with pytest.raises(InvalidArgument, match="it is of cluster"):
        await stream.renew(7)
    await stream.close()


async def connected(stream, servers):
    """Returns the server that the stream uses, and the other one."""
    await stream.renew(7)
    return servers if servers[0].kept_alive else servers[::-1]


def open_streams(*servers):
    return [call for server in servers for call in server.calls if not call.is_over]


async def test_a_late_response_counts_and_copies_are_bounded(stream, servers):
    busy, other = await connected(stream, servers)
    for server in servers:
        server.hold()
    renewal, counts = stream.renew(7), []
    for _ in range(60):
        await asyncio.sleep(0.5)
        counts.append(len(open_streams(*servers)))
    assert max(counts) == 5
    busy.held[0]()  # only the original is answered
    assert await renewal == 60
    await settle()
    assert open_streams(busy, other) == busy.calls_of("LeaseKeepAlive")[:1]


async def test_the_stream_moves_to_the_server_that_answers_first(stream, servers):
    frozen, other = await connected(stream, servers)
    frozen.silent = True
    await asyncio.wait_for(stream.renew(7), 1.3)
    await asyncio.wait_for(stream.renew(8), 0.1)
    assert (open_streams(frozen), other.kept_alive) == ([], [7, 8])


async def test_a_dead_connection_to_the_only_server_is_replaced(kv, server):
    async with kv.lease(3) as lease:
        server.hold()
        await until(lambda: server.held)
        server.held = None  # drops the keep-alive
        await asyncio.sleep(5)
        assert lease.alive


async def test_a_copy_ignores_a_server_of_another_cluster(stream, servers):
    def as_stray(response):
        if type(response) is LeaseKeepAliveResponse:
            response.header.cluster_id, response.TTL = 1, 0

    busy, other = await connected(stream, servers)
    other.edit = as_stray
    busy.hold()
    asyncio.get_running_loop().call_later(3, busy.release)
    assert await stream.renew(7) == 60
    assert other.kept_alive


@pytest.mark.slow
async def test_a_default_lock_survives_servers_that_answer_four_seconds_late(servers):
    def begin(method, call):
        method.begin(call)
        if call.path.endswith("KeepAlive"):
            call.on_message = partial(asyncio.get_running_loop().call_later, 4, call.on_message)

    for server in servers:
        server.begin = begin
    async with AsyncClient([each.endpoint for each in servers]) as kv, kv.lock("job") as lock:
        await asyncio.sleep(30)
        assert lock.held


async def test_a_timely_keep_alive_is_raced_only_behind_data_after_a_third_of_its_time(
    stream, servers, monkeypatch
):
    slow, other = await connected(stream, servers)
    call = open_streams(slow)[0]
    call.on_message = partial(asyncio.get_running_loop().call_later, 0.35, call.on_message)
    await stream.renew(7, left_s=0.2)
    monkeypatch.setattr(ChannelCall, "is_congested", True)
    overlapping = []
    for _ in range(20):
        overlapping.append(stream.renew(7, left_s=1.5))
        await asyncio.sleep(0.2)
    assert await asyncio.gather(*overlapping) == [60] * 20
    assert not other.kept_alive
    await stream.renew(8, left_s=0.2)
    assert other.kept_alive == [8]
