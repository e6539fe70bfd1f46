"""The three cases of the OmniPaxos paper (Ng, Haridi, Carbone, EuroSys 2023, section 2), and unstable links.

Messages take up to a quarter of an election time-out. A case is resolved when the expected leader has decided a frame
that was proposed after the links were cut.
"""

import pytest

from tests.support.forms import short_or_long
from tests.unit.paxos.delays import DelayedCluster, T

DELAY_MAX = T // 4
RESOLVED = 4 * T


def led_by(leader, count, seed):
    """Returns a cluster that ``leader`` has led for a random time."""
    cluster = DelayedCluster(count, seed, DELAY_MAX)
    cluster.introduce()
    cluster.nodes[leader].election.start_at = 0
    cluster.until_led(RESOLVED)
    assert cluster.leader() == leader
    for _ in range(cluster.random.randint(0, 3 * T)):
        cluster.tick()
    return cluster


def propose_and_tick(cluster):
    """Proposes a frame at every server, then ticks."""
    for node in cluster.nodes.values():
        node.propose([b"x"])
    cluster.tick()


def until_decided(cluster, leader):
    """Ticks until ``leader`` leads and has decided a new frame."""
    start, known = cluster.now, max(node.log.max_slot for node in cluster.nodes.values())
    node = cluster.nodes[leader]
    while not (node.proposer.leading and node.decided_through > known):
        assert cluster.now - start <= 10 * RESOLVED, "no leader has decided a new frame"
        propose_and_tick(cluster)
    return cluster.now - start


@pytest.mark.slow
@pytest.mark.parametrize("old", [2, 5])
def test_quorum_loss(old):
    """Five servers reach only server 1. The old leader still runs, but without a quorum. Server 1 takes over."""
    worst = 0
    for seed in range(short_or_long(8, 60)):
        cluster = led_by(old, 5, seed)
        cluster.only(*((1, n) for n in (2, 3, 4, 5)))
        worst = max(worst, until_decided(cluster, 1))
    assert worst <= RESOLVED


@pytest.mark.slow
def test_constrained_election():
    """Only server 1 has a quorum of links, but its log is behind.

    The leader is cut off. Server 1 wins and catches up.
    """
    worst = 0
    for seed in range(short_or_long(12, 100)):
        cluster = led_by(2, 5, seed)
        cluster.only(*((a, b) for a in (2, 3, 4, 5) for b in (2, 3, 4, 5) if a != b))
        for _ in range(T):
            propose_and_tick(cluster)
        assert cluster.nodes[1].decided_through < cluster.nodes[2].decided_through
        cluster.only((1, 3), (1, 4), (1, 5))
        worst = max(worst, until_decided(cluster, 1))
    assert worst <= RESOLVED


@pytest.mark.slow
@pytest.mark.parametrize("leader", [1, 2, 3])
def test_chained(leader):
    """The links are 2-1-3.

    The leader stays, the server at the other end still learns decisions, and no ballot is prepared.
    """
    for seed in range(short_or_long(6, 50)):
        cluster = led_by(leader, 3, seed)
        ballots = set(cluster.ballots)
        cluster.only((1, 2), (1, 3))
        for _ in range(8 * T):
            propose_and_tick(cluster)
        assert cluster.ballots == ballots
        decided = [node.decided_through for node in cluster.nodes.values()]
        assert min(decided) > 3 * T, f"seed {seed}: {decided}"


@pytest.mark.slow
def test_chained_without_a_leader():
    """The links are 2-1-3 from the start. One server is elected and stays the leader."""
    for seed in range(short_or_long(8, 60)):
        cluster = DelayedCluster(3, seed, DELAY_MAX)
        cluster.introduce()
        cluster.only((1, 2), (1, 3))
        for node in cluster.nodes.values():
            node.election.start_at = cluster.now + cluster.random.randint(1, T)
        cluster.until_led(RESOLVED)
        for _ in range(2 * T):  # ballots that were prepared before may still succeed
            propose_and_tick(cluster)
        ballots = set(cluster.ballots)
        assert len(ballots) <= 4
        for _ in range(8 * T):
            propose_and_tick(cluster)
        assert cluster.ballots == ballots
        assert min(node.decided_through for node in cluster.nodes.values()) > 3 * T


def test_a_deposed_leader_at_the_end_of_the_chain_does_not_take_over_again():
    """Server 2 leads and is cut off while 3 takes over.

    Then the links are 2-1-3, and 1 refuses 2, which cannot hear 3.
    """
    for seed in range(short_or_long(6, 50)):
        cluster = led_by(2, 3, seed)
        cluster.only((1, 3))
        while not cluster.nodes[3].proposer.leading:
            cluster.nodes[2].proposer.leading.restart_time_out()
            cluster.nodes[2].election.linked()
            cluster.nodes[1].election.start_at = 1 << 40
            cluster.tick()
        assert cluster.nodes[2].proposer.leading
        cluster.only((1, 2), (1, 3))
        led = list(cluster.led)
        for _ in range(6 * T):
            propose_and_tick(cluster)
        assert cluster.led == led
        assert not cluster.nodes[2].proposer.leading


@pytest.mark.parametrize(
    ("leader", "cut"), [(2, [(2, 1), (2, 3)]), (2, [(1, 2), (3, 2)]), (1, [(1, 2), (2, 3)])]
)
def test_one_way_links(leader, cut):
    """The leader can receive but not send, or send but not receive; or all links work in one direction only."""
    for seed in range(short_or_long(6, 50)):
        cluster = led_by(leader, 3, seed)
        cluster.cut = set(cut)
        start, known = cluster.now, max(node.log.max_slot for node in cluster.nodes.values())
        while max(node.decided_through for node in cluster.nodes.values()) <= known:
            propose_and_tick(cluster)
            assert cluster.now - start <= RESOLVED


@pytest.mark.slow
@pytest.mark.parametrize("streams_break", [False, True], ids=["silence", "broken streams"])
@pytest.mark.parametrize("links", [((1, 3), (2, 3)), tuple((n, 5) for n in range(1, 5)), ((1, 3),)], ids=len)
def test_links_that_flap_change_no_leader(links, streams_break):
    """All links of one server flap, or one to the leader. Peers may notice broken streams, or only miss heartbeats."""
    flapping = {*links, *((b, a) for a, b in links)}
    for seed in range(short_or_long(4, 25)):
        cluster = led_by(1, links[0][1], seed)
        ballots = set(cluster.ballots)
        for _ in range(12 * T):
            if cluster.random.random() < 0.15:
                cluster.cut = set() if cluster.cut else flapping
                for a, b in flapping if streams_break else ():
                    node = cluster.nodes[a]
                    (node.peer_down if cluster.cut else node.peer_up)(b)
            propose_and_tick(cluster)
        assert cluster.ballots == ballots


def test_a_leader_with_a_small_phase_2_quorum_stays_though_too_few_are_left_to_elect_one():
    """Two of five servers can decide. Three can therefore continue, but an election needs four."""
    cluster = DelayedCluster(5, 0, DELAY_MAX, phase2=2)
    cluster.introduce()
    cluster.nodes[1].election.start_at = 0
    cluster.until_led(RESOLVED)
    ballots = set(cluster.ballots)
    cluster.down = {4, 5}
    for _ in range(10 * T):
        propose_and_tick(cluster)
    assert cluster.nodes[1].proposer.leading
    assert cluster.ballots == ballots
    assert cluster.nodes[2].decided_through > 3 * T
