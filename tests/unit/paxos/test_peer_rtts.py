"""Clusters with the settings of a server and ticks of 25 ms, whose members are far apart.

T is the election timeout in ticks. ``cluster.ballots`` has every prepared ballot, so one ballot means no new
election. ``until_led(n)`` and ``catch_up(n)`` fail after n ticks.
"""

from collections import Counter
from dataclasses import replace
from itertools import combinations

import pytest

from paxos_rsm.paxos.configuration_changes import PromoteMember
from paxos_rsm.paxos.messages import Accept, CatchUpReply, Promise
from paxos_rsm.paxos.peer_rtts import PeerRtts
from paxos_rsm.paxos.settings import Settings
from tests.unit.paxos import delays
from tests.unit.paxos.delays import DelayedCluster
from tests.unit.paxos.harness import members

SETTINGS = Settings(heartbeat_ticks=2, election_ticks=20, retransmit_ticks=8, pipeline_bytes=1)
T = SETTINGS.election_ticks
SATELLITE = 26
"""Ticks of a round trip of 640 ms."""


class Continents(DelayedCluster):
    """Member 1 leads. Messages keep their order, as in TCP. The members in ``old`` measure nothing."""

    def __init__(self, round_trips, count=3, seed=0, old=(), settings=SETTINGS):
        super().__init__(count, seed, settings=settings)
        self.old = old
        self.stalled_until = Counter()
        self.accepts = 0
        self.round_trips = {}
        self.introduce()
        self.place(round_trips)
        self.nodes[1].start_election()
        self.until_led(10 * T)
        self.run(2 * T)

    def place(self, round_trips):
        """Sets the round trips by pair of members, or one for all pairs."""
        if isinstance(round_trips, int):
            round_trips = dict.fromkeys(combinations(self.nodes, 2), round_trips)
        self.round_trips = round_trips | {(b, a): ticks for (a, b), ticks in round_trips.items()}
        for number in self.nodes.keys() - self.old:
            far = {
                b: ticks for (a, b), ticks in self.round_trips.items() if a == number and b not in self.down
            }
            self.nodes[number].rtts.update(far)

    def due(self, sender, to):
        due = max(
            self.now + max(1, self.round_trips.get((sender, to), 0) // 2), self.stalled_until[sender, to]
        )
        self.stalled_until[sender, to] = due
        return due

    def _post(self, sender, envelopes):
        self.accepts += sum(type(each.message) is Accept for each in envelopes)
        super()._post(sender, envelopes)

    def stall(self, sender, ticks):
        """Delays all streams of a member."""
        for to in self.nodes:
            self.stalled_until[sender, to] = self.due(sender, to) + ticks

    def run(self, ticks, writes=False):
        for _ in range(ticks):
            if writes:
                self.nodes[1].propose([b"write"])
            self.tick()

    def kill(self, number):
        """Ends a process. Its peers notice that after its last messages."""
        self.down.add(number)
        self.run(max(self.due(number, to) for to in self.nodes) - self.now + 1)
        self.place(self.round_trips)
        for node in self.nodes.values():
            node.peer_down(number)


def test_timeouts_grow_with_the_round_trip_time_and_return_to_the_configured_values():
    rtts = PeerRtts(Settings(election_ticks=100))
    for round_trips, expected in ({2: 3}, (100, 11)), ({2: 3, 3: 26}, (136, 34)), ({}, (100, 8)):
        rtts.update(round_trips)
        assert (rtts.election_ticks, rtts.retransmit_ticks) == expected
        assert rtts.silence_ticks(2) == 100


@pytest.mark.parametrize("round_trip", [1, 4, 9, SATELLITE])
def test_a_packet_that_is_lost_twice_does_not_depose_a_busy_leader(round_trip):
    cluster = Continents(round_trip)
    for sender in 1, 2:
        cluster.stall(sender, 3 * (round_trip + 8))
        cluster.run(6 * (round_trip + 8), writes=True)
    assert len(cluster.ballots) == 1
    assert cluster.leader() == 1


def test_a_proposal_is_not_repeated_while_its_answer_is_on_the_way():
    cluster = Continents(SATELLITE)
    cluster.accepts = 0
    cluster.nodes[1].propose([b"write"])
    cluster.run(2 * SATELLITE)
    assert cluster.accepts == 2


def test_a_large_entry_may_take_many_round_trips():
    cluster = Continents(9)
    decided = cluster.nodes[1].decided_through
    cluster.nodes[1].propose([bytes(320 << 10)])
    for _ in range(20 * 9):
        for arriving in cluster._arriving.values():
            arriving[:] = [each for each in arriving if type(each[2]) is not Accept]
        cluster.tick()
    assert cluster.leader() == 1
    assert cluster.nodes[1].decided_through == decided


@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.parametrize("seed", range(3))
def test_a_killed_leader_is_replaced_after_the_wait_of_one_rack_and_a_few_round_trips(count, seed):
    cluster = Continents(SATELLITE, count, seed)
    cluster.kill(1)
    cluster.until_led(T + 3 * SATELLITE)


def test_distant_members_do_not_slow_the_failover_of_a_near_quorum():
    cluster = Continents({(near, 5): SATELLITE for near in range(1, 5)}, count=5)
    cluster.down.add(1)  # its power fails
    cluster.run(2 * T + 5)
    assert len(cluster.led) == 2


def test_a_leader_goes_on_with_the_distant_member_if_the_near_one_falls_silent():
    cluster = Continents({(1, 3): SATELLITE, (2, 3): SATELLITE})
    cluster.down.add(2)
    decided = cluster.nodes[1].decided_through
    cluster.run(4 * T, writes=True)
    assert len(cluster.ballots) == 1
    assert cluster.nodes[1].decided_through > decided


def test_a_member_with_fixed_timeouts_gets_enough_heartbeats_and_cannot_depose_the_leader_alone():
    cluster = Continents(9, old={3})
    for _ in range(2 * T):
        cluster.tick()
        assert cluster.leader() == 1
    cluster.stall(1, 2 * T)
    cluster.run(6 * T, writes=True)
    assert len(cluster.ballots) == 1


def test_a_leader_stays_while_its_links_degrade():
    cluster = Continents(0)
    for round_trip in range(2, 2 * SATELLITE, 8):
        cluster.place(round_trip)
        cluster.run(T, writes=True)
    assert len(cluster.ballots) == 1
    assert cluster.leader() == 1


def test_the_leadership_is_handed_over_to_another_continent():
    cluster = Continents(SATELLITE)
    cluster.run(T, writes=True)
    assert cluster.nodes[1].hand_over(3) == 3
    cluster.run(5 * SATELLITE)
    assert cluster.leader() == 3
    assert len(cluster.ballots) == 2


class NarrowLinks(Continents):
    """Each chunk of a catch-up or a promise occupies its link for ``chunk_ticks``. Small messages pass it."""

    def __init__(self, round_trip, chunk_ticks):
        self.chunk_ticks = chunk_ticks
        self.chunks = self.free_at = 0
        super().__init__(round_trip, settings=replace(SETTINGS, frame_bytes_max=1 << 20))

    def _post(self, sender, envelopes):
        for each in envelopes:
            kind = type(each.message)
            if kind is CatchUpReply or (kind is Promise and each.message.accepted):
                self.chunks += 1
                self.free_at = max(self.free_at, self.due(sender, each.to)) + self.chunk_ticks
                self._arriving[self.free_at].append((sender, each.to, each.message))
            else:
                super()._post(sender, [each])

    def leave_behind(self, chunks):
        """Decides entries of the size of a chunk without member 3."""
        self.only((1, 2))
        entry = bytes(SETTINGS.chunk_bytes_max)
        for _ in range(chunks):
            self.nodes[1].propose([entry])
            self.run(2 * self.round_trips[1, 2])
        self.run(T)
        self.cut.clear()
        self.chunks = 0

    def catch_up(self, limit):
        """Ticks until member 3 has caught up. Fails after ``limit`` ticks."""
        for _ in range(limit):
            self.tick()
            if self.nodes[3].decided_through == self.nodes[1].decided_through:
                return
        raise AssertionError(f"member 3 is still behind after {self.chunks} chunks")


@pytest.mark.parametrize("chunk_ticks", [20, 60])
def test_a_member_that_catches_up_over_a_slow_link_gets_few_chunks_twice(chunk_ticks):
    cluster = NarrowLinks(9, chunk_ticks)
    cluster.leave_behind(10)
    cluster.catch_up(30 * chunk_ticks)
    assert 10 <= cluster.chunks <= 14


def test_a_lost_request_is_repeated_soon_after_an_earlier_slow_catch_up():
    cluster = NarrowLinks(9, 60)
    cluster.leave_behind(3)
    cluster.catch_up(30 * 60)
    cluster.chunk_ticks = 0
    cluster.leave_behind(1)
    cluster.cut = {(3, 1)}
    cluster.run(T)
    cluster.cut.clear()
    cluster.catch_up(4 * T)


def test_requests_to_a_near_leader_do_not_back_off_because_another_member_is_distant():
    cluster = NarrowLinks({(1, 2): 9, (2, 3): 9}, 0)
    cluster.leave_behind(1)
    cluster.cut = {(3, 1)}
    cluster.run(15 * T)
    cluster.cut.clear()
    cluster.catch_up(2 * T)


def test_a_candidate_waits_for_a_promise_that_carries_a_large_entry_over_a_slow_link():
    cluster = NarrowLinks(9, 200)
    cluster.nodes[1].propose([bytes(1 << 20)])
    cluster.tick()
    cluster.kill(1)
    cluster.until_led(2 * 200 + 4 * T)


@pytest.mark.slow
def test_a_distant_member_gets_many_chunks_in_a_round_trip_and_none_twice():
    cluster = NarrowLinks(9, 0)
    cluster.leave_behind(60)
    cluster.catch_up(T + 12 * 9)
    assert cluster.chunks == 60


def test_a_slow_link_has_only_two_chunks_ahead_of_a_new_proposal():
    cluster = NarrowLinks(9, 12)
    cluster.leave_behind(20)
    while cluster.nodes[3].decided_through < cluster.nodes[1].decided_through:
        cluster.tick()
        assert cluster.free_at - cluster.now <= 2 * 12 + 9


@pytest.mark.slow
def test_a_catch_up_is_quick_again_after_a_stall_that_was_longer_than_its_timeout():
    cluster = NarrowLinks(9, 0)
    cluster.leave_behind(100)
    cluster.run(T)
    cluster.free_at = cluster.now + 2 * T
    cluster.catch_up(2 * T + 16 * 9)


def with_distant_learner(monkeypatch):
    """Three near voters, and the learner 4."""
    three = members(3)
    with_learner = replace(three, members=(*three.members, replace(members(4).members[3], learner=True)))
    monkeypatch.setattr(delays, "members", lambda count, phase2: with_learner)
    return Continents({(voter, 4): SATELLITE for voter in (1, 2, 3)}, count=4)


def run_under_load(cluster, ticks):
    """Proposes three frames at member 1 in each tick."""
    for _ in range(ticks):
        for _ in range(3):
            cluster.nodes[1].propose([b"load"])
            cluster._turn(1)
        cluster.tick()


@pytest.mark.slow
@pytest.mark.parametrize(("backlog_ticks", "is_promoted"), [(0, True), (4 * T, False)])
def test_a_distant_learner_can_be_promoted_under_load_unless_it_lags(monkeypatch, backlog_ticks, is_promoted):
    """While its heartbeat travels, the leader decides more slots than a near learner may lag by."""
    cluster = with_distant_learner(monkeypatch)
    cluster.round_trips[1, 4] += 2 * backlog_ticks  # a queue before the learner, which is not measured
    run_under_load(cluster, 8 * T)
    cluster.nodes[1].reconfiguration.ask(1, PromoteMember(104))
    run_under_load(cluster, 2 * T)
    assert (4 in cluster.nodes[1].configuration.nodes) is is_promoted


def test_a_new_leader_does_not_compare_a_learner_with_its_own_old_log(monkeypatch):
    cluster = with_distant_learner(monkeypatch)
    cluster.only((1, 3), (2, 4))
    run_under_load(cluster, 5 * T)
    cluster.down.add(1)
    cluster.only((2, 3), (2, 4))
    leader, learner = cluster.nodes[2], cluster.nodes[4]
    leader.start_election()
    for request_id in range(1, 10 * T):
        leader.reconfiguration.ask(request_id, PromoteMember(104))
        cluster.tick()
        if 4 in leader.configuration.nodes:
            break
    assert 4 in leader.configuration.nodes
    assert learner.decided_through >= cluster.nodes[1].decided_through


@pytest.mark.slow
def test_a_catch_up_that_begins_before_the_round_trip_is_measured_fills_the_link():
    cluster = NarrowLinks(SATELLITE, chunk_ticks=1)
    cluster.leave_behind(60)
    cluster.nodes[3].note_round_trips({})
    for _ in range(10 * T):
        if not cluster.chunks:
            cluster.tick()
    assert cluster.chunks == 1
    cluster.place(SATELLITE)
    cluster.catch_up(12 * SATELLITE)
