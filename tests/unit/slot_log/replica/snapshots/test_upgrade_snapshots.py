"""After a rise of the cluster version, the members take snapshots in turn, and discard the log before it."""

from unittest.mock import Mock

import pytest

from paxos_rsm.machines.base import CLOCK, VERSION, SimpleVersionedMachine, Timeout
from paxos_rsm.slot_log.codec.frames import timeouts_frame
from tests.unit.slot_log.replica import harness
from tests.unit.slot_log.replica.harness import Journal, Servers


class Versioned(SimpleVersionedMachine):
    code_version = 3

    def apply(self, command, at):
        return b"ok"

    def query(self, request):
        return b""

    def dump(self):
        return b"%d %d" % (self.cluster_version, self.time_ms)

    def load(self, state):
        self.cluster_version, self.time_ms = map(int, state.split())


class HandWritten(Journal):
    """Has no attribute ``cluster_version``, so only the log shows the version."""

    versions = {VERSION: 3}  # noqa: RUF012

    def time_out(self, timeouts, at):
        """Ignores the notice."""

    def take_timers(self):
        return ()

    def is_armed(self, timer):
        return False


class UpgradedServers(Servers):
    """Three members of a raw machine, with a clock that the test sets."""

    def __init__(self):
        super().__init__(is_raw=True)
        self.elect()

    def command(self):
        self.open(self.leader).submit(1, b"x")
        self.run(3)

    def notice(self, version):
        """Logs a notice. Returns its slot."""
        self[self.leader].node.propose([timeouts_frame([Timeout(CLOCK, 5), Timeout(VERSION, version)])])
        self.run(3)
        return self[self.leader].machine.applied_slot

    def saved(self, slot, at_s):
        """Returns the members that have a snapshot of ``slot`` at that time."""
        self.now_s = at_s
        for server in self.servers.values():
            server.keeper.tick()
        self.run(3)
        return [number for number in self.servers if self[number].transfer.newest >= slot]


@pytest.fixture(params=[Versioned, HandWritten])
def servers(request, monkeypatch):
    monkeypatch.setattr(harness, "Journal", request.param)
    return UpgradedServers()


@pytest.mark.parametrize("before", [0, 1])
def test_the_members_take_turns_2_s_apart_and_compact_through_the_rise(servers, before):
    servers.notice(before)
    servers.command()
    rise = servers.notice(before + 1)
    servers.command()
    turns = [servers.saved(rise, at_s) for at_s in (0, 1.9, 2, 3.9, 4)]
    assert turns == [[1], [1], [1, 2], [1, 2], [1, 2, 3]]
    assert [servers[each].node.compacted_through for each in (1, 2, 3)] == [rise] * 3


def test_the_log_is_compacted_although_a_member_still_needs_it(servers):
    servers.command()
    behind = servers.others[-1]
    servers.stop(behind)
    rise = servers.notice(1)
    assert [servers[each].node.compacted_through for each in servers.saved(rise, 4)] == [rise] * 2


def test_a_large_state_gets_longer_turns(servers):
    servers.command()
    for number in (1, 2, 3):
        servers[number].snapshot_policy.snapshot_bytes = 100 << 20
    rise = servers.notice(1)
    assert [servers.saved(rise, at_s) for at_s in (9, 10, 19, 20)] == [[1], [1, 2], [1, 2], [1, 2, 3]]


def test_a_slow_digest_gets_longer_turns(servers):
    servers.command()
    for number in (1, 2, 3):
        servers[number].policy._states = Mock(cost_s=3)
    rise = servers.notice(1)
    assert [servers.saved(rise, at_s) for at_s in (5, 6, 11, 12)] == [[1], [1, 2], [1, 2], [1, 2, 3]]


def test_the_first_version_of_an_empty_cluster_causes_no_snapshot(servers):
    for number in (1, 2, 3):
        servers[number].snapshot_policy.wants_first_snapshot = True  # as without a backup
    servers.notice(2)
    assert servers.saved(1, 60) == []


def test_each_rise_causes_one_snapshot(servers):
    servers.command()
    for version in (1, 2):
        rise = servers.notice(version)
        assert servers.saved(rise, servers.now_s + 5) == [1, 2, 3]
        for logged in (0, version):  # 0: a member is down
            assert servers.saved(servers.notice(logged), servers.now_s + 5) == []
