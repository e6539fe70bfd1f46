"""The command against a server in this process. test_undeletion.py has the races."""

import asyncio

import pytest

from paxos_rsm import Op
from paxos_rsm.config import Tuning
from paxos_rsm.testing import InProcessCluster
from tests.unit.cli.helpers import check_refused, run, shown


class Store:
    def __init__(self, cluster, client):
        self.client = client
        self.command = "undelete", "--endpoints", cluster.endpoints[0], "--command-timeout", "1m"

    async def undelete(self, *args, code=0):
        result = await asyncio.to_thread(run, *self.command, *args)
        assert result.exit_code == code, result.output
        return result.output

    async def json(self, *args, code=0):
        return await asyncio.to_thread(shown, *self.command, *args, code=code)

    async def put(self, **values):
        await self.client.txn([], [Op.put(f"app/{name}", value) for name, value in values.items()])

    async def values(self):
        return {kv.key[4:].decode(): kv.value.decode() async for kv in self.client.scan(prefix="app/")}


@pytest.fixture
async def store(request):
    tuning = Tuning(**getattr(request, "param", {}))
    async with InProcessCluster(1, tuning=tuning) as cluster, cluster.client() as client:
        yield Store(cluster, client)


async def test_shows_first_and_keeps_what_was_written_since(store):
    await store.put(a="1", b="1", c="1")
    await store.client.delete(prefix="app/")
    await store.put(b="2", d="2")
    assert await store.undelete("app/") == (
        "Keys at revision 2: 3\n"
        "to bring back: 2\n  app/a\n  app/c\n"
        "kept as written since (see --overwritten): 1\n  app/b\n"
        "Nothing was changed. To do this, add: --rev 2 --until 3 --yes\n"
    )
    assert await store.values() == {"b": "2", "d": "2"}
    assert "brought back: 2" in await store.undelete("app/", "--yes")
    assert await store.values() == {"a": "1", "b": "2", "c": "1", "d": "2"}
    assert "already there: 2" in await store.undelete("app/", "--yes")


async def test_lists_several_deletions_and_undoes_the_chosen_ones(store):
    await store.put(a="1", b="1", c="1", d="1")
    await store.client.delete("app/a", "app/c")
    await store.client.delete("app/c")
    await store.client.delete("app/d")
    listed = await store.undelete("app/", "--yes", code=1)
    assert "--rev 2 --until 3   2 keys: app/a, ...\n--rev 3 --until 4   1 key: app/c\n" in listed
    assert [each["rev"] for each in (await store.json("app/", code=1))["deletions"]] == [2, 3, 4]
    assert await store.values() == {}
    await store.undelete("app/", "--rev", "2", "--until", "3", "--yes")
    assert await store.values() == {"a": "1", "b": "1"}
    await store.client.delete("app/a")  # on purpose, after it was back
    await store.undelete("app/", "--rev", "2", "--yes")
    assert await store.values() == {"b": "1", "c": "1", "d": "1"}


async def test_undoes_wrong_values_up_to_a_revision(store):
    await store.put(a="1", b="1")
    await store.put(a="wrong", b="wrong", c="new")
    await store.put(b="2")
    assert "--overwritten" in await store.undelete("app/", code=1)
    await store.undelete("app/", "--rev", "2", "--until", "3", "--yes")
    assert (await store.values())["a"] == "wrong"
    await store.undelete("app/", "--rev", "2", "--until", "3", "--overwritten", "--yes")
    assert await store.values() == {"a": "1", "b": "2", "c": "new"}


async def test_a_write_between_the_revision_and_the_deletion_stays(store):
    """A loop deletes one key after the other, while a client still writes."""
    await store.put(a="1", b="1", c="1")
    await store.client.delete("app/a")
    await store.put(b="2", c="2")
    await store.client.delete("app/b")
    await store.undelete("app/", "--rev", "2", "--yes")
    assert await store.values() == {"a": "1", "b": "2", "c": "2"}
    assert "already there: 2" in await store.undelete("app/", "--rev", "2", "--yes")
    await store.client.delete("app/c")
    await store.undelete("app/c", "--rev", "2", "--until", "7", "--overwritten", "--yes")
    assert (await store.values())["c"] == "1"


