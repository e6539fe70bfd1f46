"""Ready-made objects behave as released until all servers are upgraded."""

import pytest

from paxos_rsm import InvalidArgument
from paxos_rsm.recipes import Schedule
from tests.unit.objects.old_engines.first_edition import of_first_edition
from tests.unit.recipes.machines import RecipeRunner
from tests.unit.recipes.samples import Jobs, Printers


def test_a_duplicate_name_cannot_take_over_a_permit_after_the_upgrade():
    printers = RecipeRunner(Printers, of_first_edition)
    printers.queue("anna")
    place = printers.queue("anna")  # the first edition allows the duplicate
    printers.upgrade()
    with pytest.raises(InvalidArgument, match="in use"):
        printers.queue("anna")
    assert not printers.acquire("anna", 10)
    assert printers.machine.is_armed(place.id)


def test_an_upgraded_schedule_keeps_old_claims_and_forgets_expired_jobs():
    schedule = RecipeRunner(Schedule, of_first_edition)
    assert [schedule.claim("stuck", 1), schedule.claim("same", 60)] == [True, True]
    schedule.pass_time(30)
    schedule.claim("same", 60)
    assert not schedule.claim("stuck", 10)  # the first edition blocks a job whose interval grew
    schedule.upgrade()
    assert [schedule.claim(job, s) for job, s in [("stuck", 10), ("stuck", 10), ("same", 60)]] == [1, 0, 0]
    schedule.pass_time(130)
    assert not schedule.machine.object.done


@pytest.mark.parametrize(("is_upgraded", "order"), [(False, "bac"), (True, "abc")])
def test_items_come_back_in_their_order_once_all_servers_are_upgraded(is_upgraded, order):
    jobs = RecipeRunner(Jobs, of_first_edition)
    for item in "abc":
        jobs.put(item)
    jobs.take(1)
    jobs.take(1)
    if is_upgraded:
        jobs.upgrade()
    jobs.pass_time(1)
    assert "".join(jobs.take(1).item for _ in order) == order
