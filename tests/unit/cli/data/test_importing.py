"""``paxos-rsm import`` against a simulated server. An empty store is at revision 1."""

import asyncio
import json
import sys

import pytest

from paxos_rsm.cli.data import export_format
from paxos_rsm.store.machine.types import DeleteRange, LeaseGrant, Put
from tests.unit.cli.helpers import refused, run, shown, stored, submitted, values


def numbered(count, **more):
    return json.dumps({f"k{number:03}": "v" for number in range(count)} | more)


def test_writes_only_the_changes_in_one_transaction(server):
    server.execute(Put(b"p/same", b"1"), Put(b"p/old", b"1"), Put(b"p/other", b"1"))
    line, text = ("import", "-", "--prefix", "p/"), '{"same": "1", "old": "2", "new": ""}'
    assert run(*line, "--dry-run", stdin=text).stdout.startswith("create p/new\nupdate p/old\n1 created")
    assert not submitted(server)
    assert shown(*line, stdin=text) == {"created": 1, "updated": 1, "unchanged": 1, "dry_run": False}
    assert run(*line, stdin=text).output == "0 created, 0 updated, 3 unchanged\n"
    revisions = {key: kv.mod_revision for key, kv in stored(server).items()}
    assert revisions == {b"p/same": 2, b"p/other": 4, b"p/old": 5, b"p/new": 5}


def test_other_keys_between_those_of_the_file_do_not_matter(server):
    server.execute(LeaseGrant(60, 7), Put(b"z", b"1"))
    for other in (b"b", b"c", b"d"):
        server.execute(Put(other, lease=7))
        assert run("import", "-", "--dry-run", stdin='{"a": 1, "z": 1}').output.startswith(
            "create a\n1 created"
        )


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_values_keep_their_spelling_with_or_without_a_mark(server, tmp_path, encoding):
    text = '{\r\n"a": 1.10, "b": -0, "c": 1E400, "d": true,\r\n"e": "é", "f": {"base64": "/w\\n=="}}\r\n'
    (tmp_path / "keys").write_bytes(text.encode(encoding))
    assert run("import", str(tmp_path / "keys")).exit_code == 0
    assert list(values(server).values()) == [b"1.10", b"-0", b"1E400", b"true", "é".encode(), b"\xff"]


def test_reads_consuls_format_and_warns_about_dropped_fields(server):
    entries = [{"key": "a/", "flags": 0, "value": None}, {"key": "a/b", "flags": 0, "value": "/w=="}]
    assert run("import", "-", stdin=json.dumps(entries)).stderr == ""
    assert values(server) == {b"a/": b"", b"a/b": b"\xff"}
    entries[1] |= {"flags": 42, "namespace": "team"}
    flags, namespace = run("import", "-", stdin=json.dumps(entries)).stderr.splitlines()
    assert "flags" in flags
    assert "namespace" in namespace


def test_an_invalid_file_is_refused_with_its_cause(server, monkeypatch):
    monkeypatch.setattr(export_format, "FILE_MIB_MAX", 1)
    bad_values = ("null", "NaN", "{}", '[["base64", ""]]', '{"base64": 1234}', '{"base64": "!"}', '"\\udcff"')
    for text, words in {
        **{f'{{"a": "1", "bad": {value}}}': "'bad'" for value in bad_values},
        '{"a": 1, "a": 1}': "duplicate key 'a'",
        '{"é": 1, "\\udcc3\\udca9": 2}': "duplicate key 'é'",
        '[{"key": "a", "value": ""}, {"key": "a", "value": "", "namespace": "b"}]': "duplicate key 'a'",
        '[{"key": "a", "value": ""}, {"key": "b"}]': "entry 2",
        '[{"key": "a", "key": "b", "value": ""}]': "entry 1",
        '{"": 1}': "empty",
        "\n": "empty",
        '{\n"a": "1"': "line 2",
        "5": "JSON object",
        "[" * 1_000_000: "nested",
        b'{"a": "\xe9"}': "UTF-8",
        "{}" + " " * 2**20: "1 MiB",
    }.items():
        assert words in refused("import", "-", stdin=text, code=3), text[:80]
    assert not stored(server)


def test_a_leased_key_is_refused_before_the_first_batch(server):
    server.execute(LeaseGrant(60, 7), Put(b"z", b"v", lease=7))
    assert "'z', because it has a lease" in refused("import", "-", stdin=numbered(200, z="v"), code=1)
    assert not submitted(server)


