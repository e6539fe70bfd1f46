"""A backup of a raw state machine blocks one server, once."""

import asyncio
from unittest.mock import Mock

import pytest

from examples.counter import Counter
from tests.stage import until
from tests.unit.cli.helpers import NO_LEADER, refused, run, shown


def save(stages, tmp_path):
    return "snapshot", "save", str(tmp_path / "b"), "--endpoints", ",".join(each.endpoint for each in stages)


class Yielding(Counter):
    def snapshot(self):
        yield self.dump()


class Streaming(Counter):
    def snapshot(self):
        return map(bytes, [self.dump()])


@pytest.mark.slow
@pytest.mark.parametrize(("cls", "dumps"), [(Counter, 1), (Yielding, 1), (Streaming, 2)])
def test_a_follower_dumps_once_unless_it_streams(start, tmp_path, cls, dumps):
    stages = start(2, make_machine=cls)
    asyncio.run(stages[0].server.submit(b"1"))
    asyncio.run(asyncio.sleep(0.5))  # for the snapshot after the first command
    for each in stages:
        each.machine.dump = Mock(wraps=each.machine.dump)
    asyncio.run(stages[0].server.submit(b"987654320"))
    shown(*save(stages, tmp_path))
    assert [each.machine.dump.call_count for each in stages] == [0, dumps]
    assert b"987654321" in (tmp_path / "b").read_bytes()


@pytest.mark.slow
def test_followers_that_hang_refuse_or_have_lost_files_are_passed_over(start, tmp_path):
    stages = leader, second, third = start(3, make_machine=Counter)
    status = asyncio.run(second.call("paxos_rsm.v1.Admin/Status"))
    status.alerts.append("PaxosFilesLost")
    for answer in (None, status):
        second.tap.says("Status", answer)
        assert shown(*save(stages, tmp_path))["endpoint"] == third.endpoint
    third.tap.says("Snapshot", NO_LEADER)
    assert shown(*save(stages, tmp_path))["endpoint"] == leader.endpoint

    # An intact member that awaits an election still comes first, because it never sends an old state.
    electing = asyncio.run(leader.call("paxos_rsm.v1.Admin/Status"))
    electing.ClearField("leader")
    leader.tap.says("Status", electing)
    assert shown(*save([second, leader], tmp_path))["endpoint"] == leader.endpoint


@pytest.mark.slow
def test_a_silent_server_gets_a_minute_and_then_no_other_is_asked(start, tmp_path, monkeypatch):
    stages = leader, follower = start(2, make_machine=Counter, settings={"keepalive_timeout_ms": 100_000})
    follower.tap.says("Snapshot", None)
    # A blocked server neither sends nor answers keepalives.
    monkeypatch.setattr("paxos_rsm.net.builtin.http2.Connection.ping", lambda *_: None)
    message = refused(*save(stages, tmp_path), code=1)
    assert "no data for 60 s" in message
    assert "no other server" in message
    assert not leader.tap.calls_of("Snapshot")


def test_backup_says_that_load_was_not_tested(start, tmp_path):
    start(1, make_machine=Counter)
    assert "`load` was not tested" in run("backup", "--to", str(tmp_path)).stdout
    assert shown("backup", "--to", str(tmp_path))["load_tested"] is False


@pytest.mark.slow
def test_a_survivor_refuses_and_names_the_rescue(start, tmp_path):
    survivor, lost = start(2, make_machine=Counter)
    asyncio.run(lost.server.stop())
    asyncio.run(until(lambda: survivor.node.leader is None))
    result = run(*save([survivor], tmp_path))
    assert result.exit_code == 1
    assert "--force-new-cluster" in result.stderr
    assert not (tmp_path / "b").exists()
