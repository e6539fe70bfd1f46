"""Two of our clusters, the second of which copies the first. tests/etcd/test_mirror.py has a real etcd on one side."""

import asyncio
from random import Random

import pytest

from paxos_rsm import Op
from paxos_rsm.cli import mirror
from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.mirror import copy_changes
from paxos_rsm.cli.options import Settings
from paxos_rsm.config import Tuning
from paxos_rsm.testing import InProcessCluster
from paxos_rsm.wire.codes import RpcError, StatusCode

EACH = range(0, 300, 100)


@pytest.fixture
async def clusters():
    async with (
        InProcessCluster(1) as source,
        InProcessCluster(1) as copy,
        source.client() as client,
        copy.client() as copied,
    ):
        yield client, copied, [Settings(endpoints=tuple(each.endpoints)) for each in (source, copy)]


async def copy_all(settings, **options):
    """Copies what the source has, as if Ctrl-C were pressed at once."""
    stopping = asyncio.Event()
    stopping.set()
    await copy_changes(*settings, stopping, **options)


async def put_many(client, name):
    for start in EACH:
        await client.txn([], [Op.put(name.format(number), "1") for number in range(start, start + 100)])


async def test_each_revision_becomes_one(clusters, capsys):
    source, copied, settings = clusters
    lease = await source.grant(600)
    await source.put("leased", "1", lease=lease.id)
    await put_many(source, "many/{:03d}")
    await source.put("many/1+", "deleted alone")
    await source.delete("many/1+")
    await source.delete(prefix="many/")
    await source.revoke((await source.grant(600)).id)
    revisions = range(2, 9)
    expected = [(await source.range(prefix="", revision=each)).kvs for each in revisions]
    await copy_all(settings, refuse_writes=True)
    assert "both clusters are at revision 8\n" in capsys.readouterr().out
    assert [(await copied.range(prefix="", revision=each)).kvs for each in revisions] == expected
    assert await copied.leases() == await source.leases() == [lease.id]
    with pytest.raises(Exception, match="corrupt cluster"):
        await source.put("late", "1")
    await copied.put("a", "1")


async def test_transactions_may_overtake_others_and_come_twice(clusters, monkeypatch):
    source, copied, settings = clusters
    random, call, lost = Random(1), mirror._Cluster.call, []

    async def call_late(cluster, method, **fields):
        if method == "KV/Txn":
            if not lost:
                lost.append(fields)
                raise RpcError(StatusCode.UNAVAILABLE, "connection lost")
            if fields in lost:
                await call(cluster, method, **fields)
            for _ in range(random.randrange(5)):
                await asyncio.sleep(0)
        return await call(cluster, method, **fields)

    monkeypatch.setattr(mirror._Cluster, "call", call_late)
    monkeypatch.setattr(mirror, "PAUSE_S", 0.01)
    for number in range(100):
        key = str(random.randrange(20))
        await (source.delete(key) if random.random() < 0.3 else source.put(key, str(number)))
    await copy_all(settings)
    newest = (await source.range(prefix="")).revision
    for revision in range(2, newest + 1):
        assert (await copied.range(prefix="", revision=revision)).kvs == (
            await source.range(prefix="", revision=revision)
        ).kvs


async def test_a_destination_with_other_writes_is_refused(clusters):
    source, copied, settings = clusters
    await copied.put("own", "1")
    with pytest.raises(Failure, match="revision 2 with other keys than the source, which is at 1"):
        await copy_all(settings)
    await source.put("a", "1")
    await source.put("b", "1")
    await copied.put("own", "2")
    with pytest.raises(Failure, match="revision 3 with other keys than the source, which is at 3"):
        await copy_all(settings)


async def require_equal_histories(source, copied):
    for revision in range(2, (await source.range("k")).revision + 1):
        theirs, ours = [(await each.range(prefix="", revision=revision)).kvs for each in (source, copied)]
        assert ours == theirs


async def transact(settings, *operations):
    """Executes a transaction at the source, in any form that etcd's API allows."""
    source = mirror._Cluster(settings[0])
    try:
        await source.call("KV/Txn", success=operations)
    finally:
        await source.close()


def put(key, value="1", **more):
    return {"request_put": {"key": key.encode(), "value": value.encode(), **more}}


def delete(key, range_end=""):
    return {"request_delete_range": {"key": key.encode(), "range_end": range_end.encode()}}


