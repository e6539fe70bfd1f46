"""Whole nodes: their state after a restart, their leaders, and a part of the fuzz.

``led()`` is a cluster of three that node 1 leads. Its messages wait on ``cluster.wire`` until the test delivers them
(``settle``, ``run``) or takes them off (``take``). ``turn`` carries out the Ready of one node.
"""

import random
from collections import Counter
from dataclasses import replace

import pytest

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.messages import Accept, Decide, Forward, Heartbeat, HeartbeatReply, Prepare
from paxos_rsm.paxos.node import FORWARD_FRAMES_MAX, Node
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, ConfigChange, Noop
from paxos_rsm.slot_log.codec.messages import decode_message, encode_message
from tests.support.forms import short_or_long
from tests.unit.paxos.fuzz import play
from tests.unit.paxos.harness import SETTINGS, Cluster, batch, led, members

# ---- restarts ------------------------------------------------------------------------------------------------


def test_a_restarted_node_has_the_state_on_disk_and_releases_the_decided_entries():
    genesis = ConfigChange(members(3))
    # Slot 1 is below the watermark, slot 2 was learned as decided, and slot 4 has only a vote.
    votes = {1: (Ballot(1, 1), genesis), 2: (None, batch(b"a")), 4: (Ballot(2, 1), batch(b"b"))}

    node = Node(2, SETTINGS, random.Random(0), promised=Ballot(3, 1), votes=votes, decided_through=1)

    assert (node.acceptor.promised, node.decided_through) == (Ballot(3, 1), 2)
    assert node.configuration == genesis.configuration
    assert node.role == "follower"
    assert [slot for slot, _ in node.ready().decided] == [1, 2]
    node.check()


def test_a_log_with_a_hole_below_its_watermark_is_refused():
    with pytest.raises(InvariantViolation, match="does not hold slot 2"):
        Node(1, SETTINGS, random.Random(0), votes={1: (None, Noop())}, decided_through=2)


# ---- messages and frames -------------------------------------------------------------------------------------

BALLOT_OF_NODE_2 = Ballot(round=9, node=2)


@pytest.mark.parametrize(
    "message",
    [
        Prepare(BALLOT_OF_NODE_2, 1),
        Accept(BALLOT_OF_NODE_2, 5, batch(b"x"), 4),
        Decide(BALLOT_OF_NODE_2, 4),
        Heartbeat(BALLOT_OF_NODE_2, True, True, 4, 1, frozenset({1, 2, 3}), NO_BALLOT),
    ],
    ids=lambda message: type(message).__name__,
)
def test_a_message_in_a_ballot_that_is_not_the_senders_is_ignored(message):
    cluster = led()
    cluster.settle()
    node = cluster.node(2)
    before = node.acceptor.promised, node.decided_through, node.leader

    node.step(sender=3, message=message)

    assert (node.acceptor.promised, node.decided_through, node.leader) == before


def test_a_follower_forwards_frames_only_once_it_knows_a_leader():
    cluster = Cluster(3)
    assert cluster.node(2).propose([b"a"]) == 0

    cluster.make_lead(1)
    cluster.run(ticks=2)
    assert cluster.node(2).propose([b"a"]) == 1
    cluster.turn(2)

    assert [(to, forward.frames) for _, to, forward in cluster.take(Forward)] == [(1, (b"a",))]


def test_a_follower_forwards_frames_in_groups_that_fit_into_an_entry():
    """After a long time without a leader, all frames together would be larger than the largest message."""
    cluster = led(settings=replace(SETTINGS, entry_bytes_max=100))
    cluster.run(ticks=2)
    small_frames = [b"%02d" % n + bytes(20) for n in range(10)]  # three fit into an entry
    frames = [*small_frames, b"larger than an entry" + bytes(150), b"last"]

    assert cluster.node(2).propose(frames)
    cluster.turn(2)

    groups = [forward.frames for _, _, forward in cluster.take(Forward)]
    assert [frame for group in groups for frame in group] == frames
    assert [len(group) for group in groups] == [3, 3, 3, 1, 1, 1]


