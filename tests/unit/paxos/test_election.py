"""Leader election as member 1 sees it. T is the election timeout in ticks. ``reach()`` has the members that it hears,
and ``links()`` those that also hear it. ``start_at`` is the earliest tick for its next election.

``led()`` is a cluster of three that host 1 leads, with slot 1 decided. ``settle`` delivers all messages. ``take``
removes messages in flight. ``calm`` ticks without elections. ``coup`` forces an election. ``stand`` starts a
regular election.
"""

import pytest

from paxos_rsm.paxos.core import NodeCore
from paxos_rsm.paxos.election import LeaderElection
from paxos_rsm.paxos.messages import Accept, Heartbeat, Promise
from paxos_rsm.paxos.node import HELD_UP_TIMEOUTS_MAX
from paxos_rsm.paxos.types import NO_BALLOT, Ballot
from tests.unit.paxos.harness import SETTINGS, Cluster, led, members

T = SETTINGS.election_ticks


class Always:
    """A random generator that always returns the largest or the smallest number."""

    def __init__(self, largest=True):
        self.largest = largest

    def randint(self, a, b, /):
        return b if self.largest else a


def election(count=3, phase2=0):
    """Returns the election of member 1."""
    core = NodeCore(1, SETTINGS, Always())
    core.configurations.decided(1, members(count, phase2))
    core.log.decided_through = 1
    return LeaderElection(core)


def beat(ballot=NO_BALLOT, leading=False, alive=False, reach=(1, 2, 3), through=1):
    """Returns a peer's heartbeat. ``alive``: the peer has a live leader. ``reach``: the members that it hears."""
    return Heartbeat(ballot, leading, alive, through, 0, frozenset(reach), NO_BALLOT)


# ---- who is there ------------------------------------------------------------------------------------------------


def test_a_peer_that_is_silent_for_an_election_timeout_is_unreachable():
    mine = election()
    mine.heartbeat(2, beat())
    mine._core.now += T
    assert mine.reach() == {1, 2}
    mine._core.now += 1
    assert mine.reach() == {1}


def test_a_keepalive_is_not_a_pre_vote():
    mine = election()
    mine._core.now = mine.start_at
    mine.alive(2)
    mine.alive(3)
    assert not mine.should_start(members(3))
    mine.heartbeat(2, beat(alive=False))
    assert mine.should_start(members(3))


def test_a_link_needs_a_member_that_is_heard_and_hears_back():
    mine = election()
    mine.heartbeat(2, beat(reach=[2, 3]))
    mine.heartbeat(3, beat(reach=[1, 3]))
    mine.heartbeat(9, beat(reach=[1, 9]))
    assert mine.reach() == {1, 2, 3}
    assert mine.links() == {1, 3}


def test_a_busy_leader_stays_the_leader_though_its_streams_break():
    mine = election()
    mine.heartbeat(2, beat(Ballot(5, 2), leading=True, alive=True))
    for _ in range(3):
        mine._core.now += T
        mine.alive(2)
    mine.lost(2)
    assert mine.leader() == (2, Ballot(5, 2))
    mine._core.now += T + 1
    assert mine.leader() is None


def test_a_busy_peer_counts_though_its_streams_broke_before_it_was_busy():
    mine = election()
    mine.heartbeat(2, beat())
    mine.lost(2)
    mine.alive(9)  # not a member
    assert mine.links() == mine.reach() == {1}
    mine.alive(2)
    assert mine.links() == {1, 2}


def test_nothing_that_a_peer_said_before_its_streams_broke_counts_afterwards():
    """The peer may have restarted.

    Its next message shows that it is reachable, but must not restore its earlier votes.
    """
    mine = election()
    mine.heartbeat(2, beat(Ballot(5, 2), leading=True, alive=True))
    mine.lost(2)
    mine.heard(2)
    assert mine.links() == {1}
    assert mine.leader() is None
    assert mine.peers[2].decided_through == 0


# ---- who leads ---------------------------------------------------------------------------------------------------


