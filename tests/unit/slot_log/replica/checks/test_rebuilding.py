"""A store with a wrong state notices it and fetches the state of the others. test_repair.py has the other kinds.

Tests corrupt a state by inserting a command into one server's journal.

``servers[n]`` is a replica, and ``servers.run(ticks)`` ticks and delivers all messages. ``servers.open(n)``
attaches a client, whose ``submit`` takes a sequence number and commands.
"""

import pytest

from paxos_rsm.errors import MachineFailed, Unavailable
from paxos_rsm.slot_log.replica.checks.comparison import Difference, StateVerdict
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from tests.stage import simulated, until
from tests.unit.slot_log.replica.harness import Servers
from tests.unit.slot_log.replica.journals import stopped_by


def load(servers, number, commands):
    """Submits this number of commands, one a slot."""
    client = servers.open(number)
    for seq in range(1, commands + 1):
        client.submit(seq, b"%d" % seq)
    servers.run(2)


def stage(count=3):
    """Returns servers that have applied 20 commands and compare digests every 16 slots, and their leader."""
    servers = Servers(count, compare_ticks=4, digest_slots=16)
    leader = servers.elect()
    load(servers, leader, 20)
    servers.run(8)
    assert servers[leader].machine.digests()
    return servers, leader


def verdicts(servers):
    """Returns the verdicts of each server's comparisons."""
    return {number: [each.verdict for each in servers[number].differences] for number in servers.servers}


def test_equal_states_give_no_verdict():
    servers, leader = stage()
    load(servers, leader, 40)
    servers.run(40)
    assert all(servers[n].comparison.standing.verdict is StateVerdict.EQUAL for n in servers.servers)
    assert not any(verdicts(servers).values())
    assert not any(servers[number].comparison.divergent for number in servers.servers)


@pytest.mark.slow
def test_a_server_whose_state_went_wrong_takes_anothers():
    for wrong in (1, 2, 3):
        servers, leader = stage()

        # One server's state is corrupted between the digests of slots 16 and 32.
        keeper = servers.servers[wrong].keeper
        keeper.take()
        servers.servers[wrong].journal.commands.insert(0, b"never said")
        before = servers[wrong].node.acceptor.promised
        load(servers, leader, 20)
        servers.run(10)

        # It finds that it is the minority.
        others = sorted(set(servers.servers) - {wrong})
        (found,) = servers[wrong].differences
        assert (found.verdict, found.others) == (StateVerdict.MINORITY, tuple(others))
        assert (found.first, found.agreed) == (32, 16)
        assert servers[wrong].node.acceptor.promised >= before
        assert keeper._store.newest() is None, "its own snapshots are set aside"
        assert any(StateVerdict.MAJORITY in verdicts(servers)[other] for other in others)
        # The cluster has a leader, and the server gets a snapshot. No applied entry is undone.
        while servers[wrong].node.log.waits_for_state:
            for other in others:
                if servers[other].snapshot_policy.is_due:
                    servers.servers[other].keeper.take()
            servers.run(8)
        load(servers, servers.elect(), 20)
        servers.run(20)
        journals = [servers.journal(number) for number in servers.servers]
        assert journals[0] == journals[1] == journals[2]
        assert b"never said" not in journals[0]
        assert not any(servers[number].comparison.divergent for number in servers.servers)
        assert [each.verdict for each in servers[others[0]].differences][-1] is StateVerdict.EQUAL


def test_two_servers_that_differ_are_undecided_and_neither_rebuilds():
    servers, leader = stage(2)
    servers.servers[2].journal.commands.insert(0, b"never said")
    load(servers, leader, 20)
    servers.run(60)
    assert verdicts(servers) == {1: [StateVerdict.UNDECIDED], 2: [StateVerdict.UNDECIDED]}
    assert not any(servers[number].node.log.waits_for_state for number in servers.servers)
    assert servers[1].comparison.divergent == servers[2].comparison.divergent == {1, 2}


def test_a_server_that_is_wrong_and_behind_waits_for_the_snapshot_that_is_coming():
    servers, leader = stage()
    wrong = servers.others[0]
    servers.servers[wrong].journal.commands.insert(0, b"never said")
    servers[wrong].transfer.want(leader, 1 << 40)
    load(servers, leader, 20)
    servers.run(10)
    assert not servers[wrong].node.log.waits_for_state


def test_a_server_whose_rebuild_sources_were_removed_fetches_from_a_current_member():
    servers, leader = stage()
    wrong = servers.others[0]
    servers.servers[wrong].journal.commands.insert(0, b"never said")
    load(servers, leader, 20)
    servers.run(6)
    replica = servers[wrong]
    assert replica._rebuild_from

    # Both members have been replaced. A server that applies nothing does not learn that.
    replica._rebuild_from = (98, 99)
    while servers[wrong].node.log.waits_for_state:
        for number in servers.servers:
            if servers[number].snapshot_policy.is_due:
                servers.servers[number].keeper.take()
        servers.run(8)
    assert b"never said" not in servers.journal(wrong)


def test_a_rebuild_tries_each_source_in_turn():
    servers, leader = stage()
    replica = servers[leader]
    replica._rebuild_from = tuple(servers.others)
    asked = []
    for _ in range(4):
        replica._fetch_state()
        asked.append(replica.transfer._fetch.peer)
        replica.transfer.finished()
    assert asked == [*replica._rebuild_from] * 2 or asked == [*reversed(replica._rebuild_from)] * 2


# ---- running loops -------------------------------------------------------------------------------------------


async def test_a_server_without_its_state_refuses_requests(loop):
    # As after an interrupted rebuild: the log exists, and the snapshots are renamed.
    loop.replica.node.wait_for_state(True)
    said = []
    ReplicaHandle(loop).watch_install(said.append)
    with pytest.raises(Unavailable, match="retry, or use another server"):
        ReplicaHandle(loop).require_state()
    assert said == [True]


@simulated
async def test_a_state_that_goes_wrong_again_and_again_stops_a_store():
    async with stopped_by(MachineFailed, r"4 times .* may be faulty", machine=lambda: None) as stage:
        wrong = stage.loop
        for times in range(4):
            assert not wrong.failed.done(), times
            wrong.replica.differences.append(Difference(StateVerdict.MINORITY, (2, 3), 64, 0))
            await until(lambda: not wrong.replica.differences or wrong.failed.done())
