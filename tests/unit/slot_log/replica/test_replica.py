"""From a frame to its results: every command is executed once, whatever is lost on the way.

``servers[n]`` is a replica, and ``servers.run(ticks)`` ticks and delivers all messages. ``servers.open(n)``
attaches a client, whose ``submit`` takes a sequence number and commands. ``slow_disks`` lists the servers that sync
only on request. ``lossy`` lists the message types that are lost.
"""

from dataclasses import replace

import pytest

from paxos_rsm.errors import InvariantViolation, Unavailable
from paxos_rsm.machines.base import CLOCK, VERSION, NewForm, Timeout
from paxos_rsm.paxos import messages as m
from paxos_rsm.paxos.configuration_changes import RemoveMember
from paxos_rsm.paxos.node import HELD_UP_TIMEOUTS_MAX
from paxos_rsm.paxos.ready import WriteAccepted
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Batch, split_frames
from paxos_rsm.slot_log.codec.frames import commands_frame, decode_frame
from paxos_rsm.slot_log.replica.replica import Effects
from tests.unit.slot_log.replica.harness import SETTINGS, Client, Notices, Servers


@pytest.fixture
def servers():
    """Three servers with an elected leader."""
    servers = Servers()
    servers.elect()
    return servers


@pytest.mark.parametrize("at_leader", [True, False])
def test_commands_are_executed_once_and_answered_by_the_server_of_their_client(servers, at_leader):
    """Frames of a follower are lost on their way to the leader, and sent again."""
    client = servers.open(servers.leader if at_leader else servers.others[0])
    servers.lossy = {m.Forward}
    client.submit(1, b"a", b"b")
    client.submit(3, b"c")
    servers.lossy = set()
    servers.run(15)
    assert client.sink.answers == {1: b"1", 2: b"2", 3: b"3"}
    assert [servers.journal(number) for number in servers.servers] == [[b"a", b"b", b"c"]] * 3


def test_frames_of_one_turn_share_one_entry(servers):
    number = servers.leader
    client = servers.open(number)
    slots = servers[number].node.decided_through
    for i in range(10):
        client.handle.submit(commands_frame(client.sink.session, i + 1, 0, [b"%d" % i]), i + 1, 1)
    servers.turn(number)
    servers.deliver_all()
    assert len(client.sink.answers) == 10
    assert servers[number].node.decided_through == slots + 1


def test_a_vote_counts_only_after_its_write_is_durable(servers):
    number = servers.leader
    others = servers.others
    client = servers.open(number)
    servers.slow_disks = set(servers.servers)
    client.submit(1, b"a")
    assert client.sink.answers == {}
    written = [w for n in others for e in servers.servers[n].unsynced for w in e.writes]
    assert any(isinstance(w, WriteAccepted) for w in written)

    # One durable vote is not a quorum.
    servers.sync(others[0])
    servers.turn(others[0])
    servers.deliver_all()
    assert client.sink.answers == {}, "the leader has answered with one durable vote of three"

    # The second one is.
    servers.sync(number)
    servers.turn(number)
    servers.deliver_all()
    assert client.sink.answers == {1: b"1"}


def test_a_vote_asks_for_a_turn_only_if_it_decides(servers):
    number = servers.leader
    client = servers.open(number)
    client.submit(1, b"a", deliver=False)
    replica = servers[number]
    slot, ballot = replica.node.decided_through + 1, replica.node.proposer.ballot
    voters = servers.others
    assert replica.receive(voters[0], [m.Accepted(ballot, (slot,))]), (
        "with the leader's own vote it is a quorum"
    )
    assert replica.node.decided_through == slot

    replica.turn()
    assert not replica.receive(voters[1], [m.Accepted(ballot, (slot,))])


