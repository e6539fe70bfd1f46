"""Barriers: rounds, parties that give up or die, and parties that disagree."""

import asyncio
from collections import Counter

import pytest

from paxos_rsm import (
    AsyncClient,
    DeadlineExceeded,
    InvalidArgument,
    ResourceExhausted,
    Unavailable,
    UnknownOutcome,
)
from paxos_rsm.client.coordination.barrier import PARTIES_MAX, AsyncBarrier
from tests.stage import settle, simulated

pytestmark = simulated


async def arrive(barrier, **options):
    """Starts a task that waits at the barrier, and returns it once it has entered."""
    party = asyncio.create_task(barrier.wait(**options))
    await asyncio.sleep(0.1)
    return party


async def is_empty(kv):
    """Returns whether the store has no keys and no leases."""
    return not await kv.range() and not await kv.leases()


async def add_idle_party(kv, value, ttl_s=600):
    """Writes and returns the key of a party at barrier ``b`` that does nothing more. ``value`` is its count."""
    lease = await kv.grant(ttl_s)
    await kv.put(f"b/{lease.id:x}", f"{value} (member)", lease=lease)
    return f"b/{lease.id:x}"


@pytest.fixture
async def other(start_server):
    """A client whose server can fail separately."""
    async with AsyncClient((await start_server()).endpoint) as client:
        yield client


@pytest.mark.slow
async def test_parties_pass_together_in_the_order_of_arrival_and_leave_no_keys(kv):
    """``wait`` returns each party's index in the order of arrival."""
    barrier = kv.namespace("app/").barrier("b", 3)
    early = [await arrive(barrier) for _ in range(2)]
    await asyncio.sleep(30)
    assert not any(each.done() for each in early)
    assert await asyncio.gather(*early, barrier.wait(timeout_s=0)) == [0, 1, 2]
    assert await is_empty(kv)


async def test_more_parties_than_the_count_pass_in_whole_rounds(kv):
    """Eleven parties form three rounds with the indexes 0 to 2. The other two time out."""
    barrier = kv.barrier("b", 3)
    results = await asyncio.gather(*(barrier.wait(5) for _ in range(11)), return_exceptions=True)
    kinds = Counter(each if isinstance(each, int) else type(each) for each in results)
    assert kinds == {0: 3, 1: 3, 2: 3, DeadlineExceeded: 2}
    assert await is_empty(kv)


@pytest.mark.slow
async def test_more_parties_than_a_transaction_has_operations(kv):
    barrier = kv.barrier("b", 140)
    assert sorted(await asyncio.gather(*(barrier.wait() for _ in range(140)))) == list(range(140))


async def test_a_slow_party_of_the_last_round_does_not_count_again(kv):
    barrier, slow = kv.barrier("b", 2), await add_idle_party(kv, "2")
    assert await barrier.wait() == 1
    assert (await kv.get(slow)).value == b"2 passed 0 (member)"  # count 2, passed with index 0

    # The slow party's key still exists, but the next round needs two new parties.
    with pytest.raises(DeadlineExceeded):
        await barrier.wait(1)
    assert await asyncio.gather(await arrive(barrier), barrier.wait()) == [0, 1]


@pytest.mark.slow
@pytest.mark.parametrize("how", ["timeout", "cancelled", "closed", "died"])
async def test_a_party_that_is_gone_does_not_count(kv, other, how):
    if how == "died":
        await add_idle_party(kv, "2", ttl_s=2)
    else:
        party = await arrive(other.barrier("b", 2, ttl_s=600), timeout_s=1 if how == "timeout" else None)
        if how == "cancelled":
            party.cancel()
        elif how == "closed":
            await other.close()
        errors = {"timeout": DeadlineExceeded, "cancelled": asyncio.CancelledError, "closed": Unavailable}
        with pytest.raises(errors[how]):
            await party

    # After the dead party's lease has expired, a new party waits alone.
    await asyncio.sleep(4)
    with pytest.raises(DeadlineExceeded):
        await kv.barrier("b", 2).wait(1)
    assert await is_empty(kv)


@pytest.mark.slow
async def test_a_party_whose_time_ends_as_the_barrier_opens_either_passes_or_does_not_count(kv, other):
    """The second party arrives 0 to 11 ms before the first times out. Both must get the same outcome."""
    outcomes = set()
    for step in range(12):
        first = asyncio.create_task(other.barrier("b", 2).wait(0.2))
        await asyncio.sleep(0.2 - step * 0.001)
        results = await asyncio.gather(first, kv.barrier("b", 2).wait(0.5), return_exceptions=True)
        outcomes.add(tuple(each if isinstance(each, int) else type(each) for each in results))
    assert outcomes == {(0, 1), (DeadlineExceeded, DeadlineExceeded)}


