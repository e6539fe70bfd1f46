"""``paxos-rsm undelete`` against a simulated server. test_undeletion.py has the races.

An empty store is at revision 1, and each write adds one.

``shown`` runs a command and returns its JSON output. ``interrupted`` runs a command until Ctrl-C, which exits with
5.
"""

import asyncio

import pytest

from paxos_rsm import Op
from tests.stage import until
from tests.unit.cli.helpers import check_refused, interrupted, run, shown, stored

pytestmark = pytest.mark.slow


class Store:
    """A server and a client for keys below ``app/``."""

    def __init__(self, server, client):
        self.server, self.client = server, client

    def undelete(self, *args, code=0):
        """Runs ``paxos-rsm undelete``, checks the exit code, and returns the output."""
        return output_of("undelete", *args, code=code)

    def put(self, **values):
        """Writes the keys ``app/NAME`` in one revision."""
        asyncio.run(self.client.txn([], [Op.put(f"app/{name}", value) for name, value in values.items()]))

    def values(self):
        """Returns all values, by key without ``app/``."""
        return {key[4:].decode(): kv.value.decode() for key, kv in stored(self.server).items()}


def output_of(*args, code=0):
    """Runs a command, checks its exit code, and returns its output."""
    result = run(*args)
    assert result.exit_code == code, result.output
    return result.output


@pytest.fixture
def store(start, request):
    """An empty store. An indirect parameter sets options of the server."""
    (server,) = start(1, **getattr(request, "param", {}))
    client = server.client()
    yield Store(server, client)
    asyncio.run(client.close())


def test_without_yes_it_only_shows_the_plan_and_with_yes_it_keeps_newer_writes(store):
    store.put(a="1", b="1", c="1")
    asyncio.run(store.client.delete(prefix="app/"))
    store.put(b="2", d="2")
    assert store.undelete("app/") == (
        "Keys at revision 2: 3\n"
        "to bring back: 2\n  app/a\n  app/c\n"
        "kept as written since (see --overwritten): 1\n  app/b\n"
        "Nothing was changed. To do this, add: --rev 2 --until 3 --yes\n"
    )
    assert store.values() == {"b": "2", "d": "2"}
    assert "brought back: 2" in store.undelete("app/", "--yes")
    assert store.values() == {"a": "1", "b": "2", "c": "1", "d": "2"}
    assert "already there: 2" in store.undelete("app/", "--yes")


def test_lists_several_deletions_and_undoes_the_chosen_ones(store):
    store.put(a="1", b="1", c="1", d="1")
    asyncio.run(store.client.delete("app/a", end="app/c"))
    asyncio.run(store.client.delete("app/c"))
    asyncio.run(store.client.delete("app/d"))

    # With several deletions (revisions 3, 4 and 5), the command only lists them.
    listed = store.undelete("app/", "--yes", code=1)
    assert "--rev 2 --until 3   2 keys: app/a, ...\n--rev 3 --until 4   1 key: app/c\n" in listed
    assert [each["rev"] for each in shown("undelete", "app/", code=1)["deletions"]] == [2, 3, 4]
    assert store.values() == {}

    # Undoes the first deletion, and then the others.
    store.undelete("app/", "--rev", "2", "--until", "3", "--yes")
    assert store.values() == {"a": "1", "b": "1"}
    asyncio.run(store.client.delete("app/a"))  # on purpose, after it was back
    store.undelete("app/", "--rev", "2", "--yes")
    assert store.values() == {"b": "1", "c": "1", "d": "1"}


def test_undoes_wrong_values_up_to_a_revision(store):
    """Revision 3 overwrites a and b. Only --overwritten undoes that, and b keeps its value of revision 4."""
    store.put(a="1", b="1")
    store.put(a="wrong", b="wrong", c="new")
    store.put(b="2")
    assert "--overwritten" in store.undelete("app/", code=1)
    store.undelete("app/", "--rev", "2", "--until", "3", "--yes")
    assert store.values()["a"] == "wrong"
    store.undelete("app/", "--rev", "2", "--until", "3", "--overwritten", "--yes")
    assert store.values() == {"a": "1", "b": "2", "c": "new"}


