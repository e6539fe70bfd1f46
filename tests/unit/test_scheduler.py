"""The scheduler of ``examples/``. ``tests/campaigns/programs/examples.py`` runs it with workers."""

import pytest

from examples.scheduler import NothingDue, Scheduler
from paxos_rsm.testing import simulate


def test_a_job_runs_again_after_a_failure_and_in_the_next_interval():
    jobs = Scheduler()
    often = jobs.add("anna", "hello", every_s=60)
    urgent = jobs.add("bert", "hurry", priority=1)
    with pytest.raises(NothingDue):
        jobs.take()
    for id in (often, urgent):
        jobs._become_due(id)
    assert [jobs.take().value.id for _ in range(2)] == [urgent, often]
    jobs.finish(urgent, jobs.leases[urgent], "hurried")
    assert [job.result for job in jobs.of("bert")] == ["hurried"]
    for failures in range(1, 5):
        jobs._end(often, None)
        assert jobs.history.position == 1 + failures
        wait_s = (jobs.jobs[often].next_run - jobs.now).total_seconds()
        assert wait_s == (2**failures if failures < 4 else 60)
        jobs._become_due(often)
        late = jobs.take().id
    jobs.finish(often, late - 1, "too late")
    assert [job.result for job in jobs.of("anna")] == [None] * 5


@pytest.mark.slow
def test_all_servers_plan_the_same():
    assert simulate(Scheduler, seeds=2, hash_seeds=()).seeds == 2
