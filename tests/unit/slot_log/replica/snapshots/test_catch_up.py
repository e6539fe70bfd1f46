"""A server that is behind the logs of the others fetches a snapshot, with the sessions attached to it.

``servers[n]`` is a replica, and ``servers.run(ticks)`` ticks and delivers all messages. ``servers.open(n)``
attaches a client, whose ``submit`` takes a sequence number and commands.
"""

import pytest

from paxos_rsm.errors import SessionExpired
from paxos_rsm.machines.sessions import registration_slot
from paxos_rsm.paxos.ready import WriteCompacted
from paxos_rsm.slot_log.replica.checks.comparison import Difference, StateVerdict
from tests.unit.slot_log.replica.harness import Client, Servers


def behind(commands=30, **settings):
    """Returns three servers, the leader, and a cut-off server that has missed slots which the leader compacted."""
    servers = Servers(3, **({"snapshot_log_bytes": 400} | settings))
    leader = servers.elect()
    late = servers.others[0]
    client = servers.open(leader)
    for other in servers.servers:
        servers.cut |= {(late, other), (other, late)}
        servers[other].peer_down(late)
        servers[late].peer_down(other)
    for seq in range(1, commands + 1):
        client.submit(seq, b"%d" % seq)
        servers.run()
    servers.servers[leader].keeper.take()
    servers.run()
    return servers, leader, late


def heal(servers, ticks=60):
    """Restores all links and runs this number of ticks."""
    servers.cut = set()
    for number in servers.servers:
        for other in servers.servers:
            if other != number:
                servers[number].peer_up(other)
    servers.run(ticks)


def test_a_server_fetches_from_another_peer_if_the_first_one_vanishes():
    """If a host loses power, its streams stay open, so the others get no error."""
    servers, leader, late = behind(snapshot_part_bytes=32, snapshot_rate_bytes_per_s=32 * 40)
    other = next(n for n in servers.servers if n not in (leader, late))
    servers.servers[other].keeper.take()
    servers.run()
    assert servers[other].node.compacted_through > servers[late].node.decided_through

    heal(servers, 0)
    while not (fetch := servers[late].transfer._fetch) or not fetch.written:
        servers.run()
    assert servers[late].transfer.fetching

    servers.servers[leader].up = False
    servers.run(100)
    assert servers[late].node.leader is not None
    assert servers.journal(late) == servers.journal(other)


@pytest.mark.slow
def test_a_server_without_state_finishes_an_older_snapshot_if_the_leader_can_send_none():
    servers, leader, late = behind(snapshot_part_bytes=2, snapshot_rate_bytes_per_s=2 * 40)
    other = next(n for n in servers.servers if n not in (leader, late))
    servers.servers[other].keeper.take()
    client = servers.open(leader)
    for seq in range(1, 31):
        client.submit(seq, b"later")
        servers.run()
    servers.servers[leader].keeper.take()
    assert servers[leader].node.compacted_through > servers[other].transfer.newest
    servers[leader].transfer.fall_back_to(0)
    servers[late].node.wait_for_state(True)

    heal(servers, 2_000)
    assert not servers[late].node.waits_for_state
    assert servers.journal(late) == servers.journal(other)[:30]


def test_a_client_of_the_late_server_gets_what_was_executed_meanwhile():
    """Other servers put its commands into the log, in slots that this server skips by the snapshot."""
    servers = Servers(3, snapshot_log_bytes=400)
    leader = servers.elect()
    late = servers.others[0]
    client = servers.open(late)
    client.submit(1, b"first")
    servers.run(3)

    # The second command still reaches the leader, and then the server is cut off.
    client.submit(2, b"second", deliver=False)
    sent = [each for each in servers.wire if each[0] == late]
    assert sent
    for other in servers.servers:
        servers.cut |= {(other, late)}
        servers[late].peer_down(other)
    servers.deliver_all()
    for other in servers.servers:
        servers.cut |= {(late, other)}
        servers[other].peer_down(late)

    # The leader executes more commands and takes a snapshot.
    busy = servers.open(leader)
    for seq in range(1, 31):
        busy.submit(seq, b"%d" % seq)
        servers.run()
    servers.servers[leader].keeper.take()
    assert b"second" in servers.journal(leader)

    # The server installs the snapshot, and answers the second command from it.
    answered = []
    servers.servers[late].installing = lambda begins: answered.append(2 in client.sink.answers)
    heal(servers)
    assert answered == [False, False], "rights are checked before anything of the new state leaves"
    assert client.sink.answers[2] == b"2"
    client.submit(3, b"third")
    servers.run(5)
    assert servers.journal(leader).count(b"second") == 1
    assert client.sink.answers[3] == b"33"


def test_a_snapshot_expires_attached_sessions_that_it_lacks_unless_they_are_newer_than_it():
    servers, leader, late = behind()
    server = servers.servers[late]
    newest = servers[leader].transfer.newest
    ended, younger = 2 << 16 | 9, (newest + 5) << 16
    assert registration_slot(younger) > newest

    server.has_slow_files = True
    heal(servers, 10)
    clients = {number: Client(servers, late, number) for number in (ended, younger)}
    server.finish_file_work()
    servers.turn(late)
    assert [type(error) for error in clients[ended].sink.errors] == [SessionExpired]
    assert clients[younger].sink.errors == []


