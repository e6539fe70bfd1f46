"""Other clients write between the plan and the transactions."""

import pytest

from paxos_rsm import Op
from paxos_rsm.cli.data import undeletion as module
from paxos_rsm.cli.data.undeletion import KeyOutcome, Undeletion
from paxos_rsm.config import Tuning
from paxos_rsm.errors import InvalidArgument, Unavailable
from paxos_rsm.testing import InProcessCluster
from tests.stage import until


@pytest.fixture
async def client():
    """A client of an empty server in this process."""
    async with InProcessCluster(1) as cluster, cluster.client() as one:
        yield one


async def values(client):
    """Returns all keys with their values."""
    return {kv.key: kv.value async for kv in client.scan(prefix="")}


@pytest.mark.slow
async def test_concurrent_writes_and_deletions_are_never_overwritten(client, monkeypatch):
    monkeypatch.setattr(module, "BATCH_KEYS_MAX", 4)

    # Revision 2 writes a to f, with a lease for c. Revision 3 deletes a to e and overwrites f.
    lease = await client.grant(600)
    await client.txn([], [Op.put(key, "old", lease=lease.id * (key == "c")) for key in "abcdef"])
    await client.txn([], [Op.delete("a", end="f"), Op.put("f", "wrong")])
    async with Undeletion.between(client, b"", 2, 3) as undeletion:
        keys = await undeletion.plan(2, 3, overwritten=True, with_leases=True)
        assert {old.outcome for old in keys} == {KeyOutcome.RESTORE}

        # After the plan, other clients touch every key except d.
        await client.txn([], [Op.put(key, "new") for key in "abef"])
        await client.txn([], [Op.delete("b"), Op.delete("e")])
        await client.revoke(lease.id)
        await undeletion.restore(keys)
    assert await values(client) == {b"a": b"new", b"d": b"old", b"f": b"new"}
    assert [old.outcome.name for old in keys] == [
        *("WRITTEN_SINCE", "DELETED_SINCE", "LEASE_ENDED", "RESTORED", "DELETED_SINCE", "WRITTEN_SINCE")
    ]


@pytest.mark.slow
async def test_a_repeated_run_finds_the_same_deletion_and_writes_the_rest(client, monkeypatch):
    """Revisions 2 to 4 write 300 keys, and revision 5 deletes them. The first run fails after one transaction."""
    for start in (0, 100, 200):
        await client.txn([], [Op.put(f"{number:03}", "old") for number in range(start, start + 100)])
    before = await values(client)
    await client.delete(all=True)

    async def undelete(newest, fails=False):
        async with Undeletion.between(client, b"", 0, newest) as undeletion:
            (deletion,) = await undeletion.deletions(with_leases=False)
            keys = await undeletion.plan(4, deletion.revision, overwritten=False, with_leases=False)
            if fails:
                monkeypatch.setattr(undeletion, "_catch_up", lose_the_leader)
            await undeletion.restore(keys)
        return len(deletion.missing)

    async def lose_the_leader(_revision):
        raise Unavailable("no leader")

    with pytest.raises(Unavailable):
        await undelete(5, fails=True)
    assert await undelete(6) == 300 - 128  # that transaction has restored 128 keys
    assert await values(client) == before


@pytest.mark.slow
async def test_a_low_limit_of_transactions_stops_neither_an_undeletion_nor_locks():
    async with InProcessCluster(1, tuning=Tuning(max_txn_ops=1)) as cluster, cluster.client() as client:
        for key in "abcdefg":
            await client.put(key, "old")
        await client.delete(all=True)
        await until(lambda: cluster["n1"].machine.txn_ops_max == 1)
        with pytest.raises(InvalidArgument, match="too many operations"):
            await client.txn([], [Op.get("a")] * 4)
        async with Undeletion.between(client, b"", 0, 9) as undeletion:
            (deletion,) = await undeletion.deletions(with_leases=False)
            await undeletion.restore(await undeletion.plan(8, 9, overwritten=False, with_leases=False))
        assert len(deletion.missing) == len(await values(client)) == 7
        async with client.lock("door"):
            pass