def test_a_durable_vote_leaves_without_a_turn(servers):
    number, other = servers.leader, servers.others[0]
    replica = servers[other]
    ballot, slot = servers[number].node.proposer.ballot, replica.node.decided_through + 1
    assert replica.receive(number, [m.Accept(ballot, slot, Batch(b""), slot - 1)])
    effects = replica.turn()
    assert not replica.take_released()
    assert not replica.durable(effects.batch)
    assert [(e.to, e.message) for e in replica.take_released()] == [(number, m.Accepted(ballot, (slot,)))]


def test_a_read_needs_one_turn_of_the_leader_and_none_of_its_followers(servers):
    servers.run(SETTINGS.led_heartbeat_ticks)
    servers.deliver_all()
    number, other = servers.leader, servers.others[0]
    replica, served = servers[number], []
    replica.reads.add(served.append)
    [poll, *_] = [e.message for e in replica.turn().messages if e.to == other]
    assert not servers[other].receive(number, [poll])

    [answer] = servers[other].take_released()
    assert not replica.receive(other, [answer.message])
    replica.apply(Effects())
    assert served == [replica.machine.applied_slot]


def test_a_read_with_a_long_round_trip_time_is_not_resent_too_early():
    servers = Servers(3, resend_ticks=2)
    leader = servers.elect()
    replica = servers[servers.others[0]]
    replica.node.rtts.update({leader: 5})
    replica.reads.add(lambda _: None)
    asked = []
    for _ in range(10):
        asked += [e for e in replica.turn().messages if type(e.message) is m.ReadRequest]
        replica.tick()
    assert len(asked) == 1


def test_reads_that_arrived_meanwhile_need_another_turn(servers):
    servers.run(SETTINGS.led_heartbeat_ticks)
    servers.deliver_all()
    number, other = servers.leader, servers.others[0]
    replica, served = servers[number], []
    replica.reads.add(served.append)
    replica.turn()
    replica.receive(other, [m.ReadRequest(7)])
    assert replica.receive(other, [m.HeartbeatReply(replica.node.proposer.ballot, replica.node.reads.poll)])

    [poll] = {e.message.poll for e in replica.turn().messages}
    assert poll == replica.node.reads.poll
    replica.apply(Effects())
    assert len(served) == 1


@pytest.mark.slow
def test_the_durable_promise_changes_only_after_the_sync(servers):
    number = servers.others[0]
    replica = servers[number]
    before = replica.barrier.durable_promise
    assert before == replica.node.acceptor.promised

    servers.slow_disks = {number}
    higher = Ballot(before.round + 1, servers.leader)
    replica.receive(higher.node, [m.Prepare(higher, 1)])
    servers.turn(number)
    assert (replica.node.acceptor.promised, replica.barrier.durable_promise) == (higher, before)

    servers.sync(number)
    assert replica.barrier.durable_promise == higher


def test_a_session_opened_again_elsewhere_is_known_there_even_when_apply_lags(servers):
    number = servers.others[0]
    client = servers.open(servers.leader)
    servers.lossy = {m.Accept, m.Decide}
    again = Client(servers, number, client.sink.session)
    servers.turn(number)
    servers.deliver_all()
    servers.lossy = set()
    servers.run(4)
    assert again.sink.session == client.sink.session
    assert again.sink.errors == []


def test_the_newest_stream_of_a_session_wins(servers):
    number = servers.leader
    first = servers.open(number)
    second = servers.open(number, first.sink.session)
    assert [type(e) for e in first.sink.errors] == [Unavailable]
    with pytest.raises(Unavailable):
        first.submit(1, b"a")
    second.submit(1, b"a")
    servers.run(1)
    assert second.sink.answers == {1: b"1"}


def test_a_deposed_leader_answers_no_read_and_opens_no_session_again(servers):
    old = servers.leader
    servers.isolate(old)
    done = []
    servers[old].reads.add(done.append)
    waiting, gone = (Client(servers, old, session << 16) for session in (7, 8))
    gone.handle.close()
    servers.turn(old)
    servers.deliver_all()
    assert done == []

    servers.run(60)
    assert done == [None], "no leader: the read is refused, not answered"
    assert [type(error) for error in waiting.sink.errors] == [Unavailable]
    assert gone.sink.errors == []


