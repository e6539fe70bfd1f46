"""A leader or candidate waits for congested links, but only up to a limit."""

import pytest

from paxos_rsm.paxos.congestion import CONGESTED_TIMEOUTS, LinkLoad
from paxos_rsm.paxos.messages import BULK_BYTES, Accept, Accepted, CatchUpReply, Promise
from tests.unit.paxos.harness import SETTINGS, led

pytestmark = pytest.mark.slow

TIMEOUT = SETTINGS.election_ticks
LIMIT = CONGESTED_TIMEOUTS * TIMEOUT


def congested(count=3, phase2=0):
    cluster = led(count, phase2=phase2)
    for number in cluster.hosts:
        cluster.node(number).note_congestion(LinkLoad(set(cluster.hosts) - {number}))
    return cluster


def ticks_as_leader(cluster):
    """Returns how long the leader stays while no proposal arrives."""
    (leader,) = cluster.leaders()
    cluster.propose(leader, b"frame")
    for ticks in range(10 * LIMIT):
        if leader not in cluster.leaders():
            return ticks
        cluster.run(1, Accept)
    raise AssertionError("the leader has never given way")


def test_the_limit_doubles_with_each_successor_until_the_congestion_ends(monkeypatch):
    monkeypatch.setattr("paxos_rsm.paxos.congestion.DOUBLED_TIMEOUTS", 8 * CONGESTED_TIMEOUTS)
    cluster = congested()
    drain = LIMIT  # no decision ends it early
    assert [(ticks_as_leader(cluster) - drain) // LIMIT for _ in range(2)] == [1, 2]
    cluster.run(8 * LIMIT + TIMEOUT)
    assert (ticks_as_leader(cluster) - drain) // LIMIT == 1


@pytest.mark.parametrize(("delay", "stays"), [(TIMEOUT // 2, True), (2 * TIMEOUT, False)])
def test_a_leader_that_decides_slots_gives_way_only_if_they_are_late(delay, stays):
    cluster, votes = congested(), {}
    for tick in range(LIMIT + 3 * TIMEOUT):
        if tick % 4 == 0:
            cluster.propose(1, b"%d" % tick)
        cluster.tick()
        cluster.settle_but(Accepted)
        votes[tick + delay] = cluster.take(Accepted)
        for vote in votes.pop(tick, ()):
            cluster.hand(*vote)
    assert cluster.node(1).decided_through > CONGESTED_TIMEOUTS
    assert (cluster.leaders() == [1]) == stays


def test_one_congested_link_does_not_excuse_a_stalled_leader():
    cluster = led()
    cluster.node(1).note_congestion(LinkLoad({2}))
    assert ticks_as_leader(cluster) <= 2 * TIMEOUT


def test_silent_peers_do_not_extend_the_timeout():
    clusters = led(), congested()
    for cluster in clusters:
        cluster.partition({1}, {2, 3})
    assert ticks_as_leader(clusters[0]) == ticks_as_leader(clusters[1])


def test_a_candidate_waits_for_promises_up_to_the_limit():
    cluster = congested()
    cluster.coup(2)
    cluster.calm(LIMIT, Promise)
    assert cluster.node(2).role == "candidate"
    cluster.calm(1, Promise)
    assert cluster.node(2).role == "follower"


def test_a_lagging_member_lets_a_current_one_start_the_election():
    cluster = led()
    cluster.propose(1, b"frame")
    cluster.take(Accept, to=3)
    cluster.run(2 * TIMEOUT, CatchUpReply)
    assert [cluster.node(number).election.is_lagging for number in (1, 2, 3)] == [False, False, True]
    cluster.crash(1)
    for number in (2, 3):
        cluster.node(number).peer_down(1)
    cluster.tick()
    now = cluster.node(2).ticks.now
    assert cluster.node(2).election.start_at <= now + TIMEOUT < cluster.node(3).election.start_at


@pytest.mark.parametrize(("size", "receivers"), [(1, [2, 3]), (BULK_BYTES, [3])])
def test_a_member_with_a_slow_disk_gets_copies_of_small_proposals_only(size, receivers):
    cluster = led()
    cluster.node(2).election.note_disk(is_slow=True, is_stuck=False)
    cluster.propose(1, bytes(size))
    cluster.run(SETTINGS.retransmit_ticks - 1, Accepted)
    cluster.tick(1)
    assert [to for _, to, _ in cluster.take(Accept)] == receivers


def test_a_candidate_that_needs_a_snapshot_does_not_keep_a_current_member_from_leading():
    cluster = congested()
    cluster.partition({1, 2}, {3})
    cluster.submit(1, b"frame")
    cluster.snapshot(2)
    cluster.crash(1)
    cluster.heal()
    cluster.coup(3)
    cluster.run(LIMIT // 3)
    assert cluster.leaders() == [2]


def test_a_follower_uses_no_relay_to_a_leader_that_has_resigned():
    cluster = led()
    cluster.cut = {(1, 3)}
    cluster.node(1).resign()
    cluster.calm(1)
    assert (cluster.node(2).route, cluster.node(3).route.leader) == (None, 1)


def draining(cluster):
    """Lets host 1 stall on two large entries until it stops proposing. Returns their Accepts by receiver and order."""
    accepts = {}
    for order in range(2):
        cluster.propose(1, bytes(BULK_BYTES))
        accepts |= {(to, order): (1, to, accept) for _, to, accept in cluster.take(Accept)}
    cluster.run(LIMIT + 2 * TIMEOUT, Accept)
    return accepts


def deliver(cluster, *accepts):
    for accept in accepts:
        cluster.hand(*accept)
    cluster.run(2, Accept)


def test_a_congested_leader_stops_proposing_and_hands_over_right_after_a_decision():
    cluster = congested()
    accepts = draining(cluster)
    cluster.propose(1, b"later")
    assert (cluster.leaders(), cluster.take(Accept)) == ([1], [])
    deliver(cluster, accepts[3, 0])
    assert cluster.leaders() == [3]


def test_the_hand_over_waits_for_a_large_entry_that_the_successor_would_have_to_recover():
    cluster = congested(5)
    accepts = draining(cluster)
    deliver(cluster, accepts[2, 0], accepts[2, 1], accepts[3, 0])
    assert cluster.leaders() == [1]
    deliver(cluster, accepts[3, 1])
    assert cluster.leaders() == [2]


def test_a_leader_whose_promise_is_needed_first_decides_everything_in_flight():
    cluster = congested()
    cluster.crash(3)
    accepts = draining(cluster)
    deliver(cluster, accepts[2, 0])
    cluster.run(LIMIT, Accept)
    assert cluster.leaders() == [1]
    deliver(cluster, accepts[2, 1])
    assert cluster.leaders() == [2]


@pytest.mark.parametrize("has_begun", [False, True])
def test_a_leader_keeps_working_if_no_successor_could_be_elected(has_begun):
    cluster = congested(4, phase2=2)
    if has_begun:
        draining(cluster)
    cluster.crash(3)
    cluster.crash(4)
    draining(cluster)
    cluster.propose(1, b"later")
    cluster.run(TIMEOUT)
    assert (cluster.leaders(), cluster.hosts[2].frames()[-1]) == ([1], b"later")


def stalls_as_leader(cluster, pause_ticks, count_max):
    """Returns how many stalls of half the limit the leader survives."""
    (leader,) = cluster.leaders()
    for count in range(count_max):
        cluster.propose(leader, b"frame")
        cluster.run(LIMIT // 2, Accept)
        cluster.run(pause_ticks)
        if cluster.leaders() != [leader]:
            return count
    return count_max


def test_stalls_in_a_quarter_of_the_time_add_up_and_the_successor_keeps_its_doubled_limit():
    cluster = congested()
    assert [stalls_as_leader(cluster, 3 * LIMIT // 2, 5) for _ in range(2)] == [2, 5]


def test_rare_stalls_are_forgotten():
    assert stalls_as_leader(congested(), 4 * LIMIT, 3) == 3


@pytest.mark.parametrize(
    ("backlogged", "vote_ticks", "stays"),
    [((2,), 0, True), ((2,), 4, False), ((), 4, True), ((2, 3), 0, False)],
)
def test_a_backlog_at_followers_counts_only_if_the_leader_may_be_the_cause(backlogged, vote_ticks, stays):
    cluster = led()
    ballot = cluster.node(1).promised
    for number in backlogged:
        cluster.node(number).note_congestion(LinkLoad(backlogged={1}))
    for _ in range(LIMIT // 2):
        cluster.propose(2, bytes(BULK_BYTES))
        cluster.settle_but(Accept)
        accepts = cluster.take(Accept)
        cluster.run(vote_ticks, Accept)
        cluster.wire += accepts
        cluster.settle()
        cluster.run(4 - vote_ticks)
    assert (cluster.node(1).promised == ballot) == stays
    assert cluster.node(2).is_bottleneck == (stays and 2 in backlogged)


@pytest.mark.parametrize("breaks", [False, True])
def test_a_peer_with_slow_bulk_data_may_be_silent_for_longer_unless_its_connection_breaks(breaks):
    cluster = led()
    cluster.run(1)
    follower = cluster.node(2)
    follower.note_congestion(LinkLoad(slow={1}))
    cluster.crash(1)
    if breaks:
        follower.peer_down(1)
    cluster.run(SETTINGS.slow_silence_ticks - 1)
    assert (follower.hears(1), follower.election_ticks, follower.farthest_ticks) == (not breaks, TIMEOUT, 0)
    cluster.run(2)
    assert not follower.hears(1)


def test_a_leader_waits_for_a_silent_quorum_with_slow_bulk_data():
    cluster = led()
    cluster.node(1).note_congestion(LinkLoad(congested={2, 3}, slow={2, 3}))
    cluster.partition({1}, {2, 3})
    assert 0 < ticks_as_leader(cluster) - SETTINGS.slow_silence_ticks < 2 * TIMEOUT


def test_short_stalls_count_from_their_beginning():
    cluster = congested()
    for _ in range(2 * CONGESTED_TIMEOUTS):
        cluster.propose(1, b"frame")
        cluster.run(TIMEOUT, Accept)
        cluster.run(2 * TIMEOUT)
    assert cluster.leaders() != [1]


def test_the_hand_over_waits_for_a_large_entry_that_can_no_longer_be_cancelled():
    cluster = congested()
    accepts = draining(cluster)
    cluster.node(1).note_congestion(LinkLoad({2, 3}, sent_slot=cluster.node(1).max_slot))
    deliver(cluster, accepts[2, 0])
    assert cluster.leaders() == [1]
    deliver(cluster, accepts[2, 1])
    assert cluster.leaders() == [2]


def test_a_doubling_outlasts_a_long_pause_and_halves_the_memory_of_stalls():
    cluster = congested()
    assert stalls_as_leader(cluster, 2 * LIMIT, 5) < 5
    cluster.run(5 * LIMIT)
    assert stalls_as_leader(cluster, 2 * LIMIT, 9) == 9
