"""``paxos-rsm export`` against a simulated server."""

import json
from random import Random

import pytest

from paxos_rsm.store.machine.types import Compact, DeleteRange, LeaseGrant, Put
from tests.unit.cli.helpers import queried, refused, run, values


def test_prints_a_sorted_object_without_leased_keys(server):
    assert run("export").output == "{}\n"
    server.execute(LeaseGrant(60, 7), *(Put(b"a/%d" % number, lease=7) for number in range(20)))
    server.execute(Put(b"a/\xff", b"\xff"), Put(b"a/c", "é\n".encode()), Put(b"a/b"), Put(b"b"))
    result = run("export", "a/")
    assert result.stdout == '{\n  "a/b": "",\n  "a/c": "é\\n",\n  "a/\\udcff": {"base64": "/w=="}\n}\n'
    assert "20 keys" in result.stderr


def test_any_bytes_survive_export_and_import(server):
    random = Random(1)
    parts = [
        b"\xff",
        b"\xc3",
        b"\xed\xb3\xbf",
        b"\\udcff",
        *(char.encode() for char in '\0\r\n"1é😀\ufeff\x9b'),
    ]

    def drawn(least):
        return b"".join(random.choices(parts, k=random.randint(least, 4)))

    expected = {drawn(1): drawn(0) for _ in range(300)}
    server.execute(*(Put(*pair) for pair in expected.items()))
    exported = run("export").stdout_bytes
    server.execute(DeleteRange(b"\0", b"\0"))
    assert run("import", "-", stdin=exported).exit_code == 0
    assert values(server) == expected


def export_during(server, *commands):
    """Exports 30 keys, and executes the commands before the second page."""
    server.execute(*(Put(b"%02d" % number, b"old") for number in range(30)))

    def interfere(message):
        if message.read.requests and len(queried(server)) == 2:
            server.execute(*commands)

    server.tap.reply = interfere
    return run("export")


def test_all_pages_have_one_revision(server):
    result = export_during(server, Put(b"29", b"new"), DeleteRange(b"28"))
    assert values(server)[b"29"] == b"new"
    assert list(json.loads(result.stdout).values()) == ["old"] * 30


def test_a_failed_export_is_not_valid_json(server):
    result = export_during(server, Put(b"29", b"new"), Compact(32))
    assert result.exit_code == 1
    assert "compacted" in result.stderr
    with pytest.raises(json.JSONDecodeError):
        json.loads(result.stdout)


def test_a_relative_export_copies_a_folder(server):
    server.execute(Put("é/".encode(), b"1"), Put("é/é/x".encode(), b"2"))
    text = run("export", "é/", "--relative").stdout
    assert json.loads(text) == {"": "1", "é/x": "2"}
    assert "--prefix" in refused("import", "-", stdin=text, code=3)
    assert run("import", "-", "--prefix", "b/", stdin=text).exit_code == 0
    assert run("export", "b/", "--relative").stdout == text
    for prefix in ("", "b"):
        assert "slash" in refused("export", prefix, "--relative")