def test_a_write_between_the_revision_and_the_deletion_stays(store):
    """A loop deletes one key after the other, while a client still writes."""
    store.put(a="1", b="1", c="1")
    asyncio.run(store.client.delete("app/a"))
    store.put(b="2", c="2")
    asyncio.run(store.client.delete("app/b"))
    store.undelete("app/", "--rev", "2", "--yes")
    assert store.values() == {"a": "1", "b": "2", "c": "2"}
    assert "already there: 2" in store.undelete("app/", "--rev", "2", "--yes")
    asyncio.run(store.client.delete("app/c"))
    store.undelete("app/c", "--rev", "2", "--until", "7", "--overwritten", "--yes")
    assert store.values()["c"] == "1"


def test_needs_only_the_permissions_for_the_prefix(store):
    def type_in(line):
        return output_of(*line.split())

    store.put(a="1")
    asyncio.run(store.client.delete(prefix="app/"))
    type_in("user add root --no-password")
    for user, access in (("reader", "read"), ("writer", "readwrite")):
        type_in(f"user add {user}:secret")
        type_in(f"role add {user}")
        type_in(f"role grant-permission {user} {access} app/ --prefix")
        type_in(f"user grant-role {user} {user}")
    type_in("auth enable")
    reader, writer = "--user=reader:secret", "--user=writer:secret"
    assert "permission denied" in store.undelete("--all", writer, code=1)
    assert "to bring back: 1" in store.undelete("app/", reader)
    assert "permission denied" in store.undelete("app/", "--yes", reader, code=1)
    assert "brought back: 1" in store.undelete("app/", "--yes", writer)
    assert type_in(f"get app/a {reader}") == "app/a\n1\n"


def test_leased_keys_are_restored_only_with_leased_and_only_if_the_lease_lives(store):
    client = store.client
    alive, ended = (asyncio.run(client.grant(600)) for _ in range(2))
    store.put(plain="1")
    asyncio.run(client.put("app/alive", "1", lease=alive.id))
    asyncio.run(client.put("app/ended", "1", lease=ended.id))
    asyncio.run(client.delete(prefix="app/"))
    asyncio.run(client.revoke(ended.id))
    interrupted("lock", "app/lock")  # its release is no candidate
    assert "had a lease (see --leased): 2" in store.undelete("app/", "--yes")
    assert store.values() == {"plain": "1"}
    assert "the lease has ended: 1" in store.undelete("app/", "--leased", "--yes")
    assert store.values() == {"plain": "1", "alive": "1"}
    assert stored(store.server)[b"app/alive"].lease == alive.id


def test_names_the_backup_if_the_history_is_compacted(store):
    store.put(a="1", b="1")
    asyncio.run(store.client.delete("app/a"))
    asyncio.run(store.client.compact(3))
    reported = store.undelete("app/", code=1)
    assert "before revision 3 is compacted. Keys that were deleted before are only in a backup" in reported
    reported = store.undelete("app/", "--rev", "2", code=1)
    assert "next available revision is 3" in reported
    assert "backup" in reported
    asyncio.run(store.client.delete("app/b"))
    assert "only in a backup" in store.undelete("app/", "--yes")
    assert store.values() == {"b": "1"}


@pytest.mark.parametrize("lost", ["4", "5"], ids=["first of the gap", "inside the gap"])
def test_a_revision_that_a_restore_has_lost_does_not_hide_the_earlier_history(store, lost):
    store.put(a="1")
    asyncio.run(store.client.delete("app/a"))
    store.server.machine.jump(1_800_000_000_000)
    store.put(b="1")
    for command in (("undelete", "app/"), ("get", "app/a")):
        reported = output_of(*command, "--rev", lost, code=1)
        assert "lost in a restore" in reported
        assert "history" not in reported
    assert "lost in a restore" in output_of("watch", "app/", "--prefix", "--rev", "5", code=1)
    assert output_of("history", "app/a") == "3 delete\n2 put 1\n"
    assert "brought back: 1" in store.undelete("app/", "--rev", "2", "--yes")


