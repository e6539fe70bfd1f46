"""The leader expires a session that has been silent for its timeout.

``servers[n]`` is a replica, and ``servers.run(ticks)`` ticks and delivers all messages. ``servers.open(n)``
attaches a client, whose ``submit`` takes a sequence number and commands. ``slow_disks`` lists the servers that sync
only on request.
"""

from dataclasses import replace
from itertools import count

import pytest

from paxos_rsm.machines.frames import Expire
from paxos_rsm.machines.sessions import SessionInfo
from paxos_rsm.paxos.core import Ticks
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.slot_log.replica.frames import expiry as expiry_module
from paxos_rsm.slot_log.replica.frames.expiry import Expiry
from tests.unit.paxos.harness import SETTINGS
from tests.unit.slot_log.replica.harness import Servers, pass_ticks

TICK_MS = 250
TIMEOUT_MS = 3_000


class Sessions:
    """A session table with the single session 9. Raising ``slot`` simulates activity."""

    def __init__(self):
        self.slot = 1
        self.last_seq = 4

    def sessions(self):
        return [SessionInfo(9, self.last_seq, 1, TIMEOUT_MS, self.slot)]


def ticks_until_expiry(expiry, sessions, most, leading=True):
    """Returns the tick at which the expiry is proposed, or None if ``most`` ticks pass without it."""
    for tick in range(1, most + 1):
        for frame in pass_ticks(expiry, 1, leading, sessions):
            assert decode_frame(frame).expire == Expire(9, sessions.last_seq)
            return tick
    return None


def test_a_silent_session_expires_only_after_its_whole_timeout():
    ticks = ticks_until_expiry(Expiry(Ticks(), TICK_MS), Sessions(), 100)
    assert ticks * TICK_MS >= TIMEOUT_MS


def test_activity_restarts_the_timeout():
    expiry, sessions = Expiry(Ticks(), TICK_MS), Sessions()
    for _ in range(20):
        assert ticks_until_expiry(expiry, sessions, 8) is None
        sessions.slot += 1


def test_only_a_leader_expires_sessions_and_a_new_leader_restarts_the_timeout():
    expiry, sessions = Expiry(Ticks(), TICK_MS), Sessions()
    assert ticks_until_expiry(expiry, sessions, 100, leading=False) is None
    assert ticks_until_expiry(expiry, sessions, 12) is None
    assert ticks_until_expiry(expiry, sessions, 1, leading=False) is None
    again = ticks_until_expiry(expiry, sessions, 100)
    assert again * TICK_MS >= TIMEOUT_MS


# ---- whole replicas, with ticks of 25 ms ---------------------------------------------------------------------

SESSION_TICKS = 200


def elected(protocol=SETTINGS, **settings):
    """Returns three servers with a leader. Sessions expire after SESSION_TICKS."""
    servers = Servers(3, protocol, session_timeout_ms=SESSION_TICKS * 25, **settings)
    servers.elect()
    return servers


def exists(servers, client):
    """Whether the leader still has the client's session."""
    return servers[servers.leader].machine.session(client.sink.session) is not None


def run_with_slow_disks(servers, syncs, ticks_each=20, before_each=lambda: None):
    """Runs while all disks sync only every ``ticks_each`` ticks."""
    servers.slow_disks = set(servers.servers)
    for _ in range(syncs):
        before_each()
        servers.run(ticks_each)
        for number in servers.servers:
            servers.sync(number)
            servers.turn(number)
        servers.deliver_all()


@pytest.mark.slow
@pytest.mark.parametrize("is_at_leader", [True, False])
def test_sessions_stay_while_their_large_frames_wait_for_capacity(is_at_leader):
    servers = elected(pending_bytes_max=1 << 20)
    clients = [servers.open(servers.leader if is_at_leader else servers.others[0]) for _ in range(14)]
    servers.slow_disks = set(servers.servers)
    for client in clients:
        client.submit(1, bytes(70_000))
    run_with_slow_disks(servers, 20)
    assert [(len(each.sink.answers), each.sink.errors) for each in clients] == [(1, [])] * 14


@pytest.mark.slow
def test_an_idle_session_outlasts_disks_that_stand_still():
    servers = elected()
    idle, busy = servers.open(servers.others[0]), servers.open(servers.leader)
    servers.slow_disks = set(servers.servers)
    busy.submit(1, b"waits for the disks")
    run_with_slow_disks(servers, 1, SESSION_TICKS + 60)
    servers.slow_disks = set()
    servers.run(20)
    assert exists(servers, idle)


def overloaded(queue_bytes):
    """Returns servers that get frames twice as fast as they log them, an idle client, and a closed one."""
    servers = elected(replace(SETTINGS, window_slots=1, entry_bytes_max=1_500, waiting_bytes_max=queue_bytes))
    follower = servers.others[0]
    idle, gone, busy = servers.open(follower), servers.open(follower), servers.open(servers.leader)
    gone.handle.close()
    numbers = count(1)

    def submit_two():
        for _ in range(2):
            busy.submit(next(numbers), bytes(1_000))

    run_with_slow_disks(servers, 70, before_each=submit_two)
    return servers, idle, gone


@pytest.mark.slow
def test_with_a_growing_queue_only_the_session_of_a_client_that_is_gone_expires():
    servers, idle, gone = overloaded(queue_bytes=1_000_000)
    assert (exists(servers, idle), exists(servers, gone)) == (True, False)


@pytest.mark.slow
def test_a_session_stays_although_a_full_queue_drops_its_keepalives(monkeypatch):
    proposed = set()
    monkeypatch.setattr(
        expiry_module, "Expire", lambda session, seq: proposed.add(session) or Expire(session, seq)
    )
    servers, idle, gone = overloaded(queue_bytes=500)
    assert proposed == {gone.sink.session}
    servers.slow_disks = set()
    servers.run(SESSION_TICKS + 80)
    assert (exists(servers, idle), exists(servers, gone)) == (True, False)


@pytest.mark.slow
def test_a_session_stays_that_is_opened_again_shortly_before_its_time_is_over():
    servers = elected()
    first, second = servers.others
    client = servers.open(first)
    client.handle.close()
    leader = servers[servers.leader]
    while client.sink.session not in leader._expiry._seen:
        servers.run()
    servers.run(SESSION_TICKS - 10)
    again = servers.open(second, client.sink.session)
    servers.run(SESSION_TICKS)
    assert (exists(servers, again), again.sink.errors) == (True, [])
