"""Every way in which a hold can end sets ``lost`` and frees the lock. Errors say what has happened."""

import asyncio
import pickle
from functools import partial

import pytest

from paxos_rsm import Busy, DeadlineExceeded, InvalidArgument, LeaseLost, ResourceExhausted, UnknownOutcome
from paxos_rsm.client.coordination.hold_key import WATCH_DELAY_S
from paxos_rsm.client.coordination.remote_kv import RemoteKv
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.store.machine.types import Compact
from paxos_rsm.testing.local.in_process import maker
from tests.stage import settle, simulated, staged, until
from tests.unit.client.coordination.contenders import ann, until_queued
from tests.unit.client.interrupted import Desks
from tests.unit.store.locking.contenders import begin, expire, granted, keys, watched

pytestmark = [simulated, pytest.mark.slow]

TTL_S = 300
"""So long that no keep-alive brings the news."""


@pytest.fixture
async def kv(stage, monkeypatch):
    """A client whose leases use the simulated clock."""
    for module in ("client.leases", "store.locking.kept_alive"):
        monkeypatch.setattr(f"paxos_rsm.{module}.steady_s", asyncio.get_running_loop().time)
    async with stage.client(timeout_s=5) as client:
        yield client


async def soon(awaitable):
    """Awaits with a timeout of 5 s, long before a keep-alive is due."""
    async with asyncio.timeout(5):
        return await awaitable


async def holding(kv, kind, **options):
    """Acquires and returns a lock, semaphore, read lock or election with the name ``l``."""
    options = {"ttl_s": TTL_S} | options
    if kind == "election":
        await (election := kv.election("l", **options)).campaign("me")
        return election
    lock = {
        "lock": lambda: kv.lock("l", **options),
        "semaphore": lambda: kv.semaphore("l", 2, **options),
        "reader": lambda: kv.read_write_lock("l", **options).read(),
    }[kind]()
    await lock.acquire()
    return lock


async def move_to_another_lease(kv, stage, holder):
    await kv.put(holder.key, "x", lease=await kv.grant(TTL_S))


async def delete_and_compact(kv, stage, holder):
    await kv.delete(holder.key)
    stage.put(b"other")
    stage.execute(Compact(stage.put(b"other")))


async def delete_and_create_again(kv, stage, holder):
    """Replaces the holder's key with a new one of the same name and lease, and removes that after the loss."""
    key, lease = holder.key, holder.lease.id
    await asyncio.gather(kv.delete(key), kv.put(key, "x", lease=lease))
    await soon(holder.lost.wait())
    await kv.delete(key)


ENDS = {
    "deleted": lambda kv, stage, holder: kv.delete(holder.key),
    "detached": lambda kv, stage, holder: kv.put(holder.key, "x"),
    "moved": move_to_another_lease,
    "compacted": delete_and_compact,
    "created again": delete_and_create_again,
    "revoked": lambda kv, stage, holder: kv.revoke(holder.lease.id),
    "revoked by its holder": lambda kv, stage, holder: holder.lease.revoke(),
    "expired": lambda kv, stage, holder: expire(stage, holder.lease.id),
}


@pytest.mark.parametrize("end", ENDS)
async def test_each_end_sets_lost_and_frees_the_lock(kv, stage, end):
    """Each kind of hold is tried with its own or the caller's lease, before or after it watches its key."""
    for kind, is_shared, age_s in [
        ("lock", False, 0),
        ("lock", True, 2 * WATCH_DELAY_S),
        ("election", False, 2 * WATCH_DELAY_S),
        ("election", True, 0),
        ("semaphore", False, 0),
        ("reader", True, 0),
    ]:
        holder = await holding(kv, kind, lease=await kv.lease(TTL_S).grant() if is_shared else None)
        lease, key = holder.lease, holder.key
        working = asyncio.create_task(holder.guard(asyncio.Event().wait()))
        await asyncio.sleep(age_s)

        await ENDS[end](kv, stage, holder)
        await soon(holder.lost.wait())
        with pytest.raises(LeaseLost):
            holder.check()
        with pytest.raises(LeaseLost):
            await working

        # The key is gone, and so is the lease unless it is the caller's.
        await settle()
        assert key not in keys(stage)
        assert is_shared or not (lease.alive or lease.id in await kv.leases())