def test_a_frame_lost_on_a_cut_link_is_resent_through_a_relay():
    """The link from a follower to the leader is cut without an error.

    The follower sends the frame before its time-out.
    """
    servers = Servers(3, resend_ticks=1000)
    leader = servers.elect()
    far, near = servers.others
    client = servers.open(far)
    servers.cut = {(far, leader), (leader, far)}
    client.submit(1, b"a")
    assert not client.sink.answers

    servers.run(3 * SETTINGS.election_ticks)
    assert client.sink.answers == {1: b"1"}
    assert servers[far].node.leader == servers[near].node.leader


def test_a_frame_lost_with_a_broken_stream_is_resent_after_the_reconnect():
    """The streams to the leader break with a frame in flight, and reconnect before anything else changes."""
    servers = Servers(3, resend_ticks=1000)
    leader = servers.elect()
    client = servers.open(far := servers.others[0])
    way = servers[far].node.route
    servers.lossy = {m.Forward}
    client.submit(1, b"a")
    servers.lossy = set()
    servers[far].peer_down(leader)
    servers.turn(far)
    servers[far].peer_up(leader)
    servers.turn(far)
    assert not client.sink.answers

    servers.run(2)
    assert client.sink.answers == {1: b"1"}
    assert servers[far].node.route == way


def frames_in_the_log(replica, first):
    """Returns the first sequence number and the number of commands of each frame, from a slot on."""
    frames = []
    for slot in range(first, replica.node.decided_through + 1):
        entry = replica.node.log.slots[slot].entry
        for data in split_frames(entry.data) if isinstance(entry, Batch) else ():
            frame = decode_frame(data)
            if frame.first_seq:
                frames.append((frame.first_seq, len(frame.commands)))
    return frames


@pytest.mark.parametrize(
    ("protocol", "settings"),
    [
        # Frames that are only late are not sent again.
        (SETTINGS, {"resend_ticks": 2, "session_timeout_ms": 200}),
        # The leader has no room for most of them.
        (replace(SETTINGS, waiting_bytes_max=60, window_slots=1), {}),
    ],
)
def test_what_waits_in_the_leaders_own_queue_comes_into_the_log_once(protocol, settings):
    servers = Servers(1, protocol, **settings)
    servers.elect()
    client = servers.open(1)
    first = servers[1].node.decided_through + 1
    servers.slow_disks = {1}
    for seq in range(1, 10):
        client.submit(seq, b"x")  # the turns end although commands wait
    assert not servers[1].needs_turn

    servers.run(SETTINGS.election_ticks - 1)
    assert servers[1].node.proposer.leading
    assert not client.sink.answers

    servers.slow_disks = set()
    servers.sync(1)
    servers.run(2)
    assert len(client.sink.answers) == 9
    assert frames_in_the_log(servers[1], first) == [(seq, 1) for seq in range(1, 10)]


def test_a_notice_keeps_no_large_frame_out_of_the_log():
    protocol = replace(SETTINGS, waiting_bytes_max=60, window_slots=1)
    servers = Servers(1, protocol, notices=Notices(Timeout(CLOCK, 5)))
    servers.elect()
    client = servers.open(1)
    client.submit(1, bytes(100))  # only fits into an empty queue
    servers.run(5)
    assert client.sink.answers


