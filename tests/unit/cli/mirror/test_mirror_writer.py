"""How ``paxos-rsm mirror`` writes revisions to the destination.

``clusters`` has clients of the source and the destination, and the options for both. ``copy_all`` runs the
mirror.
"""

import asyncio
from random import Random

import pytest

from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.mirror import mirror_writer, mirroring
from paxos_rsm.cli.mirror.mirror_cluster import MirroredCluster
from paxos_rsm.cli.mirror.mirror_writer import nested
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.config import Tuning
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.testing import InProcessCluster
from paxos_rsm.v1.kv_pb2 import TxnRequest
from tests.unit.cli.mirror import two_clusters
from tests.unit.cli.mirror.two_clusters import (
    copy_all,
    delete,
    inner,
    intercept,
    put,
    put_many,
    require_equal_histories,
    transact,
)

clusters = two_clusters.clusters


@pytest.mark.slow
async def test_reordered_and_duplicated_transactions_still_give_the_same_history(clusters, monkeypatch):
    source, copied, settings = clusters
    random, call, lost = Random(1), MirroredCluster.call, []

    async def call_late(cluster, method, **fields):
        """Fails the first transaction, sends its retry twice, and delays the others at random."""
        if method == "KV/Txn":
            if not lost:
                lost.append(fields)
                raise RpcError(StatusCode.UNAVAILABLE, "connection lost")
            if fields in lost:
                await call(cluster, method, **fields)
            for _ in range(random.randrange(5)):
                await asyncio.sleep(0)
        return await call(cluster, method, **fields)

    monkeypatch.setattr(MirroredCluster, "call", call_late)
    monkeypatch.setattr(mirroring, "PAUSE_S", 0.01)
    for number in range(100):
        key = str(random.randrange(20))
        await (source.delete(key) if random.random() < 0.3 else source.put(key, str(number)))
    await copy_all(settings)
    newest = (await source.range(prefix="")).revision
    for revision in range(2, newest + 1):
        assert (await copied.range(prefix="", revision=revision)).kvs == (
            await source.range(prefix="", revision=revision)
        ).kvs


def is_allowed(operations, left, conditions=()):
    """Whether a server whose --max-txn-ops is ``left`` accepts this transaction, with its nested ones."""
    left -= max(len(operations), len(conditions))
    inner_ones = [each["request_txn"]["success"] for each in operations if "request_txn" in each]
    return left >= 0 and all(is_allowed(each, left) for each in inner_ones)


def flat(operations):
    """Yields the operations of nested transactions in order."""
    for each in operations:
        yield from flat(each["request_txn"]["success"]) if "request_txn" in each else [each]


@pytest.mark.parametrize(("size", "limit"), [(129, 128), (64**2, 128), (64**2 + 1, 128), (36, 10), (324, 16)])
def test_operations_fit_into_nested_transactions(size, limit):
    operations = [delete(str(number)) for number in range(size)]
    fitted = nested(operations, limit)
    assert is_allowed(fitted, limit)
    assert list(flat(fitted)) == operations


@pytest.mark.slow
async def test_a_revision_with_more_changes_than_max_txn_ops_is_copied(clusters):
    source, copied, settings = clusters
    await put_many(source, "{:03d}")
    changes = [put(f"{number:03d}", "new") for number in range(150)]
    changes += [delete("150", "200"), put("200+"), delete("201", "250"), delete("200"), delete("260", "280")]
    await transact(settings, *(inner(*changes[at : at + 50]) for at in range(0, 200, 50)))
    await copy_all(settings)
    await require_equal_histories(source, copied)


@pytest.mark.slow
async def test_transactions_that_change_a_key_twice(clusters):
    source, copied, settings = clusters
    await transact(settings, put("a"), put("b"), put("c"), put("d"))
    await transact(settings, inner(put("brief")), inner(delete("brief")))
    await transact(settings, delete("b", "\0"), put("c", "again"), put("d", "again"))
    await source.put("last", "1")
    await copy_all(settings)
    await require_equal_histories(source, copied)


@pytest.mark.slow
async def test_a_destination_that_allows_fewer_operations(clusters, monkeypatch):
    """Nested transactions with a limit of 10 operations hold at most 36 changes."""
    source, copied, settings = clusters

    async def allow_ten(cluster, fields):
        if str(cluster) in settings[1].endpoints and not is_allowed(
            fields.get("success", ()), 10, fields.get("compare", ())
        ):
            raise RpcError(StatusCode.INVALID_ARGUMENT, "etcdserver: too many operations in txn request")

    intercept(monkeypatch, "KV/Txn", allow_ten)
    for size in (11, 10, 36):
        await transact(settings, *(put(f"{number:02d}") for number in range(size)))
    await source.delete(all=True)
    await copy_all(settings)
    await require_equal_histories(source, copied)
    await transact(settings, *(put(f"{number:02d}") for number in range(37)))
    with pytest.raises(Failure, match=r"refuses revision 6 .* and 36 more: .* --max-txn-ops 40 or more"):
        await copy_all(settings)


async def test_requests_of_the_largest_size_are_copied(clusters):
    """The sizes of the values are chosen so that the requests reach the limit exactly."""
    source, copied, settings = clusters
    largest, lease = Tuning().request_bytes_max, (await source.grant(600)).id
    await source.put("before", "1", lease=lease)
    cluster = MirroredCluster(settings[0])
    await cluster.call("KV/Put", key=b"before", value=bytes(largest - 14), ignore_lease=True)
    await cluster.close()
    both = put("a", "1" * 800_000), put("b", "1" * (largest - 800_030))
    assert TxnRequest(success=both).ByteSize() == largest
    await transact(settings, *both)
    await transact(settings, *(put(key, "", ignore_value=True) for key in ("a", "b", "before")))
    await source.put("after", "1")
    await copy_all(settings)
    await require_equal_histories(source, copied)


@pytest.mark.slow
async def test_a_deletion_of_few_keys_that_are_larger_than_a_request(clusters):
    source, copied, settings = clusters
    for key in "abcd":
        await source.put(key * 400_000, "1")
    await source.delete(all=True)
    await copy_all(settings)
    await require_equal_histories(source, copied)


@pytest.mark.slow
async def test_large_values_wait_for_earlier_ones(clusters, monkeypatch):
    """Each value fills the in-flight limit, so each transaction starts after the previous key has arrived."""
    source, _, settings = clusters
    keys_at_destination = []

    async def count_keys(cluster, _):
        keys_at_destination.append((await cluster.call("KV/Range", key=b"a", range_end=b"z")).count)

    monkeypatch.setattr(mirror_writer, "IN_FLIGHT_BYTES", 1_000)
    for key in "abc":
        await source.put(key, bytes(1_000))
    intercept(monkeypatch, "KV/Txn", count_keys)
    await copy_all(settings)
    assert keys_at_destination == [0, 1, 2]


@pytest.mark.slow
async def test_a_put_too_large_for_the_destination_names_the_flag_to_raise(clusters, capsys):
    source, _, settings = clusters
    await source.put("small", "1")
    await source.put("large", bytes(2_000))
    async with InProcessCluster(1, tuning=Tuning(request_bytes_max=1_024)) as strict:
        with pytest.raises(
            Failure, match=r"refuses revision 3 .* key b'large': .* --max-request-bytes 3043 "
        ):
            await copy_all([settings[0], GlobalOptions(endpoints=tuple(strict.endpoints))])
    assert "both clusters" not in capsys.readouterr().out