def test_the_leader_is_the_highest_ballot_among_those_that_lead_and_hear_a_quorum():
    mine = election(5)
    mine.heartbeat(2, beat(Ballot(5, 2), leading=True, reach=[1, 2, 3]))
    mine.heartbeat(3, beat(Ballot(6, 3), leading=True, reach=[1, 3, 4]))
    mine.heartbeat(4, beat(Ballot(7, 4), leading=True, reach=[1, 4]))  # without a quorum of links
    mine.heartbeat(5, beat(Ballot(9, 3), leading=False))  # reported by a member that does not lead
    assert mine.leader() == (3, Ballot(6, 3))


def test_an_accept_makes_its_sender_the_leader_whatever_it_said_before():
    mine = election()
    mine.heartbeat(2, beat())
    mine.heard_leader(2, Ballot(5, 2))
    assert mine.leader() == (2, Ballot(5, 2))


def test_frames_go_to_the_leader_or_to_a_member_that_follows_one():
    mine = election(5)
    assert mine.next_hop() is None
    mine.heartbeat(4, beat(Ballot(5, 3), alive=True))
    mine.heartbeat(5, beat(Ballot(4, 2), alive=True))
    assert mine.next_hop() == 4
    mine.heartbeat(3, beat(Ballot(5, 3), leading=True, alive=True))
    assert mine.next_hop() == 3


def test_frames_do_not_go_to_a_member_that_follows_me_or_nobody():
    """A server that has just stepped down would get its own frames back. A supporter of a candidate knows no leader."""
    mine = election()
    mine.heartbeat(2, beat(Ballot(5, 1), alive=True))
    mine.heartbeat(3, beat(NO_BALLOT, alive=True))
    assert mine.next_hop() is None


def test_a_leader_is_outranked_while_a_peer_follows_a_higher_ballot():
    mine = election()
    mine.heartbeat(2, beat(Ballot(5, 3), alive=True))
    assert mine.outranked(Ballot(4, 1))
    assert not mine.outranked(Ballot(5, 3))
    mine._core.now += T + 1
    assert not mine.outranked(Ballot(4, 1))


# ---- when to stand -----------------------------------------------------------------------------------------------


def test_without_a_quorum_of_links_it_starts_no_election():
    mine, configuration = election(5), members(5)
    mine._core.now = T
    mine.heartbeat(2, beat(reach=[1, 2]))
    mine.heartbeat(3, beat(reach=[3]))
    assert not mine.should_start(configuration)
    mine.heartbeat(3, beat(reach=[1, 3]))
    assert mine.should_start(configuration)


def test_a_sole_voter_waits_only_after_its_first_election():
    mine, configuration = election(1), members(1)
    assert mine.should_start(configuration)
    mine.next_ballot(NO_BALLOT)
    mine.give_way()
    assert not mine.should_start(configuration)


def test_no_election_starts_while_most_peers_have_a_leader():
    """The pre-vote: a quorum of its links must have no leader."""
    mine, configuration = election(5), members(5)
    mine._core.now = T
    for peer in (2, 3, 4, 5):
        mine.heartbeat(peer, beat(alive=peer > 2))
    assert not mine.should_start(configuration)
    mine.heartbeat(3, beat())
    assert mine.should_start(configuration)


def test_a_node_that_is_no_member_starts_no_election():
    mine = election()
    mine._core.now = T
    for peer in (2, 3):
        mine.heartbeat(peer, beat())
    others = [m for m in members(4).members if m.incarnation != 1]
    configuration = members(3)
    assert mine.should_start(configuration)
    assert not mine.should_start(type(configuration)(7, tuple(others), configuration.quorum))


def test_waits_grow_with_failed_attempts_up_to_a_bound_and_are_forgotten_under_a_leader():
    """The random generator returns its maximum, so each wait is the upper bound of the back-off."""
    mine = election()
    waits = []
    for _ in range(6):
        mine.give_way()
        waits.append(mine.start_at)
        mine.next_ballot(NO_BALLOT)
    assert waits == [T + 1, 2 * T + 1, 4 * T + 1, 4 * T + 1, 4 * T + 1, 4 * T + 1]
    mine.note_leader()
    mine._core.now += T
    mine.note_leader()
    assert mine.attempts == 0


