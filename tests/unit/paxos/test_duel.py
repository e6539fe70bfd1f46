"""Several candidates at the same time.

Every message has a random delay of up to one election time-out, so messages overtake each other, but none is lost.
There must be a leader that has decided an entry and is followed by all before an eleventh ballot is prepared.
"""

from collections import Counter

import pytest

from tests.support.forms import short_or_long
from tests.unit.paxos.delays import DelayedCluster, T

BALLOTS_MAX = 10


def duel(seed, count, contenders):
    """Lets the contenders start elections at once, and the others whenever they want. Runs until there is a leader."""
    cluster = DelayedCluster(count, seed)
    cluster.introduce()
    for number, node in cluster.nodes.items():
        node.election.start_at = 0 if number <= contenders else cluster.now + cluster.random.randint(1, T)
    cluster.tick()
    assert len(cluster.ballots) >= contenders
    cluster.until_led(40 * T)
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize(("count", "contenders", "seeds"), [(3, 2, 1_000), (5, 2, 300), (5, 3, 300)])
def test_a_duel_ends_within_ten_ballots(count, contenders, seeds):
    ballots = Counter(
        len(duel(seed, count, contenders).ballots) for seed in range(short_or_long(seeds // 10, seeds))
    )
    assert max(ballots) <= BALLOTS_MAX, f"ballots prepared: {sorted(ballots.items())}"


@pytest.mark.parametrize(("count", "contenders"), [(3, 3), (5, 5), (7, 4)])
def test_a_duel_of_many_ends_as_soon(count, contenders):
    """At least one ballot for each candidate is needed."""
    ballots = Counter(
        len(duel(seed, count, contenders).ballots) - contenders for seed in range(short_or_long(8, 60))
    )
    assert max(ballots) <= BALLOTS_MAX - 2, f"ballots above one each: {sorted(ballots.items())}"


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, 5])
def test_the_winner_of_a_duel_stays_the_leader(count):
    """Messages continue to arrive late and out of order, but no other server prepares a ballot."""
    for seed in range(short_or_long(8, 20)):
        cluster = duel(seed, count, 2)
        led, ballots = list(cluster.led), set(cluster.ballots)
        for _ in range(20 * T):
            cluster.tick()
        assert (cluster.led, cluster.ballots) == (led, ballots)