def test_the_leader_logs_its_time_before_forwarded_commands():
    """The notice is complete, because a machine may expect the version with each time."""
    servers = Servers(3, notices=Notices(Timeout(CLOCK, 5)))
    leader = servers[servers.elect()]
    node, leader._router._notices = leader.node, Notices(Timeout(CLOCK, 9), Timeout(VERSION, 0))
    servers.open(servers.others[0]).submit(1, b"a")
    leaders, followers, command = map(decode_frame, split_frames(node.entry_at(node.decided_through).data))
    assert [*leaders.timeouts, *followers.timeouts] == [(CLOCK, 9), (VERSION, 0), (CLOCK, 5)]
    assert [*command.commands] == [b"a"]


def test_the_leaders_time_keeps_no_large_forwarded_frame_out_of_the_log():
    protocol = replace(SETTINGS, waiting_bytes_max=100, entry_bytes_max=100)
    servers = Servers(3, protocol, notices=Notices(Timeout(CLOCK, 5)))
    servers.elect()
    client = servers.open(servers.others[0])
    client.submit(1, bytes(100))  # only fits into an empty queue
    servers.run(5)
    assert client.sink.answers


def test_the_leader_begins_a_new_form_without_a_command():
    servers = Servers(3, notices=(notices := Notices(Timeout(CLOCK, 5))))
    leader = servers.elect()
    before, ticks = servers[leader].machine.applied_slot, servers[leader].settings.compare_ticks
    servers.run(2 * ticks)
    assert servers[leader].machine.applied_slot == before
    notices.timeouts = Timeout(CLOCK, 5), NewForm(7, 1, b"form")
    servers.run(ticks + 1)
    assert {servers[number].machine.applied_slot for number in servers.servers} == {before + 1}


def test_a_leader_whose_disk_stalls_is_replaced_though_the_others_can_decide_without_it():
    servers = Servers(3, stall_ticks=2 * SETTINGS.election_ticks)
    old = servers.elect()
    client = servers.open(servers.others[0])
    servers.slow_disks = {old}
    client.submit(1, b"a")
    assert client.sink.answers == {1: b"1"}, "a quorum holds it on disk, without the leader"

    # The leader is replaced only after a long stall.
    servers.run(2 * SETTINGS.election_ticks)
    assert servers[old].node.proposer.leading, "a short stall does not depose the leader"
    servers.run(4 * SETTINGS.election_ticks)
    assert not servers[old].node.proposer.leading
    assert servers[old].node.leader is not None
    client.submit(2, b"b")
    servers.run(1)
    assert client.sink.answers == {1: b"1", 2: b"2"}

    # Its disk recovers, and it catches up.
    servers.slow_disks = set()
    servers.sync(old)
    servers.run(SETTINGS.election_ticks)
    assert servers.journal(old) == [b"a", b"b"]


def test_a_leader_stays_while_the_disks_of_a_majority_stall_because_no_other_could_decide_more():
    servers = Servers(3, stall_ticks=2 * SETTINGS.election_ticks)
    leader = servers.elect()
    client = servers.open(leader)
    servers.slow_disks = {leader, servers.others[0]}
    client.submit(1, b"a")
    ballot = servers[leader].node.proposer.ballot
    servers.run(20 * SETTINGS.election_ticks)
    assert not client.sink.answers
    assert servers[leader].node.proposer.ballot == ballot, "nobody has started an election"

    for each in servers.slow_disks:
        servers.sync(each)
    servers.slow_disks = set()
    servers.run(1)
    assert client.sink.answers == {1: b"1"}
    assert servers[leader].node.proposer.ballot == ballot


def led_by_the_first(count):
    """Returns servers with these settings for slow disks, of which number 1 leads."""
    servers = Servers(count, stall_ticks=2 * SETTINGS.election_ticks)
    while (leader := servers.elect()) != 1:
        servers[leader].node.hand_over(1)
        servers.run(2 * SETTINGS.election_ticks)
    return servers


@pytest.mark.slow
def test_a_leader_held_up_by_a_disk_leaves_if_another_member_hears_more_quick_ones():
    servers = led_by_the_first(5)
    client = servers.open(3)
    servers.slow_disks = {2}
    servers.cut = {(1, 4), (4, 1), (1, 5), (5, 1)}
    servers.run(1)
    client.submit(1, b"a")
    servers.run(16 * SETTINGS.election_ticks)
    assert client.sink.answers == {1: b"1"}


