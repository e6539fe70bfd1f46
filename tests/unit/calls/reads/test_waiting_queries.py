"""Queries wait on the server until the state machine has an answer."""

import asyncio
from itertools import pairwise

import pytest

from examples.work_queue import WorkQueue
from paxos_rsm.calls.reads.waiting_queries import QUERIES_PER_SLICE
from paxos_rsm.machines.base import Position
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.with_objects import StoreWithObjects
from paxos_rsm.objects.methods import Outcome
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.v1 import session_pb2 as pb
from tests.calls import SessionClient
from tests.stage import settle, simulated, staged, until
from tests.unit.objects.auction import Auction, Bid
from tests.unit.server.fakes import enable_auth

pytestmark = [simulated, pytest.mark.slow]

BIDS = definition_of(Auction).events["bids"]
BID = definition_of(Auction).methods["bid"]


EVENTS = b"?" + BIDS.call((0,), {})


@pytest.fixture
async def stage():
    """A server whose machine is an Auction."""
    async with staged(ObjectMachine(Auction())) as each:
        yield each


@pytest.fixture
def waiting(stage):
    """The server's waiting queries."""
    return stage.queries.waiting


@pytest.fixture
async def client(stage):
    """A client whose Read waits for the first bid."""
    client = SessionClient(stage.channel)
    await client.open()
    await client.send(pb.ClientMessage(read=pb.Read(id=1, requests=[EVENTS], wait_ms=60_000)))
    await settle()
    return client


def bid(stage, amount):
    """Changes the state, as a turn does."""
    stage.machine.apply(BID.call(("anna", amount), {}), Position(amount, 0))
    stage.queries.waiting._applied()


async def test_a_query_waits_for_an_event(client):
    await client.submit(1, [BID.call(("anna", 0), {}), BID.call(("anna", 5), {})])
    messages = [await client.receive() for _ in range(2)]
    [answer] = [message.read_results for message in messages if message.HasField("read_results")]
    assert (answer.id, BIDS.result(answer.results[0])) == (1, (0, [Bid("anna", 5)]))


async def test_a_query_without_an_answer_ends_in_time(stage):
    client, loop = SessionClient(stage.channel), asyncio.get_running_loop()
    began = loop.time()
    assert (await client.ask(read=pb.Read(id=1, requests=[EVENTS], wait_ms=700))).read_results.results == [
        b""
    ]
    assert loop.time() - began == pytest.approx(0.7, abs=0.05)
    # A read with several queries does not wait.
    read = pb.Read(id=1, requests=[EVENTS] * 2, wait_ms=60_000)
    assert (await client.ask(read=read)).read_results.results == [b"", b""]


async def test_a_server_that_stops_answers_at_once(client, waiting):
    waiting.close()
    assert (await client.receive()).read_results.results == [b""]


async def test_a_client_that_has_gone_leaves_nothing(client, waiting):
    assert waiting._waiting
    client.call.cancel()
    await until(lambda: not waiting._waiting)


async def test_a_server_without_a_leader_sends_its_watchers_away(stage, client):
    await stage.set_leader(False)
    assert (await client.receive()).failure.code == StatusCode.UNAVAILABLE


async def test_a_user_without_permission_is_refused_at_once():
    machine = StoreWithObjects(KvCodec(), {"auction": ObjectMachine(Auction())})
    async with staged(machine) as stage:
        enable_auth(machine, "anna")
        for user, expected in (("anna", Outcome.REFUSED), ("root", Outcome.RETURNED)):
            client = SessionClient(stage.channel, token=user)
            request = b"\0auction\0?" + BIDS.call((None,), {})
            read = pb.Read(id=1, requests=[request], wait_ms=60_000)
            [answer] = (await client.ask(read=read)).read_results.results
            assert answer[0] == expected


async def test_only_a_change_of_the_state_wakes_waiting_queries(stage, waiting):
    woken = []
    waiting.add(60, woken.append)
    await settle()
    woken.clear()  # the start of the server was a change
    waiting.add(60, woken.append)
    await SessionClient(stage.channel).open()  # a turn that applies something else
    await settle()
    assert woken == []

    bid(stage, 5)
    await settle()
    assert woken == [True]


