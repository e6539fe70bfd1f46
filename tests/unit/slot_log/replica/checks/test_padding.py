"""A quiet cluster compares the effects of its last commands, and then stays idle.

Digests are taken every 16 slots, so the leader pads the log up to the next such slot.

``servers[n]`` is a replica, and ``servers.run(ticks)`` ticks and delivers all messages. ``servers.open(n)``
attaches a client, whose ``submit`` takes a sequence number and commands.
"""

from paxos_rsm.machines.base import Timeout
from paxos_rsm.slot_log.replica.checks.comparison import StateVerdict
from tests.unit.slot_log.replica.harness import Notices, Servers


def started(count=3, **options):
    """Returns servers with a leader, and a client of the leader."""
    servers = Servers(count, compare_ticks=4, digest_slots=16, **options)
    return servers, servers.open(servers.elect())


def applied_slots(servers):
    """Returns the set of the servers' applied slots."""
    return {servers[number].machine.applied_slot for number in servers.servers}


def test_a_difference_after_a_single_command_is_found():
    servers, client = started()
    wrong = servers.others[0]
    servers.journal(wrong).append(b"never said")
    client.submit(1, b"a")
    servers.run(80)
    assert [each.verdict for each in servers[wrong].differences] == [StateVerdict.MINORITY]


def test_the_padding_ends_at_the_digest():
    servers, client = started()
    client.submit(1, b"a")
    servers.run(300)
    assert applied_slots(servers) == {16}
    assert all(servers.journal(number) == [b"a"] for number in servers.servers)


def test_an_expired_timer_is_padded(monkeypatch):
    servers, _ = started()
    frames = [b""]
    monkeypatch.setattr(servers[servers.leader].timers, "tick", lambda *_: [frames.pop()] if frames else [])
    servers.run(80)
    assert applied_slots(servers) == {16}


def test_an_idle_session_and_its_notices_cause_no_padding():
    servers, client = started(notices=Notices(Timeout(1, 1)))
    before = max(applied_slots(servers))
    client.submit(1)
    servers.run(80)
    assert applied_slots(servers) == {before + 1}


def test_a_single_server_does_not_pad():
    servers, client = started(1)
    client.submit(1, b"a")
    before = applied_slots(servers)
    servers.run(80)
    assert applied_slots(servers) == before
