"""Mistakes with read leases are detected before a read is stale."""

import pytest

from paxos_rsm.paxos.read_leases import LeaderLease, LeasePromises
from paxos_rsm.testing.protocol_sim.scenario import ELECTION_TICKS
from tests.unit.testing.protocol_sim.helpers import broken, busy, follower, play, the_leader, wait_for_whole


@pytest.mark.parametrize(
    ("kind", "name", "wrong", "says"),
    [
        (LeaderLease, "is_valid_at", lambda lease, clock_us: True, "lasts longer than a quorum holds for it"),
        (LeasePromises, "forbid_promise_to", lambda holds, candidate: False, "does not hold any more"),
        (
            LeasePromises,
            "forbid_promise_to",
            lambda holds, candidate: not candidate,
            "but holds for the leader of",
        ),
    ],
)
def test_a_lease_without_holds_and_a_broken_hold_are_reported(kind, name, wrong, says, monkeypatch):
    """A hold is a follower's pledge to promise no other candidate. Each case plants a bug in one method."""
    simulation = busy(hold_ticks=ELECTION_TICKS)
    leader = the_leader(simulation)
    leader.feed(lambda: leader.replica.reads.add(lambda _: None))  # renews the lease
    play(simulation, 1)
    monkeypatch.setattr(kind, name, wrong)
    with broken("8", says):
        server = follower(simulation)
        server.feed(server.replica.node.start_election)
        play(simulation, ELECTION_TICKS)


def test_a_hand_over_ends_the_holds():
    """The successor is elected in half the time that the followers' holds would last."""
    simulation = busy(hold_ticks=ELECTION_TICKS)
    before = the_leader(simulation)
    before.feed(before.replica.node.hand_over)
    play(simulation, ELECTION_TICKS // 2)
    assert the_leader(simulation) is not before
    wait_for_whole(simulation)
