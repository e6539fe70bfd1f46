"""Leases on reads: when they save a round trip, and which reads they must not serve.

A member that confirms the leader's lease *holds*: for HOLD_US it promises nothing to another candidate.

``settle`` delivers all messages. ``take`` removes messages in flight. ``hand(sender, to, message)`` delivers one
message. ``coup`` forces an election. ``stand`` starts a regular election. ``read(host, read_id)`` starts a read.
``host.reads`` maps its id to the granted slot, or to None if it must be repeated.
"""

from dataclasses import replace

import pytest

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.configuration_changes import AddMember
from paxos_rsm.paxos.membership import Member
from paxos_rsm.paxos.messages import Accept, HandOver, Heartbeat, HeartbeatReply, Prepare, Promise
from paxos_rsm.paxos.types import Ballot
from paxos_rsm.testing.engine.failure import Broken
from tests.unit.paxos import harness
from tests.unit.paxos.harness import SETTINGS, Cluster

LEASE_US = 1_000
HOLD_US = 1_100
ANOTHER = AddMember(Member(0, 109, "n9", "http://n9:2380", learner=True))
LEASED = replace(SETTINGS, read_lease_us=LEASE_US, read_lease_drift_percent=10)


def led(count=3):
    """Host 1 leads, without a lease yet. The time changes only if a test changes it."""
    return harness.led(count, settings=LEASED)


def leased(count=3):
    """Host 1 leads, and all members have just confirmed its lease."""
    cluster = led(count)
    cluster.read(1, 1)
    cluster.settle()
    assert serves_at_once(cluster, 1, 2)
    return cluster


def serves_at_once(cluster, number, read_id):
    """Whether a host grants a read without any message from another."""
    cluster.read(number, read_id)
    return cluster.hosts[number].reads.get(read_id) is not None


# ---- what it is for ------------------------------------------------------------------------------------------------


def test_reads_under_a_lease_need_no_poll_even_from_a_follower():
    cluster = leased()
    cluster.submit(1, b"a")
    assert serves_at_once(cluster, 1, 7)
    assert not cluster.wire
    assert cluster.hosts[1].reads[7] == 2

    cluster.read(3, 8)
    cluster.deliver()
    assert not cluster.take(Heartbeat)

    cluster.settle()
    assert cluster.hosts[3].reads == {8: 2}


def test_a_lease_starts_when_the_poll_is_sent_not_when_it_is_confirmed():
    """The confirmation takes 600 us, and the lease still ends 1,000 us after the poll."""
    cluster = led()
    cluster.read(1, 1)
    cluster.time_us += 600
    cluster.settle()
    cluster.time_us += 399
    assert serves_at_once(cluster, 1, 2)

    cluster.lose(Heartbeat)
    cluster.time_us += 1
    assert not serves_at_once(cluster, 1, 3)


def test_a_lease_starts_at_the_first_transmission_of_a_repeated_poll():
    cluster = led()
    cluster.read(1, 1)
    cluster.take(Heartbeat)
    cluster.time_us += 900
    cluster.run(SETTINGS.retransmit_ticks + 1)
    assert cluster.hosts[1].reads == {1: 1}
    cluster.time_us += 100
    assert not serves_at_once(cluster, 1, 2)


def test_a_read_after_half_of_the_lease_renews_it_in_the_background():
    cluster = leased()
    cluster.time_us += LEASE_US // 2 - 1
    assert serves_at_once(cluster, 1, 7)
    assert not cluster.wire

    cluster.time_us += 1
    assert serves_at_once(cluster, 1, 8)
    assert [message.hold_us for _, _, message in cluster.wire if isinstance(message, Heartbeat)] == [HOLD_US]

    cluster.settle()
    cluster.time_us += LEASE_US - 1
    assert serves_at_once(cluster, 1, 9)


def test_without_the_option_nobody_is_asked_to_hold():
    cluster = harness.led()
    cluster.read(1, 1)
    assert {message.hold_us for _, _, message in cluster.take(Heartbeat)} == {0}


def test_a_lease_needs_a_quorum_that_holds_not_one_that_only_confirms():
    cluster = led()
    cluster.hosts[2].node._core.settings = cluster.hosts[3].node._core.settings = (
        SETTINGS  # the option is off at the others
    )
    cluster.read(1, 1)
    cluster.settle()
    assert cluster.hosts[1].reads == {1: 1}
    assert not serves_at_once(cluster, 1, 2)


def test_a_member_refuses_a_hold_that_is_longer_than_its_own_setting():
    cluster = led()
    ballot = cluster.node(1).proposer.ballot
    cluster.settle()
    for hold_us, held in ((HOLD_US, True), (HOLD_US + 1, False), (0, False)):
        beat = Heartbeat(ballot, True, True, 1, 9, frozenset([1, 2, 3]), ballot, hold_us)
        cluster.hand(1, 2, beat)
        [(_, _, reply)] = cluster.take(HeartbeatReply)
        assert reply.held is held


# ---- nobody else may lead meanwhile ----------------------------------------------------------------------------------