async def test_a_new_value_or_a_compaction_does_not_end_a_hold_but_a_deletion_does(kv, stage):
    lock = await holding(kv, "lock")
    await kv.put(lock.key, "another owner", lease=lock.lease)
    stage.execute(Compact(stage.put(b"l/other")))
    await asyncio.sleep(1)
    assert lock.held
    await kv.delete(lock.key)
    await soon(lock.lost.wait())


async def test_a_holder_whose_watch_is_refused_notices_the_deletion_by_polling(kv, monkeypatch):
    async def refuse(*_):
        raise ResourceExhausted("too many watches")

    monkeypatch.setattr(RemoteKv, "until_deleted", refuse)
    lock = await holding(kv, "lock")
    await asyncio.sleep(2)
    assert lock.held
    await kv.delete(lock.key)
    await soon(lock.lost.wait())


async def test_a_short_hold_needs_no_watch_and_a_long_one_leaves_none(kv, stage):
    async with kv.lock("l"):
        pass
    await asyncio.sleep(2 * WATCH_DELAY_S)
    assert "watches" not in vars(kv._core)
    async with kv.lock("l") as lock:
        await until(lambda: watched(stage) == [lock.key])
    await until(lambda: not watched(stage))


async def test_losing_one_lock_does_not_affect_other_locks_with_the_same_lease(kv):
    async with kv.lease(TTL_S) as lease, kv.lock("a", lease=lease) as one, kv.lock("b", lease=lease) as other:
        token = one.fencing_token
        await kv.delete(one.key)
        await soon(one.lost.wait())
        assert other.held
        assert await one.acquire() > token
        await asyncio.sleep(1)
        assert one.held
    assert not await kv.range(prefix="")


@pytest.mark.parametrize("end", ["deleted", "detached", "revoked"])
async def test_a_waiter_that_loses_its_key_queues_again_at_once(kv, stage, end):
    holder, waiter = await holding(kv, "lock"), kv.lock("l", ttl_s=TTL_S)
    waiting = await begin(waiter.acquire())
    first = waiter.key
    await ENDS[end](kv, stage, waiter)
    await soon(until(lambda: waiter.key not in (b"", first) and set(keys(stage)) == {holder.key, waiter.key}))
    assert not waiter.lost.is_set()
    await holder.release()
    assert await soon(waiting) == waiter.fencing_token


async def test_a_waiter_acquires_when_a_dead_holders_key_is_detached_from_its_lease(kv):
    holder = await holding(kv, "lock")
    waiting = await begin(kv.lock("l").acquire())
    holder.lease.forget()
    await kv.put(holder.key, "x")
    await soon(waiting)


async def test_a_lost_lock_or_leadership_can_be_acquired_again(kv, stage):
    for kind in ("lock", "election"):
        holder = await holding(kv, kind, ttl_s=2)
        lost, token = holder.lost, holder.fencing_token
        holder.lease._lose("its keep-alives were not answered")
        assert await soon(holder.acquire() if kind == "lock" else holder.campaign("me")) > token
        assert lost.is_set()
        assert not holder.lost.is_set()
        holder.abandon()


async def test_a_queued_waiter_outlasts_an_outage(kv, stage):
    holder = await holding(kv, "lock")
    waiting = await begin(kv.lock("l", ttl_s=2).acquire())
    await stage.set_leader(False)
    await asyncio.sleep(30)
    assert not waiting.done()
    await stage.set_leader(True)
    await holder.release(timeout_s=30)
    await waiting


async def test_resigning_ends_a_campaign(kv, stage):
    holder, candidate = await holding(kv, "election"), kv.election("l")
    waiting = await begin(candidate.campaign("me"))
    await candidate.resign()
    with pytest.raises(LeaseLost, match="given up"):
        await soon(waiting)
    assert keys(stage) == [holder.key]


async def test_closing_the_client_ends_holds_and_all_kinds_of_leases():
    """Closing revokes the leases of the object and the election. A plain lease is left to expire."""
    async with staged(maker(None, {"desks": Desks})()) as stage:
        kv = stage.client()
        desk = await kv.object(Desks, "desks").lease(Desks.sit_down, "anna").grant()
        lease, election = await kv.lease(TTL_S).grant(), await holding(kv, "election")
        waiting = await begin(kv.lock("l").acquire())
        await kv.close()
        assert all(each.lost.is_set() for each in (desk, lease, election))
        with pytest.raises(ConnectionError, match="closed"):
            await waiting
        async with stage.client() as other:
            assert await other.leases() == [lease.id]


