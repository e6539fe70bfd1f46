"""Mistakes that would otherwise pass silently."""

import pytest

from paxos_rsm import InvalidArgument, LeaseLost, LeaseNotFound, Op
from paxos_rsm.client.kv.commands import kv_command
from tests.stage import simulated

pytestmark = simulated

WHOLE_RANGES = [{"prefix": ""}, {"prefix": b""}, {"key": "\0", "end": "\0"}, {"key": "", "end": b"\0"}, {}]


@pytest.mark.parametrize("whole", WHOLE_RANGES)
async def test_only_an_explicit_argument_deletes_all_keys(kv, whole):
    app = kv.namespace("app/")
    await kv.put("other")
    await app.put("own")
    for client in (kv, app):
        with pytest.raises(InvalidArgument, match="all=True"):
            await client.delete(**whole)
    with pytest.raises(InvalidArgument, match="all=True"):
        Op.delete(**whole)
    with pytest.raises(InvalidArgument, match="all=True"):
        await kv.delete(prefix="app/", all=True)
    assert await app.delete(all=True) == 1
    assert (await kv.txn([], [Op.delete(all=True)])).responses == (1,)


async def test_a_block_that_never_uses_its_election_fails(kv):
    election = kv.election("e")
    async with election:
        assert await election.leader() is None
    async with election:
        await election.campaign("me")
    with pytest.raises(InvalidArgument, match="campaign"):
        async with election:
            pass
    with pytest.raises(KeyError):
        async with election:
            raise KeyError


@pytest.mark.parametrize("raise_if_lost", [True, False])
@pytest.mark.parametrize("is_noticed", [True, False])
@pytest.mark.parametrize("kind", ["lock", "election"])
async def test_giving_up_a_lost_hold_reports_the_loss(kv, kind, is_noticed, raise_if_lost):
    holder = getattr(kv, kind)("name", raise_if_lost=raise_if_lost)
    await (holder.acquire() if kind == "lock" else holder.campaign("me"))
    give_up = holder.release if kind == "lock" else holder.resign
    await kv.delete(holder.key)
    if is_noticed:
        await holder.lost.wait()
    if raise_if_lost:
        with pytest.raises(LeaseLost, match="lost"):
            await give_up()
    else:
        await give_up()
    assert await kv.lock("name").try_acquire()


async def test_errors_of_the_store_are_no_results(kv):
    for send in (kv.submit, kv.query):
        with pytest.raises(InvalidArgument, match="key-value store"):
            await send(b"x")
    with pytest.raises(LeaseNotFound):
        await kv.submit(kv_command("put", key=b"k", lease=7))