def test_a_holding_member_promises_no_other_candidate_until_its_hold_ends():
    cluster = led()
    cluster.read(1, 1)
    cluster.take(Heartbeat, to=3)  # host 3 confirms nothing
    cluster.settle()

    # Host 3 campaigns, and needs the promise of host 2, which holds.
    cluster.partition({1}, {2, 3})
    cluster.coup(3)
    for _ in range(3):
        cluster.run(SETTINGS.retransmit_ticks)
        assert cluster.leaders() == [1]
        assert serves_at_once(cluster, 1, 100 + cluster.time_us)
        cluster.time_us += 300

    # The hold lasts until exactly HOLD_US.
    cluster.time_us = HOLD_US - 1
    cluster.run(SETTINGS.retransmit_ticks)
    assert cluster.leaders() == [1]
    cluster.time_us = HOLD_US
    cluster.tick(2)
    cluster.run(SETTINGS.retransmit_ticks)
    assert 3 in cluster.leaders()
    assert not serves_at_once(cluster, 1, 2)


def test_a_holding_member_starts_no_election_until_its_hold_ends():
    cluster = leased()
    cluster.coup(2)
    assert not cluster.wire
    assert cluster.node(2).role == "follower"
    cluster.time_us += HOLD_US
    cluster.turn(2)
    cluster.coup(2)
    assert cluster.take(Prepare)


def test_a_hold_counts_before_its_answer_leaves():
    """The Prepare arrives in the same turn, after the poll."""
    cluster = led()
    cluster.read(1, 1)
    [beat] = cluster.take(Heartbeat, to=2)
    cluster.node(2).step(1, beat[2])
    cluster.node(2).step(3, Prepare(Ballot(50, 3), 1))
    cluster.turn(2)
    assert not cluster.take(Promise)
    assert cluster.node(2).acceptor.promised.node == 1


def test_there_is_no_lease_if_the_peers_promised_another_candidate_before_the_poll():
    cluster = led()
    cluster.hand(3, 2, Prepare(Ballot(50, 3), 1))
    cluster.hand(3, 3, Prepare(Ballot(50, 3), 1))
    cluster.wire.clear()
    cluster.read(1, 1)
    cluster.settle()
    assert not serves_at_once(cluster, 1, 2)


def test_the_leader_itself_may_prepare_again_and_begins_without_a_lease():
    cluster = leased()
    cluster.coup(1)
    cluster.settle()
    assert cluster.leaders() == [1]
    cluster.read(1, 7)
    assert cluster.hosts[1].reads.get(7) is None
    cluster.settle()
    assert cluster.hosts[1].reads[7] is not None


def test_a_leader_that_gives_up_has_no_lease_any_more():
    cluster = leased()
    cluster.node(1).resign()
    cluster.turn(1)
    assert not serves_at_once(cluster, 1, 7)


# ---- the clock ---------------------------------------------------------------------------------------------------


def replace_paused_leader(cluster, time_us):
    """Host 1 pauses. After ``time_us`` another host leads and has decided an entry that 1 does not know."""
    cluster.partition({1}, {2, 3})
    cluster.time_us += time_us
    cluster.tick(2, 3)
    cluster.settle()
    cluster.coup(2)
    cluster.settle()
    cluster.submit(2, b"new")


def test_a_leader_that_was_paused_sees_by_the_clock_that_its_lease_is_over():
    """The leader's ticks stopped during the pause, so by them no time has passed."""
    cluster = leased()
    replace_paused_leader(cluster, HOLD_US)
    assert cluster.leaders() == [1, 2]
    assert not serves_at_once(cluster, 1, 7)

    cluster.heal()
    cluster.settle()
    cluster.run(2)
    assert cluster.hosts[1].reads[7] is None
    assert cluster.leaders() == [2]


def test_a_pause_between_the_reading_of_the_clock_and_the_answer_does_no_harm():
    """The read had arrived before the clock was read, so it needs only what was decided by then."""
    cluster = leased()
    cluster.submit(1, b"a")
    cluster.oracle.read_asked(7)
    cluster.node(1).read(7)
    ready = cluster.node(1).ready(cluster.clock_us(1))
    replace_paused_leader(cluster, 100 * HOLD_US)
    [grant] = ready.reads
    assert grant.index is not None
    cluster.oracle.read_granted(1, 7, grant.index)


def test_a_lease_is_safe_at_the_maximum_clock_drift():
    """The clocks differ by the allowed drift. When the holds end, the lease has already expired."""
    cluster = leased()
    for number in (2, 3):
        cluster.hosts[number].clock_rate = 1.1
    replace_paused_leader(cluster, LEASE_US)
    assert cluster.leaders() == [1, 2]
    assert not serves_at_once(cluster, 1, 7)


def test_a_clock_drift_beyond_the_bound_allows_a_stale_read():
    cluster = leased()
    for number in (2, 3):
        cluster.hosts[number].clock_rate = 1.2
    replace_paused_leader(cluster, LEASE_US - 1)
    with pytest.raises(Broken, match="rule 8"):
        cluster.read(1, 7)


def test_ready_refuses_a_missing_or_decreasing_clock_reading():
    cluster = led()
    with pytest.raises(InvariantViolation, match="passed no reading"):
        cluster.node(1).ready()
    cluster.node(1).ready(5)
    with pytest.raises(InvariantViolation, match="went back"):
        cluster.node(1).ready(4)


