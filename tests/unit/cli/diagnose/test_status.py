"""``paxos-rsm status`` prints one row for each member.

``shown`` runs a command and returns its JSON output. ``tap.says`` sets the response of a server to a method.
``nobody`` is an endpoint without a server.
"""

import asyncio
import socket
from types import SimpleNamespace

import pytest

from examples.counter import Counter
from examples.work_queue import WorkQueue
from paxos_rsm._version import __version__
from paxos_rsm.cli.diagnose.status import as_json
from paxos_rsm.client.cluster.members import MemberStatus
from paxos_rsm.net.builtin.codes import StatusCode
from tests.unit.cli.helpers import run, shown

pytestmark = pytest.mark.slow


@pytest.fixture
def members(start):
    """n1 leads, n2 follows, and n3 does not run."""
    members = start(3)
    asyncio.run(members[2].crash())
    return members


def test_json_shows_every_member_from_any_endpoint(members):
    rows = shown("status", "--digest", "--endpoints", members[1].endpoint)
    reported = asyncio.run(members[0].call("paxos_rsm.v1.Admin/Status digest: true"))
    same = ("decided_slot", "applied_slot", "compacted_slot", "snapshot_slot", "log_bytes")
    assert rows[0]["memory_bytes"] > 0
    assert rows[0] == {
        "name": "n1",
        "member_id": members[0].config.member_id,
        "endpoint": members[0].endpoint,
        "role": "leader",
        "learner": False,
        "leader": "n1",
        "ballot": {"round": reported.ballot.round, "node": members[0].node.me},
        **{name: getattr(reported, name) for name in same},
        "revision": 1,
        "memory_bytes": rows[0]["memory_bytes"],
        "version": __version__,
        "error": None,
        "digest": reported.digest.hex(),
    }
    assert (rows[1]["role"], rows[1]["error"]) == ("follower", None)

    # The row of a dead member has the same fields in the same order, mostly with None.
    dead = {"name": "n3", "member_id": members[2].config.member_id, "endpoint": members[2].endpoint}
    assert rows[2] == {**dict.fromkeys(rows[0]), **dead, "error": "connection refused"}
    assert [list(row) for row in rows] == [list(rows[0])] * 3


def test_without_a_quorum_the_missing_members_are_named(members):
    asyncio.run(members[0].crash())
    for line in (["put", "a", "1", "--command-timeout", "1s"], ["status"]):
        alone = run(*line, "--endpoints", members[1].endpoint)
        assert alone.exit_code == 1
        assert "no quorum: 1 of 3 members answers, and 2 are needed" in alone.stderr
        assert f"n3 at {members[2].endpoint}: connection refused" in alone.stderr


def test_an_endpoint_without_a_member_has_a_row_but_is_not_needed_for_a_quorum(server, nobody):
    rows = shown("status", "--endpoints", f"{server.endpoint},{nobody}")
    assert [(row["name"], row["endpoint"]) for row in rows[1:]] == [(None, nobody)]


def test_table_simple_and_fields_show_each_member(members):
    first, second = (asyncio.run(each.call("paxos_rsm.v1.Admin/Status digest: true")) for each in members[:2])

    # n2 pretends to be a learner with another version.
    second.MergeFrom(type(second)(version="99.0.0", learner=True, log_bytes=2048, memory_bytes=3 << 20))
    members[1].tap.says("Status", second)
    line = ("status", "--endpoints", members[0].endpoint)
    table = run(*line).stdout
    assert "follower" not in table
    assert table.endswith(f"Version of n1: {__version__}; n2: 99.0.0\n")
    assert f"{first.ballot.round}.{first.ballot.node % 2**16:04x}" in table
    for word in ("leader", "learner", "unreachable", "connection refused", "2.0 KiB", "3.0 MiB"):
        assert word in table

    # The simple format.
    lines = run(*line, "--digest", "-w", "simple").stdout.splitlines()
    figures = f"ballot {first.ballot.round} applied {first.applied_slot} revision 1"
    assert lines[0] == f"n1 {members[0].endpoint} leader {figures} digest {first.digest.hex()}"
    assert lines[2] == f"n3 {members[2].endpoint} unreachable: connection refused"

    # The fields format.
    fields = run(*line, "-w", "fields").stdout
    assert fields.startswith(f'"Name" : "n1"\n"MemberId" : {first.member_id}\n')
    assert fields.count('"Error" : ') == 3


