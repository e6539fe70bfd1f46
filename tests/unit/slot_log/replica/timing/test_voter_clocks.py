"""The time of day at member 1. All times are errors in milliseconds, compared with the true time."""

from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest

from paxos_rsm.paxos.messages import Envelope, Forward, Heartbeat
from paxos_rsm.paxos.types import NO_BALLOT
from paxos_rsm.slot_log.replica.timing.voter_clocks import SET_BACK_MS, TOLERANCE_MS, VoterClocks
from tests.unit.paxos.harness import members

DAY = 86_400_000
EPOCH_MS = 1_800_000_000_000
HEARTBEAT = Heartbeat(NO_BALLOT, False, False, 0, 0, frozenset(), NO_BALLOT)


class Observer:
    def __init__(self, voters, own_ms=0):
        self.passed_ms, self.own_ms = 0, own_ms
        self.node = SimpleNamespace(configuration=members(voters), me=1)
        self.clocks = VoterClocks(self.node, self)

    def read_us(self):
        return 1000 * self.passed_ms

    def day_ms(self):
        return EPOCH_MS + self.passed_ms + self.own_ms

    def hear(self, *errors_ms):
        """Receives heartbeats of the members 2, 3, ... None stands for a release that sends no time."""
        for peer, error_ms in enumerate(errors_ms, 2):
            day_ms = 0 if error_ms is None else EPOCH_MS + self.passed_ms + error_ms
            self.clocks.receive(peer, [Forward(()), replace(HEARTBEAT, day_ms=day_ms)])

    @property
    def error_ms(self):
        return self.clocks.day_ms() - EPOCH_MS - self.passed_ms


@pytest.mark.parametrize(
    ("voters", "own_ms", "peers_ms", "expected_ms"),
    [
        pytest.param(3, DAY, [-5, -7], -5, id="own clock is fast"),
        pytest.param(3, -DAY, [-5, -7], -7, id="own clock is slow"),
        pytest.param(3, TOLERANCE_MS, [0, 0], TOLERANCE_MS, id="own clock agrees"),
        pytest.param(3, TOLERANCE_MS + 1, [0, 0], 0, id="own clock just disagrees"),
        pytest.param(3, DAY, [0], 0, id="the earlier of two known clocks"),
        pytest.param(2, DAY, [0], 0, id="own clock is the fast one of two"),
        pytest.param(2, 0, [DAY], 0, id="the other of two is fast"),
        pytest.param(2, 0, [-DAY], -DAY, id="the other of two has always been slow"),
        pytest.param(1, 0, [-DAY], 0, id="a sole voter ignores a learner"),
        pytest.param(3, 0, [0, DAY, DAY, DAY], 0, id="learners do not count"),
        pytest.param(3, DAY, [None, None], DAY, id="only old releases"),
        pytest.param(3, DAY, [None, 0], 0, id="one old release"),
    ],
)
def test_the_lower_median_counts_also_long_after_the_last_heartbeat(voters, own_ms, peers_ms, expected_ms):
    observer = Observer(voters, own_ms)
    observer.hear(*peers_ms)
    assert observer.error_ms == expected_ms
    observer.passed_ms += 30 * DAY
    assert observer.error_ms == expected_ms


@pytest.mark.parametrize("voters", [2, 3])
def test_a_clock_is_not_used_before_the_first_heartbeat(voters):
    observer = Observer(voters, DAY)
    assert observer.clocks.day_ms() == 0
    observer.node.configuration = None
    assert observer.clocks.day_ms() == 0


def test_the_learner_of_a_sole_voter_does_not_trust_its_own_clock():
    observer = Observer(1, DAY)
    observer.node.me = 2
    observer.clocks.receive(1, [replace(HEARTBEAT, day_ms=EPOCH_MS)])
    assert observer.error_ms == 0


@pytest.mark.parametrize(
    ("own_ms", "peer_before_ms", "peer_ms"),
    [
        pytest.param(0, 0, -DAY, id="the other goes wrong"),
        pytest.param(0, DAY, 0, id="the other is corrected"),
        pytest.param(0, 2 * DAY, DAY, id="the other stays fast"),
        pytest.param(2 * DAY, DAY, 0, id="own clock is no witness"),
    ],
)
def test_one_of_two_voters_sets_its_clock_back(own_ms, peer_before_ms, peer_ms):
    observer = Observer(2, own_ms)
    observer.hear(peer_before_ms)
    for _ in range(3):
        observer.passed_ms += SET_BACK_MS
        observer.hear(peer_ms)
    assert observer.error_ms == 0


def test_late_heartbeats_are_ignored_but_clocks_that_stay_back_count():
    observer = Observer(3)
    for _ in range(2):
        observer.hear(0, 0)
        for _ in range(2):
            observer.passed_ms += SET_BACK_MS - 1
            observer.hear(-5000, -5000)
            assert observer.error_ms == 0
    observer.passed_ms += 1
    observer.hear(-5000, -5000)
    assert observer.error_ms == -5000


def test_a_heartbeat_carries_the_senders_own_clock_and_is_no_news_for_that():
    observer = Observer(3, DAY)
    observer.hear(0, 0)
    envelopes = [Envelope(2, Forward(())), Envelope(3, HEARTBEAT)]
    observer.clocks.stamp(envelopes)
    assert envelopes == [Envelope(2, Forward(())), Envelope(3, replace(HEARTBEAT, day_ms=EPOCH_MS + DAY))]
    assert envelopes[1].message.repeats(HEARTBEAT)


def test_removed_members_are_forgotten():
    observer = Observer(4)
    observer.hear(0, 0, 0)
    observer.node.configuration = SimpleNamespace(removed=(4,))
    observer.clocks.receive(5, [HEARTBEAT])
    assert observer.clocks._offsets_ms.keys() == {2, 3, 5}


@pytest.mark.parametrize("voters", range(3, 8))
def test_one_jumping_clock_never_moves_the_time_beyond_the_tolerance(voters):
    random = Random(voters)
    for wrong in range(voters):
        observer, errors_ms = Observer(voters), [0] * voters
        observer.hear(*errors_ms[1:])
        for _ in range(100):
            errors_ms[wrong] = round(random.uniform(-1, 1) * random.choice([2000, DAY]))
            observer.own_ms = errors_ms[0]
            observer.passed_ms += random.randrange(3000)
            observer.hear(*errors_ms[1 : random.randint(1, voters)])
            assert abs(observer.error_ms) <= TOLERANCE_MS
