"""No item is lost with its worker."""

import pytest

from paxos_rsm.recipes import Queue
from paxos_rsm.testing import simulate
from tests.unit.recipes.machines import Played


class Jobs(Queue[str]):
    """Jobs that are texts."""


def test_items_come_in_order_and_urgent_ones_first():
    jobs = Played(Jobs)
    assert not jobs.has_waiting()
    ids = [jobs.put("a"), jobs.put("b"), jobs.put("fire", priority=1)]
    assert jobs.has_waiting()
    taken = [jobs.take(10) for _ in range(4)]
    assert [job and job.item for job in taken] == ["fire", "a", "b", None]
    assert (jobs.size(), jobs.has_waiting()) == (3, False)
    assert [jobs.done(job.id, job.attempt) for job in taken[:3]] == [True] * 3
    assert (jobs.size(), ids) == (0, [1, 2, 3])


def test_an_item_comes_back_if_its_worker_does_not_finish():
    jobs = Played(Jobs)
    jobs.put("a")
    jobs.put("b")
    slow = jobs.take(10)
    jobs.pass_time(9)
    assert jobs.take(10).item == "b"
    jobs.pass_time(2)
    again = jobs.take(10)
    assert (again.item, again.attempt) == ("a", 2)
    assert not jobs.done(slow.id, slow.attempt), "another worker has it"
    assert jobs.done(again.id, again.attempt)
    assert not jobs.done(again.id, again.attempt)
    jobs.pass_time(60)
    assert jobs.take(10).item == "b"


def test_long_work_keeps_its_item():
    jobs = Played(Jobs)
    jobs.put("a")
    job = jobs.take(1)
    jobs.work_on(job.id, job.attempt)
    jobs.pass_time(9)
    assert not jobs.has_waiting()
    jobs.pass_time(1)
    again = jobs.take(1)
    with pytest.raises(LookupError):
        jobs.work_on(job.id, job.attempt)
    jobs.work_on(again.id, again.attempt)
    assert jobs.done(again.id, again.attempt)
    jobs.pass_time(60)
    assert jobs.size() == 0


@pytest.mark.slow
def test_all_replicas_agree():
    assert simulate(Jobs, seeds=1, hash_seeds=()).seeds == 1