async def test_a_party_that_leaves_between_the_read_and_the_opening_is_not_counted(kv, monkeypatch):
    gone, staying = await add_idle_party(kv, "3"), await add_idle_party(kv, "3")
    really_open = AsyncBarrier._open

    async def open_late(*arguments):
        await kv.delete(gone)
        await really_open(*arguments)

    monkeypatch.setattr(AsyncBarrier, "_open", open_late)
    with pytest.raises(DeadlineExceeded):
        await kv.barrier("b", 3).wait(1)
    assert (await kv.get(staying)).value == b"3 (member)"  # not marked as passed


async def test_a_later_party_opens_for_an_opener_that_died(kv):
    """The idle party completed the round but never opened it. The third opens it, and then waits alone."""
    first = await arrive(kv.barrier("b", 2))
    await add_idle_party(kv, "2")
    with pytest.raises(DeadlineExceeded):
        await kv.barrier("b", 2).wait(1)
    assert await first == 0


async def test_another_count_is_refused_while_parties_wait_and_accepted_later(kv):
    first = await arrive(kv.barrier("b", 2))
    for parties in (1, 3):
        with pytest.raises(InvalidArgument, match=f"2 parties, not {parties}"):
            await kv.barrier("b", parties).wait()
    assert await asyncio.gather(first, kv.barrier("b", 2).wait()) == [0, 1]
    assert await kv.barrier("b", 1).wait() == 0


async def test_a_refused_opening_is_raised_and_the_party_does_not_count(kv, other, monkeypatch):
    first, txn = await arrive(other.barrier("b", 2)), kv.txn

    async def refuse_openings(conditions, *arguments, **options):
        if conditions:
            raise ResourceExhausted("the store is full")
        return await txn(conditions, *arguments, **options)

    monkeypatch.setattr(kv, "txn", refuse_openings)
    with pytest.raises(ResourceExhausted, match="full"):
        await kv.barrier("b", 2).wait(5)
    assert await asyncio.gather(first, other.barrier("b", 2).wait()) == [0, 1]


@pytest.mark.slow
async def test_other_keys_below_the_name_are_no_parties(kv):
    await kv.put("b/1", "2 (member)")
    inner = await arrive(kv.barrier("b/inner", 2), timeout_s=2)
    for party in (kv.barrier("b", 2).wait(1), inner):
        with pytest.raises(DeadlineExceeded):
            await party


@pytest.mark.slow
async def test_a_party_enters_again_after_a_deleted_key_and_after_an_outage(kv, server):
    barrier = kv.barrier("b", 2, ttl_s=3)
    first = await arrive(barrier)
    await kv.delete(prefix="b/")
    await settle()
    await server.stop()
    await asyncio.sleep(60)
    await server.start()
    assert sorted(await asyncio.gather(first, barrier.wait())) == [0, 1]


@pytest.mark.slow
@pytest.mark.parametrize("away_s", [1, 10])
@pytest.mark.parametrize("is_compacted", [False, True])
async def test_a_party_that_was_cut_off_learns_that_it_has_passed(kv, server, other, away_s, is_compacted):
    """If its lease of 5 s has expired and the history is compacted, no record of the outcome remains."""
    first = await arrive(kv.barrier("b", 2, ttl_s=5))
    await server.stop()
    assert await other.barrier("b", 2).wait() == 1
    await asyncio.sleep(away_s)
    if is_compacted:
        await other.compact((await other.put("k")).revision)
    await server.start()
    if is_compacted and away_s > 5:
        with pytest.raises(UnknownOutcome, match="compacted"):
            await first
    else:
        assert await first == 0


@pytest.mark.slow
async def test_in_an_outage_a_waiting_party_gets_unknown_outcome_and_a_new_one_unavailable(kv, server):
    barrier = kv.barrier("b", 2)
    inside = await arrive(barrier, timeout_s=1)
    await server.stop()
    with pytest.raises(UnknownOutcome, match="gave up"):
        await inside
    for timeout_s in (None, 0, 1):
        with pytest.raises(Unavailable, match="could not enter"):
            await barrier.wait(timeout_s)


async def test_wrong_arguments_are_refused_before_anything_is_sent(kv, server):
    for wrong in ({"name": ""}, {"parties": 0}, {"parties": 2.0}, {"parties": PARTIES_MAX + 1}, {"ttl_s": 0}):
        with pytest.raises(InvalidArgument):
            kv.barrier(**{"name": "b", "parties": 2} | wrong)
    for timeout_s in ("1", float("nan")):
        with pytest.raises(InvalidArgument):
            await kv.barrier("b", 2).wait(timeout_s)
    assert not server.received
