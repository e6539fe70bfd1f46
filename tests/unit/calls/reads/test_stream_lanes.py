"""The order and the pauses of first runs and long lists."""

import asyncio
from collections import Counter
from functools import partial

import pytest

from paxos_rsm.calls.reads import stream_lanes
from paxos_rsm.calls.reads.stream_lanes import StreamLane, StreamLanes


class Member:
    """Stands in for the event loop and its clocks. A run takes 10 ms."""

    def __init__(self, monkeypatch):
        self.now = self.cpu_s = 0.0
        self.due, self.order = [], []
        monkeypatch.setattr(asyncio, "get_running_loop", lambda: self)
        monkeypatch.setattr(stream_lanes, "thread_time", lambda: self.cpu_s)
        self.lanes = StreamLanes(lambda wake: wake(True))

    def time(self):
        return self.now

    def call_at(self, at, callback):
        self.due.append((at, callback))

    def add(self, name, lane, **how):
        self.lanes.add(wake := partial(self._run, name, lane, **how), lane)
        return wake

    def _run(self, name, lane, _has_changed, *, repeats=False, off_cpu_s=0.0):
        self.order.append(name)
        self.now, self.cpu_s = self.now + 0.01 + off_cpu_s, self.cpu_s + 0.01
        if repeats:
            self.add(name, lane, repeats=True)

    def run(self, slices):
        for _ in range(slices):
            [(at, callback)], self.due = self.due, []
            self.now = max(self.now, at)
            callback()


@pytest.fixture
def member(monkeypatch):
    return Member(monkeypatch)


def test_a_newcomer_passes_a_burst_whose_oldest_still_advance(member):
    for number in range(100):
        member.add(number, StreamLane.FIRST_RUN)
    member.run(4)
    member.add("new", StreamLane.FIRST_RUN)
    member.run(2)
    assert member.order == [99, 0, 98, 1, "new", 2]


def test_long_lists_take_turns_beside_endless_first_runs_within_a_fifth_of_the_time(member):
    for name, lane in (
        ("short", StreamLane.FIRST_RUN),
        ("a", StreamLane.LONG_LIST),
        ("b", StreamLane.LONG_LIST),
    ):
        member.add(name, lane, repeats=True)
    member.run(60)
    assert Counter(member.order) == {"short": 40, "a": 10, "b": 10}
    assert member.cpu_s / member.due[0][0] == pytest.approx(0.2)


@pytest.mark.parametrize(("off_cpu_s", "pause_s"), [(0.1, 0.44), (3600, 1.04)])
def test_waiting_for_a_disk_is_work_but_a_freeze_is_not(member, off_cpu_s, pause_s):
    member.add("list", StreamLane.LONG_LIST, repeats=True, off_cpu_s=off_cpu_s)
    member.run(1)
    assert member.due[0][0] - member.now == pytest.approx(pause_s)


def test_nothing_runs_during_a_restore_or_after_it_was_forgotten(member):
    member.lanes.forget(member.add("gone", StreamLane.FIRST_RUN))
    member.add("list", StreamLane.LONG_LIST)
    member.lanes.defer(True)
    member.run(1)
    assert (member.order, member.due) == ([], [])
    member.lanes.defer(False)
    member.run(1)
    assert (member.order, member.due) == (["list"], [])


def test_an_exception_does_not_stop_the_others(member):
    member.add("list", StreamLane.LONG_LIST)
    member.lanes.add(lambda _: 1 // 0, StreamLane.FIRST_RUN)
    with pytest.raises(ZeroDivisionError):
        member.run(1)
    member.run(1)
    assert member.order == ["list"]
