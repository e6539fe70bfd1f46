import sys

import pytest

from paxos_rsm.cli.failures import BadInput
from paxos_rsm.cli.watch import WatchArguments, parse_line
from paxos_rsm.client import KeyValue, WatchEvent
from paxos_rsm.errors import Compacted
from tests.unit.cli.fake_client import FakeWatch
from tests.unit.cli.helpers import refused, run, shown

BEFORE = KeyValue(b"a", b"0", 1, 2, 2)
PUT = WatchEvent("put", KeyValue(b"a", b"1", 2, 2, 3), 3, BEFORE)
DELETE = WatchEvent("delete", KeyValue(b"a", b"", 0, 0, 4), 4)
PROGRESS = WatchEvent("progress", KeyValue(b"", b"", 0, 0, 0), 9)


def test_prints_what_comes(client):
    client.batches = [[PUT], [DELETE, PROGRESS]]
    result = run("watch", "a", "--prev-kv", "--rev", "3", "--progress-notify")
    assert result.stdout == "PUT\na\n0\na\n1\nDELETE\na\n\nprogress notify: 9\n"
    options = {"start_revision": 3, "prev_kv": True, "progress": True}
    assert ("watch", {"key": b"a", "end": None, **options}) in client.calls
    run("watch", "--prefix", "a")
    options = {"start_revision": 0, "prev_kv": False, "progress": False}
    assert ("watch", {"key": b"a", "end": b"b", **options}) in client.calls


def test_what_came_together_is_one_response_in_json(client):
    client.batches = [[PUT, DELETE]]
    told = shown("watch", "a")
    assert (told["Header"]["revision"], told["Header"]["member_id"]) == (4, 22)
    assert [event.get("type", 0) for event in told["Events"]] == [0, 1]
    assert told["Events"][0]["prev_kv"]["value_text"] == "0"


def test_runs_a_command_for_each(client, capfd):
    client.batches = [[PUT, DELETE]]
    names = ("EVENT_TYPE", "KEY", "VALUE", "REVISION")
    code = f"import os; print(*(os.environ['PAXOS_RSM_WATCH_' + n] for n in {names}), os.environ['ETCD_WATCH_KEY'])"
    result = run("watch", "a", "--", sys.executable, "-c", code)
    assert result.exit_code == 0, result.stderr
    assert capfd.readouterr().out == 'PUT a 1 3 "a"\nDELETE a  4 "a"\n'
    client.batches = [[PUT], [DELETE]]
    result = run("watch", "a", "--", sys.executable, "-c", "raise SystemExit(3)")
    assert (result.exit_code, result.stdout) == (1, "PUT\na\n0\na\n1\n"), "a failure ends the watch"
    assert result.stderr.endswith("failed with exit code 3\n")


def test_what_is_compacted_is_an_error(client, monkeypatch):
    async def next_batch(self):
        raise Compacted("compacted", compact_revision=7)

    monkeypatch.setattr(FakeWatch, "next_batch", next_batch)
    assert (run("watch", "a").exit_code, run("watch", "a").stderr) == (1, "Error: compacted\n")
    monkeypatch.setattr(FakeWatch, "resume_revision", 0)
    interactive = run("watch", "-i", stdin=b"watch a\nprogress\n")
    assert (interactive.exit_code, interactive.stderr) == (1, "Error: compacted\n")


def test_interactive(client):
    client.batches = [[PUT]]
    result = run("watch", "-i", stdin=b"watch a --rev 3\n\nwatch b c\nprogress\n")
    assert (result.exit_code, result.stderr) == (0, "")
    printed = ["PUT", "a", "0", "a", "1"]
    assert sorted(result.stdout.splitlines()) == sorted([*printed, *printed, "progress notify: 1"])
    asked = [arguments for what, arguments in client.calls if what == "watch"]
    assert [(each["key"], each["end"], each["start_revision"]) for each in asked] == [
        (b"a", None, 3),
        (b"b", b"c", 0),
    ]


def test_a_line_that_cannot_be_read_is_told_of_and_the_rest_goes_on(client):
    client.batches = [[PUT]]
    result = run("watch", "-i", stdin=b"foo\nwatch a\nprogress\n")
    assert result.exit_code == 3
    assert "PUT\na\n" in result.stdout
    assert result.stderr == "Error: Invalid command foo (only support watch and progress)\n"


def test_lines():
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


def test_invalid_usage(client):
    for line in ([], ["-i", "a"], ["a", "b", "--prefix"], ["--", "a"]):
        refused("watch", *line)
    assert not client.calls