def inner(*operations):
    return {"request_txn": {"success": operations}}


@pytest.mark.parametrize("size", [129, 64**2, 64**2 + 1, 42**3 + 1])
def test_any_number_of_operations_fits_into_nested_transactions(size):
    def flat(operations, left):
        assert len(operations) <= left
        for each in operations:
            yield from (
                [each] if type(each) is int else flat(each["request_txn"]["success"], left - len(operations))
            )

    assert list(flat(mirror._nested(list(range(size))), 128)) == list(range(size))


async def test_a_transaction_with_more_changes_than_one_may_have(clusters):
    source, copied, settings = clusters
    await put_many(source, "{:03d}")
    changes = [put(f"{number:03d}", "new") for number in range(150)]
    changes += [delete("150", "200"), put("200+"), delete("201", "250"), delete("200"), delete("260", "280")]
    await transact(settings, *(inner(*changes[at : at + 50]) for at in range(0, 200, 50)))
    await copy_all(settings)
    await require_equal_histories(source, copied)


async def test_transactions_that_change_a_key_twice(clusters):
    source, copied, settings = clusters
    await transact(settings, put("a"), put("b"), put("c"), put("d"))
    await transact(settings, inner(put("brief")), inner(delete("brief")))
    await transact(settings, delete("b", "\0"), put("c", "again"), put("d", "again"))
    await source.put("last", "1")
    await copy_all(settings)
    await require_equal_histories(source, copied)


@pytest.mark.parametrize("key_bytes", [3, 12_000], ids=["in many places", "larger than a request"])
async def test_the_end_of_a_lease_with_many_keys(clusters, key_bytes):
    source, copied, settings = clusters
    lease = (await source.grant(600)).id
    for start in EACH:
        keys = {number: f"{number:03d}".ljust(key_bytes) for number in range(start, start + 100)}
        await source.txn([], [Op.put(key, "1", lease=lease * (number % 2)) for number, key in keys.items()])
    await source.revoke(lease)
    await copy_all(settings)
    await require_equal_histories(source, copied)
    assert await copied.leases() == []


async def test_a_put_that_leaves_no_room_for_conditions(clusters):
    source, copied, settings = clusters
    for key, value in (
        ("before", b"1"),
        ("k" * 1_000, bytes(Tuning().request_bytes_max - 1_100)),
        ("after", b"1"),
    ):
        await source.put(key, value)
    await copy_all(settings)
    await require_equal_histories(source, copied)


@pytest.mark.parametrize("keys", ["ab", "abcdefgh"], ids=["refused by the store", "refused by gRPC"])
async def test_a_revision_that_is_too_large_stops_the_command(clusters, capsys, keys):
    source, copied, settings = clusters
    for key in keys:
        await source.put(key, bytes(900_000))
    await transact(settings, *(put(key, "", ignore_value=True) for key in keys))
    with pytest.raises(Failure, match=f"refuses revision {len(keys) + 2} .*--max-request-bytes"):
        await copy_all(settings)
    assert (await copied.range("k")).revision == len(keys) + 1
    assert "both clusters" not in capsys.readouterr().out


async def test_a_destination_with_other_values_is_refused_before_it_gets_a_change(clusters):
    source, copied, settings = clusters
    for client, value in ((source, "right"), (copied, "wrong")):
        await put_many(client, "{:03d}")
        await client.put("last", value)
    await source.put("next", "1")
    with pytest.raises(Failure, match="differs from the source at revision 5, first in the key b'last'"):
        await copy_all(settings)
    assert (await copied.get("next")).value is None


@pytest.mark.parametrize(
    ("is_last", "words"),
    [
        (False, "differs from the source at revision 2, first in the key b'a'"),
        (True, "became 3 at the destination"),
    ],
)
async def test_success_is_only_reported_after_a_comparison(clusters, monkeypatch, capsys, is_last, words):
    """Another client writes to the destination, right before or after the last change."""
    source, copied, settings = clusters
    copy = mirror._Mirror._copy

    async def disturbed(self, revisions):
        for step in sorted(["another", "mirror"], reverse=is_last):
            await (copy(self, revisions) if step == "mirror" else copied.put("a", "wrong"))

    monkeypatch.setattr(mirror._Mirror, "_copy", disturbed)
    await source.put("a", "right")
    with pytest.raises(Failure, match=words):
        await copy_all(settings)
    assert "both clusters" not in capsys.readouterr().out
