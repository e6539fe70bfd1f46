"""A gap between two logged times restarts the calls with ``key`` and ``after``, and no others."""

import pytest

from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.machines.base import CLOCK, Timeout
from paxos_rsm.machines.internal import TERMS_FORMAT_2
from paxos_rsm.machines.upgrade import THIRD_FORMAT
from paxos_rsm.services.machine.scheduling.timeouts import RESTART_MS_MAX, RESTARTS_MAX
from tests.support.planner import Planner, PlannerLog

AT = "__import__('datetime').datetime.now().astimezone()"


@pytest.fixture
def log():
    return PlannerLog()


def wait_for_timer(log):
    """Logs the time that a leader would log next. Returns the milliseconds until then."""
    (timer,) = log.machine.take_timers()
    waited_ms = timer.due_ms - log.time_ms
    log.advance(waited_ms)
    return waited_ms


def left_ms(log, method="note"):
    (entry,) = log.pending(method).values()
    return entry["due_ms"] - log.time_ms


@pytest.mark.parametrize(
    ("after_s", "waits_ms"), [(0.5, [500]), (2.5, [1000, 1000, 500]), (80, [10_000] * 8)]
)
def test_the_leader_logs_a_time_twice_per_tolerance_until_the_timeout_runs(log, after_s, waits_ms):
    log.do(f"self.note.schedule('a', after={after_s}, key=1)")
    assert [wait_for_timer(log) for _ in waits_ms] == waits_ms
    assert (log.seen, list(log.machine.take_timers())) == (["a"], [])


@pytest.mark.parametrize("method", ["note", "send"])
@pytest.mark.parametrize(("gap_ms", "expected_ms"), [(10_000, 30_000), (10_001, 40_000), (10**8, 40_000)])
def test_a_gap_above_the_tolerance_restarts_a_timeout(log, method, gap_ms, expected_ms):
    log.do(f"self.{method}.schedule('a', after=40, key=1)")
    log.advance(gap_ms)
    assert left_ms(log, method) == expected_ms


def test_each_timeout_has_its_own_tolerance(log):
    log.do("self.note.schedule('a', after=4, key=1), self.send.schedule('b', after=40, key=1)")
    assert log.queues.shortest_tolerance_ms() == 2000
    log.advance(5000)
    assert (left_ms(log, "note"), left_ms(log, "send")) == (4000, 35_000)
    log.do("self.note.cancel(1)")
    assert log.queues.shortest_tolerance_ms() == 10_000
    log.do("self.send.cancel(1)")
    assert log.queues.shortest_tolerance_ms() is None


def test_a_long_timeout_gets_five_minutes_but_never_becomes_earlier(log):
    log.do("self.note.schedule('a', after=3600, key=1)")
    log.advance(1000_000)
    assert left_ms(log) == 2600_000
    log.advance(2599_000)
    assert left_ms(log) == RESTART_MS_MAX


def test_the_restarts_are_limited_until_the_next_schedule(log):
    for _ in range(2):
        log.do("self.note.schedule('a', after=4, key=1)")
        for _ in range(RESTARTS_MAX):
            log.advance(5000)
        assert log.seen == []
    log.advance(5000)
    assert log.seen == ["a"]


@pytest.mark.parametrize("options", ["after=4", "key=1", f"at={AT}, after=4, key=1"])
def test_other_calls_run_at_once_after_an_outage(log, options):
    log.do(f"self.note.schedule('a', {options})")
    assert log.queues.shortest_tolerance_ms() is None
    log.advance(5000)
    assert log.seen == ["a"]


def test_a_timeout_that_has_had_an_attempt_is_over(log):
    log.do("self.broken.append('a'), self.note.schedule('a', after=1, key=1)")
    log.do("self.send.schedule('b', after=1, key=1)")
    log.advance(1000)
    assert len(log.start()) == 1
    assert log.queues.shortest_tolerance_ms() is None


def test_an_undo_keeps_a_restart(log):
    log.do("self.note.schedule('a', after=4, key=1)")
    log.advance(5000)
    log.do("self.note.cancel(1), 1 / 0")
    assert left_ms(log) == 4000


def test_an_old_log_keeps_its_results(monkeypatch):
    versions = {**Planner().versions, TERMS_FORMAT_2: THIRD_FORMAT - 1}
    monkeypatch.setattr(ServiceMachine, "versions", versions)
    log = PlannerLog()
    log.do("self.note.schedule('a', after=4, key=1)")
    log.time_out([Timeout(CLOCK, log.time_ms + 5000)])
    assert log.seen == ["a"]