def test_a_lease_that_appears_meanwhile_stops_the_import_and_a_repetition_completes_it(server):
    def interfere(message):
        if message.HasField("submit") and len(submitted(server)) == 1:
            server.execute(LeaseGrant(60, 7), Put(b"k199", lease=7))

    server.tap.reply = interfere
    result = run("import", "-", stdin=numbered(200))
    assert (result.exit_code, stored(server)[b"k199"].lease) == (1, 7)
    assert "'k199'" in result.stderr
    assert "confirmed 128 of 200" in result.stderr
    server.execute(DeleteRange(b"k199"))
    assert run("import", "-", stdin=numbered(200)).output == "72 created, 0 updated, 128 unchanged\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limits", "count", "is_atomic"),
    [
        ({}, 128, True),
        ({}, 129, False),
        ({"max_txn_ops": 200}, 200, True),
        ({"max_txn_ops": 600}, 600, True),
        ({"max_txn_ops": 5}, 20, False),
        ({"request_bytes_max": 1024}, 128, False),
    ],
)
def test_the_limits_of_the_server_decide_whether_it_is_atomic(start, limits, count, is_atomic):
    (server,) = start(1, **limits)
    asyncio.run(asyncio.sleep(2))  # the leader logs its limits
    result = run("import", "-", stdin=numbered(count))
    assert (result.exit_code, len(stored(server))) == (0, count)
    assert ({kv.mod_revision for kv in stored(server).values()} == {2}) == is_atomic
    assert ("not atomic" in result.stderr) == (f"{count} of {count}" in result.stderr) == (not is_atomic)


def test_a_value_that_is_too_large_is_refused_with_nothing_written(start):
    (server,) = start(1, request_bytes_max=20_000)
    result = run("import", "-", stdin=numbered(200, z="x" * 30_000))
    assert (result.exit_code, stored(server)) == (1, {})
    assert "'z'" in result.stderr
    assert shown("import", "-", stdin=numbered(200, z="x" * 20_000))["created"] == 201


@pytest.mark.slow
def test_needs_only_the_permissions_for_its_keys(server):
    script = """
        user add root --no-password
        user add ann:secret
        role add app
        role grant-permission app readwrite a
        role grant-permission app readwrite k --prefix
        user grant-role ann app
        auth enable
    """
    assert run("shell", stdin=script).exit_code == 0
    line = "--user", "ann:secret", "import", "-"
    assert "'z'" in refused(*line, stdin=numbered(200, z="1"), code=1)
    assert shown(*line, stdin=numbered(200, a="1"))["created"] == 201


