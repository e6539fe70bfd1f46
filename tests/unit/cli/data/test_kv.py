"""The key-value commands: ``put``, ``get``, ``del``, ``cas`` and ``compaction``.

``shown`` runs a command and returns its JSON output. ``refused`` runs a command that must exit with ``code``
(default: 128, bad usage), and returns its error. ``nobody`` is an endpoint without a server.
"""

import asyncio
import json
import shlex
import sys

import click
import pytest

from paxos_rsm.cli.data.kv import bounds_of, complete_key, get
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.v1 import kv_pb2 as pb
from tests.unit.cli.helpers import (
    check_refused,
    completed,
    interrupted,
    queried,
    refused,
    run,
    shown,
    stored,
    submitted,
)


def as_json(*line):
    """Returns the output of a command with ``-w json``. Checks that the header is complete, and keeps its revision."""
    answer = shown(*line)
    header = answer.pop("header")
    assert header.keys() == {"cluster_id", "member_id", "raft_term", "revision"}
    assert all(header.values())
    return {"revision": header["revision"], **answer}


@pytest.fixture
def filled(server):
    """A server with a=1, b/1=2, b/2=3 and c=4, written at the revisions 2 to 5."""
    for key, value in ((b"a", b"1"), (b"b/1", b"2"), (b"b/2", b"3"), (b"c", b"4")):
        server.put(key, value)
    return server


# ---- put -------------------------------------------------------------------------------------------------


def test_put_keeps_the_bytes_of_a_value(server):
    for line, stdin, value in (
        (("k", "hello"), None, b"hello"),
        (("k",), b"\x00\xff\n", b"\x00\xff\n"),
        (("k", ""), None, b""),
        (("--", "k", "-5"), None, b"-5"),
    ):
        result = run("put", *line, stdin=stdin)
        assert (result.exit_code, result.stdout) == (0, "OK\n")
        assert stored(server)[b"k"].value == value
    assert server.tap.closes == 4, "each command closes its session"


def test_put_prints_what_was_there_before(server):
    assert run("put", "--prev-kv", "k", "old").stdout == "OK\n"
    assert run("put", "--prev-kv", "k", "new").stdout == "OK\nk\nold\n"
    assert as_json("put", "k", "x") == {"revision": 4}
    shown = as_json("put", "--prev-kv", "k", "y")
    assert (shown["revision"], shown["prev_kv"]["value_text"]) == (5, "x")
    assert as_json("put", "--prev-kv", "n", "y") == {"revision": 6}
    assert run("put", "--prev-kv", "--hex", "n", "z").stdout == "OK\n\\x6e\n\\x79\n"


def test_put_attaches_keeps_and_drops_a_lease(server):
    assert "lease 00000000000000ff granted" in run("lease", "grant", "100", "--id", "ff").stdout
    assert run("put", "k", "v", "--lease", "ff").stdout == "OK\n"
    assert run("put", "k", "w", "--ignore-lease").stdout == "OK\n"
    assert (stored(server)[b"k"].lease, stored(server)[b"k"].value) == (255, b"w")
    assert run("put", "k", "--ignore-value").stdout == "OK\n"
    assert (stored(server)[b"k"].lease, stored(server)[b"k"].value) == (0, b"w")
    unknown = refused("put", "k", "v", "--lease", "0xfe", code=1)
    assert unknown == "Error: etcdserver: requested lease not found\n"
    assert refused("put", "n", "--ignore-value", code=1) == "Error: etcdserver: key not found\n"


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="arguments are bytes on Linux only")
def test_an_argument_that_is_no_utf8_comes_through(server):
    run("put", b"k\xff".decode("utf-8", "surrogateescape"), "v")
    assert list(stored(server)) == [b"k\xff"]
    assert run("get", b"k\xff".decode("utf-8", "surrogateescape")).stdout_bytes == b"k\xff\nv\n"


