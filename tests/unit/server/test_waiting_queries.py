"""Queries wait on the server until the state machine has an answer."""

import asyncio
from itertools import pairwise

import pytest

from examples.inventory import Inventory
from paxos_rsm._proto import session_pb2 as pb
from paxos_rsm.codec.kv import KvCodec
from paxos_rsm.machines.base import Position, Timeout
from paxos_rsm.machines.kv.with_objects import StoreWithObjects
from paxos_rsm.machines.object_folder import ObjectFolder
from paxos_rsm.machines.object_machine import ObjectMachine
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.methods import Outcome
from paxos_rsm.objects.remote import AsyncObject
from paxos_rsm.server.embedded import EmbeddedCalls
from paxos_rsm.server.identity import Identities
from paxos_rsm.server.queries import Queries
from paxos_rsm.server.waiting_queries import QUERIES_PER_SLICE, WaitingQueries
from paxos_rsm.wire.codes import StatusCode
from tests.unit.objects.test_events import Auction, Bid
from tests.unit.server.fakes import FakeReplica, SessionClient, config, guard, make_sessions, serving, until

BIDS = definition_of(Auction).events["bids"]
BID = definition_of(Auction).methods["bid"]


def auction():
    replica = FakeReplica(ObjectMachine(Auction()))
    return replica, WaitingQueries(replica, replica.kv)


class Stage:
    def __init__(self, replica, waiting, client):
        self.replica, self.waiting, self.client = replica, waiting, client

    async def watch(self, wait_ms=60_000):
        read = pb.Read(id=1, requests=[b"?" + BIDS.call((0,), {})], wait_ms=wait_ms)
        await self.client.send(pb.ClientMessage(read=read))

    async def begin_to_wait(self):
        """Sends a Read that waits. Returns when the server has executed it once."""
        await self.watch()
        assert (await self.client.read(2, BIDS.call((None,), {}))).id == 2


@pytest.fixture
async def stage():
    replica = FakeReplica(ObjectMachine(Auction()))
    service = make_sessions(replica, config())
    waiting = service.reads.queries.waiting
    async with serving(service.methods()) as (_, channel):
        client = SessionClient(channel)
        await client.open()
        yield Stage(replica, waiting, client)


async def test_a_query_waits_for_an_event(stage):
    await stage.begin_to_wait()
    await stage.client.submit(1, [BID.call(("anna", 0), {}), BID.call(("anna", 5), {})])
    messages = [await stage.client.receive() for _ in range(2)]
    [answer] = [message.read_results for message in messages if message.HasField("read_results")]
    assert (answer.id, BIDS.result(answer.results[0])) == (1, (0, [Bid("anna", 5)]))


async def test_a_query_without_an_answer_ends_in_time(stage):
    await stage.watch(wait_ms=1)
    assert (await stage.client.receive()).read_results == pb.ReadResults(
        id=1, results=[b""], applied_slot=1, cluster_id=0xC1
    )
    # A read with several queries does not wait.
    read = pb.Read(id=1, requests=[b"?" + BIDS.call((0,), {})] * 2, wait_ms=60_000)
    assert (await stage.client.ask(read=read)).read_results.results == [b"", b""]


async def test_a_server_that_stops_answers_at_once(stage):
    await stage.begin_to_wait()
    stage.waiting.close()
    assert (await stage.client.receive()).read_results.results == [b""]


async def test_a_client_that_has_gone_leaves_nothing(stage):
    await stage.begin_to_wait()
    assert stage.waiting._waiting
    stage.client.call.cancel()
    await until(lambda: not stage.waiting._waiting)


async def test_a_server_without_a_leader_sends_its_watchers_away(stage):
    await stage.begin_to_wait()
    stage.replica.set_leader(False)
    assert (await stage.client.receive()).failure.code == StatusCode.UNAVAILABLE


