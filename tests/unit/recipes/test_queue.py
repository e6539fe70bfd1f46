"""The Queue recipe loses no item when a worker fails. ``take(n)`` reserves an item for n seconds."""

import pytest

from paxos_rsm.recipes import Queue
from paxos_rsm.testing import simulate
from tests.unit.recipes.machines import RecipeRunner
from tests.unit.recipes.samples import Jobs


def test_items_come_in_order_and_urgent_ones_first():
    jobs = RecipeRunner(Jobs)
    assert not jobs.has_waiting()
    ids = [jobs.put("a"), jobs.put("b"), jobs.put("fire", priority=1)]
    assert jobs.has_waiting()
    taken = [jobs.take(10) for _ in range(4)]
    assert [job and job.item for job in taken] == ["fire", "a", "b", None]
    assert (jobs.size(), jobs.has_waiting()) == (3, False)  # taken items count until they are done
    assert [jobs.done(job.id, job.attempt) for job in taken[:3]] == [True] * 3
    assert (jobs.size(), ids) == (0, [1, 2, 3])


def test_an_item_comes_back_if_its_worker_does_not_finish():
    jobs = RecipeRunner(Jobs)
    jobs.put("a")
    jobs.put("b")
    slow = jobs.take(10)
    jobs.pass_time(9)
    assert jobs.take(10).item == "b"

    # The reservation of "a" expires, and a second worker finishes it.
    jobs.pass_time(2)
    again = jobs.take(10)
    assert (again.item, again.attempt) == ("a", 2)
    assert not jobs.done(slow.id, slow.attempt), "another worker has it"
    assert jobs.done(again.id, again.attempt)
    assert not jobs.done(again.id, again.attempt)

    # Only "b", which was never finished, comes back.
    jobs.pass_time(60)
    assert jobs.take(10).item == "b"


def test_work_on_extends_a_reservation_with_a_lease():
    jobs = RecipeRunner(Jobs)
    jobs.put("a")
    job = jobs.take(1)
    jobs.work_on(job.id, job.attempt)  # a lease of 10 seconds
    jobs.pass_time(9)
    assert not jobs.has_waiting()

    # The lease expires, so the item belongs to the next attempt.
    jobs.pass_time(1)
    again = jobs.take(1)
    with pytest.raises(LookupError):
        jobs.work_on(job.id, job.attempt)
    jobs.work_on(again.id, again.attempt)
    assert jobs.done(again.id, again.attempt)
    jobs.pass_time(60)
    assert jobs.size() == 0


class Impatient(Queue[str]):
    RETRY_DELAYS_S, ATTEMPTS_MAX = (2, 5), 4


def test_a_failing_item_is_retried_after_delays_without_blocking_others_and_ends_as_dead():
    jobs = RecipeRunner(Impatient)
    jobs.put("poison", priority=1)

    # During each retry delay, another item is processed. Failing an attempt twice has no effect.
    for attempt, delay_s in enumerate([2, 5, 5], 1):
        jobs.put("good")
        assert [jobs.fail(jobs.take(1).id, attempt), jobs.fail(1, attempt)] == [True, False]
        good = jobs.take(1)
        assert (good.item, jobs.done(good.id, 1), jobs.size()) == ("good", True, 1)
        jobs.pass_time(delay_s - 0.1)
        assert not jobs.has_waiting()
        jobs.pass_time(0.1)

    # The fourth attempt times out, so the item is dead.
    last = jobs.take(1)
    jobs.pass_time(1)
    assert (jobs.dead_items(), jobs.dead_items(-1), jobs.size()) == ([last], [], 0)

    # A retry puts it back under the next free ID.
    assert [jobs.retry_dead(1), jobs.retry_dead(1), jobs.drop_dead(1)] == [5, None, False]
    again = jobs.take(1)
    assert (again.id, again.item, again.priority, again.attempt) == (5, "poison", 1, 1)


def test_a_dead_item_can_be_dropped():
    class Once(Queue[str]):
        ATTEMPTS_MAX = 1

    jobs = RecipeRunner(Once)
    jobs.put("poison")
    jobs.fail(jobs.take(1).id, 1)
    assert (jobs.drop_dead(1), jobs.dead_items()) == (True, [])


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *(("RETRY_DELAYS_S", each) for each in (5, (), (-1,), ("1",), {1: 5}, (float("nan"),))),
        *(("ATTEMPTS_MAX", each) for each in (None, 0, {"mail": 3})),
    ],
)
def test_an_invalid_constant_is_reported_and_items_are_still_retried(name, value):
    jobs = RecipeRunner(type("Wrong", (Jobs,), {"RETRY_DELAYS_S": (0,), name: value}))
    [objection] = jobs.machine.objections
    assert name in objection
    jobs.put("a")
    for attempt in (1, 2, 3):
        assert jobs.take(1).attempt == attempt
        jobs.pass_time(1)


@pytest.mark.slow
def test_all_replicas_agree():
    assert simulate(Jobs, seeds=1, hash_seeds=()).seeds == 1