def test_a_forward_has_no_more_frames_than_a_receiver_accepts():
    cluster = led(settings=replace(SETTINGS, entry_bytes_max=1 << 30))
    cluster.run(ticks=2)

    assert cluster.node(2).propose([b""] * (2 * FORWARD_FRAMES_MAX + 1))
    cluster.turn(2)

    forwards = [forward for _, _, forward in cluster.take(Forward)]
    assert [len(forward.frames) for forward in forwards] == [FORWARD_FRAMES_MAX, FORWARD_FRAMES_MAX, 1]
    assert decode_message(encode_message(forwards[0])) == forwards[0]


# ---- an idle cluster -----------------------------------------------------------------------------------------

SLOW = replace(SETTINGS, heartbeat_ticks=2, election_ticks=24)
"""With a leader, heartbeats are four ticks apart."""
LEADER, FOLLOWER, OTHER_FOLLOWER = 1, 2, 3


@pytest.fixture
def idle_cluster():
    """A cluster that LEADER has led for two election timeouts without any request."""
    cluster = led(settings=SLOW)
    cluster.run(ticks=2 * SLOW.election_ticks)
    return cluster


def test_followers_send_heartbeats_only_in_answer_to_the_leaders(idle_cluster):
    """All members wake up together, and a follower needs no timer while it hears its leader."""
    sent_on_tick, answers = Counter(), 0

    for _ in range(6 * SLOW.led_heartbeat_ticks):
        idle_cluster.tick()
        sent_on_tick.update(sender for sender, _, message in idle_cluster.wire if type(message) is Heartbeat)
        while idle_cluster.wire:
            sender, _, message = idle_cluster.wire[0]
            answers += sender != LEADER and type(message) is Heartbeat
            idle_cluster.deliver()

    assert SLOW.led_heartbeat_ticks == 2 * SLOW.heartbeat_ticks
    assert sent_on_tick == {LEADER: 6 * 2}  # six times, to two followers
    assert answers == 6 * 2 * 2  # each follower answers to both other members


def test_a_heartbeat_needs_a_turn_only_if_it_has_news(idle_cluster):
    leader = idle_cluster.node(LEADER)
    last_heartbeat = leader.election.peers[FOLLOWER].said

    leader.step(FOLLOWER, last_heartbeat)
    assert not leader.needs_turn

    changed_heartbeat = replace(last_heartbeat, promised=Ballot(9, FOLLOWER))
    leader.step(FOLLOWER, changed_heartbeat)
    assert leader.needs_turn
    leader.ready()
    assert not leader.needs_turn

    # After a long silence, even the same heartbeat is news: the follower is back.
    leader.tick(SLOW.election_ticks + 1)
    leader.ready()
    leader.step(FOLLOWER, changed_heartbeat)
    assert leader.needs_turn


def test_a_follower_needs_a_turn_to_send_a_heartbeat_but_not_to_confirm_a_poll(idle_cluster):
    """The turn sets the follower's timer for its next heartbeat."""
    follower = idle_cluster.node(FOLLOWER)
    heartbeat = follower.election.peers[LEADER].said

    # Within one interval, the follower answers the leader's heartbeat with its own.
    for _ in range(SLOW.led_heartbeat_ticks):
        follower.tick()
        follower.ready()
        follower.step(LEADER, heartbeat)
        if follower.needs_turn:
            break
    assert follower.needs_turn
    follower.ready()

    follower.step(LEADER, replace(heartbeat, poll=1))
    assert not follower.needs_turn
    assert [type(envelope.message) for envelope in follower.answers().messages] == [HeartbeatReply]


def test_a_follower_reports_a_lost_leader_at_the_next_tick(idle_cluster):
    # Ticks until the follower has just sent a heartbeat, so that no regular one is due.
    follower = idle_cluster.node(FOLLOWER)
    for _ in range(SLOW.led_heartbeat_ticks + 1):
        idle_cluster.tick(FOLLOWER)
        if idle_cluster.take(Heartbeat, sender=FOLLOWER):
            break
    assert follower.idle_ticks > 1

    follower.peer_down(LEADER)
    assert follower.idle_ticks == 1
    idle_cluster.tick(FOLLOWER)

    heartbeats = [heartbeat for _, _, heartbeat in idle_cluster.take(Heartbeat, sender=FOLLOWER)]
    assert heartbeats
    assert not any(heartbeat.leader_alive or LEADER in heartbeat.reach for heartbeat in heartbeats)