def test_a_leader_that_steps_down_keeps_its_back_off_when_it_notices_that_no_one_leads():
    """The leader has stalled. It must wait longer than the first tick in which it misses itself."""
    mine = election()
    mine.note_leader()
    mine.attempts = 1
    mine.give_way()
    mine.note_no_leader()
    assert mine.start_at == 2 * T + 1


def test_a_lost_leader_starts_one_random_wait():
    mine = election()
    mine.note_leader()
    mine._core.now = 100
    mine.note_no_leader()
    assert mine.start_at == 100 + T
    mine._core.now = 105
    mine.note_no_leader()
    assert mine.start_at == 100 + T


def test_a_promise_gives_the_candidate_time():
    mine = election()
    mine._core.now = 100
    mine.support(2)
    assert mine.supports
    assert mine.start_at == 100 + 2 * T
    mine._core.now += T
    assert not mine.supports


def test_a_supporter_of_a_candidate_starts_no_election_even_if_it_loses_its_leader():
    mine, configuration = election(), members(3)
    mine._core.random = Always(largest=False)
    mine.note_leader()
    mine._core.now = 100
    mine.support(2)
    mine.note_no_leader()
    mine._core.now = 102
    for peer in (2, 3):
        mine.heartbeat(peer, beat())
    assert mine.start_at < mine._core.now
    assert not mine.should_start(configuration)

    mine._core.now = 100 + T
    assert mine.should_start(configuration)


def test_a_ballot_is_above_every_one_heard_of():
    mine = election()
    mine.heartbeat(2, beat(Ballot(7, 2)))
    mine.note_round(Ballot(9, 3))
    assert mine.next_ballot(Ballot(4, 2)) == Ballot(10, 1)
    assert mine.next_ballot(Ballot(12, 2)) == Ballot(13, 1)


# ---- in a cluster ------------------------------------------------------------------------------------------------


def test_what_was_in_flight_when_a_leader_prepares_again_is_recovered_from_its_own_votes():
    cluster = led()

    # The proposals reach no peer, and the leader's own votes are not durable yet.
    cluster.hold_writes = {1}
    cluster.propose(1, b"a")
    cluster.propose(1, b"b")
    cluster.take(Accept)
    cluster.coup(1)
    assert cluster.leaders() == []
    cluster.hold_writes = set()
    cluster.sync(1)
    cluster.settle()
    assert cluster.leaders() == [1]
    assert cluster.hosts[1].frames() == [b"a", b"b"]


@pytest.mark.parametrize("busy", [(2, 3), (2,)])
def test_a_leader_waits_for_peers_that_are_busy(busy):
    """A third server may be dead."""
    cluster = led()
    cluster.run(T)
    for number in {2, 3} - {*busy}:
        cluster.crash(number)
    cluster.propose(1, b"a")
    for _ in range(5 * T):
        for peer in busy:
            cluster.node(1).peer_alive(peer)
        cluster.tick(1)
    cluster.run(2)
    assert cluster.leaders() == [1]
    assert cluster.hosts[2].frames() == [b"a"]


def test_a_candidate_that_gets_no_further_gives_up():
    """The candidate's links work, but no Promise arrives. It must not delay the members that support it."""
    cluster = Cluster(3)
    cluster.make_lead(2)
    cluster.node(2).proposer.give_up()
    cluster.stand(1)
    cluster.lose(Promise)
    for _ in range(2 * T):
        assert cluster.node(1).role == "candidate"
        cluster.calm(1, Promise)
    cluster.calm(1, Promise)
    assert cluster.node(1).role == "follower"


@pytest.mark.slow
def test_a_leader_whose_proposals_get_lost_gives_up_although_the_disks_are_slow():
    """Slow disks explain a long wait, but not an endless one."""
    cluster = led()
    cluster.run(T)
    cluster.propose(1, b"a")
    for number in (1, 2, 3):
        cluster.node(number).election.disk_is_slow = True
    cluster.calm(HELD_UP_TIMEOUTS_MAX * T, Accept)
    assert cluster.leaders() == [1]
    cluster.calm(2 * T, Accept)
    assert cluster.leaders() == []
