"""``paxos-rsm watch``. An event prints its type, the previous key and value if requested, and the key and value.

``refused`` runs a command that must exit with ``code`` (default: 128, bad usage), and returns its error.
``interrupted`` runs a command until Ctrl-C, which exits with 5.
"""

import asyncio
import json
import shlex

import pytest

from paxos_rsm.cli.data.watch import WatchArguments, parse_line
from paxos_rsm.cli.failures import BadInput
from tests.unit.cli.helpers import interrupted, refused, run


@pytest.fixture
def server(start):
    """The key a is put at the revisions 2 and 3, and deleted at 4."""
    (server,) = start(1, watch_progress_notify_ms=100)
    server.put(b"a", b"0")
    server.put(b"a", b"1")
    run("del", "a")
    return server


def test_past_and_new_events_are_printed(server):
    result = interrupted("watch", "a", "--prev-kv", "--rev", "3")
    assert (result.exit_code, result.stdout) == (5, "PUT\na\n0\na\n1\nDELETE\na\n1\na\n\n")
    result = interrupted(
        "watch", "--prefix", "a", meanwhile=lambda: server.call("KV/Put key: 'ab' value: '2'")
    )
    assert result.stdout == "PUT\nab\n2\n"


def test_progress_is_printed_when_other_keys_change(server):
    async def write_and_wait():
        await server.call("KV/Put key: 'b'")
        await asyncio.sleep(0.25)

    result = interrupted("watch", "a", "--progress-notify", meanwhile=write_and_wait)
    assert result.stdout == "progress notify: 5\n"


def test_events_that_arrive_together_are_one_json_response(server):
    reported = json.loads(interrupted("watch", "a", "--rev", "3", "--prev-kv", "-w", "json").stdout)
    assert (reported["Header"]["revision"], reported["Header"]["member_id"]) == (4, server.config.member_id)
    assert [event.get("type", 0) for event in reported["Events"]] == [0, 1]  # PUT, DELETE
    assert reported["Events"][0]["prev_kv"]["value_text"] == "0"


def test_a_command_runs_for_each_event_with_the_event_in_its_environment(server, programs, capfd):
    variables = (f'"$PAXOS_RSM_WATCH_{name}"' for name in ("EVENT_TYPE", "KEY", "VALUE", "REVISION"))
    interrupted("watch", "a", "--rev", "3", "--", "sh", "-c", f"echo {' '.join(variables)} $ETCD_WATCH_KEY")
    assert capfd.readouterr().out == 'PUT a 1 3 "a"\nDELETE a  4 "a"\n'
    result = run("watch", "a", "--rev", "3", "--", "sh", "-c", "echo ran; exit 3")
    assert (result.exit_code, capfd.readouterr().out) == (1, "ran\n"), "a failure ends the watch"
    assert result.stderr.endswith("failed with exit code 3\n")


def test_watching_from_a_compacted_revision_is_an_error(server):
    run("compaction", "4")
    message = refused("watch", "a", "--rev", "2", code=1)
    assert message.endswith("Next available revision: 4\n")
    assert refused("watch", "-i", stdin=b"watch a --rev 2\nprogress\n", code=1) == message


def test_interactive_mode_reads_watches_and_progress_requests_from_stdin(server):
    server.put(b"b1", b"2")
    result = run("watch", "-i", stdin=b"watch a --rev 4\n\nwatch b c --rev 2\nprogress\n")
    assert (result.exit_code, result.stderr) == (0, "")
    assert result.stdout == "DELETE\na\n\nPUT\nb1\n2\nprogress notify: 5\n"


def test_an_invalid_line_is_reported_and_later_lines_still_run(server):
    result = run("watch", "-i", stdin=b"foo\nwatch a --rev 3\nprogress\n")
    assert result.exit_code == 3
    assert "PUT\na\n" in result.stdout
    assert result.stderr == "Error: Invalid command foo (only support watch and progress)\n"


def test_interactive_lines_are_parsed():
    options = WatchArguments(b"a", b"c", 0, True, True, ("echo", "x y", "-n"))
    for line, request in {
        "progress": None,
        "watch a": WatchArguments(b"a", b""),
        "watch 'a b' --prefix --rev 3": WatchArguments(b"a b", b"a c", 3),
        'watch a c --prev-kv --progress-notify -- echo "x y" -n': options,
    }.items():
        assert parse_line(line) == request


def test_bad_lines(subtests):
    for line in ("get a", "watch", "watch a --nonsense", "watch 'a", "watch -i", "watch --help"):
        with subtests.test(line), pytest.raises(BadInput):
            parse_line(line)


def test_invalid_usage(start):
    for line in ([], ["-i", "a"], ["a", "b", "--prefix"], ["--", "a"]):
        refused("watch", *line)


@pytest.mark.parametrize(
    "line",
    [
        "a reload.sh",
        "/a ./missing.sh",
        "a sh reload.sh",
        "a sh -c true",
        "a 'sh reload.sh'",
        "--prefix a ./reload.sh",
        "a --rev 1 reload.sh now",
    ],
)
def test_a_command_without_the_dashes_gets_a_warning_before_any_error(server, tmp_path, monkeypatch, line):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "reload.sh").touch()
    said = interrupted("watch", *shlex.split(line)).stderr
    assert "watch KEY -- COMMAND" in said.splitlines()[0]
    assert said.count("Warning") == 1


def test_a_range_gets_no_warning(server, tmp_path):
    for line in (["a", "no-such-program"], ["/", str(tmp_path)], ["sh"], ["s", "sh", "--", "true"]):
        assert "Warning" not in interrupted("watch", *line).stderr, line


def test_an_interactive_line_without_the_dashes_gets_the_warning(capsys):
    assert parse_line("watch a sh") == WatchArguments(b"a", b"sh")
    assert "-- COMMAND" in capsys.readouterr().err


WAITING = pytest.mark.parametrize("line", [["watch", "a"], ["elect", "e", "--listen"]])


@pytest.mark.slow
@WAITING
def test_an_outage_is_reported_once_and_so_is_its_end(server, line):
    async def lose_the_leader_twice():
        for _ in range(2):
            await server.set_leader(False)
            await asyncio.sleep(15)
            await server.set_leader(True)
            await asyncio.sleep(5)

    said = interrupted(*line, meanwhile=lose_the_leader_twice).stderr.splitlines()
    assert [each.partition(":")[0] for each in said[:4]] == ["Warning", "Note"] * 2
    assert "no leader" in said[0]


@WAITING
def test_a_crash_of_the_only_server_is_reported(server, line):
    async def crash():
        await server.crash()
        await asyncio.sleep(6)

    assert interrupted(*line, meanwhile=crash).stderr.count("no server with a leader can be reached") == 1


@pytest.mark.slow
@WAITING
def test_a_failover_is_not_reported(start, line):
    async def fail_over():
        await stages[0].set_leader(False)
        for each in stages:
            each.node.start_election = lambda: None
        await stages[0].crash()
        await asyncio.sleep(2)  # the client tries each endpoint several times
        await stages[1].set_leader(True)
        await asyncio.sleep(8)
        await stages[1].call("KV/Put key: 'a' value: 'after'")
        await stages[1].call("Lease/LeaseGrant ID: 1 TTL: 100")
        await stages[1].call("KV/Put key: 'e/1' value: 'after' lease: 1")

    stages = start(3)
    endpoints = ",".join(each.endpoint for each in stages)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("random.sample", lambda items, _count: list(items))  # the watch begins at n1
        result = interrupted(*line, "--endpoints", endpoints, meanwhile=fail_over)
    assert ("after" in result.stdout, "Warning" in result.stderr) == (True, False)
