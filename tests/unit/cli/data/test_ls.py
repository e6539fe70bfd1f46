"""``paxos-rsm ls`` against a simulated server."""

import re
from random import Random

import pytest

from paxos_rsm.store.machine.types import Compact, Put
from tests.unit.cli.helpers import queried, run, shown


def test_lists_one_level_with_one_name_per_line(server):
    assert run("ls").output == ""
    server.execute(
        *map(Put, (b"/x", b"app", b"app/", b"app/db/a", b"app/db/b", b"app/\n\x1b[2J\xff", b"app0"))
    )
    assert run("ls").output == "/\napp\napp/\napp0\n"
    assert run("ls", "app/").output == "app/\napp/\\n\\x1b[2J\\xff\napp/db/\n"
    assert run("ls", "app/d", "-w", "fields").output == '"Name" : "app/db/"\n'
    assert run("ls", "/", "--hex").output == "\\x2f\\x78\n"
    assert "* is part of" in run("ls", "app/*").stderr


def test_no_name_is_lost_or_repeated_between_pages(server):
    random = Random(1)
    keys = sorted({bytes(random.choices(b"\0./0\xff", k=random.randint(1, 6))) for _ in range(1_500)})
    server.execute(*map(Put, keys))
    for prefix in ("", "/", "0", "0/"):
        matches = (re.match(prefix.encode() + b"[^/]*/?", key) for key in keys)
        expected = sorted({match[0] for match in matches if match})
        assert [name.encode(errors="surrogateescape") for name in shown("ls", prefix)] == expected


def test_the_keys_of_a_folder_are_skipped(server):
    server.execute(*(Put(b"big/%d" % number) for number in range(1_000)), Put(b"next/a"))
    assert run("ls").stdout == "big/\nnext/\n"
    assert [(each.range.limit, each.range.keys_only) for each in queried(server)] == [(16, True)] * 2


@pytest.mark.slow
def test_a_pattern_matches_the_full_key_or_its_last_part(server):
    server.execute(*map(Put, (b"a/db/host", b"a/hosts/1", b"b/Host", "b/é".encode(), b"c/\n\xff", b"host")))
    for pattern, keys in {
        "host": ["a/db/host", "host"],
        "*host*": ["a/db/host", "a/hosts/1", "host"],
        "a*1": ["a/hosts/1"],
        "b/?": ["b/é"],
        "[A-Z]*": ["b/Host"],
        "[^a-z]": ["a/hosts/1", "b/é"],
        "hos[!t]": [],
        "[[^h]ost": ["a/db/host", "host"],
        "c/*": ["c/\n\udcff"],
        "db": [],
    }.items():
        assert shown("ls", "--match", pattern) == keys, pattern
    assert run("ls", "a/", "--match", "host").output == "a/db/host\n"
    assert "--match '*host*'" in run("ls", "*host*").stderr


def test_a_search_reads_pages_without_values(server):
    server.execute(*(Put(b"%03d" % number) for number in range(300)))
    assert shown("ls", "--match", "?99") == ["099", "199", "299"]
    assert [each.range.keys_only for each in queried(server)] == [True] * 3


def test_a_search_prints_each_page_at_once_and_reports_a_compaction(server):
    def compact(message):
        if message.HasField("read") and len(queried(server)) == 2:
            server.execute(Put(b"later"), Compact(22))

    server.execute(*(Put(b"%02d" % number) for number in range(20)))
    server.tap.reply = compact
    result = run("ls", "--match", "?9")
    assert (result.exit_code, result.stdout) == (1, "09\n")
    assert "incomplete" in result.stderr