async def test_needs_only_the_permissions_for_the_prefix(store):
    async def type_in(line):
        result = await asyncio.to_thread(run, *line.split(), *store.command[1:])
        assert result.exit_code == 0, result.output
        return result.output

    await store.put(a="1")
    await store.client.delete(prefix="app/")
    await type_in("user add root --no-password")
    for user, access in (("reader", "read"), ("writer", "readwrite")):
        await type_in(f"user add {user}:secret")
        await type_in(f"role add {user}")
        await type_in(f"role grant-permission {user} {access} app/ --prefix")
        await type_in(f"user grant-role {user} {user}")
    await type_in("auth enable")
    reader, writer = "--user=reader:secret", "--user=writer:secret"
    assert "permission denied" in await store.undelete("", writer, code=1)
    assert "to bring back: 1" in await store.undelete("app/", reader)
    assert "permission denied" in await store.undelete("app/", "--yes", reader, code=1)
    assert "brought back: 1" in await store.undelete("app/", "--yes", writer)
    assert await type_in(f"get app/a {reader}") == "app/a\n1\n"


async def test_keys_with_leases_return_only_on_request_and_with_their_lease(store):
    client = store.client
    alive, ended = await client.grant(600), await client.grant(600)
    await store.put(plain="1")
    await client.put("app/alive", "1", lease=alive.id)
    await client.put("app/ended", "1", lease=ended.id)
    await client.delete(prefix="app/")
    await client.revoke(ended.id)
    async with client.lock("app/lock"):  # its release is no candidate
        pass
    assert "had a lease (see --leased): 2" in await store.undelete("app/", "--yes")
    assert await store.values() == {"plain": "1"}
    assert "the lease has ended: 1" in await store.undelete("app/", "--leased", "--yes")
    assert await store.values() == {"plain": "1", "alive": "1"}
    assert (await client.get("app/alive")).lease == alive.id


async def test_names_the_backup_if_the_history_is_compacted(store):
    await store.put(a="1", b="1")
    await store.client.delete("app/a")
    await store.client.compact(3)
    for args in ((), ("--rev", "2")):
        told = await store.undelete("app/", *args, code=1)
        assert "before revision 3 is compacted. Keys that were deleted before are only in a backup" in told
    await store.client.delete("app/b")
    assert "only in a backup" in await store.undelete("app/", "--yes")
    assert await store.values() == {"b": "1"}


@pytest.mark.parametrize("store", [{"request_bytes_max": 2048}], indirect=True)
async def test_transactions_shrink_to_the_limit_of_the_servers(store):
    """A transaction has each key twice, so a long one may not fit."""
    values = {str(number): "x" * 2025 for number in range(5)}
    for name, value in {**values, "huge" * 500: ""}.items():
        await store.client.put(f"app/{name}", value)
    await store.client.delete(prefix="app/")
    told = await store.undelete("app/", "--yes", code=1)
    assert "too large: 1\n  app/huge" in told
    assert "--max-request-bytes" in told
    assert await store.values() == values


@pytest.mark.parametrize("store", [{"quota_backend_bytes": 1 << 20}], indirect=True)
async def test_does_not_fill_the_quota(store):
    await store.put(a="x" * 600_000)
    await store.client.delete(prefix="app/")
    assert "Raise --quota-backend-bytes" in await store.undelete("app/", "--yes", code=1)
    await store.put(b="1")
    assert await store.values() == {"b": "1"}


async def test_keys_cannot_control_the_terminal(store):
    await store.client.put(b"\xff\x1b[2J\n", b"\0")
    await store.client.delete(prefix="")
    assert "  \\xff\\x1b[2J\\n\n" in await store.undelete("")
    assert (await store.json("\udcff", "--yes"))["restored"] == [{"key": "/xtbMkoK"}]
    assert (await store.client.get(b"\xff\x1b[2J\n")).value == b"\0"


async def test_refuses_revisions_that_make_no_sense(store):
    assert "revision 9 is in the future" in await store.undelete("app/", "--rev", "9", code=1)
    assert "no key started with 'app/' at revision 1" in await store.undelete("app/", "--rev", "1", code=1)
    check_refused(
        {
            "undelete a --until 3": "needs a --rev",
            "undelete a --rev 3 --until 3": "that is lower",
            "undelete a --rev 3 --overwritten": "needs --rev and --until",
        }
    )