def test_a_member_that_has_not_started_yet():
    unusable = "it advertises no client URL that this client can use"
    for name, error in (("", "it was added but has not started yet"), ("n7", unusable)):
        row = MemberStatus(name, 7, "", error=unusable)
        assert as_json(row, None, False)["error"] == error


def test_without_any_server_there_is_still_a_row(nobody):
    result = run("status", "-w", "simple", "--endpoints", nobody)
    assert (result.exit_code, result.stdout) == (2, f"? {nobody} unreachable: connection refused\n")
    assert result.stderr.startswith(f"Error: no server answers ({nobody}: connection refused)")


def test_a_silent_server_takes_no_longer_than_the_dial_timeout():
    with socket.socket() as silent:  # accepts connections and never answers, like a stopped process
        silent.bind(("127.0.0.1", 0))
        silent.listen()
        endpoint = f"127.0.0.1:{silent.getsockname()[1]}"
        (row,) = shown("status", "--dial-timeout", "200ms", "--endpoints", endpoint, code=2)
    assert row["error"] == "no answer within 0.2 s"


def test_a_server_without_our_status_method_is_named_as_foreign(server):
    server.tap.says("Status", (StatusCode.UNIMPLEMENTED, "Method not found!"))
    (row,) = shown("status", code=2)
    assert row["error"] == "not a paxos_rsm server"


def test_watch_repeats_it_until_it_is_interrupted(nobody, monkeypatch):
    """The second pause raises KeyboardInterrupt, so the status is printed twice."""
    pauses = iter([None])

    def pause(_):
        if next(pauses, "interrupted"):
            raise KeyboardInterrupt

    monkeypatch.setattr("paxos_rsm.cli.diagnose.status.time", SimpleNamespace(sleep=pause))
    result = run("status", "--watch", "-w", "simple", "--endpoints", nobody)
    assert (result.exit_code, result.stdout) == (0, f"? {nobody} unreachable: connection refused\n" * 2)
    assert result.stderr.count("Error: no server answers") == 2


def test_every_format_shows_that_the_store_is_full(start):
    (server,) = start(1, quota_backend_bytes=2**20)
    asyncio.run(asyncio.sleep(2))  # the leader logs its quota
    assert "NOSPACE" not in run("status").output
    server.put(b"k", bytes(2**20))
    assert shown("status")[0]["alarms"] == ["NOSPACE"]
    for form in ("table", "simple", "fields"):
        assert "NOSPACE" in run("status", "-w", form).stdout


def test_the_class_of_a_raw_machine_is_named_for_the_servers_that_report_it(start):
    older = start(3, make_machine=Counter)[2]
    status = asyncio.run(older.call("paxos_rsm.v1.Admin/Status"))
    status.ClearField("machine_class")
    older.tap.says("Status", status)
    name = "examples.counter:Counter"
    assert f"State machine of n1, n2: {name}\n" in run("status").stdout
    assert [row["machine_class"] for row in shown("status")] == [name, name, None]


def test_the_versions_of_a_raw_machine_are_shown(start):
    machines = iter([type("Queue", (WorkQueue,), {"code_version": each})() for each in (8, 7, 8)])
    first, _, older = start(3, make_machine=lambda: next(machines))
    asyncio.run(first.server.submit(b"put a"))
    status = asyncio.run(older.call("paxos_rsm.v1.Admin/Status"))
    status.code_version = status.cluster_version = 0
    older.tap.says("Status", status)
    assert "Code version of n2: 7; n1: 8. Cluster version: 7\n" in run("status").stdout
    versions = [(row["code_version"], row["cluster_version"]) for row in shown("status")]
    assert versions == [(8, 7), (7, 7), (None, None)]


def test_different_states_are_a_warning_that_keeps_the_exit_code(start):
    members = start(3, make_machine=Counter)
    assert "differs" not in run("status").stderr
    members[2].machine.load(b"7")
    asyncio.run(asyncio.sleep(15))
    result = run("status")
    assert result.exit_code == 0
    assert [("n3" in line, "doctor" in line) for line in result.stderr.splitlines() if "differs" in line] == [
        (True, True)
    ] * 3
