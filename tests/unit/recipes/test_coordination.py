"""The recipes Semaphore, Barrier, RateLimiter and Schedule. Durations are in seconds."""

import asyncio
import math

import pytest

from paxos_rsm import InvalidArgument, LeaseLost
from paxos_rsm.recipes import Barrier, RateLimiter, Schedule, Semaphore
from paxos_rsm.recipes.coordination import SWEPT_AT_ONCE
from paxos_rsm.testing import InProcessCluster, simulate
from tests.unit.objects.old_engines.first_edition import of_first_edition
from tests.unit.recipes.machines import RecipeRunner
from tests.unit.recipes.samples import Printers


def test_a_semaphore_permit_expires_unless_its_holder_renews_it():
    printers = RecipeRunner(Printers)
    assert [printers.acquire(name, 10) for name in ("anna", "bert", "carla")] == [True, True, False]
    printers.pass_time(8)
    assert printers.acquire("anna", 10), "she renews it"
    printers.pass_time(8)
    assert printers.held_by() == ["anna"]
    assert printers.acquire("carla", 10)
    assert [printers.release("anna"), printers.release("bert")] == [True, False]


def test_semaphore_permits_go_to_waiters_in_order():
    printers = RecipeRunner(Printers)
    for name in ("anna", "bert", "carla", "dora"):
        printers.queue(name)
    assert (printers.held_by(), printers.has_place("carla")) == (["anna", "bert"], False)
    assert not printers.acquire("emil", 10)
    assert not printers.acquire("carla", 10), "it is not her turn"
    printers.release("bert")
    printers.release("anna")
    printers.queue("anna")
    assert printers.held_by() == ["carla", "dora"]
    printers.pass_time(10)  # the leases expire
    assert printers.held_by() == []


def test_a_barrier_round_ends_when_both_parties_have_arrived():
    barrier = RecipeRunner(Barrier)
    first = barrier.arrive("anna")
    assert barrier.arrive("anna") == first
    assert not barrier.has_ended(first)
    assert barrier.arrive("bert") == first
    assert barrier.has_ended(first)
    assert barrier.arrive("anna") == first + 1


class Slow(RateLimiter):
    PER_SECOND, BURST = 0.5, 2.0


def test_a_rate_allows_a_burst_and_then_its_average():
    limiter = RecipeRunner(Slow)
    assert [limiter.allow("anna") for _ in range(3)] == [True, True, False]
    assert limiter.allow("bert")
    limiter.pass_time(2)
    assert [limiter.allow("anna") for _ in range(2)] == [True, False]


def test_only_the_first_claim_of_an_interval_succeeds():
    schedule = RecipeRunner(Schedule)
    assert [schedule.claim("backup", 60) for _ in range(3)] == [True, False, False]
    schedule.pass_time(60)
    assert schedule.claim("backup", 60)
    assert schedule.claim("report", 3600)


def test_a_barrier_does_not_count_a_party_whose_lease_has_expired():
    barrier = RecipeRunner(Barrier)
    assert barrier.attend("anna").value == 1  # the number of the round
    with pytest.raises(InvalidArgument, match="in use"):
        barrier.attend("anna")

    # Anna's lease expires, so Bert waits until she attends again.
    barrier.pass_time(10)
    with pytest.raises(LookupError):
        barrier.may_pass("anna", 1)
    barrier.attend("bert")
    assert not barrier.may_pass("bert", 1)
    barrier.attend("anna")
    assert barrier.may_pass("bert", 1)

    # Anna attends round 2 before her lease of round 1 expires.
    barrier.pass_time(5)
    barrier.attend("anna")
    barrier.pass_time(5)
    assert not barrier.may_pass("anna", 2), "the end of her earlier lease has no effect"


@pytest.mark.slow
def test_a_rate_limiter_forgets_a_name_only_when_its_bucket_is_full_again():
    """A bucket refills in 4 seconds. There are more names than one sweep removes."""
    limiter = RecipeRunner(Slow, of_first_edition)
    for name in range(SWEPT_AT_ONCE + 1):
        limiter.allow(str(name))
    limiter.upgrade()
    limiter.allow("anna")
    limiter.pass_time(3)
    assert [limiter.allow("0") for _ in range(3)] == [True, True, False]

    # Two sweeps remove all names but "0", which has just used up its calls.
    limiter.pass_time(1)
    limiter.pass_time(0)
    assert list(limiter.machine.object.left) == ["0"]
    assert not limiter.allow("0")

    # The last name goes, and no timer remains.
    limiter.pass_time(4)
    assert not limiter.machine.object.left
    assert not limiter._running


@pytest.mark.parametrize("before", [1, 7, 60, 3600])
@pytest.mark.parametrize("after", [2, 60, 600])
def test_a_job_runs_once_in_each_interval_after_a_change(before, after):
    """The interval changes from ``before`` to ``after`` seconds. The clock starts at 1,000 seconds."""
    schedule = RecipeRunner(Schedule)
    assert schedule.claim("report", before)
    runs = []
    for now in range(1000, 1000 + 3 * after, after // 2):
        # Notes the interval's number if the claim succeeds.
        runs += [now // after] * schedule.claim("report", after)
        schedule.pass_time(after // 2)
    assert runs == list(range(1000 // after + 1, now // after + 1))


@pytest.mark.parametrize("seconds", [math.nan, math.inf, -1, 1e10])
def test_invalid_durations_are_refused(seconds):
    for call in (RecipeRunner(Schedule).claim, RecipeRunner(Printers).acquire):
        with pytest.raises(InvalidArgument):
            call("name", seconds)


class Desk(Semaphore):
    SECONDS = 2


@pytest.mark.slow
async def test_a_released_waiter_gets_lease_lost_and_a_duplicate_name_waits_for_the_holder():
    async with InProcessCluster(1, machine=Desk) as cluster, cluster.client(timeout_s=30) as client:
        desk = client.object(Desk)
        assert await desk.acquire("anna", 600)

        # Bert is removed from the queue while he waits.
        async with desk.lease(Desk.queue, "bert"):
            waiting = asyncio.create_task(client.object(Desk).wait_for(Desk.has_place, "bert"))
            await desk.release("bert")
            with pytest.raises(LeaseLost):
                await waiting

        # A second "anna" times out while the first holds the permit, and gets it after the expiry.
        with pytest.raises(InvalidArgument, match="in use"):
            await client.object(Desk, timeout_s=0.4).lease(Desk.queue, "anna").grant()
        await desk.acquire("anna", 0.2)
        async with desk.lease(Desk.queue, "anna"):
            assert await desk.wait_for(Desk.has_place, "anna")


@pytest.mark.slow
@pytest.mark.parametrize("cls", [Barrier, RateLimiter, Schedule, Semaphore])
def test_all_replicas_agree(cls):
    assert simulate(cls, seeds=1, hash_seeds=()).seeds == 1