# ---- restart -----------------------------------------------------------------------------------------------------


def test_a_restarted_acceptor_waits_out_a_hold_that_it_may_have_granted():
    cluster = led()
    cluster.read(1, 1)
    cluster.take(Heartbeat, to=3)
    cluster.settle()

    # Host 2 restarts during its hold. No candidate can win yet.
    cluster.partition({1}, {2, 3})
    cluster.time_us += 100
    cluster.crash(2)
    cluster.restart(2)
    for candidate in (2, 3):
        cluster.coup(candidate)
    cluster.run(SETTINGS.retransmit_ticks)
    assert cluster.leaders() == [1]
    assert serves_at_once(cluster, 1, 7)

    # It waits for a whole hold, counted from the restart.
    cluster.time_us += HOLD_US - 1
    cluster.run(SETTINGS.retransmit_ticks)
    assert cluster.leaders() == [1]
    cluster.time_us += 1
    cluster.tick(2)
    cluster.run(SETTINGS.retransmit_ticks)
    assert 3 in cluster.leaders()


def test_a_restarted_acceptor_promises_nothing_before_it_has_read_its_clock():
    cluster = leased()
    cluster.crash(2)
    cluster.hosts[2].restart()
    cluster.node(2).step(3, Prepare(Ballot(50, 3), 1))
    cluster.turn(2)
    assert not cluster.take(Promise)


# ---- hand-over ---------------------------------------------------------------------------------------------------


def test_a_hand_over_ends_the_lease_so_the_successor_need_not_wait():
    cluster = leased()
    assert cluster.hand_over(1, 2) == 2
    assert not serves_at_once(cluster, 1, 7)
    cluster.settle()
    assert cluster.leaders() == [2]
    cluster.read(2, 8)
    cluster.settle()
    assert serves_at_once(cluster, 2, 9)


def test_after_a_failed_hand_over_there_is_no_lease_in_that_ballot():
    """The successor may still start an election and release the members from their holds."""
    cluster = leased()
    cluster.hand_over(1, 2)
    [handed] = cluster.take(HandOver)
    cluster.run(SETTINGS.election_ticks + 2)
    assert cluster.leaders() == [1]

    cluster.read(1, 7)
    assert {message.hold_us for _, _, message in cluster.take(Heartbeat) if message.poll} <= {0}
    cluster.run(SETTINGS.retransmit_ticks)
    assert cluster.hosts[1].reads[7] is not None
    assert not serves_at_once(cluster, 1, 8)

    cluster.hand(*handed)
    cluster.settle()
    assert cluster.leaders() == [2]


def test_a_poll_from_before_a_hand_over_gives_no_lease():
    cluster = led()
    cluster.read(1, 1)
    cluster.hand_over(1, 2)
    cluster.take(HandOver)
    cluster.settle()
    assert cluster.hosts[1].reads[1] is not None
    assert not serves_at_once(cluster, 1, 7)


def test_a_prepare_ends_a_hold_only_if_it_names_the_held_ballot_as_given_up():
    cluster = leased()
    ballot = cluster.node(1).proposer.ballot
    for given_up in (Ballot(ballot.round - 1, 1), Ballot(ballot.round, 3)):
        cluster.hand(3, 2, Prepare(Ballot(50, 3), 1, given_up))
        assert not cluster.take(Promise)
    cluster.hand(3, 2, Prepare(Ballot(50, 3), 1, ballot))
    assert cluster.take(Promise)


# ---- members -----------------------------------------------------------------------------------------------------


def test_a_membership_change_ends_the_lease_until_the_next_poll():
    cluster = leased()
    cluster.change(1, 5, ANOTHER)
    assert serves_at_once(cluster, 1, 7)  # proposed is not decided
    cluster.settle()
    assert not serves_at_once(cluster, 1, 8)
    cluster.settle()
    assert serves_at_once(cluster, 1, 9)


def test_a_poll_from_before_a_membership_change_gives_no_lease():
    cluster = led()
    cluster.read(1, 1)
    beats = cluster.take(Heartbeat)
    cluster.change(1, 5, ANOTHER)
    cluster.lose(HeartbeatReply)
    for beat in beats:
        cluster.hand(*beat)
    cluster.settle_but(Heartbeat)
    assert not serves_at_once(cluster, 1, 7)


def test_there_is_no_lease_before_the_genesis_entry():
    cluster = Cluster(3, settings=LEASED)
    cluster.stand(1)
    cluster.settle_but(Accept)
    assert cluster.leaders() == [1]
    assert not serves_at_once(cluster, 1, 7)


def test_a_new_leader_serves_nothing_before_it_has_decided_what_it_took_over():
    cluster = leased()
    cluster.time_us += HOLD_US
    cluster.tick()
    cluster.settle()
    cluster.coup(2)
    cluster.settle_but(Accept)
    assert cluster.leaders() == [2]

    cluster.read(2, 7)
    cluster.settle_but(Accept)
    assert 7 not in cluster.hosts[2].reads