def test_nothing_is_applied_and_no_read_is_served_while_the_state_is_replaced():
    servers, leader, late = behind()
    server, replica = servers.servers[late], servers[late]
    server.has_slow_files = True
    heal(servers)
    assert server.file_work

    # While the snapshot is being written, a read waits and no slot is applied.
    replica.node.wait_for_state(True)
    answered = []
    replica.reads.add(answered.append)
    servers.turn(late)
    servers.run(3)
    assert answered == []
    before = replica.machine.applied_slot
    servers.run(10)
    assert replica.machine.applied_slot == before

    # After the install, the read is served from the new state.
    server.finish_file_work()
    servers.turn(late)
    servers.run(40)
    assert answered
    assert answered[0] is not None
    assert answered[0] > before
    assert servers.journal(late) == servers.journal(leader)


def test_a_snapshot_is_due_when_the_log_has_grown_and_not_again_at_once():
    servers = Servers(1, snapshot_log_bytes=2_000)
    servers.elect()
    client = servers.open(1)
    replica, seq = servers[1], 0
    while not replica.snapshot_policy.is_due:
        seq += 1
        client.submit(seq, bytes(100))
        servers.run()
    assert 5 <= seq <= 20

    # The snapshot compacts the log.
    servers.servers[1].keeper.take()
    assert not replica.snapshot_policy.is_due
    assert replica.node.compacted_through > 0
    kept = sum(
        len(state.entry.data) for state in replica.node.log.slots.values() if hasattr(state.entry, "data")
    )
    assert kept < 2_000

    # More commands make the next one due.
    for more in range(seq + 1, 4 * seq):
        client.submit(more, bytes(100))
        servers.run()
    assert replica.snapshot_policy.is_due


def long_log(monkeypatch):
    """Returns a server with a log of about 40 slots that compacts two slots a turn."""
    monkeypatch.setattr("paxos_rsm.slot_log.replica.snapshots.snapshot_policy.COMPACT_SLOTS", 2)
    servers = Servers(1, snapshot_log_bytes=400)
    servers.elect()
    client = servers.open(1)
    for seq in range(1, 40):
        client.submit(seq, bytes(20))
        servers.run()
    return servers, servers[1]


def test_a_long_log_is_compacted_in_steps_of_one_turn_each(monkeypatch):
    servers, replica = long_log(monkeypatch)
    servers.servers[1].keeper.take()
    steps = [replica.node.compacted_through]
    while replica.needs_turn:
        effects = replica.turn()
        steps.append(replica.node.compacted_through)
        assert WriteCompacted(steps[-1]) in effects.writes
    assert steps == list(range(2, 2 * len(steps) + 1, 2)) or steps[-1] - steps[-2] == 1
    assert len(steps) > 5
    kept = sum(len(getattr(state.entry, "data", b"")) for state in replica.node.log.slots.values())
    assert kept < 400


def test_a_log_that_is_being_compacted_stays_as_it_is_once_its_snapshot_is_dropped(monkeypatch):
    servers, replica = long_log(monkeypatch)
    servers.servers[1].keeper.take()
    assert replica.node.compacted_through == 2

    monkeypatch.setattr(
        replica.comparison, "judge", lambda voters: Difference(StateVerdict.MINORITY, (2,), 1, 0)
    )
    replica._compare()
    replica.transfer.take()
    assert not replica.needs_turn

    replica.turn()
    assert replica.node.compacted_through == 2


def test_a_large_state_is_written_when_the_log_has_a_quarter_of_its_size():
    servers = Servers(1, snapshot_log_bytes=500)
    servers.elect()
    client = servers.open(1)
    seq = 0
    for seq in range(1, 60):
        client.submit(seq, bytes(100))
    servers.run()
    servers.servers[1].keeper.take()
    size = servers[1].snapshot_policy.snapshot_bytes
    assert size > 5_000

    while not servers[1].snapshot_policy.is_due:
        seq += 1
        client.submit(seq, bytes(100))
        servers.run()
    assert 0.75 * (size // 4) <= servers[1].snapshot_policy.bytes_since_snapshot < size // 4 + 200


def test_the_log_is_kept_for_a_silent_peer_only_if_all_that_it_lacks_fits():
    for commands, is_kept in ((10, True), (40, False)):
        servers = Servers(3, snapshot_log_bytes=400)
        leader, late = servers.elect(), servers.others[0]
        client = servers.open(leader)
        servers.run(10)
        servers.cut = {link for other in servers.servers for link in ((late, other), (other, late))}
        for seq in range(1, commands + 1):
            client.submit(seq, b"x")
            servers.run()
        servers.servers[leader].keeper.take()
        log = servers[leader].node.log
        assert (log.compacted_through <= servers[late].node.decided_through) is is_kept
        assert is_kept or len(log.slots) <= 2


def test_no_snapshot_is_due_while_one_is_sent_and_the_log_after_it_is_kept():
    servers, leader, late = behind()
    servers.servers[late].has_slow_files = True
    heal(servers, 3)
    replica = servers[leader]
    newest = replica.transfer.newest
    assert replica.transfer.keep_above() == newest

    client = servers.open(leader)
    for seq in range(1, 6):
        client.submit(seq, bytes(100))
        servers.run()
    assert not replica.snapshot_policy.is_due

    servers.servers[leader].keeper.take()
    assert replica.node.compacted_through <= newest


def test_a_peer_that_needs_a_newer_snapshot_makes_one_due():
    servers, leader, late = behind()
    replica = servers[leader]
    at_least = replica.transfer.newest + 1
    client = servers.open(leader)
    client.submit(1, b"x")
    servers.run()
    assert not replica.snapshot_policy.is_due

    replica.transfer.wanted_from = at_least
    assert replica.snapshot_policy.is_due
    assert late
