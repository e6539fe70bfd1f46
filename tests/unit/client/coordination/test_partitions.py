"""``run_partitions``: the plan, and processes that follow it."""

import asyncio
import itertools
from collections import Counter
from random import Random
from unittest.mock import Mock

import pytest

from paxos_rsm import Compacted, InvalidArgument, ResourceExhausted
from paxos_rsm.client.coordination.partitions import by_name, spread
from tests.stage import settle, simulated, until

pytestmark = simulated


def owners(plan):
    """Returns the member that runs each partition of a plan."""
    return {name: member for member, names in plan.items() for name in names}


@pytest.mark.parametrize("count", [1, 2, 12, 97])
def test_plans_are_even_and_only_the_share_of_a_joining_or_leaving_member_moves(count):
    """In each of 60 random steps a member joins or leaves, and the plan is computed again."""
    chance, names = Random(count), [str(number) for number in range(count)]
    members, plan = ["first"], {"first": names}
    for step in range(60):
        if len(members) > 1 and chance.random() < 0.45:
            changed = members.pop(chance.randrange(len(members)))
        else:
            members.append(changed := f"m{step}")
        before, plan = plan, spread(dict.fromkeys(members, names), plan)
        assert sorted(itertools.chain(*plan.values())) == sorted(names)
        assert max(map(len, plan.values())) - min(map(len, plan.values())) <= 1
        moved = {name for name, _ in owners(plan).items() - owners(before).items()}
        assert moved == {*before.get(changed, ()), *plan.get(changed, ())}
        assert spread(dict.fromkeys(members, names), plan) == plan


@pytest.mark.parametrize("seed", range(10))
def test_unequal_offers_settle_on_a_plan_that_no_move_improves(seed):
    """Each member offers to run a random subset of the partitions."""
    chance, names = Random(seed), [str(number) for number in range(60)]
    offers = {member: chance.sample(names, chance.randrange(60)) for member in "abcde"}
    plan = {"a": names, "b": names}
    for _ in range(5):
        plan = spread(offers, plan)
    assert spread(offers, plan) == plan
    assert sorted(itertools.chain(*plan.values())) == sorted(set().union(*offers.values()))
    for giver, taker in itertools.permutations(plan, 2):
        assert set(plan[giver]) <= set(offers[giver])
        assert len(plan[giver]) - len(plan[taker]) < 2 or not set(plan[giver]) & set(offers[taker])


def test_the_cost_of_a_plan_is_linear_with_unequal_offers():
    """The cost is measured as the number of hash lookups of partition names."""

    class Name(str):
        __slots__ = ()

        def __hash__(self):
            next(lookups)
            return super().__hash__()

    lookups, names = itertools.count(), [Name(number) for number in range(2000)]
    plan = spread({"old": names, "new": names[:1000]}, {"old": names})
    assert set(plan["new"]) == set(names[:1000])
    assert next(lookups) < 20 * len(names)


@pytest.mark.parametrize("partitions", ["abc", b"abc", 12, None, [], [1, "1"], [1.5], [(1, 2)]])
def test_wrong_partitions_are_refused(partitions):
    with pytest.raises(InvalidArgument, match="partition"):
        by_name(partitions)


def test_partitions_may_come_from_a_generator():
    assert by_name(each for each in (1, "eu/west", b"\xff")) == {
        "1": 1,
        "eu/west": "eu/west",
        "\\xff": b"\xff",
    }


async def until_shares(fleet, **counts):
    """Waits until each process runs that many partitions. Checks that runs of a partition never overlap."""
    await until(lambda: Counter(run.process for run in fleet.running if run.lock.held) == counts)
    for _, runs in itertools.groupby(
        sorted(fleet.runs, key=lambda run: run.subject), lambda run: run.subject
    ):
        for before, after in itertools.pairwise(runs):
            assert before.ended <= after.began
            assert before.token < after.token


