"""``status`` of a cluster in which n1 leads, n2 is a learner, and n3 does not run."""

import socket
from concurrent import futures
from types import SimpleNamespace

import grpc
import pytest

from paxos_rsm.cli.status import as_json
from paxos_rsm.client.members import MemberStatus
from tests.unit.cli.fake_servers import Member, serving
from tests.unit.cli.helpers import run, shown


@pytest.fixture
def members(nobody):
    one, two = Member(1), Member(2)
    two.learner = True
    with serving(one, two):
        one.members.append(Member(3, nobody))
        yield one.members


def test_json_shows_every_member_by_way_of_any(members):
    rows = shown("status", "--digest", "--endpoints", members[1].endpoint, code=1)  # there is no quorum
    assert rows[0] == {
        "name": "n1",
        "member_id": 1,
        "endpoint": members[0].endpoint,
        "role": "leader",
        "learner": False,
        "leader": "n1",
        "ballot": {"round": 3, "node": 2**62 + 1},
        "decided_slot": 12,
        "applied_slot": 11,
        "compacted_slot": 2,
        "snapshot_slot": 7,
        "revision": 9,
        "log_bytes": 2048,
        "memory_bytes": 3 << 20,
        "version": "0.1.0",
        "error": None,
        "digest": "abcd",
    }
    dead = {"name": "n3", "member_id": 3, "endpoint": members[2].endpoint, "error": "connection refused"}
    assert rows[2] == {**dict.fromkeys(rows[0]), **dead}
    assert [list(row) for row in rows] == [list(rows[0])] * 3


def test_an_endpoint_without_a_member_has_a_row(members):
    unknown = members.pop().endpoint
    rows = shown("status", "--endpoints", f"{members[0].endpoint},{unknown}", code=1)
    assert [(row["name"], row["endpoint"]) for row in rows[2:]] == [(None, unknown)]


def test_the_other_formats(members):
    line = ("status", "--endpoints", members[0].endpoint)
    table = run(*line).stdout
    assert "follower" not in table
    assert table.endswith("Version of n1: 0.1.0; n2: 0.2.0\n")
    assert "3.0001" in table  # the ballot, with four digits of its node
    for word in ("leader", "learner", "unreachable", "connection refused", "2.0 KiB", "3.0 MiB"):
        assert word in table
    lines = run(*line, "--digest", "-w", "simple").stdout.splitlines()
    assert lines[0] == f"n1 {members[0].endpoint} leader ballot 3 applied 11 revision 9 digest abcd"
    assert lines[2] == f"n3 {members[2].endpoint} unreachable: connection refused"
    fields = run(*line, "-w", "fields").stdout
    assert fields.startswith('"Name" : "n1"\n"MemberId" : 1\n')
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


def test_another_kind_of_server():
    server = grpc.server(futures.ThreadPoolExecutor(1))
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    (row,) = shown("status", "--endpoints", f"127.0.0.1:{port}", code=2)
    server.stop(0).wait()
    assert row["error"] == "not a paxos_rsm server"


def test_watch_repeats_it_until_it_is_interrupted(nobody, monkeypatch):
    pauses = iter([None])

    def pause(_):
        if next(pauses, "interrupted"):
            raise KeyboardInterrupt

    monkeypatch.setattr("paxos_rsm.cli.status.time", SimpleNamespace(sleep=pause))
    result = run("status", "--watch", "-w", "simple", "--endpoints", nobody)
    assert (result.exit_code, result.stdout) == (0, f"? {nobody} unreachable: connection refused\n" * 2)
    assert result.stderr.count("Error: no server answers") == 2
