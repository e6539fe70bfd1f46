"""The rules of the recipe, through a server's services. Those of the client's store are in client/test_remote_kv.py."""

import asyncio

import pytest

from paxos_rsm.net.builtin.codes import StatusCode as Code
from paxos_rsm.store.machine.store import MultiVersionStore
from paxos_rsm.store.machine.types import DeleteRange, Put
from tests.calls import refused
from tests.stage import settle, simulated
from tests.unit.store.locking.contenders import (
    begin,
    campaign,
    expire,
    granted,
    heard,
    keys,
    lock,
    observe,
    proclaim,
    queue,
    resign,
    stored,
    unlock,
    watched,
)

pytestmark = simulated


async def test_contenders_get_the_lock_in_the_order_of_arrival_and_a_release_wakes_up_one(stage):
    """The numbers are lease IDs, and the key of lease n is ``l/n``."""
    _, *calls = await queue(stage, 1, 9, 5, 7)
    assert watched(stage) == [b"l/1", b"l/5", b"l/5", b"l/7", b"l/9", b"l/9"], "the previous and the own key"
    for holder, following in ((1, 9), (9, 5), (5, 7)):
        await unlock(stage, holder)
        assert (await calls.pop(0)).key == b"l/%x" % following
        await settle()
        assert not any(call.done() for call in calls)


@pytest.mark.slow
async def test_a_waiter_that_gives_up_in_the_middle_does_not_let_the_next_one_in(stage):
    _, second, third = await queue(stage, 1, 2, 3)
    second.cancel()
    await settle()
    assert keys(stage) == [b"l/1", b"l/3"]
    assert not third.done()
    await unlock(stage, 1)
    assert (await third).key == b"l/3"


async def test_a_waiter_fails_if_its_key_is_deleted_and_created_again(stage):
    _, second = await queue(stage, 1, 2)
    stage.execute(DeleteRange(b"l/", b"l0"), Put(b"l/2", b"", 2))
    assert await refused(second) == (Code.UNKNOWN, "mutex: session is expired")
    await settle()
    assert keys(stage) == [b"l/2"]


@pytest.mark.slow
async def test_contenders_of_the_client_and_of_the_server_exclude_each_other(stage):
    tokens, holders = [], set()

    async def hold(key, token):
        holders.add(key)
        tokens.append(token)
        await settle()
        assert holders == {key}
        holders.remove(key)

    async def of_the_server(lease):
        key = (await lock(stage, lease)).key
        await hold(key, (await client.get(key)).create_revision)
        await unlock(stage, lease)

    async def of_the_client():
        async with client.lock("l") as held:
            await hold(held.key, held.fencing_token)

    async with stage.client() as client:
        await asyncio.gather(
            *(each for lease in range(1, 9) for each in (of_the_server(lease), of_the_client()))
        )
    assert len(tokens) == 16
    assert tokens == sorted(tokens)
    await settle()  # until the server has noticed that the client is closed
    assert (keys(stage), watched(stage)) == ([], [])


async def test_a_contender_reads_few_keys_of_a_long_queue(stage, monkeypatch):
    """Otherwise, the cost of n contenders would be n²."""
    stage.execute(*(Put(b"l/%x" % lease, b"", granted(stage, lease)) for lease in range(1, 101)))
    await queue(stage, 101)  # sorts the queue once
    read, scan = [], MultiVersionStore.scan

    def counted(*args, **more):
        return (read.append(record) or record for record in scan(*args, **more))

    monkeypatch.setattr(MultiVersionStore, "scan", counted)
    await queue(stage, 102)
    assert len(read) == 1


async def test_locks_with_a_common_prefix_have_separate_queues(stage):
    """Each call returns at once, because no lock waits for another."""
    for name in ("q", "q/x", "", r"q\xff", r"\xff"):
        await lock(stage, 1, name)
    assert len(stored(stage)) == 5


async def test_other_keys_and_locks_below_a_name_are_not_in_its_queue(stage):
    stage.put(b"l/7", b"a record")
    await lock(stage, 1, "l/42")
    holder, second = await queue(stage, 2, 3)
    stage.put(b"l/8", b"a record")
    assert (await lock(stage, 2)).key == holder.result().key, "a repeated call"
    (third,) = await queue(stage, 4)
    assert not second.done()
    await unlock(stage, 2)
    assert (await second).key == b"l/3"
    await settle()
    assert not third.done()


async def test_keys_and_elections_below_a_name_are_no_candidates(stage):
    stage.put(b"e/7", b"a record")
    stream = await observe(stage)
    stage.put(b"e/8", b"another record")
    await campaign(stage, 3, "of another election", "e/x")
    assert await stage.refused("Election/Leader name: 'e'") == (Code.UNKNOWN, "election: no leader")
    await campaign(stage, 2, "one")
    await begin(campaign(stage, 1, "two"))
    assert await heard(stream) == (b"e/2", b"one")
    assert (await stage.call("Election/Leader name: 'e'")).kv.key == b"e/2"


async def test_an_observer_receives_every_leader_and_every_proclamation(stage):
    stream = await observe(stage)
    first = await campaign(stage, 1, "one")
    assert await heard(stream) == (b"e/1", b"one")

    # A waiting candidate and another election cause no message, but take two revisions.
    await begin(campaign(stage, 2, "two"))
    await campaign(stage, 3, "three", "other")
    for value in "abc":
        await proclaim(stage, first, value)
    for revision, value in enumerate((b"a", b"b", b"c"), first.rev + 3):
        response = await stream.receive()
        assert (response.kv.key, response.kv.value, response.header.revision) == (b"e/1", value, revision)

    await resign(stage, first)
    assert await heard(stream) == (b"e/2", b"two")
    await expire(stage, 2)
    await campaign(stage, 1, "again")
    assert await heard(stream) == (b"e/1", b"again")


async def test_an_observer_watches_only_the_leader(stage):
    """Otherwise, the cost of n candidates that observe the election would be n²."""
    stream = await observe(stage)
    assert watched(stage) == [b"e/"]
    await campaign(stage, 1, "one")
    await heard(stream)
    assert watched(stage) == [b"e/1"]
    stream.call.cancel()
    await settle()
    assert not watched(stage)
