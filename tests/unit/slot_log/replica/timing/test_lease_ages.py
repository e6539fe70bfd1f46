"""Long leases keep their age from one leader to the next. A tick is a second, unless a test says otherwise."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from paxos_rsm.machines.internal import COLLIDING_LEASE
from paxos_rsm.paxos.core import Ticks
from paxos_rsm.paxos.types import Ballot
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.slot_log.replica.timing.lease_ages import PAIR, PRECISION, AgeRules, LeaseAges
from paxos_rsm.slot_log.replica.timing.timers import CHECKS_MAX, NOT_RESTARTED, SPARE_TICKS, Timers
from paxos_rsm.store.machine.leases import Leases

BALLOT = Ballot(1, 1)
LONG_S = 300


class AgingServer:
    """A server's timers and leases. It applies its own checkpoints and timeouts at once."""

    def __init__(self, leases=None, checkpoint=b"", tick_ms=1_000):
        self.leases, self.checkpoint, self.checkpoints = leases or Leases(), checkpoint, 0
        self.take_timers, self.is_armed = self.leases.take_armed, self.leases.__contains__
        self.timers = Timers(Ticks(), tick_ms)
        self.timers.age_rules = AgeRules()

    def run(self, ticks, ballot=BALLOT, leading=True):
        for _ in range(ticks):
            self.timers.ticks.now += 1
            for data in self.timers.tick(ballot, leading, self):
                for timeout in decode_frame(data).timeouts:
                    self.leases.drop(timeout.timer)
            for data in self.timers.take_checkpoint(self):
                self.checkpoint = decode_frame(data).checkpoint
                self.checkpoints += 1
        return self

    def successor(self, tick_ms=1_000):
        leases = Leases.from_view(self.leases.armings, sorted(self.leases.view().values()))
        return AgingServer(leases, self.checkpoint, tick_ms)

    def remaining_s(self, lease=7):
        return self.timers.remaining_ms(lease, self) // 1000


def leader_with(lease=7, ttl_s=LONG_S):
    leader = AgingServer().run(1)
    leader.leases.grant(lease, ttl_s)
    return leader


@pytest.mark.parametrize("tick_ms", [1_000, 250])
def test_a_successor_counts_the_time_from_the_first_checkpoint_to_the_last(tick_ms):
    leader = leader_with().run(220)
    left_ticks = (LONG_S - (210 - 30) + SPARE_TICKS) * 1000 // tick_ms + SPARE_TICKS
    successor = leader.successor(tick_ms).run(left_ticks)
    assert 7 in successor.leases
    assert 7 not in successor.run(1).leases


def test_time_without_a_leader_does_not_count():
    leader = leader_with().run(220)
    at_once = leader.successor().run(1).remaining_s()
    leader.run(1_000, None, leading=False).run(1, Ballot(2, 1))
    assert leader.remaining_s() == at_once


def test_a_checkpoint_ends_the_restarts_in_memory_until_the_next_arming():
    leader = leader_with().run(29)
    assert leader.timers.restart(7, BALLOT) == LONG_S * 1000
    assert leader.run(1).timers.restart(7, BALLOT) == NOT_RESTARTED
    leader.run(100).leases.renew(7)
    assert leader.run(1).timers.restart(7, BALLOT) == LONG_S * 1000
    assert leader.successor().run(1).remaining_s() == LONG_S + SPARE_TICKS


@pytest.mark.parametrize(("lease", "ttl_s"), [(7, LONG_S - 1), (-7, LONG_S), (COLLIDING_LEASE - 7, LONG_S)])
def test_other_timers_restart_even_if_a_checkpoint_covers_their_arming(lease, ttl_s):
    leader = leader_with(lease, ttl_s)
    assert leader.run(40).checkpoints == 0
    leader.leases.grant(8, LONG_S)
    assert leader.run(200).successor().run(1).remaining_s(lease) == ttl_s + SPARE_TICKS


def test_only_the_leader_of_a_store_with_a_long_lease_makes_checkpoints():
    leader = leader_with().run(100)
    assert leader.successor().run(100, leading=False).checkpoints == 0
    raw = leader.successor()
    raw.timers.age_rules = None
    assert (raw.run(1).remaining_s(), raw.run(100).checkpoints) == (LONG_S + SPARE_TICKS, 0)
    leader.leases.drop(7)
    assert leader.run(100).checkpoints == 3


def test_a_successor_ends_any_number_of_overdue_leases_promptly():
    leases = Leases()
    for lease in range(1, CHECKS_MAX + 10):
        leases.grant(lease, LONG_S)
    assert not AgingServer(leases, PAIR.pack(leases.armings, 2_000 * LONG_S)).run(6).leases


def test_a_malformed_checkpoint_is_ignored():
    assert LeaseAges(PAIR.pack(9, 5_000) + b"x", 0, 1_000).began_at(1, 0) == 0


@pytest.mark.slow
@given(st.lists(st.tuples(st.sampled_from((1, 30, 100_000)), st.integers(0, 60), st.booleans()), max_size=60))
def test_a_logged_age_is_never_too_high_and_at_most_slightly_too_low(steps):
    ages, now, marked_at = LeaseAges(b"", 0, 1), 0, {}
    for armed, (ticks, ended, changes_leader) in enumerate(steps, 1):
        now += ticks
        marked_at.pop(ended, None)
        marked_at[armed] = now
        ages.sample(marked_at, now)
        loaded = LeaseAges(ages.checkpoint(now), now, 1)
        for each, at in marked_at.items():
            assert 0 <= loaded.began_at(each, now) - at <= (now - at) / PRECISION
        assert len(ages.checkpoint(now)) <= len(marked_at) * PAIR.size
        ages = loaded if changes_leader else ages


@pytest.mark.slow
def test_a_checkpoint_stays_small_if_new_leases_keep_coming():
    ages = LeaseAges(b"", 0, 1)
    for now in range(1, 1_500):
        ages.sample(range(1, now + 1), now)
    assert len(ages.checkpoint(now)) < 7 * PRECISION * PAIR.size
    loaded = LeaseAges(ages.checkpoint(now), now, 1)
    assert all(0 <= loaded.began_at(at, now) - at <= (now - at) / PRECISION for at in range(1, now))
