"""Streams of a replicated service at a server's port, and through a ServiceChannel."""

import asyncio
import gc
from types import SimpleNamespace
from unittest.mock import Mock

import grpc
import pytest

from paxos_rsm.grpcio import ServiceChannel
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.builtin.memory_budget import Allocation
from paxos_rsm.net.builtin.server_call import ServerCall
from tests.stage import settle, simulated, staged, until
from tests.support.feed import READ, Feed, Post, listing, stubs, watching

pytestmark = simulated


@pytest.fixture(autouse=True)
def _clocks(simulated_loop, monkeypatch):
    for module in ("callers.channel", "port.grpc_port"):
        clock = SimpleNamespace(monotonic=simulated_loop.time)
        monkeypatch.setattr(f"paxos_rsm.services.{module}.time", clock)


async def at_port(stage):
    call = await stage.channel.stream(READ)
    call.write_nowait(b"", end=True)
    try:
        while (response := await call.read()) is not None:
            yield Post.FromString(response)
    finally:
        call.cancel()


async def through_client(stage):
    async with stage.client() as client:
        async for each in stubs.FeedStub(ServiceChannel(client)).Read(Post()):
            yield each


def through_server(stage):
    return stubs.FeedStub(ServiceChannel(stage.server)).Read(Post())


@pytest.fixture(params=[at_port, through_client, through_server])
def read(request):
    return request.param


def publish(stage, count=1):
    return stubs.FeedStub(ServiceChannel(stage.server)).Publish(Post(number=count))


async def length(stream):
    return len([each async for each in stream])


class Unchanging(Feed):
    def has_changed(self):
        return False

    def part_of(self, request):
        return 0


@pytest.mark.slow
@pytest.mark.parametrize("cls", [Feed, Unchanging])
async def test_a_list_continues_without_a_change(read, cls, simulated_loop):
    async with staged(cls(listing, 2100)) as stage:
        began = simulated_loop.time()
        assert [each.number async for each in read(stage)] == list(range(2100))
        assert simulated_loop.time() - began < 1


@pytest.mark.slow
async def test_a_watch_outlasts_a_quiet_minute(read):
    async with staged(Feed(count=1)) as stage:
        watch = read(stage)
        assert (await anext(watch)).number == 0
        following = asyncio.ensure_future(anext(watch))
        await asyncio.sleep(60)
        await publish(stage)
        assert (await following).number == 1
        await watch.aclose()


@pytest.mark.slow
async def test_a_client_that_does_not_read_stops_its_runs(read):
    async with staged(Feed(lambda *run: listing(*run, size_bytes=60_000), 1000)) as stage:
        stream = read(stage)
        await anext(stream)
        await asyncio.sleep(3)
        assert stage.machine.runs == 2, "the first run, and the check of its cut"
        assert [(await anext(stream)).number for _ in range(40)] == list(range(1, 41))
        await stream.aclose()


@pytest.mark.slow
async def test_each_slow_run_has_its_own_slice_and_a_pause_follows_it(read, simulated_loop):
    def slow(feed, context):
        if context.cursor in (None, 1000, 2000):  # otherwise it is the check of the first cut
            work_s.append(0.1)
            simulated_loop.call_soon(order.append, "other work")
            order.append("run")
        return listing(feed, context)

    work_s, order = [], []
    async with staged(Feed(slow, 2500)) as stage:
        stage.queries.waiting._lanes._loop = loop = Mock(wraps=simulated_loop)
        loop.time = lambda: simulated_loop.time() + sum(work_s)  # work takes no simulated time
        loop.call_at = lambda at, wake: simulated_loop.call_at(at - sum(work_s), wake)
        began = simulated_loop.time()
        assert await asyncio.gather(*(length(read(stage)) for _ in range(3))) == [2500] * 3
        assert order == ["run", "other work"] * 9
        assert 6 * 0.4 <= simulated_loop.time() - began <= 9 * 0.4


