"""A lease is kept alive, and counts as lost before the cluster can delete its keys."""

import asyncio
import logging
from unittest.mock import Mock

import pytest

from paxos_rsm import (
    AsyncClient,
    GrantResult,
    InvalidArgument,
    LeaseLost,
    OutOfRange,
    TimeToLive,
    UnknownOutcome,
)
from paxos_rsm.store.locking import lease_ids
from paxos_rsm.store.machine.types import LeaseRevoke
from paxos_rsm.v1 import kv_pb2 as pb
from tests.stage import simulated, until

pytestmark = simulated


def requests(server, kind):
    """Returns the commands of one kind that the server has received."""
    commands = [pb.KvCommand.FromString(each) for frame in server.frames for each in frame.commands]
    return [each for each in commands if each.WhichOneof("request") == kind]


async def test_entering_grants_and_leaving_revokes(kv):
    async with kv.lease(10) as lease:
        assert lease.id
        assert lease.ttl_s == 10
        assert lease.alive
        await kv.put("k", "v", lease=lease)
        assert (await kv.get("k")).lease == lease.id
        assert await kv.leases() == [lease.id]
        assert await lease.remaining() in (9, 10)
    assert not lease.alive
    assert not lease.lost.is_set(), "revoking a lease is no loss"
    assert not await kv.get("k")
    assert await kv.leases() == []
    with pytest.raises(LeaseLost, match="it was revoked"):
        lease.check()


@pytest.mark.parametrize("own_error", [None, KeyError])
@pytest.mark.parametrize("loss", ["noticed", "unnoticed", "overdue"])
async def test_a_block_reports_the_loss_of_its_lease_unless_it_fails_anyway(kv, machine, loss, own_error):
    async def work():
        async with kv.lease(5) as lease:
            if loss == "overdue":
                lease._deadline = 0  # as after a block that has kept the event loop busy
            else:
                machine.execute(LeaseRevoke(lease.id))
            if loss == "noticed":
                await lease.lost.wait()
            if own_error:
                raise own_error

    with pytest.raises(own_error or LeaseLost):
        await work()


async def test_a_block_reports_a_loss_although_it_has_revoked_the_lease(kv, machine):
    async def work():
        async with kv.lease(5) as lease:
            machine.execute(LeaseRevoke(lease.id))
            await lease.revoke()

    with pytest.raises(LeaseLost):
        await work()


async def test_a_short_ttl_is_raised_to_the_minimum_and_invalid_ones_are_refused(kv):
    async with kv.lease(1) as lease:
        assert lease.ttl_s == 2
    with pytest.raises(OutOfRange, match="too large lease TTL"):
        await kv.lease(9_000_000_001).grant()
    for wrong in (0, -1, 1.5, "5"):
        with pytest.raises(InvalidArgument, match="ttl_s"):
            kv.lease(wrong)
    with pytest.raises(InvalidArgument, match="number of a lease"):
        kv.lease(5, id=-1)


async def test_granting_an_id_that_is_in_use_fails_and_leaves_that_lease_alone(kv):
    async with kv.lease(10, id=7) as lease:
        assert lease.id == 7
        with pytest.raises(InvalidArgument, match="lease already exists"):
            await kv.lease(10, id=7).grant()
        assert lease.alive
        assert await kv.leases() == [7], "the lease belongs to another client, so it stays"
        with pytest.raises(InvalidArgument, match="granted before"):
            await lease.grant()


async def test_a_random_id_that_is_in_use_is_drawn_again(kv, monkeypatch):
    await kv.grant(10, id=7)
    monkeypatch.setattr(lease_ids._RANDOM, "randint", Mock(side_effect=[7, 8, 7, 9]))
    assert (await kv.grant(10)).id == 8
    async with kv.lease(10) as lease:
        assert (lease.id, lease.alive) == (9, True)
    assert await kv.leases() == [7, 8]


async def test_reading_alive_during_the_grant_does_not_lose_the_lease(kv):
    lease = kv.lease(60)
    granting = asyncio.create_task(lease.grant())
    await asyncio.sleep(0)
    assert not lease.alive
    await granting
    assert lease.alive
    assert not lease.lost.is_set()
    await lease.revoke()


async def test_a_lease_is_renewed_until_the_server_reports_that_it_has_ended(kv, server, machine):
    # The client learns of the end by asking for the remaining time.
    async with kv.lease(60, raise_if_lost=False) as lease:
        machine.execute(LeaseRevoke(lease.id))
        assert await lease.remaining() == 0
        assert not lease.alive

    # It also learns of it from the next keep-alive.
    async with kv.lease(2, raise_if_lost=False) as lease:
        granted_until = lease._deadline
        await until(lambda: len(server.kept_alive) >= 2)
        assert lease.alive
        assert lease._deadline > granted_until
        callbacks = []
        lease.when_lost(lambda: callbacks.append("lost"))
        machine.execute(LeaseRevoke(lease.id))
        async with asyncio.timeout(20):
            await lease.lost.wait()
        assert callbacks == ["lost"]
        assert not lease.alive
        with pytest.raises(LeaseLost, match="it had ended when its keep-alive came"):
            lease.check()

        # A callback that is added after the loss runs at once.
        lease.when_lost(lambda: callbacks.append("late"))
        assert callbacks == ["lost", "late"]
    assert kv._core.leases == set()