def test_an_at_sign_is_part_of_the_file_name(server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert "without @" in refused("import", "@keys", code=1)
    (tmp_path / "@keys").write_text(numbered(1))
    assert shown("import", "@keys")["created"] == 1


def test_flatten_makes_folders_of_objects_and_text_of_lists(server):
    text = """{"base64": "top", "a": {"empty": {}, "b": {"n": 1.10, "base64": "x"}, "bin": {"base64": "/w=="},
        "list": [1.10, 1E400, "\\u00e9\\n", null, true, [], {}, {"base64": "/w==", "n": -0}]}}"""
    assert run("import", "-", "--flatten", stdin=text).exit_code == 0
    assert values(server) == {
        b"base64": b"top",
        b"a/b/n": b"1.10",
        b"a/b/base64": b"x",
        b"a/bin": b"\xff",
        b"a/list": '[1.10,1E400,"é\\n",null,true,[],{},{"base64":"/w==","n":-0}]'.encode(),
    }
    for nested in (text, '{"a": []}'):
        assert "--flatten" in refused("import", "-", stdin=nested, code=3)


def test_flatten_refuses_an_ambiguous_file(server):
    depth = 800 if sys.version_info < (3, 12) else 1_200  # the parser accepts it, but the import cannot
    for text, words in {
        '{"a": {"b": 1}, "a/b": 1}': "duplicate key 'a/b'",
        '{"a": {"b": 1}, "a": {"c": 1}}': "duplicate key 'a'",
        '{"a": {"b": null}}': "'a/b' is null",
        '{"a": {"base64": 1234}}': "base64",
        '{"a": [NaN]}': "NaN",
        '{"a": ["\\ud800"]}': "escape",
        '{"a": ' + "[" * depth + "]" * depth + "}": "nested",
    }.items():
        assert words in refused("import", "-", "--flatten", stdin=text, code=3), text[:80]


def test_a_list_without_flags_is_read_as_base64_with_a_warning(server):
    assert "base64" in run("import", "-", stdin='[{"key": "a", "value": "RVVS"}]').stderr
    assert values(server) == {b"a": b"EUR"}


@pytest.mark.parametrize("step", ["read_entries", "write_changes"])
def test_running_out_of_memory_is_explained(server, monkeypatch, step):
    def exhausted(*_, **__):
        raise MemoryError

    monkeypatch.setattr(f"paxos_rsm.cli.data.importing.{step}", exhausted)
    assert "memory; split" in refused("import", "-", stdin=numbered(1), code=1)


def test_null_values_are_counted_or_skipped_with_their_folders(server):
    kept = dict.fromkeys((b"p/db/password", b"p/tls/a/key", b"p/dir/a"), b"set")
    server.execute(*(Put(key, b"set") for key in (*kept, b"p/db/password2", b"p/tls2/a", b"p/empty/a")))
    server.execute(LeaseGrant(60, 7), Put(b"p/tls", b"leased", lease=7))
    text = '{"db": {"password": null}, "tls": null, "dir/": null, "new": null, "empty": "", "list": [null]}'
    line = "import", "-", "--flatten", "--prefix", "p/", "--prune", "p/"
    assert "(4 in all); give --skip-null" in refused(*line, stdin=text, code=3)
    line += ("--skip-null",)
    assert "whole folder" in refused(*line, stdin='{"new": null}', code=3)
    assert "duplicate" in refused(*line, stdin='{"a/b": null, "a": {"b": 1}}', code=3)
    assert run(*line, stdin=text).output.endswith("2 created, 0 updated, 0 unchanged, 4 skipped, 3 deleted\n")
    assert values(server) == kept | {b"p/tls": b"leased", b"p/empty": b"", b"p/list": b"[null]"}
    assert shown(*line, "--check", stdin=text)["unchanged"] == 2


def test_a_prefix_that_glues_names_together_causes_a_warning(server):
    def warning(prefix, *names):
        return run("import", "-", "--prefix", prefix, stdin=json.dumps(dict.fromkeys(names, 1))).stderr

    assert "'caféé'" in warning("café", "/a", "é")
    assert warning("app", "", "/a") == warning("app/", "a") == warning("app.", "a") == ""


def test_other_formats_are_called_unsupported(tmp_path):
    files = {"a.ini": "[db]\na=1", "a.properties": "# db\na.b=1", "a.csv": '"key","value"'}
    broken = {"a.json": "// db\n{}", "a.txt": ' {"a": 1,}', "consul": '[\n{"key"'}
    for name, text in (files | broken).items():
        (tmp_path / name).write_text(text)
        cause = refused("import", str(tmp_path / name), code=3).removeprefix(
            f"Error: cannot import {tmp_path}"
        )
        assert ("unsupported" in cause, "invalid JSON" in cause) == (name in files, name in broken)
    assert "unsupported" in refused("import", "-", stdin="A=1", code=3)


@pytest.mark.parametrize(
    ("file_format", "text"),
    [
        ("json", '{"beta": {"on": true, "share": 0.50}, "port": "80", "day": "2027-01-02", "all": [1]}'),
        ("yaml", "beta: {on: True, share: 0.50}\nport: '80'\nday: 2027-01-02\nall: [1]"),
        ("toml", 'beta = {on = true, share = 0.50}\nport = "80"\nday = 2027-01-02\nall = [1]'),
    ],
)
def test_json_values_are_the_same_in_every_format(server, file_format, text):
    line = "import", "-", "--format", file_format
    assert {"--flatten", "--json-values"} <= set(refused(*line, stdin=text, code=3).split())
    assert run(*line, "--json-values", stdin=text).exit_code == 0
    expected = {
        b"beta": b'{"on":true,"share":0.50}',
        b"port": b'"80"',
        b"day": b'"2027-01-02"',
        b"all": b"[1]",
    }
    assert values(server) == expected


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("a: {on: yes}", "yes"),
        ("a: 010", "010"),
        ("a: .inf", "quotes"),
        ("a:", "--skip-null"),
        ("[]", "mapping"),
        ('{"a": {"b": 1, "b": 2}}', "duplicate"),
    ],
)
def test_json_values_guess_no_type(server, text, words):
    assert words in refused("import", "-", "--format", "yaml", "--json-values", stdin=text, code=3)
    assert "together" in refused("import", "-", "--flatten", "--json-values", stdin=text)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ('{\n"a": 1 // one\n}', "line 2 has a comment"),
        ('{"a": /* one */ 1}', "comment"),
        ('// settings\n{"a": 1}', "comment"),
        ('{"a": 1}\n# end', "comment"),
        ('{"a": 1,\r\n}', "line 1 has a trailing comma"),
        ('{"a": [1, ]}', "trailing comma"),
        ("# settings\nA=1", ".env"),
    ],
)
def test_a_comment_or_a_trailing_comma_is_named(server, text, cause):
    assert cause in refused("import", "-", stdin=text, code=3)


def test_the_records_of_schedules_are_neither_pruned_nor_set_back(server):
    records = {b"celery/a/last": b"1766750400 running", b"celery/shop/last-run/mail": b"2027-01-01T00:00:00"}
    server.execute(*(Put(*pair) for pair in records.items()), Put(b"celery/page/last", b"17"))
    pruned = run("import", "-", "--prune", "celery/", stdin='{"celery/x": 1}')
    assert (pruned.exit_code, "celery/a/last" in pruned.stderr) == (0, True)
    for key in records:
        result = run("import", "-", stdin=json.dumps({key.decode(): "1766750000"}))
        assert (result.exit_code, "schedule" in result.stderr) == (1, True)
    assert values(server) == records | {b"celery/x": b"1"}
    assert shown("import", "-", stdin='{"celery/a/last": 1766760000}')["updated"] == 1