async def test_a_change_of_an_object_repeats_only_its_queries():
    folder = ObjectFolder(Auction())
    machine = StoreWithObjects(KvCodec(), {"auctions/": folder, "auction": ObjectMachine(Auction())})
    async with staged(machine) as stage:
        waiting, woken = stage.queries.waiting, []

        async def turn():
            woken.clear()
            stage.execute()
            await settle()
            return sorted(woken)

        for name in (b"auctions/a", b"auctions/b", b"auctions/", b"auction"):
            waiting.add(60, lambda _, name=name: woken.append(name), b"\0%s\0?bids" % name)
        folder.apply(b"a\0" + BID.call(("anna", 5), {}), Position(2, 0))
        assert await turn() == [b"auctions/", b"auctions/a"]
        folder.restore(folder.snapshot())
        waiting.add(60, lambda _: woken.append(b"again"), b"\0auctions/a\0?bids")
        folder.restore(folder.snapshot())
        assert await turn() == [b"again"]


class CountedQueue(WorkQueue):
    queries = 0

    def query(self, request):
        self.queries += 1
        assert self.queries < 10
        return super().query(request)


class AlwaysChanged(CountedQueue):
    def has_changed(self):
        return True


class ReadsTime(CountedQueue):
    def has_read_time(self):
        return True


@pytest.mark.parametrize("make", [CountedQueue, AlwaysChanged, ReadsTime])
async def test_only_an_applied_slot_repeats_a_query_of_a_raw_machine(make, monkeypatch):
    monkeypatch.setattr("paxos_rsm.calls.reads.query_time.AGE_MS", -1)  # as if each commit took longer
    async with staged(make()) as stage, stage.client() as client:
        worker = asyncio.create_task(client.query(b"ready", wait_s=60))
        await settle()
        await stage.server.submit(b"take 1")
        await settle()
        queries = stage.machine.queries
        await asyncio.sleep(1)
        assert stage.machine.queries == queries
        await stage.server.submit(b"put a")
        assert await asyncio.wait_for(worker, 1) == b"yes"


async def test_a_query_that_is_sent_again_waits_only_for_the_rest_of_its_time():
    now = asyncio.get_running_loop().time
    async with staged(WorkQueue()) as stage, stage.client(timeout_s=1) as client:
        began, worker = now(), asyncio.create_task(client.query(b"ready", wait_s=3))
        await asyncio.sleep(2)
        stage.reset_connections()
        assert await worker == b""
        assert now() - began == pytest.approx(3, abs=0.1)


async def test_a_stopping_server_ends_a_wait_with_an_empty_answer():
    now = asyncio.get_running_loop().time
    async with staged(WorkQueue()) as stage, stage.client() as client:
        began, worker = now(), asyncio.create_task(client.query(b"ready", wait_s=60))
        await asyncio.sleep(2)
        await stage.server.stop()
        assert await worker == b""
        assert now() - began < 10


class SlowLoop:
    """Runs callbacks at once, and records the times for which they were scheduled. Each query takes two seconds."""

    def __init__(self):
        self.now, self.asked_for = 100.0, []

    def time(self):
        return self.now

    def call_soon(self, call, *arguments):
        call(*arguments)

    def call_at(self, at, call):
        self.asked_for.append(at)
        call()

    def call_later(self, _seconds, _call, _argument):
        return asyncio.Future()

    def repeat_a_query(self, _):
        self.now += 2


@pytest.mark.parametrize(("is_frozen", "work_s"), [(False, 6), (True, 0.75)])
async def test_slow_queries_pause_four_times_as_long_as_they_ran(
    stage, waiting, monkeypatch, is_frozen, work_s
):
    """Three queries of 2 s each run from time 100 to 106. Without CPU time, each counts as 0.25 s."""
    waiting._loop = loop = SlowLoop()
    monkeypatch.setattr("paxos_rsm.calls.reads.stream_lanes.thread_time", float if is_frozen else loop.time)
    for slot in (1, 2):
        for _ in range(3):
            waiting.add(60, lambda has_changed: loop.repeat_a_query(has_changed))
        bid(stage, slot)
    assert loop.asked_for == [0, 106 + 4 * work_s]


async def test_many_waiting_queries_are_repeated_in_slices(stage, waiting):
    woken = []
    for number in range(3 * QUERIES_PER_SLICE):
        waiting.add(60, lambda _, number=number: woken.append(number))
    bid(stage, 5)
    seen = [0]
    while seen[-1] < 3 * QUERIES_PER_SLICE:
        await asyncio.sleep(0)
        seen.append(len(woken))
    assert max(after - before for before, after in pairwise(seen)) == QUERIES_PER_SLICE
