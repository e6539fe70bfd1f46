"""What ``paxos-rsm import`` reads, writes and prunes on a simulated server."""

import asyncio
import json
from random import Random

import pytest

from paxos_rsm.cli.data import import_changes
from paxos_rsm.errors import UnknownOutcome
from paxos_rsm.store.machine.types import Compact, DeleteRange, LeaseGrant, Put
from tests.unit.cli.helpers import refused, run, shown, stored, submitted, values

PRUNE = "import", "-", "--prune", "a/"


def test_pruning_is_one_transaction_and_spares_leased_keys(server):
    server.execute(LeaseGrant(60, 7), Put(b"a/leased", lease=7), *map(Put, (b"a", b"a/old\n", b"a0")))
    text, summary = '{"a/new": 1}', "1 created, 0 updated, 0 unchanged, 1 deleted"
    assert run(*PRUNE, "--dry-run", stdin=text).stdout.startswith(
        f"create a/new\ndelete a/old\\n\n{summary} ("
    )
    assert run(*PRUNE, stdin=text).output == f"delete a/old\\n\n{summary}\n"
    assert len(submitted(server)) == 1
    assert list(stored(server)) == [b"a", b"a/leased", b"a/new", b"a0"]


def test_check_exits_with_6_for_any_change(server):
    server.execute(Put(b"a/x", b"1"), Put(b"a/y", b"1"))
    for text, code in {'"a/y": 1': 0, '"a/y": 2': 6, '"a/y": 1, "b": 1': 6}.items():
        assert run(*PRUNE, "--check", stdin=f'{{"a/x": 1, {text}}}').exit_code == code
    counts = {"created": 0, "updated": 0, "unchanged": 1, "dry_run": True}
    assert shown(*PRUNE, "--check", stdin='{"a/x": 1}', code=6) == counts | {"deleted": 1}
    assert shown("import", "-", "--check", stdin='{"a/x": 1}') == counts
    assert not submitted(server)


def test_a_doubtful_folder_is_never_pruned(server):
    server.put(b"a/old")
    for folder in ("", "/", "a"):
        assert "slash" in refused("import", "-", "--prune", folder, stdin='{"a/x": 1, "/x": 1}')
    assert "--prefix" in refused(*PRUNE, "--prefix", "a/b/", stdin='{"x": 1}')
    for text in ("{}", "[]", '{"a": 1, "b/x": 1}'):
        assert "no key under" in refused(*PRUNE, stdin=text, code=3)
    assert run("import", "-", stdin='{"a/x": 1}', env={"PAXOS_RSM_IMPORT_PRUNE": "a/"}).exit_code == 0
    assert list(stored(server)) == [b"a/old", b"a/x"]


@pytest.mark.parametrize("others", [0, 200])
@pytest.mark.parametrize("change", [Put(b"a/z"), Put(b"a/z", lease=7), DeleteRange(b"a/z")])
def test_a_key_that_changes_before_its_deletion_stops_the_import(server, change, others):
    def interfere(message):
        if message.HasField("submit") and len(submitted(server)) == 1:
            server.execute(change)

    old = [b"a/%03d" % number for number in range(others)]
    server.execute(LeaseGrant(60, 7), Put(b"a/z"), *map(Put, old))
    server.tap.reply = interfere
    result = run(*PRUNE, stdin='{"a/new": 1}')
    left = stored(server)
    assert (result.exit_code, b"a/z" in left, b"a/new" in left) == (1, type(change) is Put, others > 0)
    assert "'a/z', because it has changed" in result.stderr
    assert result.stdout.splitlines() == [f"delete {key.decode()}" for key in old if key not in left]


@pytest.mark.parametrize("others", [1, 5])
def test_downloads_no_value_of_another_key(server, others):
    server.execute(Put(b"a/a", b"mine"), *(Put(b"a/m%d" % number, b"foreign") for number in range(others)))
    responses = []
    server.tap.edit = lambda response: responses.append(response.SerializeToString())
    assert shown(*PRUNE, stdin='{"a/a": 1, "a/y": 1, "a/z": 1}')["deleted"] == others
    assert b"mine" in b"".join(responses)
    assert b"foreign" not in b"".join(responses)


@pytest.mark.slow
@pytest.mark.parametrize(("count", "value"), [(600, ""), (50, "x" * 60_000)], ids=["many", "large"])
def test_builds_no_transaction_far_beyond_the_limits(server, monkeypatch, count, value):
    def measured(client, kind, request):
        sizes.append(len(request["compare"]))
        return execute(client, kind, request)

    sizes, execute = [], import_changes.execute
    monkeypatch.setattr(import_changes, "execute", measured)
    assert shown("import", "-", stdin=json.dumps(dict.fromkeys(range(count), value)))["created"] == count
    assert max(sizes) < count / 2


@pytest.mark.slow
def test_a_raised_size_limit_keeps_a_large_import_atomic(start):
    (server,) = start(1, request_bytes_max=3_100_000)
    assert run("import", "-", stdin=json.dumps(dict.fromkeys("abcde", "x" * 600_000))).stderr == ""
    assert [kv.mod_revision for kv in stored(server).values()] == [2] * 5