@pytest.mark.parametrize("store", [{"request_bytes_max": 2048}], indirect=True)
def test_transactions_shrink_to_the_limit_of_the_servers(store):
    """A transaction has each key twice, so a long one may not fit."""
    values = {str(number): "x" * 2025 for number in range(5)}
    for name, value in {**values, "huge" * 500: ""}.items():
        asyncio.run(store.client.put(f"app/{name}", value))
    asyncio.run(store.client.delete(prefix="app/"))
    reported = store.undelete("app/", "--yes", code=1)
    assert "too large: 1\n  app/huge" in reported
    assert "--max-request-bytes" in reported
    assert store.values() == values


@pytest.mark.parametrize("store", [{"quota_backend_bytes": 100_000}], indirect=True)
def test_does_not_fill_the_quota(store):
    """The history still has the deleted 60 kB, so a restored copy would exceed the quota of 100 kB."""
    asyncio.run(until(lambda: store.server.machine.quota_bytes))
    store.put(a="x" * 60_000)
    asyncio.run(store.client.delete(prefix="app/"))
    refusal = store.undelete("app/", "--yes", code=1)
    assert "--quota-backend-bytes" in refusal
    assert "compaction" not in refusal
    store.put(b="1")
    assert store.values() == {"b": "1"}


@pytest.mark.parametrize("store", [{"quota_backend_bytes": 100_000}], indirect=True)
def test_suggests_a_compaction_that_frees_enough(store):
    asyncio.run(until(lambda: store.server.machine.quota_bytes))
    for letter in "xy":
        store.put(a=letter * 40_000)
    asyncio.run(store.client.delete(prefix="app/"))
    assert "compaction 3" in store.undelete("app/", "--yes", code=1)
    asyncio.run(store.client.compact(3))
    store.undelete("app/", "--yes")
    assert store.values() == {"a": "y" * 40_000}


def test_control_characters_in_keys_are_escaped(store):
    asyncio.run(store.client.put(b"\xff\x1b[2J\n", b"\0"))
    asyncio.run(store.client.delete(all=True))
    assert "  \\xff\\x1b[2J\\n\n" in store.undelete("--all")
    assert shown("undelete", "\udcff", "--yes")["restored"] == [{"key": "/xtbMkoK"}]  # the key in base64
    assert stored(store.server)[b"\xff\x1b[2J\n"].value == b"\0"


def test_refuses_revisions_that_make_no_sense(store):
    assert "revision 9 is in the future" in store.undelete("app/", "--rev", "9", code=1)
    assert "no key started with 'app/' at revision 1" in store.undelete("app/", "--rev", "1", code=1)
    check_refused(
        {
            "undelete a --until 3": "needs a --rev",
            "undelete a --rev 3 --until 3": "that is lower",
            "undelete a --rev 3 --overwritten": "needs --rev and --until",
        }
    )


def test_an_empty_prefix_restores_nothing(store):
    store.put(a="1")
    asyncio.run(store.client.delete("app/a"))
    for words in ([""], [], ["app/", "--all"]):
        assert "--all" in store.undelete(*words, "--yes", code=128)
    assert store.values() == {}
    assert "brought back: 1" in store.undelete("", "--all", "--yes")


def test_a_schedule_is_not_set_back(store):
    store.put(last="1766750400", port="1")
    store.put(last="1766836800", port="2")
    store.undelete("app/", "--rev", "2", "--until", "3", "--overwritten", "--yes")
    assert store.values() == {"last": "1766836800", "port": "1"}


def test_a_terminal_gets_a_progress_bar(store, monkeypatch):
    for part in "ab":
        store.put(**{f"{part}{number}": "v" for number in range(100)})
    asyncio.run(store.client.delete(prefix="app/"))
    monkeypatch.setattr("click.testing._NamedTextIOWrapper.isatty", lambda _: True)
    assert "200/200" in store.undelete("app/", "--yes")
