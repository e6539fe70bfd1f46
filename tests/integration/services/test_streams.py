"""Watches through a ServiceChannel, while members are killed, restart and install snapshots."""

import asyncio

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.grpcio import ServiceChannel
from tests.integration.clients import client_at
from tests.integration.load import Load
from tests.integration.services.feed import MACHINE, FeedStub, Post, Range, check_posts, publish, repeating
from tests.integration.upgrades.older_clusters import SHORT_LOG
from tests.integration.waiting import TIMEOUT_S, eventually, same_state, status_now
from tests.support.forms import short_or_long

KILLS = short_or_long(2, 20)
LAST = "the last post"


def blocking_watch(name, endpoints):
    async def work(load):
        with client_at(*endpoints) as client:
            watch = FeedStub(ServiceChannel(client)).Read(Range(follow=True))
            while True:
                await load.note(name, post := await asyncio.to_thread(next, watch, None))
                if post.text == LAST:
                    return

    return work


def async_watch(name, endpoints):
    async def work(load):
        async with AsyncClient(endpoints, timeout_s=TIMEOUT_S) as client:
            async for post in FeedStub(ServiceChannel(client)).Read(Range(follow=True)):
                await load.note(name, post)
                if post.text == LAST:
                    return

    return work


def installed_snapshots(server):
    return server.log().count("installed a snapshot")


@pytest.mark.timeout(900)
@pytest.mark.parametrize("watch", [blocking_watch, async_watch])
def test_a_watch_misses_and_repeats_nothing(new_cluster, tell, watch):
    """The watch "any" fails over. Each member also has a watch that must stay there, and so meets its snapshots."""

    def post(text, padding_bytes=0):
        posts.append(feed.Publish(Post(text=text, padding=bytes(padding_bytes))))
        return posts[-1].number

    def catch_up(*names):
        number = post("marker")
        for name in names:
            while len(watches.of(name)) < number:
                watches.wait_for(1, name)

    def serving_member():
        catch_up(*endpoints)
        (server,) = [each for each in cluster if each.pid == watches.of("any")[-1].pid]
        return server

    def bring_back_by_snapshot(late, bring_back):
        others, before = [each for each in cluster if each is not late], installed_snapshots(late)
        post("missed")
        missed_slot = max(status_now(each).applied_slot for each in others)
        while any(status_now(each).compacted_slot < missed_slot for each in others):
            post("padded", 100_000)
        bring_back()
        eventually(lambda: installed_snapshots(late) > before, "installed snapshot")

    cluster = new_cluster(machine=MACHINE, options=SHORT_LOG, proxied=True)
    cluster.start(timeout_s=TIMEOUT_S)
    feed, posts, killed_leaders = FeedStub(ServiceChannel(cluster.client(timeout_s=TIMEOUT_S))), [], 0
    endpoints = {"any": cluster.endpoints} | {each.name: [each.endpoint] for each in cluster}
    with Load(*(watch(*each) for each in endpoints.items()), pause_s=0) as watches:
        with Load(*[repeating("posts", cluster.endpoints, publish)] * 3, pause_s=0.05) as writers:
            for number in range(KILLS):
                victim = serving_member()
                killed_leaders += status_now(victim).role == "leader"
                victim.kill()
                catch_up("any")
                if number % 2:
                    cluster.start(timeout_s=TIMEOUT_S)
                    continue
                bring_back_by_snapshot(victim, lambda: cluster.start(timeout_s=TIMEOUT_S))
                catch_up(*endpoints)
                # The next snapshot replaces the state under a waiting watch.
                cluster.links.isolate(victim.name, mode="reset")
                bring_back_by_snapshot(victim, cluster.links.heal_all)
            catch_up(*endpoints)
        post(LAST)

    for name in endpoints:
        check_posts(watches.of(name), posts + writers.of("posts"))
    assert len({each.pid for each in watches.of("any")}) > KILLS
    eventually(lambda: same_state(cluster), "equal states")
    tell(
        f"{watch.__name__}: {len(endpoints)} watches read {posts[-1].number} posts each, through {KILLS} kills "
        f"({killed_leaders} of leaders) and {sum(map(installed_snapshots, cluster))} installed snapshots"
    )