def drawn_entries(random, starts, count):
    names = ("".join(random.choices("a/0.\0é\udcff", k=random.randrange(4))) for _ in range(count))
    return {random.choice(starts) + name: random.choice(("", "1", "é")) for name in names}


def encoded(text):
    return text.encode(errors="surrogateescape")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_the_folder_equals_the_file_and_nothing_else_changes(start, monkeypatch, seed):
    random = Random(seed)
    (server,) = start(1, max_txn_ops=random.choice((3, 8, 128)))
    asyncio.run(asyncio.sleep(2))  # the leader logs its limits
    prefix = random.choice(("", "p", "p/", "p/a/"))
    starts = "p/a/", "p/a/", "p/a", "p/", "q"
    wanted = drawn_entries(random, [each for each in starts if each.startswith(prefix)], 20) | {"p/a/x": "1"}
    old = drawn_entries(random, starts, 60)
    server.execute(LeaseGrant(600, 7), Put(b"p/a/leased", lease=7))
    server.execute(*(Put(encoded(key), encoded(value)) for key, value in old.items()))
    puts = {encoded(key): encoded(value) for key, value in wanted.items()}

    def outside():
        return [
            kv
            for key, kv in stored(server).items()
            if kv.lease or not (key in puts or key.startswith(b"p/a/"))
        ]

    async def unreliable(*arguments):
        """Loses some requests, and the replies to some others."""
        fate = random.choices(("answered", "request lost", "reply lost"), (8, 1, 1))[0]
        reply = None if fate == "request lost" else await execute(*arguments)
        if fate != "answered":
            raise UnknownOutcome(fate)
        return reply

    before, execute = outside(), import_changes.execute
    if seed % 4:
        monkeypatch.setattr(import_changes, "execute", unreliable)
    text = json.dumps({key.removeprefix(prefix): value for key, value in wanted.items()})
    while (result := run("import", "-", "--prefix", prefix, "--prune", "p/a/", stdin=text)).exit_code:
        assert "lost" in result.stderr
        now = values(server)
        assert puts.items() <= now.items() or set(map(encoded, old)) <= now.keys(), "deletions come last"
    assert shown("export", "p/a/") == {key: value for key, value in wanted.items() if key.startswith("p/a/")}
    assert puts.items() <= values(server).items()
    assert outside() == before


@pytest.mark.parametrize("overlaps", [1, 2, 3])
def test_an_overlapping_import_makes_it_start_over(server, overlaps):
    def interfere(message):
        if message.HasField("submit") and (count := len(submitted(server))) <= overlaps:
            server.execute(Put(b"a/port", b"other"), Put(b"a/extra%d" % count))

    server.execute(LeaseGrant(60, 7), Put(b"a/leased", lease=7), Put(b"a/port", b"1"))
    server.tap.reply = interfere
    result = run(*PRUNE, stdin='{"a/host": 1, "a/port": 1}')
    if overlaps < 3:
        assert result.output.endswith(f"1 created, 1 updated, 0 unchanged, {overlaps} deleted\n")
        assert values(server) == {b"a/host": b"1", b"a/leased": b"", b"a/port": b"1"}
    else:
        assert (result.exit_code, len(submitted(server))) == (1, 3)
        assert "has written" in result.stderr


@pytest.mark.parametrize("is_compacted", [False, True])
def test_a_later_write_stays_unless_a_compaction_hides_the_order(server, monkeypatch, is_compacted):
    async def overtaken(*arguments):
        monkeypatch.setattr(import_changes, "execute", execute)
        reply = await execute(*arguments)
        server.execute(Put(b"a/x", b"2"), Put(b"a/y", b"2"), *[Compact(4)] * is_compacted)
        return reply

    execute = import_changes.execute
    monkeypatch.setattr(import_changes, "execute", overtaken)
    assert run(*PRUNE, stdin='{"a/x": 1}').exit_code == 0
    assert values(server) == ({b"a/x": b"1"} if is_compacted else {b"a/x": b"2", b"a/y": b"2"})


@pytest.mark.parametrize("change", [Put(b"a/000", b"other"), DeleteRange(b"a/same"), Put(b"a/extra")])
def test_an_import_in_batches_fails_if_another_client_makes_the_store_differ(server, monkeypatch, change):
    async def overtaken(*arguments):
        reply = await execute(*arguments)
        if b"a/199" in stored(server):
            server.execute(change)
        return reply

    execute = import_changes.execute
    text = json.dumps({f"a/{number:03}": 1 for number in range(200)} | {"a/same": 1})
    server.execute(Put(b"a/same", b"1"))
    monkeypatch.setattr(import_changes, "execute", overtaken)
    result = run(*PRUNE, stdin=text)
    assert result.exit_code == 1
    assert f"such as '{change.key.decode()}'" in result.stderr
    monkeypatch.setattr(import_changes, "execute", execute)
    assert run(*PRUNE, stdin=text).exit_code == 0
    assert values(server) == {key.encode(): b"1" for key in json.loads(text)}