async def test_a_user_without_permission_is_refused_at_once():
    machine = StoreWithObjects(KvCodec(), {"auction": ObjectMachine(Auction())})
    machine.time_out([Timeout(timer, version) for timer, version in machine.versions.items()], Position(1, 0))
    replica = FakeReplica(machine)
    service = make_sessions(replica, config(), Identities(machine))
    guard(machine, "anna")
    async with serving(service.methods()) as (_, channel):
        for user, expected in (("anna", Outcome.REFUSED), ("root", Outcome.RETURNED)):
            client = SessionClient(channel, token=user)
            request = b"\0auction\0?" + BIDS.call((None,), {})
            read = pb.Read(id=1, requests=[request], wait_ms=60_000)
            [answer] = (await client.ask(read=read)).read_results.results
            assert answer[0] == expected


async def test_only_a_change_wakes_them_up():
    replica, waiting = auction()
    woken = []

    async def take_a_turn():
        waiting.add(60, lambda has_changed: woken.append(has_changed))
        replica.notify()
        for _ in range(5):
            await asyncio.sleep(0)

    await take_a_turn()
    await take_a_turn()
    assert woken == []
    replica.kv.apply(BID.call(("anna", 5), {}), Position(1, 0))
    await take_a_turn()
    await until(lambda: len(woken) > 1)  # earlier queries cause a pause, which is longer on a busy machine
    assert woken == [True] * 2, "the third query has seen the change"


async def test_a_change_of_an_object_repeats_only_its_queries():
    folder = ObjectFolder(Auction())
    machine = StoreWithObjects(KvCodec(), {"auctions/": folder, "auction": ObjectMachine(Auction())})
    machine.time_out([Timeout(timer, version) for timer, version in machine.versions.items()], Position(1, 0))
    replica = FakeReplica(machine)
    waiting = WaitingQueries(replica, machine)
    woken = []
    objects = [b"auctions/a", b"auctions/b", b"auctions/", b"auction"]

    async def turn():
        replica.notify()
        await until(lambda: not waiting._is_due)
        found = sorted(woken)
        woken.clear()
        return found

    for name in objects:
        waiting.add(60, lambda _, name=name: woken.append(name), b"\0%s\0?bids" % name)
    folder.apply(b"a\0" + BID.call(("anna", 5), {}), Position(2, 0))
    assert await turn() == [b"auctions/", b"auctions/a"]
    folder.restore(folder.snapshot())
    waiting.add(60, lambda _: woken.append(b"again"), b"\0auctions/a\0?bids")
    folder.restore(folder.snapshot())
    assert await turn() == [b"again"]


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


async def test_many_queries_leave_most_of_the_processor_to_others():
    replica, waiting = auction()
    waiting._loop = loop = SlowLoop()
    for slot in (1, 2):
        for _ in range(3):
            waiting.add(60, lambda has_changed: loop.repeat_a_query(has_changed))
        replica.kv.apply(BID.call(("anna", slot), {}), Position(slot, 0))
        replica.notify()
    assert loop.asked_for == [0, 106 + 4 * 6]


async def test_many_of_them_let_the_loop_have_its_turns():
    replica, waiting = auction()
    woken = []
    for number in range(3 * QUERIES_PER_SLICE):
        waiting.add(60, lambda _, number=number: woken.append(number))
    replica.kv.apply(BID.call(("anna", 5), {}), Position(1, 0))
    replica.notify()
    seen = [0]
    while seen[-1] < 3 * QUERIES_PER_SLICE:
        await asyncio.sleep(0)
        seen.append(len(woken))
    assert max(after - before for before, after in pairwise(seen)) == QUERIES_PER_SLICE


async def test_a_program_that_is_a_server_waits_for_a_confirmed_answer():
    replica = FakeReplica(ObjectMachine(Inventory()))
    calls = EmbeddedCalls(Queries(replica, replica.kv, Identities(None)), config().tuning)
    shop = AsyncObject(calls, Inventory)
    await shop.add("bolt", 3)
    replica.hold()  # others may have taken the bolts, and this server does not know it yet
    count = asyncio.create_task(shop.wait_for(Inventory.count, "bolt"))
    await until(lambda: replica.reads_asked == 1)
    replica.kv.apply(definition_of(Inventory).methods["take"].call(("bolt", 1), {}), Position(9, 0))
    replica.release()
    assert await count == 2
