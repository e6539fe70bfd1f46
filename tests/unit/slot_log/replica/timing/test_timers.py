"""When the leader proposes that a timer has expired.

``machine.arm(timer, duration_ms)`` sets a timer. ``Timeout(timer, n)`` is the expiry of the machine's n-th arming.
A tick is 100 ms, and the leader adds two spare ticks to each timer.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from paxos_rsm.machines.base import CLOCK, OneShot, Timeout, Timer
from paxos_rsm.paxos.core import Ticks
from paxos_rsm.paxos.types import Ballot
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.slot_log.replica.timing.timers import (
    CHECKS_MAX,
    CLOCKS_MS,
    NOT_RESTARTED,
    REPEAT_MS,
    SPARE_TICKS,
    SWEEP_MIN,
    TIMEOUTS_MAX,
    Timers,
)
from tests.unit.slot_log.replica.harness import pass_ticks

TICK_MS = 100
MINE = Ballot(1, 1)
NEXT = Ballot(2, 1)


class Machine:
    """A machine whose timers the test sets and removes."""

    def __init__(self):
        self.armed = {}
        self._taken = []
        self._armings = 0

    def arm(self, timer, duration_ms):
        self._armings += 1
        self.armed[timer] = self._armings
        self._taken.append(Timer(timer, self._armings, duration_ms))

    def arm_once(self, timer, due_ms, duration_ms=None):
        self._armings += 1
        self.armed[timer] = self._armings
        self._taken.append(OneShot(timer, self._armings, due_ms, duration_ms))

    def disarm(self, timer):
        del self.armed[timer]

    def take_timers(self):
        taken, self._taken = self._taken, []
        return taken

    def is_armed(self, timer):
        return timer in self.armed


@pytest.fixture
def machine():
    return Machine()


@pytest.fixture
def timers():
    return Timers(Ticks(), TICK_MS)


def expiries(timers, machine, ticks, ballot=MINE, leading=True):
    """Returns (tick, time-out) for every expiry that is proposed within this number of ticks."""
    found = []
    for tick in range(1, ticks + 1):
        for data in pass_ticks(timers, 1, ballot, leading, machine):
            frame = decode_frame(data)
            found += [(tick, each) for each in frame.timeouts if each.timer != CLOCK]
    return found


def test_a_timer_runs_out_after_its_whole_time_and_soon(timers, machine):
    machine.arm(7, 950)
    ((tick, timeout),) = expiries(timers, machine, 13)
    # The timer was set just before the first tick. Ten ticks later it has run for at least 950 ms. One more tick is
    # added because the first tick may be late and followed by the second at once.
    assert (tick, timeout) == (13, Timeout(7, 1))


def test_an_expiry_is_proposed_again_until_the_timer_is_disarmed(timers, machine):
    machine.arm(7, 200)
    proposed = expiries(timers, machine, 30)
    assert [timeout for _, timeout in proposed] == [Timeout(7, 1)] * 3
    assert proposed[1][0] - proposed[0][0] == REPEAT_MS // TICK_MS
    machine.disarm(7)
    assert expiries(timers, machine, 30) == []
    assert timers.remaining_ms(7, machine) == 0


def test_arming_a_timer_again_restarts_it(timers, machine):
    machine.arm(7, 1_000)
    for _ in range(20):
        assert expiries(timers, machine, 9) == []
        machine.arm(7, 1_000)
    ((_, timeout),) = expiries(timers, machine, 14)
    assert timeout == Timeout(7, 21)


def test_a_follower_proposes_no_expiry_and_a_new_leader_restarts_the_timer(timers, machine):
    machine.arm(7, 1_000)
    assert expiries(timers, machine, 50, leading=False) == []
    assert expiries(timers, machine, 11, ballot=NEXT) == []
    assert [timeout for _, timeout in expiries(timers, machine, 9, ballot=NEXT)] == [Timeout(7, 1)]


def test_a_new_leader_does_not_restart_a_one_shot_timer(timers, machine):
    machine.arm_once(7, 0, 1_000)
    assert expiries(timers, machine, 9, leading=False) == []
    assert expiries(timers, machine, 3, ballot=NEXT) == []
    assert expiries(timers, machine, 1, ballot=NEXT) == [(1, Timeout(7, 1))]
    machine.disarm(7)
    machine.arm_once(8, 0, 1_000)
    expiries(timers, machine, 50, leading=False)
    assert expiries(timers, machine, 1) == [(1, Timeout(8, 2))]


def test_a_one_shot_timer_expires_by_the_wall_clock_after_the_time_is_logged():
    day = [10_000]
    timers, machine = Timers(Ticks(), TICK_MS, lambda: day[0]), Machine()
    machine.arm_once(7, 60_000)

    # Timer 7 is due at 60,000 ms. Timer 8 has a duration of 200 ms, so it expires by ticks.
    machine.arm_once(8, 10_300, 200)
    assert expiries(timers, machine, 4) == []
    assert [decode_frame(each).timeouts for each in pass_ticks(timers, 1, MINE, True, machine)] == [
        (Timeout(CLOCK, 10_300),),  # not earlier than the server whose time the command saw
        (Timeout(8, 2),),
    ]

    # Timer 7 expires when the wall clock reaches its time, at whichever server leads then.
    machine.disarm(8)
    day[0] = 59_999
    assert expiries(timers, machine, 50) == []
    day[0] += 1
    assert expiries(timers, machine, 1, leading=False) == []
    day[0] += 1
    assert expiries(timers, machine, 1, ballot=NEXT) == [(1, Timeout(7, 1))]

    # A due time far ahead advances the logged time by at most CLOCKS_MS.
    machine.arm_once(9, day[0] * 1000, 100)  # a clock was wrong
    machine.disarm(7)
    expiries(timers, machine, 3)
    time, _ = pass_ticks(timers, 1, MINE, True, machine)
    assert decode_frame(time).timeouts == (Timeout(CLOCK, day[0] + CLOCKS_MS),)


@pytest.mark.parametrize("leads_too_early", [False, True])
def test_a_one_shot_timer_is_not_missed_when_a_wrong_clock_is_set_back(leads_too_early):
    """A server starts with a clock that is hours ahead, corrects it, and leads later."""
    noon, hour = 43_200_000, 3_600_000
    day = [noon + 5 * hour]
    timers, machine = Timers(Ticks(), TICK_MS, lambda: day[0]), Machine()
    machine.arm_once(7, noon + hour)
    assert len(expiries(timers, machine, 1, leading=leads_too_early)) == leads_too_early  # and this is lost

    day[0] = noon
    assert expiries(timers, machine, 50, ballot=NEXT) == []
    day[0] = noon + hour
    assert expiries(timers, machine, 1, ballot=NEXT) == [(1, Timeout(7, 1))]


def test_a_snapshot_brings_another_timer_with_the_same_number():
    timers, machine = Timers(Ticks(), TICK_MS, lambda: 10_000), Machine()
    machine.arm(7, 1_000)
    assert expiries(timers, machine, 1) == []
    machine.arm_once(7, 9_000)
    assert expiries(timers, machine, 1) == [(1, Timeout(7, 2))]
    machine.arm(7, 1_000)
    assert expiries(timers, machine, 12) == []
    assert expiries(timers, machine, 1) == [(1, Timeout(7, 3))]


def test_a_leader_that_was_without_leadership_for_a_while_gives_the_whole_time_again(timers, machine):
    machine.arm(7, 1_000)
    assert expiries(timers, machine, 8) == []
    assert expiries(timers, machine, 1, ballot=None, leading=False) == []
    assert expiries(timers, machine, 11) == []
    assert expiries(timers, machine, 11) != []


def test_a_timer_that_is_armed_again_with_a_shorter_duration_is_not_late(timers, machine):
    machine.arm(7, 60_000)
    assert expiries(timers, machine, 5) == []
    machine.disarm(7)
    machine.arm(7, 200)
    assert [timeout for _, timeout in expiries(timers, machine, 5)] == [Timeout(7, 2)]

    machine.disarm(7)
    machine.arm(7, 60_000)
    assert expiries(timers, machine, 590) == []
    assert expiries(timers, machine, 20) != []


def test_the_remaining_time_counts_down_and_resets_with_a_new_arming(timers, machine):
    """The remaining time includes the two spare ticks: 1,000 + 200 ms."""
    machine.arm(7, 1_000)
    assert timers.remaining_ms(7, machine) == 1_200, "it was armed since the last tick"
    expiries(timers, machine, 1)
    assert timers.remaining_ms(7, machine) == 1_200

    expiries(timers, machine, 5)
    assert timers.remaining_ms(7, machine) == 700
    expiries(timers, machine, 50, leading=False)
    assert timers.remaining_ms(7, machine) == 0

    machine.arm(7, 1_000)
    assert timers.remaining_ms(7, machine) == 1_200
    expiries(timers, machine, 1)
    assert timers.remaining_ms(7, machine) == 1_200


def test_a_leader_restarts_a_timer_whose_arming_it_has_proposed(timers, machine):
    expiries(timers, machine, 1)
    machine.arm(7, 1_000)
    assert timers.restart(7, MINE) == NOT_RESTARTED, "the arming is known from the next tick on"
    assert expiries(timers, machine, 12) == []
    assert timers.restart(7, MINE) == 1_000
    assert timers.remaining_ms(7, machine) == 1_200
    assert expiries(timers, machine, 12) == []
    assert [timeout for _, timeout in expiries(timers, machine, 1)] == [Timeout(7, 1)]


def test_the_time_of_a_restarted_timer_begins_with_the_next_tick_however_late_that_is(timers, machine):
    expiries(timers, machine, 1)
    machine.arm(7, 1_000)
    expiries(timers, machine, 1)
    timers.restart(7, MINE)
    assert pass_ticks(timers, 20, MINE, True, machine) == []
    assert expiries(timers, machine, 11) == []


def test_a_timer_whose_timeout_was_proposed_is_not_restarted_until_it_is_armed_again(timers, machine):
    expiries(timers, machine, 1)
    machine.arm(7, 200)
    assert expiries(timers, machine, 5) != []
    assert timers.restart(7, MINE) == NOT_RESTARTED
    machine.arm(7, 200)
    expiries(timers, machine, 1)
    assert timers.restart(7, MINE) == 200


def test_a_new_leader_does_not_restart_what_an_earlier_one_may_have_let_run_out(timers, machine):
    """The proposal of the earlier leader may still be decided: a member that was cut off has it in its log."""
    expiries(timers, machine, 1)
    machine.arm(7, 1_000)
    expiries(timers, machine, 1)
    assert timers.restart(7, MINE) == 1_000
    assert timers.restart(7, NEXT) == NOT_RESTARTED, "the ballot of a leader that no tick has seen yet"

    machine.arm(8, 1_000)  # decided before the change of the leader, or found in the log by the new one
    expiries(timers, machine, 3, ballot=NEXT, leading=False)
    expiries(timers, machine, 1, ballot=NEXT)
    assert [timers.restart(timer, NEXT) for timer in (7, 8)] == [NOT_RESTARTED] * 2

    machine.arm(7, 1_000)
    expiries(timers, machine, 1, ballot=NEXT)
    assert timers.restart(7, NEXT) == 1_000
    assert timers.restart(7, MINE) == NOT_RESTARTED


def test_a_follower_checks_a_timer_once_per_duration(timers, machine, monkeypatch):
    """The leader renews it in memory, so a follower always finds that it has run out."""
    machine.arm(7, 60_000)
    checks = []
    monkeypatch.setattr(machine, "is_armed", lambda timer: checks.append(timer) or True)
    expiries(timers, machine, 6_000, leading=False)
    assert 9 <= len(checks) <= 10


def test_many_simultaneous_expiries_are_spread_over_ticks(timers, machine):
    for timer in range(2 * TIMEOUTS_MAX + 1):
        machine.arm(timer, 100)
    ticks = [tick for tick, _ in expiries(timers, machine, 6)]
    assert [ticks.count(tick) for tick in sorted(set(ticks))] == [TIMEOUTS_MAX, TIMEOUTS_MAX, 1]


@pytest.mark.slow
def test_many_rearmed_timers_are_checked_over_several_ticks_and_all_expire(timers, machine):
    for timer in range(2 * CHECKS_MAX):
        machine.arm(timer, 1_000)
    assert expiries(timers, machine, 10) == []
    for timer in range(2 * CHECKS_MAX):
        machine.arm(timer, 1_000)
    proposed = expiries(timers, machine, 30)
    assert {timeout.timer for _, timeout in proposed} == set(range(2 * CHECKS_MAX))
    assert min(tick for tick, _ in proposed) >= 12


STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("arm"), st.integers(0, 3), st.integers(0, 30)),
        st.tuples(st.just("disarm"), st.integers(0, 3), st.just(0)),
        st.tuples(st.just("tick"), st.just(0), st.integers(1, 30)),
        st.tuples(st.just("leader"), st.integers(0, 2), st.just(0)),
    ),
    max_size=60,
)


@pytest.mark.slow
@given(STEPS)
def test_never_early_and_never_forgotten(steps):
    """Compares with a simple model that checks every timer in every tick."""
    timers, machine = Timers(Ticks(), TICK_MS), Machine()
    since = {}
    proposed = {}
    now = base = 0
    ballot = followed = MINE
    for step, which, number in [*steps, ("tick", 0, 45)]:
        if step == "arm":
            machine.arm(which, number * TICK_MS)
            since[which] = now + 1, number
            proposed.pop(which, None)
        elif step == "disarm" and machine.is_armed(which):
            machine.disarm(which)
            del since[which]
        elif step == "leader":
            ballot = Ballot(which + 1, 1)
        elif step == "tick":
            for _ in range(number):
                now += 1
                if ballot != followed:  # a leader that changes twice between two ticks is not noticed
                    followed, base = ballot, now
                # A timer that was proposed already is proposed again after a pause, even by another leader.
                due = {
                    timer
                    for timer, (start, ticks) in since.items()
                    if max(max(start, base) + ticks + SPARE_TICKS, proposed.get(timer, 0)) == now
                }
                for _, timeout in expiries(timers, machine, 1, ballot):
                    start, ticks = since[timeout.timer]
                    assert now - max(start, base) > ticks + 1
                    assert timeout.armed == machine.armed[timeout.timer]
                    due.discard(timeout.timer)
                    proposed[timeout.timer] = now + REPEAT_MS // TICK_MS
                assert not due


def test_timers_that_end_early_are_forgotten_and_the_others_still_run_out(timers, machine):
    machine.arm(1, 30_000)
    for first in range(100, 20_100, 100):
        for timer in range(first, first + 100):
            machine.arm(timer, 10**9)
        expiries(timers, machine, 1)
        for timer in range(first, first + 100):
            machine.disarm(timer)
        assert len(timers._watched) + len(timers._by_ticks.heap) < 1_000
    assert expiries(timers, machine, 105) == [(103, Timeout(1, 1))]
    assert len(timers._by_ticks.heap) <= 2 * SWEEP_MIN


@pytest.mark.parametrize("numbers", [[1, 2, 3], [-11, -12, -13]], ids=["--machine", "--object"])
def test_timers_that_are_due_together_expire_in_the_order_in_which_they_were_set(timers, machine, numbers):
    for number in numbers:
        machine.arm_once(number, 0, 500)
    assert [timeout.timer for _, timeout in expiries(timers, machine, 10)] == numbers


def test_a_relay_with_another_tick_confirms_the_leaders_restart():
    leader, relay = Timers(Ticks(), 30), Timers(Ticks(), 25)
    at_leader, at_relay = Machine(), Machine()
    leader.note_leader(MINE, True, at_leader)
    for machine in (at_leader, at_relay):
        machine.arm(7, 10_000)
    leader.note_leader(MINE, True, at_leader)
    assert relay.recheck([7], [leader.restart(7, MINE)], at_relay) == [10_000]
