"""``paxos-rsm history`` against a simulated server. An empty store is at revision 1."""

from random import Random

import pytest

from paxos_rsm.store.machine.types import DeleteRange, LeaseGrant, Put
from tests.unit.cli.helpers import queried, refused, run, shown


def test_lists_the_changes_of_a_deleted_key_in_each_format(server):
    assert run("history", "k", "-w", "json").output == "[]\n"
    assert "never" in run("history", "k").stderr
    server.execute(Put(b"k", b"a\nb"), Put(b"k", b"\xff"), LeaseGrant(60, 7), Put(b"k", lease=7))
    run("lease", "revoke", "7")
    assert run("history", "k").output == "5 delete\n4 put\n3 put \\xff\n2 put a\\nb\n"
    assert shown("history", "k") == [
        {"revision": 5, "kind": "delete"},
        {"revision": 4, "kind": "put", "value_text": ""},
        {"revision": 3, "kind": "put", "value": "/w=="},
        {"revision": 2, "kind": "put", "value": "YQpi", "value_text": "a\nb"},
    ]
    assert "2 put \\x61\\x0a\\x62" in run("history", "k", "--hex").stdout
    assert '"Kind" : "delete"' in run("history", "k", "-w", "fields").stdout
    assert "revision" in run("history", "k", "-w", "table").stdout


def test_a_long_history_takes_few_reads(server):
    server.execute(*[Put(b"k")] * 200)
    assert len(shown("history", "k")) == 20
    assert not server.tap.creates
    assert len(shown("history", "k", "--limit", "0")) == 200
    assert len(queried(server)) < 30


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_agrees_with_a_model_for_any_limit_and_compaction(server, seed):
    random, changes, exists = Random(seed), [], False
    for revision in range(2, 14):
        if random.random() < 0.3:
            server.put(b"k0")
            continue
        exists = not exists or random.random() < 0.5
        server.execute(Put(b"k", b"v") if exists else DeleteRange(b"a", b"z"))
        changes.insert(0, (revision, "put v" if exists else "delete"))
    for oldest in (0, *sorted(random.sample(range(2, 14), 2))):
        if oldest:
            assert run("compaction", str(oldest)).exit_code == 0
        current = [change for change in changes if change[0] <= oldest][:1]
        kept = [f"{at} {text}" for at, text in changes if at >= oldest or (at, "put v") in current]
        for limit in (0, 2, len(kept)):
            result = run("history", "k", "--limit", str(limit))
            is_cut = 0 < limit < len(kept)
            assert (result.exit_code, result.stdout.splitlines()) == (0, kept[: limit or None])
            assert ("--limit" in result.stderr) == is_cut
            assert ("compacted" in result.stderr) == (oldest > 0 and not is_cut)


@pytest.mark.slow
def test_needs_only_read_permission_for_the_key(server):
    script = """
        put k 1
        put k 2
        del k
        compaction 3
        user add root --no-password
        user add ann:secret
        role add app
        role grant-permission app read k
        user grant-role ann app
        auth enable
    """
    assert run("shell", stdin=script).exit_code == 0
    assert run("history", "k", "--user", "ann:secret").stdout == "4 delete\n3 put 2\n"
    assert "permission denied" in refused("history", "other", "--user", "ann:secret", code=1)


@pytest.mark.parametrize("command", ["history", "log"])
def test_a_folder_is_recognized(server, command):
    server.put(b"app/port")
    for name, is_folder in {"app": True, "app/": True, "ap": False, "app/port": False}.items():
        result = run(command, name)
        assert (result.exit_code, "log app/ --prefix" in result.stderr) == (0, is_folder)
        assert not (is_folder and "never" in result.stderr)
