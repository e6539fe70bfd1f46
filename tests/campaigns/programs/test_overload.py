"""Single cases of overload, on whole servers and clients in simulated time. ``overload.py`` draws many more."""

import asyncio
from dataclasses import replace
from functools import partial

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.testing.engine.campaign import run_campaign
from paxos_rsm.testing.world.program import program_simulator
from paxos_rsm.testing.world.program_run import ProgramRun
from tests.campaigns.programs import overload
from tests.campaigns.programs.overload import MB, OpenLoopWrites, OverloadScenario, play_scenario, set_limits

pytestmark = pytest.mark.slow

BURST = OverloadScenario(
    trigger=overload.BURST,
    members=3,
    resource=overload.LINKS,
    limited=overload.ALL,
    bytes_per_s=0.25 * MB,
    load=0.3,
    values=70,
    value_bytes=50_000,
    by_snapshot=False,
    timeout_s=5,
)


def play(program, clients=6):
    async def with_cluster(world):
        await world.heal()
        cluster = await world.cluster(3)
        ends = cluster.endpoints
        connected = [AsyncClient(ends[n % 3 :] + ends[: n % 3]) for n in range(clients)]
        for client in connected:
            await client.put("connected")
        await program(world, cluster, writes=OpenLoopWrites(world, connected))

    runs = [ProgramRun(1, program="case")]
    assert run_campaign(program_simulator({"case": with_cluster}), runs, jobs=1).failures == []


def test_a_backlog_drains_although_the_change_of_leader_does_not_help():
    play(partial(play_scenario, scenario=BURST))


def test_clients_do_not_resend_writes_that_wait_for_the_disks():
    scenario = replace(BURST, resource=overload.DISKS, bytes_per_s=MB, values=200)
    play(partial(play_scenario, scenario=scenario), clients=30)


def test_the_leader_stays_if_a_frame_takes_longer_than_an_election_timeout():
    async def program(world, cluster, writes):
        before = overload.leaders_of(cluster)
        set_limits(world, cluster, replace(BURST, bytes_per_s=0.12 * MB), cluster)
        await writes.start(250_000)
        assert (writes.failed, overload.leaders_of(cluster)) == (0, before)

    play(program)


@pytest.mark.parametrize(("is_leader", "within_s"), [(True, 20), (False, 8)])
def test_the_cluster_and_its_clients_leave_the_only_server_with_narrow_links(is_leader, within_s):
    async def program(world, cluster, writes):
        leader = await cluster.wait_for_leader()
        narrow = next(each for each in cluster if (each.name == leader) == is_leader)
        set_limits(world, cluster, BURST, [narrow])
        began, steady = world.now, asyncio.create_task(writes.run(2 * BURST.bytes_per_s))
        await world.sleep(within_s + overload.STABLE_S)
        steady.cancel()
        assert began < writes.slow_at < began + within_s

    play(program)


def test_a_view_at_a_lagging_server_shows_its_age():
    async def program(world, cluster, writes):
        leader = await cluster.wait_for_leader()
        narrow = next(each for each in cluster if each.name != leader)
        endpoints = dict(zip([each.name for each in cluster], cluster.endpoints, strict=True))
        view = await AsyncClient([endpoints[narrow.name]]).view("last")
        set_limits(world, cluster, BURST, [narrow])
        writer = AsyncClient([endpoints[leader]])
        for key in [*["big"] * 30, "last"]:
            await writer.put(key, b"v" * 100_000)
        await world.sleep(10)
        assert (len(view), view.age_s > 8) == (0, True)
        await world.sleep(8)
        assert (len(view), view.age_s < 2) == (1, True)

    play(program, clients=1)


def test_locks_survive_a_hand_over_on_equally_narrow_links():
    async def program(world, cluster, writes):
        before = overload.leaders_of(cluster)
        locks = await overload.hold_locks(world, [AsyncClient(each) for each in cluster.endpoints])
        set_limits(world, cluster, replace(BURST, bytes_per_s=0.5 * MB), cluster)
        for _ in range(65):
            writes.start(200_000)
        await world.sleep(28)
        assert overload.leaders_of(cluster) != before
        assert all(lock.held for lock in locks)

    play(program)


def test_the_leader_stays_while_tcp_repairs_a_loss():
    async def program(world, cluster, writes):
        before = overload.leaders_of(cluster)
        client = AsyncClient(overload.endpoint_of(cluster, cluster[before[0][1]]), timeout_s=20)
        set_limits(world, cluster, replace(BURST, repair_s=2), cluster)
        began = world.now
        await client.put("big", b"v" * 800_000)
        assert (world.now - began > 5, overload.leaders_of(cluster)) == (True, before)

    play(program, clients=0)


@pytest.mark.parametrize("is_leader", [True, False])
def test_load_through_a_follower_replaces_the_leader_only_if_its_own_links_are_narrow(is_leader):
    async def program(world, cluster, writes):
        leader = cluster[await cluster.wait_for_leader()]
        follower = next(each for each in cluster if each is not leader)
        set_limits(world, cluster, BURST, [leader if is_leader else follower])
        writes = OpenLoopWrites(world, [AsyncClient(overload.endpoint_of(cluster, follower))])
        steady = asyncio.create_task(writes.run(2 * BURST.bytes_per_s))
        await world.sleep(20)
        steady.cancel()
        assert (await cluster.wait_for_leader() != leader.name) == is_leader

    play(program, clients=0)


def test_a_ping_behind_slow_data_and_a_loss_closes_no_connection():
    async def program(world, cluster, writes):
        client = AsyncClient(
            overload.endpoint_of(cluster, cluster[await cluster.wait_for_leader()]), timeout_s=60
        )
        set_limits(world, cluster, replace(BURST, bytes_per_s=0.125 * MB, repair_s=2), cluster)
        ends = [end for end in world.network.ends if (end.machine, end.peer.machine) in world.network.limits]
        await client.put("big", b"v" * 900_000)
        assert not any(end.is_gone for end in ends)

    play(program, clients=0)
