"""``paxos-rsm endpoint health``, ``status`` and ``hashkv``.

``shown`` runs a command and returns its JSON output. ``refused`` runs a command that must exit with ``code``
(default: 128, bad usage), and returns its error. ``tap.says`` sets the response of a server to a method. ``nobody``
is an endpoint without a server.
"""

import asyncio
import re

import pytest

from paxos_rsm.v1.kv_pb2 import RangeRequest
from tests.unit.cli.helpers import NO_LEADER, refused, run, shown, spawn


@pytest.fixture
def members(start):
    """Two running servers. The first one leads."""
    return start(2)


@pytest.mark.slow
def test_health_checks_each_endpoint_with_a_linearizable_read(members):
    result = run("endpoint", "health", "--endpoints", ",".join(member.endpoint for member in members))
    assert result.exit_code == 0
    for line, member in zip(result.stdout.splitlines(), members, strict=True):
        pattern = rf"{member.endpoint} is healthy: successfully committed proposal: took = [\d.]+(ms|µs|s)"
        assert re.fullmatch(pattern, line)
        assert not member.tap.requests(RangeRequest)[0].serializable


@pytest.mark.slow
def test_the_measured_latency_does_not_include_imports():
    """A fake ``ask`` prints the modules that the timed call would still have to import. There must be none."""
    code = """if True:
        import sys
        from paxos_rsm.cli.admin import endpoint

        async def ask(*_, **fields):
            before = set(sys.modules)
            from paxos_rsm.client.transport.calls import ask_one
            from paxos_rsm.net.services import message_types
            message_types("KV/Range")
            print({name for name in sys.modules.keys() - before if "_pb2" in name or ".client" in name})

        endpoint.ask = ask
    """
    assert spawn("endpoint", "health", code=code).stdout.startswith(b"set()\n127.0.0.1:2379 is healthy")


def test_the_cluster_flag_finds_all_members_from_one_endpoint(members):
    for line in (["endpoint", "health", "--cluster"], ["endpoint", "--cluster", "health"]):
        rows = shown(*line, "--endpoints", members[1].endpoint)
        assert sorted(row["endpoint"] for row in rows) == [each.endpoint for each in members]


def test_health_without_a_leader_or_a_server(members, nobody):
    """Of three endpoints, the first is healthy, the second has no leader, and the third has no server."""
    members[1].tap.says("Range", NO_LEADER)
    endpoints = f"{members[0].endpoint},{members[1].endpoint},{nobody}"
    result = run("endpoint", "health", "--endpoints", endpoints)
    assert (result.exit_code, result.stderr) == (1, "Error: unhealthy cluster\n")
    lines = result.stdout.splitlines()
    assert " is healthy" in lines[0]
    assert lines[1] == (
        f"{members[1].endpoint} is unhealthy: failed to commit proposal: etcdserver: no leader"
    )
    assert lines[2].startswith(f"{nobody} is unhealthy: failed to commit proposal: ")
    assert lines[2].endswith("connection refused")

    # The same in the other formats.
    rows = shown("endpoint", "health", "--endpoints", endpoints, code=1)
    assert [row["health"] for row in rows] == [True, False, False]
    assert [row.get("error") is None for row in rows] == [True, False, False]
    fields = run("endpoint", "health", "-w", "fields", "--endpoints", endpoints).stdout
    assert f'"Endpoint" : "{members[1].endpoint}"\n"Health" : false\n"Took" : ' in fields
    assert '"Error" : etcdserver: no leader\n\n' in fields
    table = run("endpoint", "health", "-w", "table", "--endpoints", endpoints).stdout
    assert "etcdserver: no leader" in table


def test_status_prints_what_the_server_reports_in_each_format(members):
    line = ("endpoint", "status", "--endpoints", members[0].endpoint)
    reported = asyncio.run(members[0].call("Maintenance/Status"))
    term, slot = reported.raftTerm, reported.raftIndex

    # Simple: endpoint, ID, version, size, is leader, is learner, term, index and applied index.
    printed = sorted(run(*line, "--cluster").stdout.splitlines())
    for row, member, leads in zip(printed, members, ("true", "false"), strict=True):
        name = f"{member.endpoint}, {member.config.member_id:x}, {reported.version}"
        assert re.fullmatch(rf"{name}, [\d.]+ k?B, {leads}, false, {term}, {slot}, {slot}, ", row)

    # JSON.
    (row,) = shown(*line)
    ids = {"cluster_id": reported.header.cluster_id, "member_id": reported.leader}
    assert row["Endpoint"] == members[0].endpoint
    assert row["Status"]["header"] == {**ids, "revision": 1, "raft_term": term}
    for name in ("version", "dbSize", "leader", "raftIndex", "raftTerm", "raftAppliedIndex"):
        assert row["Status"][name] == getattr(reported, name)

    # Fields and table.
    fields = run(*line, "-w", "fields").stdout
    assert fields.endswith(f'"Errors" : []\n"Endpoint" : "{members[0].endpoint}"\n\n')
    assert "raft applied index" in run(*line, "-w", "table").stdout


def test_hashkv_prints_the_hash_at_the_current_or_an_earlier_revision(server):
    def hashed():
        return asyncio.run(server.call("Maintenance/HashKV"))

    revision, before = server.put(b"a"), hashed()
    server.put(b"b")
    line, now = ("endpoint", "hashkv", "--endpoints", server.endpoint), hashed().hash
    assert run(*line).stdout == f"{server.endpoint}, {now}\n"
    (row,) = shown(*line, "--rev", str(revision))
    assert row["HashKV"]["hash"] == before.hash != now
    assert row["HashKV"]["compact_revision"] == -1  # never compacted
    end = f'"RaftTerm" : {before.header.raft_term}\n"Endpoint" : "{server.endpoint}"\n"Hash" : {now}\n\n'
    assert run(*line, "-w", "fields").stdout.endswith(end)
    assert f" {now} │" in run(*line, "-w", "table").stdout


def test_an_endpoint_that_does_not_answer_is_named_and_fails_the_command(server, nobody):
    for what in ("status", "hashkv"):
        result = run("endpoint", what, "--endpoints", f"{server.endpoint},{nobody}")
        assert result.exit_code == 1
        assert result.stdout.startswith(server.endpoint)
        assert result.stderr.startswith(f"Error: no answer from 1 of 2 endpoints ({nobody}: ")
        alone = run("endpoint", what, "--endpoints", nobody)
        assert (alone.exit_code, alone.stdout) == (2, "")
        assert alone.stderr.startswith(f"Error: no server answers ({nobody}: connection refused)")
    line = ("endpoint", "status", "--cluster", "--dial-timeout", "100ms", "--endpoints", nobody)
    assert refused(*line, code=2).startswith("Error: no server could be reached")