@pytest.mark.slow
async def test_lists_and_watches_do_not_wait_for_each_others_pauses(read, simulated_loop):
    async with staged(Feed(count=1)) as stage:
        waiting, watch = stage.queries.waiting, read(stage)
        await anext(watch)
        waiting._lanes._paused_until = simulated_loop.time() + 5
        await publish(stage)
        await asyncio.wait_for(anext(watch), 1)
        await watch.aclose()

        stage.machine.read, stage.machine.count = listing, 2500
        waiting._lanes._paused_until, waiting._paused_until = 0, simulated_loop.time() + 5
        assert await asyncio.wait_for(length(read(stage)), 1) == 2500


@pytest.mark.slow
async def test_pages_at_the_port_are_small_while_slow_readers_fill_the_memory():
    async with staged(Feed(lambda *run: listing(*run, size_bytes=20_000), 100)) as stage:
        assert (await length(at_port(stage)), stage.machine.runs) == (100, 3)
        pool = stage.server._services.ports.grpc.calls.budget.answers
        Allocation(pool, "slow readers", pytest.fail).count_as_reserved(pool._bytes_max // 4)
        assert (await length(at_port(stage)), stage.machine.runs) == (100, 3 + 52)
        assert (await length(through_server(stage)), stage.machine.runs) == (100, 3 + 52 + 3)


async def test_an_exception_that_escapes_from_one_run_stops_no_other_stream(simulated_loop):
    def escaping(feed, context):
        feed.read = listing
        raise asyncio.CancelledError

    escaped = []
    simulated_loop.set_exception_handler(lambda _, context: escaped.append(context["exception"]))
    async with staged(Feed(escaping, 3)) as stage:
        failing = asyncio.ensure_future(length(at_port(stage)))
        await until(lambda: escaped)
        assert await asyncio.wait_for(length(at_port(stage)), 1) == 3
        failing.cancel()


@pytest.mark.slow
async def test_a_list_does_not_rerun_the_watches():
    async with staged(Feed(count=1)) as stage:
        watch = at_port(stage)
        await anext(watch)
        await asyncio.sleep(7)  # until the leader has padded the log
        stage.machine.read, stage.machine.count, stage.machine.runs = listing, 2500, 0
        assert len([each async for each in at_port(stage)]) == 2500
        assert stage.machine.runs == 4, "three runs, and the check of the first cut"
        await watch.aclose()


async def test_a_watch_at_the_port_waits_while_a_snapshot_replaces_the_state():
    async with staged(Feed(count=1)) as stage:
        watch = at_port(stage)
        await anext(watch)
        await settle()
        stage.node.log.waits_for_state = True
        stage.queries.waiting._applied()
        await settle()
        stage.node.log.waits_for_state = False
        await publish(stage)
        assert (await anext(watch)).number == 1
        await watch.aclose()


@pytest.mark.slow
@pytest.mark.parametrize("fault", [lambda stage: stage.set_leader(False), lambda stage: stage.server.stop()])
async def test_a_watch_ends_at_a_member_that_is_cut_off_or_stops(read, fault):
    async with staged(Feed(count=1)) as stage:
        watch = read(stage)
        await anext(watch)
        following = asyncio.ensure_future(anext(watch))
        await settle()
        await fault(stage)
        with pytest.raises((RpcError, grpc.RpcError), match="UNAVAILABLE"):
            await following


async def test_a_waiting_watch_ends_when_its_client_follows_a_restored_cluster():
    async with staged(Feed(count=1)) as stage, stage.client() as client:
        watch = stubs.FeedStub(ServiceChannel(client)).Read(Post())
        await anext(watch)
        client._core.session.cluster.replacements += 1
        with pytest.raises(grpc.RpcError, match="ABORTED"):
            await anext(watch)


@pytest.mark.slow
async def test_an_abandoned_stream_is_freed_without_the_garbage_collector():
    def calls():
        return {each for each in gc.get_objects() if type(each) is ServerCall and each.path == READ}

    async with staged(Feed(count=1)) as stage:
        earlier = calls()  # the traceback of another test can hold one
        gc.disable()
        try:
            for generator in (watching, lambda *run: listing(*run, size_bytes=600_000)):
                stage.machine.read = generator
                stream = at_port(stage)
                await anext(stream)
                await stream.aclose()
                stage.machine.count = 10
            await settle()
            assert not calls() - earlier
        finally:
            gc.enable()
