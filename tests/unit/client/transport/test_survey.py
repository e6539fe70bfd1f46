"""Which servers clients use, in simulated worlds with distances."""

import asyncio
import logging
from collections import Counter
from random import Random

import pytest

from paxos_rsm.client.cluster.members import STATUS
from paxos_rsm.client.transport import survey
from paxos_rsm.client.transport.calls import ask_one
from paxos_rsm.config import Tuning
from paxos_rsm.testing.engine.bandwidth import Bandwidth
from paxos_rsm.testing.engine.loop import here
from paxos_rsm.v1.admin_pb2 import StatusRequest, StatusResponse
from tests.support.forms import long_only
from tests.unit.client.transport.distances import server_of, set_rtts, until
from tests.unit.testing.world.worlds import play


@pytest.fixture
def moves(caplog):
    """Returns what clients have logged about servers that they left."""
    caplog.set_level(logging.INFO, "paxos_rsm.client.transport.stream")
    return lambda: [
        each.getMessage() for each in caplog.records if each.name == "paxos_rsm.client.transport.stream"
    ]


@long_only
def test_twelve_clients_use_the_server_of_their_continent_and_return_to_it():
    async def story(world):
        cluster = await world.cluster()
        near, second, third = cluster
        set_rtts(world, near.machine, {second: 0.08, third: 0.225})
        set_rtts(world, second.machine, {third: 0.15})
        set_rtts(world, here().machine, {second: 0.08, third: 0.225})
        clients = [cluster.client(timeout_s=30) for _ in range(12)]
        done = Counter()

        async def write(kv, key, pause_s):
            while True:
                await kv.put(key)
                done[key] += 1
                await world.sleep(pause_s)

        def used():
            return {server_of(cluster, kv._session) for kv in clients}

        assert len(used()) == 3
        writers = [asyncio.create_task(write(kv, f"k{n}", 2.0 if n else 0.1)) for n, kv in enumerate(clients)]
        await until(world, lambda: used() == {near}, 8)
        near.kill()
        await until(world, lambda: used() == {second}, 12)
        near.start()
        await until(world, lambda: used() == {near}, 20)
        for writer in writers:
            writer.cancel()
        for n, kv in enumerate(clients):
            version = (await kv.get(f"k{n}")).version
            assert version - done[f"k{n}"] in (0, 1), "each write once; the last one may have been cancelled"
            await kv.close()

    play(story)


@pytest.mark.slow
def test_all_streams_move_and_lose_nothing_but_not_to_a_server_without_a_leader(moves):
    async def story(world):
        cluster = await world.cluster()
        near, *far = cluster
        set_rtts(world, here().machine, dict.fromkeys(far, 0.1))
        near.kill()
        async with cluster.client(timeout_s=30) as kv, kv.lease(3) as lease, kv.watch("k") as watch:
            streams = kv._session, kv._core.watches, kv._core.keep_alives

            # The near server starts but is cut off, so the streams stay.
            world.network.separate([near.machine], [each.machine for each in far])
            near.start()
            await world.sleep(8)
            assert not [each for each in moves() if "nearer" in each]

            # Once it has a leader, they move while puts are in flight.
            world.network.cuts.clear()
            puts = []
            while {server_of(cluster, each) for each in streams} != {near}:
                assert len(puts) < 300
                puts.append(asyncio.create_task(kv.put("k")))  # some are always in flight
                await world.sleep(0.08)
            await asyncio.gather(*puts)
            assert [(await anext(watch)).kv.version for _ in puts] == list(range(1, len(puts) + 1))
            assert (await kv.get("k")).version == len(puts)
            assert lease.alive

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("round_trips", [(0, 0, 0), (0.020, 0.024, 0.028)], ids=["rack", "region"])
def test_clients_spread_over_equally_near_servers_and_stay(round_trips, moves, monkeypatch):
    surveyed, original = [], survey.survey
    monkeypatch.setattr(survey, "survey", lambda *given: surveyed.append(given) or original(*given))

    async def story(world):
        cluster = await world.cluster()
        set_rtts(world, here().machine, dict(zip(cluster, round_trips, strict=True)))
        clients = [cluster.client() for _ in range(9)]
        await asyncio.gather(*(kv.put("k") for kv in clients))
        await world.sleep(1.2)
        cluster["n1"].freeze()  # a busy moment during the surveys
        await world.sleep(0.3)
        cluster["n1"].thaw()
        await world.sleep(3)
        assert {server_of(cluster, kv._session) for kv in clients} == set(cluster)
        assert not moves()
        # nine clients survey three servers, unless all are very near
        assert len(surveyed) == (27 if any(round_trips) else 0)
        await asyncio.gather(*(kv.close() for kv in clients))

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("tls", [False, True])
def test_a_distant_client_stays_and_wastes_no_round_trip(moves, tls):
    async def story(world):
        cluster = await world.cluster(tls=tls)
        set_rtts(world, here().machine, dict.fromkeys(cluster, 0.64))

        async def sessions():
            return (await ask_one(cluster.endpoints[0], STATUS, StatusRequest(), StatusResponse, 5)).sessions

        before = await sessions()
        began = world.now
        async with cluster.client() as kv:
            await kv.put("k")
        assert world.now - began < (3 + tls) * 0.64 + 0.1, "TCP, TLS, the session, the command"
        assert not moves()
        assert await sessions() == before, "the session has ended, although the client did not wait for that"

    play(story)


