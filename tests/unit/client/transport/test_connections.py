"""The pool of a client's connections, and the number of handshakes that whole clients make."""

import asyncio
from random import Random

import pytest

from paxos_rsm import InvalidArgument
from paxos_rsm.client.transport.connections import ConnectionPool
from paxos_rsm.testing.engine.loop import here
from tests.stage import simulated, staged
from tests.unit.client.transport.distances import server_of, set_rtts, until
from tests.unit.testing.world.worlds import play


@pytest.mark.parametrize("seed", range(20))
def test_a_connection_is_open_while_it_has_users_and_is_joined_until_it_fails(seed):
    rnd, pool, handles, made, failed = Random(seed), ConnectionPool(), [], set(), set()
    for _ in range(100):
        step = rnd.choice(["open", "new", "copy", "answered", "failed", "abandon", "abandon"])
        if step in ("open", "new") or not handles:
            endpoint = rnd.choice(["a:1", "b:1"])
            joinable = {each._connection for each in handles if each.endpoint == endpoint} - failed
            handles.append(pool.open(endpoint, is_new=step == "new"))
            connection = handles[-1]._connection
            assert connection in joinable if joinable and step != "new" else connection not in made
            made.add(connection)
        elif step == "copy":
            handles.append(rnd.choice(handles).copy())
        else:
            getattr(handle := rnd.choice(handles), step)()
            if step == "abandon":
                handles.remove(handle)
            elif step == "failed":
                failed.add(handle._connection)
        used = {each._connection for each in handles}
        assert {each for each in made if not each.channel._closed} == used
        assert sorted(pool.endpoints) == sorted(each.endpoint for each in used - failed)


@simulated
async def test_calls_do_not_wait_for_a_connection_that_has_no_free_stream():
    async with staged(settings={"max_concurrent_streams": 1}) as stage, stage.client() as kv:
        await kv.put("k", "1")
        began = asyncio.get_running_loop().time()
        async with kv.watch("k") as watch:
            await kv.members()
            await kv.put("k", "2")
            assert (await anext(watch)).value == b"2"
        assert asyncio.get_running_loop().time() - began < 0.4


def count_handshakes(world):
    """Returns a list that grows with each TLS connection of the program's machine."""
    machine, connect, handshakes = here().machine, world.loop.create_connection, []

    async def counted(*arguments, **options):
        made = await connect(*arguments, **options)
        if options.get("ssl") and here().machine is machine:
            handshakes.append(world.now)
        return made

    world.loop.create_connection = counted
    return handshakes


@pytest.mark.slow
def test_a_client_makes_one_handshake_at_its_start_and_one_when_its_server_stops():
    async def story(world):
        cluster = await world.cluster(tls=True)
        handshakes = count_handshakes(world)
        async with cluster.client() as kv, kv.lock("lock") as lock:
            view = await kv.view("config/")
            await kv.members()
            await world.sleep(5)
            assert len(handshakes) == 1
            if (server := server_of(cluster, kv._session)).name == await cluster.wait_for_leader():
                await kv.move_leader()  # an election could make the next server refuse a stream
            handshakes.clear()
            server.kill()
            await kv.put("config/a", "1")
            await kv.members()
            await world.sleep(12)
            assert (len(handshakes), len(view), lock.held) == (1, 1, True)

    play(story)


@pytest.mark.slow
def test_a_client_does_not_take_busy_servers_for_distant_ones():
    async def story(world):
        cluster = await world.cluster(tls=True)
        handshakes = count_handshakes(world)

        async def keep_busy():
            while True:
                for server in cluster:
                    server.freeze()
                await world.sleep(0.047)
                for server in cluster:
                    server.thaw()
                await world.sleep(0.00001)

        busy = asyncio.create_task(keep_busy())
        async with cluster.client() as kv:
            await kv.get("k")
            await world.sleep(8)
            assert kv._session.ring.rtts.is_far(kv._session.ring.current)
        busy.cancel()
        assert len(handshakes) == 1

    play(story)


@pytest.mark.slow
def test_a_client_with_tls_makes_a_handshake_only_with_a_much_nearer_server():
    async def story(world):
        cluster = await world.cluster(tls=True)
        near, *far = cluster
        set_rtts(world, here().machine, dict.fromkeys(far, 0.1))
        handshakes = count_handshakes(world)
        clients = (cluster.client() for _ in range(99))
        kv = next(kv for kv in clients if server_of(cluster, kv._session) is not near)
        async with kv, kv.watch("k") as watch:
            await until(world, lambda: server_of(cluster, kv._core.watches) is near, 15)
            await kv.put("k")
            await anext(watch)
        assert len(handshakes) == 2

    play(story)


@pytest.mark.slow
def test_a_client_with_tls_returns_to_its_nearest_server_from_one_that_it_has_skipped():
    async def story(world):
        cluster = await world.cluster(tls=True)
        near, *far = cluster
        set_rtts(world, here().machine, {near: 0.01} | dict.fromkeys(far, 0.1))
        clients = (cluster.client(timeout_s=30) for _ in range(99))
        async with next(kv for kv in clients if server_of(cluster, kv._session) is near) as kv:
            await kv.put("k")
            await world.sleep(5)
            near.kill()
            await kv.put("k")
            assert server_of(cluster, kv._session) is not near
            near.start()
            await until(world, lambda: server_of(cluster, kv._session) is near, 15)

    play(story)


@pytest.mark.slow
def test_a_single_slow_server_gets_a_change_of_the_members_only_once():
    async def story(world):
        cluster = await world.cluster(1)
        async with cluster.client(timeout_s=30) as kv:
            await kv.put("k")
            cluster["n1"].freeze()
            asyncio.get_running_loop().call_later(1.5, cluster["n1"].thaw)
            with pytest.raises(InvalidArgument, match="not found"):
                await kv.member_remove(12345)

    play(story)


@pytest.mark.slow
def test_a_stream_with_bulk_data_reconnects_alone_and_can_leave_the_server_of_an_idle_stream():
    async def story(world):
        cluster = await world.cluster()
        async with cluster.client() as kv, kv.watch("k") as watch:
            session, watches = kv._session, kv._core.watches
            await kv.put("k", Random(0).randbytes(100_000))
            await anext(watch)
            assert watches._channel._connection is session._channel._connection
            session._bulk_until = 0
            for stream in (session, watches):
                stream._drop("the connection was reset")
            await kv.put("k", "1")
            assert (await anext(watch)).value == b"1"
            assert watches._channel._connection is not session._channel._connection

            server_of(cluster, watches).freeze()
            async with cluster.client(timeout_s=30) as other:
                await other.put("k", "2")
            assert (await anext(watch)).value == b"2"

    play(story)