# ---- get -------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_get_prints_the_keys_that_its_options_select(filled):
    for line, output in {
        "a": "a\n1\n",
        "nothing": "",
        "--prefix b/": "b/1\n2\nb/2\n3\n",
        "b/ c": "b/1\n2\nb/2\n3\n",
        "--from-key b/2": "b/2\n3\nc\n4\n",
        "--prefix --keys-only": "a\n\nb/1\n\nb/2\n\nc\n\n",
        "--from-key '' --keys-only": "a\n\nb/1\n\nb/2\n\nc\n\n",
        "--prefix b/ --print-value-only": "2\n3\n",
        "--prefix b/ --count-only": "2\n",
        "--prefix --limit 1": "a\n1\n",
        "--prefix b/ --order descend": "b/2\n3\nb/1\n2\n",
        "--prefix '' --sort-by MODIFY --order DESCEND --limit 1": "c\n4\n",
        "--prefix b/ --rev 3": "b/1\n2\n",
        "a --hex": "\\x61\n\\x31\n",
    }.items():
        result = run("get", *shlex.split(line))
        assert (result.exit_code, result.stdout, result.stderr) == (0, output, ""), line


def test_get_passes_its_options_to_the_request(filled):
    run("get", "a", *("--rev", "3", "--order", "descend", "--sort-by", "modify", "--consistency", "s"))
    (request,) = queried(filled)
    assert request.range == pb.RangeRequest(
        key=b"a",
        revision=3,
        sort_order=pb.RangeRequest.DESCEND,
        sort_target=pb.RangeRequest.MOD,
        serializable=True,
    )


def test_only_unbounded_ranges_are_read_in_pages(filled):
    """A paged read shows in the request as a limit, although the command line has none."""
    for line, paged in {
        "--prefix b/": True,
        "b/ c --order DESCEND --sort-by key": True,
        "--from-key b --keys-only": True,
        "a": False,
        "--prefix b/ --limit 1": False,
        "--prefix b/ --count-only": False,
        "--prefix b/ --rev 4": False,
        "--prefix b/ --consistency s": False,
        "--prefix b/ --sort-by VALUE": False,
    }.items():
        filled.tap.received.clear()
        assert run("get", *line.split()).exit_code == 0
        (request,) = queried(filled)
        assert (request.range.limit > 1) is paged, line
    shown = as_json("get", "--prefix", "b/")
    assert (shown["revision"], shown["count"], "more" in shown) == (5, 2, False)


def test_get_as_json(filled):
    kv = {"key": "YQ==", "key_text": "a", "value": "MQ==", "value_text": "1"}
    kv |= {"create_revision": 2, "mod_revision": 2, "version": 1}
    assert as_json("get", "a") == {"revision": 5, "count": 1, "kvs": [kv]}

    # A binary value has no text field.
    run("put", "bin", stdin=b"\x00\xff")
    binary = as_json("get", "bin")["kvs"][0]
    assert (binary["value"], "value_text" in binary, binary["key_text"]) == ("AP8=", False, "bin")
    keys = as_json("get", "--prefix", "b/", "--keys-only")["kvs"]
    assert ["value" in kv for kv in keys] == [False, False]
    assert as_json("get", "--prefix", "b/", "--count-only") == {"revision": 6, "count": 2}

    # A serializable read also says how current the server is.
    stale = as_json("get", "a", "--consistency", "s")
    assert stale["applied_slot"] == filled.replica.status().applied_slot
    assert 0 <= stale["leader_age_ms"] < 1_000


def test_get_in_the_other_formats(filled):
    lines = run("get", "a", "-w", "fields").stdout.splitlines()
    assert lines[:2] == [
        f'"ClusterID" : {filled.config.cluster_id}',
        f'"MemberID" : {filled.config.member_id}',
    ]
    table = run("get", "--prefix", "b/", "-w", "table").stdout
    assert "create revision" in table
    assert "b/2" in table
    assert "value" not in run("get", "--prefix", "b/", "--keys-only", "-w", "table").stdout


# ---- which keys ------------------------------------------------------------------------------------------