@long_only
def test_a_client_stays_beside_a_server_whose_leader_is_far_away(moves):
    async def story(world):
        cluster = await world.cluster(tuning=Tuning(heartbeat_ms=500, election_timeout_ms=5_000))
        leader = cluster[await cluster.wait_for_leader()]
        near, other = (each for each in cluster if each is not leader)
        set_rtts(world, leader.machine, {near: 0.64, other: 0.64})
        set_rtts(world, here().machine, {leader: 0.64, other: 0.1})
        async with cluster.client() as kv, kv.lease(6) as lease, kv.watch("k"):
            await world.sleep(10)
            await kv.put("k")
            await lease.remaining()
            for stream in (kv._session, kv._core.watches, kv._core.keep_alives):
                assert server_of(cluster, stream) is near
        assert all("nearer" in each or "before" in each for each in moves())

    play(story)


@pytest.mark.slow
def test_a_stream_that_moves_leaves_its_unfinished_surveys_to_the_others():
    """The client moves from the middle to the near server before the far one has answered its survey."""

    async def story(world):
        cluster = await world.cluster()
        near, middle, far = cluster
        set_rtts(world, here().machine, {middle: 0.05, far: 0.4})
        clients = (cluster.client() for _ in range(99))
        async with next(kv for kv in clients if server_of(cluster, kv._session) is middle) as kv:
            await kv.put("k")
            await until(world, lambda: server_of(cluster, kv._session) is near, 5)
            await world.sleep(0.1)
            rtts, now = kv._session.ring.rtts, asyncio.get_running_loop().time()
            assert [rtts.begin_survey(each, now) for each in cluster.endpoints] == [False, False, True]

    play(story)


@pytest.mark.slow
def test_with_low_rtts_a_frozen_server_delays_a_call_only_by_the_detection_timeout():
    """The limit is 0.5 s for a client that has yet to connect, and 1 s for a connected one."""

    async def story(world):
        cluster = await world.cluster()
        leader = cluster[await cluster.wait_for_leader()]
        stopped = next(each for each in cluster if each is not leader)
        clients = [cluster.client() for _ in range(30)]
        fresh, used, *_ = (kv for kv in clients if server_of(cluster, kv._session) is stopped)
        await used.put("k")
        stopped.freeze()
        for kv, limit_s in ((fresh, 0.5), (used, 1.0)):
            began = world.now
            await kv.put("k")
            assert world.now - began < limit_s + 0.2
            await kv.close()

    play(story)


@pytest.mark.slow
def test_a_near_server_without_a_leader_does_not_keep_a_client_from_the_distant_ones(moves):
    async def story(world):
        cluster = await world.cluster()
        near, *far = cluster
        set_rtts(world, here().machine, dict.fromkeys(far, 0.4))
        clients = (cluster.client(timeout_s=30) for _ in range(99))
        async with next(kv for kv in clients if server_of(cluster, kv._session) is near) as kv:
            await kv.put("k")
            world.network.separate([near.machine], [each.machine for each in far])
            await kv.put("k")
            assert len(moves()) == 1

    play(story)


@pytest.mark.slow
def test_the_wait_for_the_next_keep_alive_does_not_count_as_rtt():
    async def story(world):
        cluster = await world.cluster()
        async with cluster.client() as kv, kv.lease(6):
            await world.sleep(2.5)
            stream = kv._core.keep_alives
            stream._drop("the connection was reset")
            await world.sleep(0.1)
            stream.ring.rtts.failed(stream.ring.current, world.now)  # the next sample stands alone
            await until(world, lambda: not stream.ring.failures, 3)
            assert not stream.ring.rtts.is_far(stream.ring.current)

    play(story)


@pytest.mark.slow
def test_a_client_returns_to_a_near_server_only_when_it_has_caught_up(moves):
    async def story(world):
        cluster = await world.cluster()
        leader = cluster[await cluster.wait_for_leader()]
        near, other = (each for each in cluster if each is not leader)
        set_rtts(world, here().machine, {leader: 0.02, other: 0.02})
        link = Bandwidth(50_000)
        for sender in (leader, other):
            world.network.limits[sender.machine, near.machine] = link
        clients = (cluster.client(timeout_s=30) for _ in range(99))
        async with next(kv for kv in clients if server_of(cluster, kv._session) is near) as kv:
            # The near server needs at least 16 s for these values.
            await asyncio.gather(*(kv.put("k", Random(n).randbytes(50_000)) for n in range(16)))
            assert server_of(cluster, kv._session) is not near
            await world.sleep(5)
            assert not [each for each in moves() if "nearer" in each]
            link.bytes_per_s = 1e9
            await until(world, lambda: server_of(cluster, kv._session) is near, 15)

    play(story)