async def test_the_deadline_counts_from_sending_the_grant_and_not_from_its_reply(kv, server):
    await kv.put("k", "v")
    server.hold()  # delays the reply
    loop = asyncio.get_running_loop()
    before = loop.time()
    granting = asyncio.create_task(kv.lease(60).grant())
    await until(lambda: len(server.frames) == 2)
    sent_by = loop.time()
    await asyncio.sleep(0.2)
    server.release()
    lease = await granting
    assert before + 60 <= lease._deadline <= sent_by + 60
    await lease.revoke()


@pytest.mark.parametrize(("lease_id", "revoked"), [(0, 1), (7, 0), (8, 1)])
async def test_a_cancelled_grant_is_revoked_only_if_it_created_the_lease(kv, server, lease_id, revoked):
    """ID 0 asks for a random ID, 7 is in use, and 8 is free."""
    async with kv.lease(60, id=7) as lease:
        server.hold()
        granting = asyncio.create_task(kv.lease(60, id=lease_id).grant())
        await until(lambda: len(server.frames) == 2)
        granting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await granting
        server.release()
        await kv._core.clean_up.wait(60)
        assert len(requests(server, "lease_grant")) == 2
        assert len(requests(server, "lease_revoke")) == revoked
        assert lease.alive
        assert await kv.leases() == [7]


async def test_a_failed_revocation_is_logged_and_does_not_hide_the_error_of_the_block(server, caplog):
    async def leave(kv, trouble):
        async with kv.lease(60) as lease:
            server.silent, lease._timeout_s = True, 0.1
            if trouble is not None:
                raise trouble

    async with AsyncClient(server.endpoint, timeout_s=30) as kv:
        with caplog.at_level(logging.WARNING), pytest.raises(KeyError):
            await leave(kv, KeyError("the trouble"))
        assert "it will expire" in caplog.text
        server.silent = False
        caplog.clear()
        await leave(kv, None)  # an error would ask the caller to repeat the work
        assert "it will expire" in caplog.text
        server.silent = False


async def test_low_level_calls_grant_renew_inspect_and_revoke_leases(kv, server):
    granted = await kv.grant(10)
    assert granted == GrantResult(granted.id, 10)
    assert granted.id > 0
    assert await kv.grant(20, id=5) == GrantResult(5, 20)
    await kv.put("a", "", lease=granted)
    await kv.put("b", "", lease=5)

    # Lease 4 does not exist. TimeToLive has the ID, the remaining and granted seconds, and the keys.
    assert await kv.keep_alive_once(granted) == 10
    assert await kv.keep_alive_once(4) == 0
    await asyncio.sleep(2.5)
    assert await kv.time_to_live(5, keys=True) == TimeToLive(5, 17, 20, (b"b",))
    assert await kv.time_to_live(granted) == TimeToLive(granted.id, 7, 10)
    assert not await kv.time_to_live(4)
    assert await kv.leases() == sorted([5, granted.id])

    # Revoking deletes the lease and its key.
    await kv.revoke(granted)
    with pytest.raises(InvalidArgument, match="requested lease not found"):
        await kv.revoke(granted)
    with pytest.raises(InvalidArgument, match="requested lease not found"):
        await kv.put("a", "", lease=granted)
    assert [each.key for each in await kv.range(prefix="")] == [b"b"]
    with pytest.raises(InvalidArgument, match="a lease is"):
        await kv.revoke("5")


async def test_a_key_with_a_ttl_outlives_its_client_and_then_expires(server, kv):
    async with AsyncClient(server.endpoint) as writer:
        await writer.namespace("app/").put("k", "v", ttl_s=30)
    await kv.put("own", "v", ttl_s=30)
    await asyncio.sleep(29)
    assert [each.key for each in await kv.range()] == [b"app/k", b"own"]
    await asyncio.sleep(3)
    assert not await kv.range()


async def test_an_invalid_put_with_a_ttl_grants_no_lease(kv):
    for more in ({"lease": 7}, {"ignore_lease": True}, {"ttl_s": 0}, {"ttl_s": 1.5}, {"value": 1}):
        with pytest.raises(InvalidArgument, match=next(iter(more))):
            await kv.put("k", **{"ttl_s": 30, **more})
    assert await kv.leases() == []


async def test_one_timeout_covers_the_grant_and_the_put(server, kv):
    await kv.put("k", "opens the session")
    loop = asyncio.get_running_loop()
    server.hold()
    loop.call_later(0.6, lambda: (server.release(), server.hold()))
    began = loop.time()
    with pytest.raises(UnknownOutcome):
        await kv.put("k", "v", ttl_s=30, timeout_s=1)
    assert loop.time() - began == pytest.approx(1, abs=0.1), "simulated seconds"
    assert requests(server, "put")[-1].put.lease
    server.release()