@pytest.mark.slow
async def test_few_partitions_move_when_processes_join_and_leave(fleet, kv):
    fleet.start("a", "run_partitions", range(12))
    await until_shares(fleet, a=12)
    fleet.start("b", "run_partitions", range(12))
    await until_shares(fleet, a=6, b=6)
    fleet.start("c", "run_partitions", reversed(range(12)))
    await until_shares(fleet, a=4, b=4, c=4)
    await fleet.clients["a"].close()  # it has written the plan
    await until_shares(fleet, b=6, c=6)
    assert len(fleet.runs) == 12 + 6 + 4 + 4  # the first runs, and the moves of each step
    for client in fleet.clients.values():
        await client.close()
    assert not await kv.range(prefix="")
    assert not await kv.leases()


@pytest.mark.slow
async def test_a_hand_over_waits_for_work_without_a_limit(fleet):
    """The work needs 15 s to stop. ``grace_s`` does not limit a hand-over, so its token stays valid."""
    fleet.stop_s = 15
    fleet.start("a", "run_partitions", range(2), grace_s=1)
    await until_shares(fleet, a=2)
    fleet.start("b", "run_partitions", range(2))
    await asyncio.sleep(14)
    (moving,) = (run for run in fleet.runs if run.lock.lost.is_set())
    assert moving.lock.fencing_token == moving.token
    await until_shares(fleet, a=1, b=1)
    fleet.stop_s = 0


async def test_a_partition_comes_back_during_its_hand_over(fleet):
    fleet.stop_s = 3
    fleet.start("a", "run_partitions", range(2))
    await until_shares(fleet, a=2)
    fleet.start("b", "run_partitions", range(2))
    await until_shares(fleet, a=1)
    await fleet.clients["b"].close()
    await until_shares(fleet, a=2)
    fleet.stop_s = 0


async def test_a_member_reads_all_offers_again_only_after_a_compaction(fleet, monkeypatch):
    fleet.start("a", "run_partitions", range(6))
    client = fleet.clients["a"]
    monkeypatch.setattr(client, "range", Mock(wraps=client.range))
    await until_shares(fleet, a=6)
    for name in "bc":
        fleet.start(name, "run_partitions", range(6))
    await until_shares(fleet, a=2, b=2, c=2)
    assert client.range.call_count == 1

    watches = client._core.watches
    (watch,) = (each for each in watches._watches if each.key == b"job/members/")
    watches._fail(watch, Compacted("compacted"))
    await fleet.clients["b"].close()
    await until_shares(fleet, a=3, c=3)
    assert client.range.call_count == 2


async def test_a_process_gets_only_partitions_of_its_own_list(fleet):
    fleet.start("old", "run_partitions", range(4))
    await until_shares(fleet, old=4)
    fleet.start("new", "run_partitions", range(1, 9))
    await until_shares(fleet, old=4, new=5)
    await fleet.clients["old"].close()
    await until_shares(fleet, new=8)
    assert sorted(run.subject for run in fleet.running) == list(range(1, 9))


@pytest.mark.slow
@pytest.mark.parametrize("prefix", ["job/members/plan", "job/members/", "job/partitions/1/", "job/"])
async def test_deleted_keys_come_back(fleet, kv, prefix):
    for name in "ab":
        fleet.start(name, "run_partitions", range(4))
    await until_shares(fleet, a=2, b=2)
    keys = len(await kv.range(prefix="job/"))
    assert await kv.delete(prefix=prefix)
    await asyncio.sleep(5)
    assert Counter(run.process for run in fleet.running) == {"a": 2, "b": 2}
    assert len(await kv.range(prefix="job/")) == keys
    for run in fleet.running:
        assert (await kv.get(run.lock.key)).create_revision == run.token


@pytest.mark.slow
async def test_a_lost_lease_is_not_logged_for_each_partition(fleet, server, caplog):
    fleet.start("a", "run_partitions", range(12))
    await until_shares(fleet, a=12)
    await server.stop()
    await until(lambda: not fleet.running)
    await settle()
    assert "partitions/" not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("has_peer", [False, True])
