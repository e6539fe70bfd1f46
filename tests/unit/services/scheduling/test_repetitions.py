"""A method with ``every`` runs once for each of its times, and once for all that were missed."""

from datetime import UTC, datetime

import pytest

from paxos_rsm.grpcio import scheduled
from paxos_rsm.machines.base import Timeout
from tests.support.planner import Planner, PlannerLog
from tests.support.vault import START_MS

DAY_MS = 86_400_000


def repeating(**options):
    def tick(self):
        self.seen.append(f"{datetime.now(UTC):%d %H:%M:%S}")
        if self.broken:
            raise KeyError

    return type("Repeating", (Planner,), {"tick": scheduled(**options)(tick)})


def run_next(log):
    log.log_armings()
    (timer,) = log.machine.take_timers()
    log.advance(timer.due_ms - log.time_ms)


def test_an_interval_begins_by_itself_at_its_multiples():
    log = PlannerLog(repeating(every=60))
    for _ in range(2):
        run_next(log)
    assert log.seen == ["14 22:14:00", "14 22:15:00"]


@pytest.mark.parametrize("options", [{"every": 3600}, {"every": "0 * * * *", "tz": "UTC"}])
def test_missed_times_give_one_run(options):
    log = PlannerLog(repeating(**options))
    log.log_armings()
    log.advance(3 * DAY_MS)
    log.log_armings()
    log.advance(0)
    run_next(log)
    assert log.seen == ["17 22:13:20", "17 23:00:00"]


def test_a_cron_expression_follows_its_zone():
    log = PlannerLog(repeating(every="30 2 * * *", tz="Europe/Berlin"))
    run_next(log)
    assert log.seen == ["15 01:30:00"]


def test_only_the_logged_time_of_a_cron_expression_counts_and_only_once():
    log = PlannerLog(repeating(every="30 2 * * *", tz="Europe/Berlin"))
    (timer,) = [each for each in log.machine.take_timers() if each.armed]
    of_leader = [Timeout(timer.timer, START_MS + 5000)]
    log.time_out(of_leader)
    log.advance(5000)
    log.time_out(of_leader)
    log.advance(0)
    assert log.seen == ["14 22:13:25"]


def test_a_failed_repetition_is_retried_before_the_next_one_is_planned():
    log = PlannerLog(repeating(every=3600))
    log.do("self.broken.append('yes')")
    run_next(log)
    log.do("self.broken.clear()")
    for _ in range(2):
        run_next(log)
    assert log.seen == ["14 23:00:10", "15 00:00:00"]


def test_a_command_can_add_a_call_but_cannot_cancel_the_repetition():
    log = PlannerLog(repeating(every=60))
    assert log.do("self.tick.schedule(), self.tick.cancel(None)") == "(None, False)"
    log.advance(0)
    run_next(log)
    assert log.seen == ["14 22:13:20", "14 22:14:00"]


@pytest.mark.parametrize(("options", "runs"), [({"every": 3600}, ["14 23:00:00"]), ({}, [])])
def test_a_changed_timetable_replaces_the_planned_call(options, runs):
    dump = PlannerLog(repeating(every=60)).machine.dump()
    log = PlannerLog(repeating(**options))
    for machine in log.machines:
        machine.load(dump)
    log.advance(0)
    log.advance(3_600_000 - log.time_ms % 3_600_000 - 1)
    log.advance(1)
    assert log.seen == runs


@pytest.mark.parametrize(("options", "runs"), [({"every": 3600}, ["15 22:13:20", "15 23:00:00"]), ({}, [])])
def test_a_missed_run_survives_a_changed_timetable(options, runs):
    dump = PlannerLog(repeating(every=60)).machine.dump()
    log = PlannerLog(repeating(**options))
    for machine in log.machines:
        machine.load(dump)
    log.advance(DAY_MS)
    log.advance(3_600_000 - log.time_ms % 3_600_000)
    assert log.seen == runs