async def test_the_client_forgets_a_lost_hold_that_is_never_released(kv):
    election = await holding(kv, "election", ttl_s=3)
    await election.lease.revoke()
    await asyncio.sleep(4)
    assert not kv._core.holds
    assert election.lost.is_set()


async def test_a_failing_callback_does_not_keep_the_key(kv, stage, caplog):
    lock = await holding(kv, "lock", max_hold_s=1)
    lock.lease.when_lost(lambda: 1 / 0)  # max_hold_s triggers this callback
    await asyncio.sleep(2)
    assert not keys(stage)
    assert "ZeroDivisionError" in caplog.text


# ---- max_hold_s ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize("kind", ["lock", "semaphore", "reader"])
async def test_a_hold_ends_after_max_hold_s(kv, stage, caplog, kind, is_shared):
    lease = await kv.lease(TTL_S).grant() if is_shared else None
    holder = await holding(kv, kind, max_hold_s=5, lease=lease)
    await asyncio.sleep(4)
    assert holder.held
    await soon(holder.lost.wait())
    assert keys(stage), "the holder is told before its key is deleted"
    with pytest.raises(LeaseLost, match="max_hold_s"):
        holder.check()
    await settle()
    assert not keys(stage)
    assert await kv.leases() == ([lease.id] if is_shared else [])
    assert [each.levelname for each in caplog.records if "max_hold_s" in each.message] == ["WARNING"]


async def test_max_hold_s_counts_from_each_admission(kv):
    """Neither 8 s of waiting nor two holds of 4 s exceed the limit of 5 s. One hold of 6 s does."""
    first, lock = await holding(kv, "lock"), kv.lock("l", max_hold_s=5, raise_if_lost=True)
    asyncio.get_running_loop().call_later(8, first.abandon)
    for _ in range(2):
        async with lock:
            await asyncio.sleep(4)
    with pytest.raises(LeaseLost, match="max_hold_s"):
        async with lock:
            await asyncio.sleep(6)


# ---- access control --------------------------------------------------------------------------------------


async def test_permissions_below_the_name_suffice(stage):
    """The user ``ann`` may use only the keys below ``l/``."""
    async with ann(stage) as (kv, _):
        holders = [await holding(kv, kind) for kind in ("reader", "semaphore")]
        with pytest.raises(Busy):
            await kv.lock("l").acquire(timeout_s=0.3)
        waiting = await begin(kv.semaphore("l", 2).acquire())
        await holders[0].release()
        await soon(waiting)
        assert holders[1].held


@pytest.mark.parametrize("line", ["UserDelete name: 'ann'", "UserRevokeRole name: 'ann' role: 'r'"])
@pytest.mark.usefixtures("kv")
async def test_a_holder_that_loses_its_rights_stops_and_lets_the_lock_expire(stage, line):
    async with ann(stage) as (kv, as_root):
        lock = await holding(kv, "lock", ttl_s=8)
        waiting = await begin(kv.lock("l", ttl_s=8).acquire())
        await asyncio.sleep(2 * WATCH_DELAY_S)
        await as_root(line)
        await soon(lock.lost.wait())
        with pytest.raises(InvalidArgument):
            await soon(waiting)
        await until(lambda: not keys(stage))


# ---- errors ----------------------------------------------------------------------------------------------


async def test_busy_names_the_holder_and_not_a_waiter(kv, stage):
    async with kv.namespace("app/").read_write_lock("l", owner="änne").read():
        lock = kv.namespace("app/").lock("l", owner="bert")
        waiting = await begin(lock.acquire())
        for timeout_s in (0, 1e-6, 0.5):
            with pytest.raises(Busy, match="änne") as raised:
                async with kv.namespace("app/").lock("l", timeout_s=timeout_s):
                    pass
            busy = pickle.loads(pickle.dumps(raised.value))  # noqa: S301  as task queues do
            assert (busy.name, busy.owner) == ("l", "änne")
            assert len(keys(stage)) == 2  # only the holder and the waiter
    await waiting
    assert (await kv.get(b"app/" + lock.key)).value == b"bert"