async def test_after_a_loss_only_the_partition_of_slow_work_waits(kv, fleet, has_peer):
    """After the lease is revoked, the work of partition 0 does not return. The other three start again."""
    running, may_return = [], asyncio.Event()

    async def work(partition, _lock):
        running.append(partition)
        try:
            await asyncio.Event().wait()
        finally:
            if partition == 0:
                await may_return.wait()
            running.remove(partition)

    calling = asyncio.create_task(kv.run_partitions("job", range(4), work))
    await until(lambda: len(running) == 4)
    await kv.revoke(*await kv.leases())
    await asyncio.sleep(3)
    assert (running[0], sorted(running), len(await kv.range(prefix="job/partitions/"))) == (
        0,
        [0, 1, 2, 3],
        3,
    )

    # Another process can take partition 0 meanwhile.
    if has_peer:
        fleet.start("b", "run_partitions", [0])
        await until_shares(fleet, b=1)
        await fleet.clients["b"].close()

    may_return.set()
    await until(lambda: running[-1] == 0)
    assert sorted(running) == [0, 1, 2, 3]
    await kv.close()
    await calling


async def test_closing_waits_for_work_of_a_lost_lease(fleet, kv):
    fleet.stop_s = 5
    fleet.start("a", "run_partitions", [0])
    await until_shares(fleet, a=1)
    await kv.revoke(*await kv.leases())
    await asyncio.sleep(2)
    await fleet.clients["a"].close()
    assert (len(fleet.runs), fleet.running) == (1, [])


@pytest.mark.slow
async def test_work_continues_while_the_plan_cannot_be_written(fleet, kv, monkeypatch):
    async def refuse(*_, **__):
        raise ResourceExhausted("the store is full")

    fleet.start("a", "run_partitions", range(2))
    await until_shares(fleet, a=2)
    with monkeypatch.context() as patch:
        patch.setattr(fleet.clients["a"], "txn", refuse)
        await kv.delete(prefix="job/members/")
        await asyncio.sleep(5)
    await asyncio.sleep(3)
    # the member's key and the plan are back, and no work was restarted
    assert len(await kv.range(prefix="job/members/")) == len(fleet.runs) == len(fleet.running) == 2


async def test_work_that_returns_is_called_again_under_the_same_lock(fleet):
    fleet.work_s = 0
    fleet.start("a", "run_partitions", ["eu"])
    await asyncio.sleep(2.5)
    assert [(run.subject, run.token) for run in fleet.runs] == 3 * [("eu", fleet.runs[0].token)]


async def test_an_error_in_one_partition_stops_the_others(kv):
    running = set()

    async def work(partition, _lock):
        running.add(partition)
        try:
            await asyncio.sleep(1 if partition == 0 else 100)
        finally:
            running.remove(partition)
        raise KeyError(partition)

    with pytest.raises(KeyError, match="0"):
        await kv.run_partitions("job", range(3), work)
    assert not running
    assert not await kv.range(prefix="")


async def test_partitions_start_in_batches(fleet, monkeypatch):
    """The client's reads hang, so it never gets beyond the first batch."""

    async def hang(*_, **__):
        await asyncio.Event().wait()

    monkeypatch.setattr("paxos_rsm.client.coordination.partitions.BATCH", 3)
    fleet.start("a", "run_partitions", range(10))
    monkeypatch.setattr(fleet.clients["a"], "get", hang)
    await asyncio.sleep(1)
    assert len(fleet.runs) == 3


@pytest.mark.slow
async def test_a_thousand_partitions_need_one_lease_for_each_process(fleet, kv):
    fleet.start("a", "run_partitions", range(1000))
    await until_shares(fleet, a=1000)
    fleet.start("b", "run_partitions", range(1000))
    await until_shares(fleet, a=500, b=500)
    assert len(await kv.leases()) == 2
