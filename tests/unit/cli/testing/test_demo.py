"""The demo with fake servers, so that each of its claims can be made false."""

import asyncio
from types import SimpleNamespace

import pytest

from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.testing import demo
from paxos_rsm.cli.testing.cluster import EndedBySignal
from paxos_rsm.cli.testing.demo import SteadyWriter
from paxos_rsm.errors import Unavailable, UnknownOutcome
from paxos_rsm.testing import LocalClusterError
from paxos_rsm.v1.admin_pb2 import LogResponse
from tests.unit.cli.helpers import run


class FakeServer:
    """A server that only records the calls."""

    def __init__(self, name, done):
        self.name, self._done = name, done
        self.endpoint, self.pid = f"{name}:2379", 100 + int(name[1:])

    def kill(self):
        self._done.append(f"kill {self.name}")

    def start(self):
        self._done.append(f"start {self.name}")


class FakeCluster:
    """Three servers with equal states. n2 leads until it is killed."""

    def __init__(self):
        self.done = []
        self.directory = "somewhere"
        self.servers = {name: FakeServer(name, self.done) for name in ("n1", "n2", "n3")}
        self.digests = dict.fromkeys(self.servers, b"\xab")

    names = property(lambda self: list(self.servers))
    endpoints = property(lambda self: [server.endpoint for server in self])

    def __getitem__(self, name):
        return self.servers[name]

    def __iter__(self):
        return iter(self.servers.values())

    def __len__(self):
        return 3

    def start(self, timeout_s):
        self.done.append("start")

    def keep_directory(self):
        self.done.append("keep")

    def close(self):
        self.done.append("close")

    def leader(self, *, everyone=False):
        return "n3" if "kill n2" in self.done else "n2"

    def wait_for_leader(self, timeout_s):
        return self.leader()

    def wait_until(self, condition, what, timeout_s):
        found = condition()
        if not found:
            raise LocalClusterError(f"no {what} within {timeout_s:g} s\n  n1| its log")
        return found

    def statuses(self, *, digest=False):
        return {name: SimpleNamespace(applied_slot=9, digest=found) for name, found in self.digests.items()}


async def fake_log(*_, **__):
    """The ballot changes at slot 10."""
    commands = [{"op": "put", "key": b"k", "session": 7}] * 2
    entries = [
        {"slot": slot, "ballot": {"round": 1 + slot // 10}, "commands": commands} for slot in range(1, 20)
    ]
    return LogResponse(entries=entries)


@pytest.fixture
def cluster(client, monkeypatch):
    """Gives the demo a fake cluster, and makes it write less and faster."""
    monkeypatch.setattr(demo, "WRITES_BEFORE", 60)
    monkeypatch.setattr(demo, "WRITES_PER_S", 2000)
    monkeypatch.setattr(demo, "STEP_TIMEOUT_S", 5.0)
    monkeypatch.setattr("paxos_rsm.cli.diagnose.log.ask", fake_log)
    fake = FakeCluster()
    monkeypatch.setattr(demo, "LocalCluster", lambda size, options: fake)
    return fake


def failure(cluster):
    """Returns the message of a demo that must fail, which has one line. The servers' logs must stay."""
    result = run("demo")
    assert result.exit_code == 1
    assert cluster.done[-2:] == ["keep", "close"]
    reason, _, where = result.stderr.partition("; the servers'")
    assert where == " logs are in somewhere\n"
    return reason


def test_the_demo_kills_and_restarts_the_leader_and_verifies_every_write(cluster, client):
    result = run("demo", env={"COLUMNS": "200"})
    assert result.exit_code == 0, result.stderr
    assert cluster.done == ["start", "kill n2", "start n2", "close"]
    written = [command.put.key for command in client.commands() if command.HasField("put")]
    assert len(written) - 1 >= 180
    for words in (
        "n2:2379  process 102 leader",
        "kill -9 102: n2, the leader, dies",
        "n3 is the new leader; writes were interrupted for at most",
        "entry\n     7  1.0000  put k",
        "12  2.0000  put k  [session 7] and 1 more\n  a resent command",
        "n1  applied slot 9  digest ab",
        f"{len(written) - 1:,} of {len(written) - 1:,} found, each executed once",
        "no acknowledged write was lost; finished in",
    ):
        assert words in result.stdout
    read_through = [arguments["endpoints"] for what, arguments in client.calls if what == "client"]
    assert read_through == [("n1:2379",), ("n3:2379",), ("n1:2379", "n2:2379", "n3:2379"), ("n2:2379",)]


def test_all_clients_use_one_event_loop_for_the_sake_of_grpcio(cluster, client, monkeypatch):
    async def enter(self):
        loops.add(asyncio.get_running_loop())
        return await original(self)

    loops, original = set(), client.__aenter__
    monkeypatch.setattr(client, "__aenter__", enter)
    assert run("demo").exit_code == 0
    assert len(loops) == 1


def test_a_lost_write_is_found(cluster, client, monkeypatch):
    monkeypatch.setattr(cluster["n2"], "start", lambda: client.forget(demo.key_of(7)))
    assert "acknowledged write 7 was lost: its key does not exist" in failure(cluster)


def test_a_write_that_was_executed_twice_is_found(cluster, client, monkeypatch):
    async def put_twice(self, key, value):
        await original(self, key, value)
        return await original(self, key, value)

    original = client.put
    monkeypatch.setattr(client, "put", put_twice)
    assert "write 0 was executed 2 times" in failure(cluster)


def test_a_stale_read_is_found(cluster, client, monkeypatch):
    async def stale(self, key, **options):
        return SimpleNamespace(value=None)

    monkeypatch.setattr(client, "get", stale)
    assert "n3 returned None, not what was written through n1" in failure(cluster)


def test_states_that_differ_or_are_missing_are_found(cluster):
    cluster.digests["n3"] = b"\xac"
    assert failure(cluster) == "Error: no equal states within 5 s: its log"
    cluster.done.clear()
    del cluster.digests["n3"]
    assert failure(cluster) == "Error: no equal states within 5 s: its log"


def test_no_acknowledgement_after_the_kill_is_found(cluster, client, monkeypatch):
    def kill():
        client.failure = UnknownOutcome("nobody answers")

    monkeypatch.setattr(demo, "STEP_TIMEOUT_S", 0.3)
    monkeypatch.setattr(cluster["n2"], "kill", kill)
    assert "too few writes were acknowledged within 0.3 s (nobody answers)" in failure(cluster)


def test_an_interrupted_demo_closes_its_cluster(cluster, monkeypatch):
    def kill():
        raise EndedBySignal

    monkeypatch.setattr(cluster["n2"], "kill", kill)
    result = run("demo")
    assert (result.exit_code, result.stderr.strip()) == (5, "Error: interrupted")
    assert cluster.done[-1] == "close"


def test_the_writer_records_no_unacknowledged_write(client):
    client.failure = Unavailable("no leader")
    writer = SteadyWriter(["a:1"])
    while not writer.unknown:
        pass
    writer.finish()
    assert writer.numbers == []


def test_a_writer_that_breaks_is_reported(client, monkeypatch):
    async def broken(self, key, value):
        raise KeyError("x")

    monkeypatch.setattr(client, "put", broken)
    writer = SteadyWriter(["a:1"])
    with pytest.raises(Failure, match="the writer failed: 'x'"):
        writer.wait_for(1)
    with pytest.raises(Failure, match="the writer failed: 'x'"):
        writer.finish()