def test_idle_ticks_counts_down_to_the_next_heartbeat(idle_cluster):
    for _ in range(24):
        for number in (LEADER, FOLLOWER, OTHER_FOLLOWER):
            idle_ticks = idle_cluster.node(number).idle_ticks
            interval = SLOW.led_heartbeat_ticks + (number != LEADER)  # a follower waits one tick longer
            assert 1 <= idle_ticks <= interval

            idle_cluster.tick(number)

            has_sent_heartbeat = bool(idle_cluster.take(Heartbeat, sender=number))
            assert has_sent_heartbeat == (idle_ticks == 1)
            # The heartbeat is not delivered, so this keeps the others from missing the node.
            for other in idle_cluster.hosts.keys() - {number}:
                idle_cluster.node(other).election.heard(number)


def test_a_leader_skips_no_tick_while_a_proposal_or_a_read_is_in_flight(idle_cluster):
    leader = idle_cluster.node(LEADER)

    idle_cluster.propose(LEADER, b"a")
    assert leader.idle_ticks == 1

    idle_cluster.settle()
    idle_cluster.read(LEADER, read_id=7)
    assert leader.idle_ticks == 1


def test_skipping_idle_ticks_does_not_delay_noticing_a_silent_leader(idle_cluster):
    follower = idle_cluster.node(FOLLOWER)

    silent_ticks = 0
    while follower.election.leader() is not None:
        for _ in range(follower.idle_ticks):
            assert follower.election.leader() is not None  # only the last of these ticks may lose it
            follower.tick()
            silent_ticks += 1
        follower.election.heard(OTHER_FOLLOWER)

    assert silent_ticks <= SLOW.election_ticks + 1


# ---- what a node reports -------------------------------------------------------------------------------------


def test_the_leader_age_grows_at_a_leader_and_a_follower_that_are_cut_off():
    cluster = Cluster(3)
    assert cluster.node(2).leader_age_ticks is None
    cluster.make_lead(1)
    cluster.run(ticks=2)

    cluster.partition({1}, {2}, {3})
    for _ in range(3):
        cluster.tick(1, 2)

    assert cluster.node(1).leader_age_ticks >= 3
    assert cluster.node(2).leader_age_ticks >= 3


def test_a_relay_does_not_vouch_for_a_leader_that_has_long_been_busy():
    # Node 3 reaches leader 1 only through node 2.
    cluster = led()
    cluster.only((1, 2), (2, 3))
    cluster.run(ticks=SETTINGS.election_ticks + 1)
    assert cluster.node(3).leader_age_ticks is not None

    # The leader is busy: node 2 gets its keepalives, but no messages.
    cluster.cut.add((1, 2))
    for _ in range(2 * SETTINGS.election_ticks):
        cluster.node(2).peer_alive(1)
        cluster.tick(2, 3)
        cluster.settle()

    assert cluster.node(2).leader_age_ticks == 2 * SETTINGS.election_ticks
    assert cluster.node(3).leader_age_ticks is None


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(short_or_long(4, 60)))
def test_a_random_schedule_breaks_no_rule(seed):
    """``python -m tests.unit.paxos.fuzz FIRST LAST`` plays more seeds."""
    play(seed)


def test_a_node_reports_its_role_and_its_leader_before_and_after_an_election():
    cluster = Cluster(3)
    node = cluster.node(2)
    assert (node.me, node.role, node.configuration, node.decided_through) == (2, "forming", None, 0)
    assert node.may_lead
    assert (node.leader, node.route, node.leader_age_ticks) == (None, None, None)

    cluster.make_lead(1)
    assert [h.node.role for h in cluster.hosts.values()] == ["leader", "follower", "follower"]
    ballot = cluster.node(1).proposer.ballot
    assert node.leader == (1, ballot)
    assert node.route == (1, ballot, 1)
    assert node.configuration == cluster.configuration
    assert node.compacted_through == 0
    assert not node.removed
    assert node.leader_age_ticks in range(SETTINGS.election_ticks)

    cluster.node(1).start_election()
    assert cluster.node(1).role == "candidate"