async def test_a_timeout_without_an_answer_from_a_server_is_not_reported_as_busy(kv, stage):
    async with kv.lock("l"):
        waiting = await begin(kv.lock("l").acquire(timeout_s=0.5))
        stage.hold()  # the server commits nothing until stage.release()
        with pytest.raises(DeadlineExceeded, match="no server answers") as raised:
            await waiting
        assert not isinstance(raised.value, Busy)
        stage.release()


async def test_a_full_store_is_named_and_logged_once(caplog):
    async with (
        staged(quota_backend_bytes=100_000, auto_compaction_retention="0") as stage,
        stage.client() as kv,
    ):
        await until(lambda: stage.machine.quota_bytes)
        with pytest.raises(ResourceExhausted):
            await asyncio.gather(*(kv.put(f"k{number}", bytes(10_000)) for number in range(20)))

        # The store is full, so every attempt fails.
        for timeout_s in (None, 0, 3):
            with pytest.raises(ResourceExhausted, match="space exceeded"):
                await kv.lock("l").acquire(timeout_s=timeout_s)
        assert caplog.text.count("could not acquire 'l'") == 1

        # A waiter succeeds once there is space again.
        waiting = await begin(kv.lock("l").acquire(timeout_s=60))
        await kv.compact((await kv.delete(prefix="k")).revision)
        assert await waiting


@pytest.mark.parametrize("timeout_s", [None, 0, 0.5])
async def test_locks_and_elections_refuse_the_name_of_a_group(kv, stage, timeout_s):
    async with kv.group("g", "w1"):
        for attempt in (
            partial(kv.election("g").campaign, "me"),
            kv.lock("g").acquire,
            kv.semaphore("g", 3).acquire,
            kv.read_write_lock("g").read().acquire,
        ):
            with pytest.raises(InvalidArgument, match="group"):
                await attempt(timeout_s=timeout_s)
        with pytest.raises(InvalidArgument, match="group"):
            await kv.election("g").leader()

        # The server's Lock service refuses it, too.
        code, message = await stage.refused(f"Lock/Lock name: 'g' lease: {granted(stage, 1)}")
        assert (code, "group" in message) == (StatusCode.INVALID_ARGUMENT, True)
        await settle()
        assert len(keys(stage)) == 1  # only the member's key


async def test_an_owner_that_resembles_a_member_still_excludes(kv):
    """The suffix ``(member)`` marks the keys of groups. A lock with such an owner must remain a lock."""
    async with kv.lock("l", owner="bob (member)"):
        with pytest.raises(Busy, match="bob"):
            await kv.lock("l").acquire(timeout_s=2)


async def test_a_failed_release_is_logged_by_a_block_and_raised_by_release(kv, stage, caplog):
    async with kv.lock("l", ttl_s=TTL_S):
        stage.hold()  # the server commits nothing until stage.release()
    assert "could not release" in caplog.text
    stage.release()

    lock = await holding(kv, "lock")
    stage.hold()
    with pytest.raises(UnknownOutcome, match="could not release"):
        await lock.release()
    stage.release()
    await until(lambda: not keys(stage))


async def test_wrong_arguments_are_refused_at_once(kv):
    for options in (
        {"ttl_s": 0},
        {"lease": 7},
        {"timeout_s": "1"},
        {"timeout_s": -1},
        {"timeout_s": float("nan")},
        {"owner": 7},
    ):
        with pytest.raises(InvalidArgument):
            kv.lock("l", **options)
    with pytest.raises(InvalidArgument, match="marks readers"):
        kv.lock("l", owner="me (reading)")
    for limit in (0, -1, 1.5, True, None):
        with pytest.raises(InvalidArgument, match="limit"):
            kv.semaphore("l", limit)
    with pytest.raises(InvalidArgument, match="coroutine function"):
        kv.lock("l")(print)
    async with kv.lock("l") as lock:
        with pytest.raises(InvalidArgument, match="timeout_s"):
            await lock.release(timeout_s="1")
        assert lock.held


async def test_a_holder_without_keep_alives_keeps_its_key_until_it_releases(kv, stage):
    """Its work may need the rest of the lease's time to stop."""
    lock = await holding(kv, "lock")
    waiting = await begin(kv.lock("l").acquire())
    lock.lease._lose("its keep-alives were not answered")
    await asyncio.sleep(1)
    await until_queued(kv, "l", 2)
    assert not waiting.done()
    with pytest.raises(LeaseLost):
        await lock.release()
    await soon(waiting)