def test_key_arguments_and_flags_become_a_range():
    """Each row has KEY, RANGE_END, --prefix and --from-key, and then the expected key and range end."""
    for *arguments, key, end in (
        ("k", None, False, False, b"k", b""),
        ("k", "l", False, False, b"k", b"l"),
        ("k", None, True, False, b"k", b"l"),
        ("", None, True, False, b"\0", b"\0"),
        (None, None, True, False, b"\0", b"\0"),
        ("k", None, False, True, b"k", b"\0"),
        ("", None, False, True, b"\0", b"\0"),
    ):
        flags = dict(zip(("key", "range_end", "prefix", "from_key"), arguments, strict=True))
        assert bounds_of(flags) == (key, end), flags


def test_invalid_usage(server):
    check_refused(
        {
            "get": "Missing argument 'KEY'",
            "get --prefix --from-key a": "cannot be used together",
            "get --prefix a b": "RANGE_END cannot be used",
            "get a --keys-only --print-value-only": "cannot be used together",
            "get a --print-value-only -w json": "needs -w simple",
            "del --prefix": "KEY is missing",
            "cas --absent k old new": "3 arguments were given",
            "put k v --ignore-value": "VALUE cannot be given",
            "put k v --ignore-lease --lease 1": "--lease cannot be given",
        }
    )
    assert not server.tap.calls


# ---- del, cas, compaction --------------------------------------------------------------------------------


def test_del_prints_the_count_and_what_was_there(filled):
    assert run("del", "a").stdout == "1\n"
    assert run("del", "a").stdout == "0\n"
    assert run("del", "--prev-kv", "--range", "b/", "c").stdout == "2\nb/1\n2\nb/2\n3\n"
    assert list(stored(filled)) == [b"c"]
    shown = as_json("del", "--prev-kv", "c")
    assert (shown["deleted"], [kv["value_text"] for kv in shown["prev_kvs"]]) == (1, ["4"])
    assert as_json("del", "c") == {"revision": 8}


@pytest.mark.parametrize(
    ("line", "remedy"),
    [
        ('del --prefix ""', "--all"),
        ('del --from-key ""', "--all"),
        ("del --from-key", "--all"),
        ('del --range "" z', "--all"),
        ("del --all a", "KEY"),
        ('del --all "" z', "RANGE_END"),
        ("del a c", "--range"),
        ('del a ""', "--range"),
    ],
)
def test_del_deletes_no_range_by_accident(filled, line, remedy):
    environment = {"PAXOS_RSM_DEL_ALL": "1", "PAXOS_RSM_DEL_SELECT_ALL": "1"}
    assert remedy in refused(*shlex.split(line), env=environment)
    assert remedy in refused("shell", stdin=line)
    assert remedy in refused("txn", stdin=f"\n{line}\n\n\n", code=3).removeprefix(
        f"Error: invalid txn request: {line}"
    )
    assert len(stored(filled)) == 4


@pytest.mark.parametrize("line", ["del --all", 'del --prefix "" --all', 'del --from-key "" --all'])
def test_del_deletes_all_keys_on_request(filled, line):
    assert run(*shlex.split(line)).output == "4\n"
    filled.put(b"\0")
    assert run("txn", stdin=f"\n{line}\n\n\n").output == "SUCCESS\n\n1\n"


def test_cas(server):
    assert run("cas", "--absent", "owner", "me").stdout == "OK\n"
    assert run("cas", "owner", "me", "you").stdout == "OK\n"
    assert stored(server)[b"owner"].value == b"you"
    assert run("cas", "owner", "you", "me", "-w", "fields").stdout == '"Succeeded" : true\n'


def test_cas_that_does_not_match_exits_1_with_the_reason(server):
    run("put", "owner", "nobody")
    for line, reason in (
        (("cas", "owner", "me", "you"), "does not have the value 'me'"),
        (("cas", "--absent", "owner", "you"), "already exists"),
    ):
        assert refused(*line, code=1) == f"Error: nothing was written: 'owner' {reason}\n"
        assert shown(*line, code=1) == {"succeeded": False}
        assert stored(server)[b"owner"].value == b"nobody"