@pytest.mark.slow
def test_a_leader_whose_disk_hangs_forever_leaves_though_the_others_are_slow():
    """They decide without it, so its queue for the disk would grow without end."""
    servers = led_by_the_first(3)
    client = servers.open(3)
    servers.slow_disks = {1, 2}
    seq = 0
    while servers[1].node.proposer.leading:
        seq += 1
        assert seq <= 2 * HELD_UP_TIMEOUTS_MAX
        client.submit(seq, b"a")
        servers.run(SETTINGS.election_ticks)
        servers.sync(2)
        servers.turn(2)
    assert len(client.sink.answers) >= seq - 1 > 8


def test_a_follower_whose_disk_stalls_changes_nothing():
    servers = Servers(3, stall_ticks=SETTINGS.election_ticks)
    leader = servers.elect()
    slow = servers.others[0]
    client = servers.open(leader)
    servers.slow_disks = {slow}
    for seq in range(1, 30):
        client.submit(seq, b"x")
        servers.run(1)
    assert servers[leader].node.proposer.leading
    assert len(client.sink.answers) == 29


def test_a_malformed_batch_stops_the_server_with_an_error(servers):
    replica = servers[servers.elect()]
    slot = replica.machine.applied_slot + 1
    with pytest.raises(InvariantViolation, match=f"slot {slot} holds a batch"):
        replica.apply(Effects(decided=[(slot, Batch(b"\0\0\0\x09cut"))]))


@pytest.mark.slow
def test_a_session_does_not_expire_while_its_server_waits_to_send_a_lost_frame_again():
    """The server once waited longer than the session lives, so the session expired with its client attached."""
    servers = Servers(3, resend_ticks=10_000, session_timeout_ms=4_000)
    servers.elect()
    client = servers.open(servers.others[0])
    servers.lossy = {m.Forward}
    client.submit(1, b"a")
    servers.lossy = set()
    servers.run(4 * 4_000 // 25)
    assert client.sink.answers == {1: b"1"}
    assert not client.sink.errors


def test_a_removed_server_is_sent_the_watermark_only_after_it_is_durable(servers):
    """The server may stop after this message. A mark of decided slots is usually written without a sync."""
    first = servers.leader
    gone, other = servers.others
    servers.isolate(gone)
    servers[first].member_requests.ask(7, RemoveMember(100 + gone), lambda _: None)
    servers.run(3)
    replica = servers[other]
    configuration = replica.node.configuration
    assert configuration.removed == (gone,)

    replica.receive(gone, [m.Heartbeat(NO_BALLOT, False, False, 1, 0, frozenset([gone]), NO_BALLOT)])
    effects = replica.turn()
    assert effects.batch
    assert effects.sync
    assert [e for e in effects.messages if e.to == gone] == []

    replica.durable(effects.batch)
    (told,) = [e.message for e in replica.turn().messages if e.to == gone]
    assert isinstance(told, m.Heartbeat)
    assert told.decided_through == replica.node.decided_through


def test_no_tick_asks_the_machine_while_its_state_is_being_replaced(servers, monkeypatch):
    """A thread restores the state then, and users' machines need not be thread-safe."""
    replica = servers[servers.others[0]]
    asked = []

    def note(name):
        def called(*_):
            asked.append(name)
            return []

        return called

    for name in ("take_timers", "is_armed", "sessions", "digests"):
        monkeypatch.setattr(replica.machine, name, note(name))
    replica.node.wait_for_state(True)
    for _ in range(3 * replica.settings.compare_ticks):
        replica.tick()
    assert asked == []
    replica.node.wait_for_state(False)
    replica.tick()
    assert asked == ["take_timers"]