def test_compaction(filled):
    assert run("compaction", "3").stdout == "compacted revision 3\n"
    assert as_json("compaction", "4", "--physical") == {"revision": 5}
    assert [(each.compact.revision, each.compact.physical) for each in submitted(filled)] == [
        (3, False),
        (4, True),
    ]
    assert refused("compaction", "3", code=1) == (
        "Error: etcdserver: mvcc: required revision has been compacted; "
        "revisions that were lost in a restore count as compacted\n"
    )


# ---- what goes wrong -------------------------------------------------------------------------------------


def test_an_unknown_outcome_is_an_error_after_the_time_limit(server):
    """The server receives the put but holds back its response."""
    server.tap.reply = lambda message: server.hold() if message.HasField("submit") else None
    loop = server.process.loop
    began = loop.now
    sentence = refused("put", "a", "b", "--command-timeout", "250ms", code=1)
    assert "may or may not have been executed" in sentence
    assert 0.25 <= loop.now - began < 1, "simulated seconds"


# ---- completion ------------------------------------------------------------------------------------------


def completions(endpoint, incomplete):
    """Returns the keys that the shell completion of ``get`` offers."""
    context = click.Context(get, obj=GlobalOptions(endpoints=(endpoint,)))
    return [item.value for item in complete_key(context, get.params[0], incomplete)]


def test_keys_are_completed(server):
    for key in (b"app/x", b"app/y", b"two words", b"\xff", b"b"):
        server.put(key)
    assert completions(server.endpoint, "app/") == ["app/x", "app/y"]
    assert completions(server.endpoint, "") == ["app/", "b"]  # without the keys that need quotes
    assert completed("del --prefix b", PAXOS_RSM_ENDPOINTS=server.endpoint) == {"b"}
    assert completions(server.endpoint, "a") == ["app/", "app/x", "app/y"]  # so that bash adds no space
    assert all(each.range.keys_only for each in queried(server))


@pytest.mark.slow
def test_completion_skips_over_folders_without_a_quorum(start):
    survivor, *others = start(3)
    for other in others:
        asyncio.run(other.crash())
    asyncio.run(asyncio.sleep(10))
    for key in (*(b"big/%d" % number for number in range(300)), b"next/a", b"z"):
        survivor.put(key)
    assert completions(survivor.endpoint, "") == ["big/", "next/", "z"]
    assert len(queried(survivor)) == 2


@pytest.mark.slow
def test_completion_skips_a_frozen_server(start):
    frozen, other = start(2)
    other.put(b"k")
    frozen.tap.silent = True
    assert completed("get k", PAXOS_RSM_ENDPOINTS=f"{frozen.endpoint},{other.endpoint}") == {"k"}
    assert frozen.tap.streams


def test_a_completion_asks_for_no_password(nobody, monkeypatch):
    monkeypatch.setattr(GlobalOptions, "prepare_endpoints", lambda _: pytest.fail("may ask for a password"))
    context = click.Context(get, obj=GlobalOptions(endpoints=(nobody,), user="ann"))
    assert complete_key(context, get.params[0], "a") == []


@pytest.mark.slow
def test_without_a_server_there_are_no_completions(nobody):
    assert completions(nobody, "a") == []


def test_an_empty_value_has_a_text_unless_it_was_not_read(server):
    server.put(b"k")
    assert shown("get", "k")["kvs"][0]["value_text"] == ""
    assert "value_text" not in shown("get", "k", "--keys-only")["kvs"][0]
    responses = shown("txn", stdin='mod("k") = "0"\n\n\nget k\nget k --keys-only\n\n')["responses"]
    assert [each["Response"]["ResponseRange"]["kvs"][0].get("value_text") for each in responses] == ["", None]
    assert shown("del", "k", "--prev-kv")["prev_kvs"][0]["value_text"] == ""
    lines = interrupted("watch", "k", "--rev", "2", "-w", "json").stdout.splitlines()
    assert [event["kv"].get("value_text") for line in lines for event in json.loads(line)["Events"]] == [
        "",
        None,
    ]


def test_get_raw_writes_exactly_the_value(server):
    for value in (b"", b"\xff\0\x1b[1m\r\n"):
        server.put(b"k", value)
        result = run("get", "--raw", "k")
        assert (result.exit_code, result.stdout_bytes) == (0, value)
    assert "'missing'" in refused("get", "--raw", "missing", code=1)
    for more in ("z", "--prefix", "--from-key", "--keys-only", "--count-only", "--hex", "-wjson"):
        assert "--raw" in refused("get", "--raw", "k", more)
    assert "--raw" in refused("txn", stdin="\nget k --raw\n\n\n", code=3).rpartition(": ")[2]


def test_put_with_a_ttl_grants_a_lease(server):
    for more in ("--lease=7", "--ignore-lease", "--ttl=0"):
        assert run("put", "k", "v", "--ttl=5", more).exit_code == 128
    assert "--lease" in refused("txn", stdin="\nput k v --ttl 5\n\n\n", code=3)
    assert run("put", "k", "v", "--ttl", "2m").output == "OK\n"
    assert shown("lease", "timetolive", f"{stored(server)[b'k'].lease:x}")["granted-ttl"] == 120


def test_cas_grants_keeps_or_drops_a_lease(server):
    assert run("cas", "--absent", "k", "1", "--ttl", "7d").exit_code == 0
    lease = stored(server)[b"k"].lease
    assert shown("lease", "timetolive", f"{lease:x}")["granted-ttl"] == 7 * 86_400
    assert "nothing was written" in refused("cas", "k", "0", "2", "--ttl", "7d", code=1)
    assert shown("lease", "list")["leases"] == [{"id": lease}]
    assert run("cas", "k", "1", "2", "--ignore-lease").exit_code == 0
    assert stored(server)[b"k"].lease == lease
    assert "does not have the value" in refused("cas", "k", "0", "3", code=1)
    assert "--ignore-lease" in refused("cas", "k", "2", "3", code=1)
    assert (stored(server)[b"k"].value, stored(server)[b"k"].lease) == (b"2", lease)
    assert "--ttl" in refused("cas", "k", "2", "3", "--ttl", "0", "--ignore-lease")
    assert run("cas", "k", "2", "3", "--ttl", "0").exit_code == 0
    assert stored(server)[b"k"].lease == 0
    check_refused(
        {"cas k 3 4 --ignore-lease --ttl 5": "--ttl", "cas k 4 --ignore-lease --absent": "--absent"}
    )


@pytest.mark.parametrize("line", ["put k v --ttl", "lease grant", "lock k --ttl", "elect k me --ttl"])
def test_every_ttl_takes_days(server, line):
    interrupted(*line.split(), "1d12h")
    assert [each.lease_grant.TTL for each in submitted(server) if each.HasField("lease_grant")] == [129_600]


@pytest.mark.slow
@pytest.mark.parametrize("has_terminal", [True, False])
def test_only_a_terminal_gets_hints(server, monkeypatch, has_terminal):
    if has_terminal:
        monkeypatch.setattr("paxos_rsm.cli.data.kv._has_terminal", lambda: True)
    for value in ("{on: true}", '{"on": True}', "{'on': 1}", '{"on": 1', "[a,b]", "[1, 2,]"):
        assert ("JSON" in run("put", "app/flag", value).stderr) == has_terminal, value
    for value in ('{"on": true}', "[1, 2]", "{name}", "[::1]:80", "[INFO] a, b", "[db]\nports = [1, 2]"):
        assert run("put", "app/flag", value).output == "OK\n", value
    assert ("--prefix" in run("get", "app/").stderr) == has_terminal
    run("put", "app/", "a value")
    assert [run("get", *line).stderr for line in (["app/"], ["none"], ["none/", "--prefix"])] == [""] * 3
