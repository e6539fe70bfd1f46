"""The client's locks: their leases, timeouts, and nothing left behind. tests/unit/store/locking has the recipe."""

import asyncio
import os
import socket
from contextlib import nullcontext
from functools import partial
from unittest.mock import Mock

import pytest

from paxos_rsm import AsyncClient, DeadlineExceeded, InvalidArgument, LeaseLost, Unavailable, UnknownOutcome
from paxos_rsm.slot_log.codec.frames import expire_frame
from paxos_rsm.store.locking import lease_ids
from tests.stage import settle, simulated, until
from tests.unit.client.coordination.contenders import until_queued
from tests.unit.store.locking.contenders import begin, expire

pytestmark = simulated


@pytest.fixture
async def kv(stage):
    """A client of the simulated server."""
    async with stage.client(timeout_s=30) as client:
        yield client


async def all_keys(kv):
    return [each.key for each in await kv.range(prefix="")]


async def test_the_key_has_etcds_format_and_the_token_is_its_create_revision(kv):
    await kv.put("other", "x")  # revision 2

    async with kv.lock("locks/one", ttl_s=60) as lock:
        stored = await kv.get(lock.key)

        assert lock.held
        assert not lock.lost.is_set()
        assert lock.key == b"locks/one/%x" % lock.lease.id
        assert stored.create_revision == lock.fencing_token == 3
        assert stored.value == f"{socket.gethostname()}:{os.getpid()}".encode()
        assert stored.lease == lock.lease.id


async def test_a_released_lock_leaves_no_key_no_lease_and_no_token(kv):
    await kv.put("other", "x")

    async with kv.lock("locks/one", ttl_s=60) as lock:
        pass

    assert not lock.held
    assert not lock.lost.is_set()
    assert lock.lease is None
    assert await all_keys(kv) == [b"other"]
    assert await kv.leases() == []
    with pytest.raises(LeaseLost, match="is not held"):
        _ = lock.fencing_token


async def test_an_election_has_no_lease_before_its_campaign(kv):
    assert kv.election("e").lease is None


async def test_a_free_lock_takes_two_commits_and_no_read(kv, stage):
    """One commit acquires the lock, and one releases it."""
    await kv.put("opens", "the session")
    slot_before = stage.replica.status().applied_slot
    stage.node.read = None  # any read would now fail

    async with kv.lock("l", ttl_s=60):
        pass

    assert stage.replica.status().applied_slot == slot_before + 2


@pytest.mark.parametrize("first_name", ["l", "another lock"])
async def test_a_lock_whose_random_lease_id_is_in_use_draws_again_and_disturbs_nothing(
    kv, monkeypatch, first_name
):
    # The first lock draws the lease ID 7. The second draws 7, too, and then 8.
    monkeypatch.setattr(lease_ids._RANDOM, "randint", Mock(side_effect=[7, 7, 8]))
    second = kv.lock("l")
    async with kv.lock(first_name, owner="first") as first:
        first_key_before = await kv.get(first.key)

        acquiring = asyncio.create_task(second.acquire())
        await settle()

        assert set(await all_keys(kv)) == {first.key, b"l/8"}
        assert (await kv.get(first.key)).mod_revision == first_key_before.mod_revision
        assert second.held == (first_name != "l")
    assert await acquiring


@pytest.mark.slow
@pytest.mark.parametrize("drawn_id", [7, 8], ids=["ID in use", "free ID"])
@pytest.mark.parametrize("ending", ["cancelled", "timed out", "client closed"])
@pytest.mark.parametrize("lock_name", ["l", "m", None], ids=["same lock", "other lock", "plain lease"])
async def test_an_abandoned_grant_is_revoked_only_if_it_succeeded(
    kv, stage, monkeypatch, lock_name, ending, drawn_id
):
    # The holder gets the lease 7. If the other client draws 7, too, it must not revoke the holder's lease.
    monkeypatch.setattr(lease_ids._RANDOM, "randint", Mock(side_effect=[7, drawn_id, 9]))
    async with kv.lock("l", ttl_s=60) as holder, stage.client(timeout_s=0.5) as other:
        await other.delete("opens the session")
        stage.hold()  # the server commits nothing until stage.release()
        attempt = await begin(
            other.lock(lock_name, ttl_s=60).acquire() if lock_name else other.lease(60).grant()
        )

        if ending == "cancelled":
            attempt.cancel()
        elif ending == "client closed":
            await begin(other.close())
        else:
            with pytest.raises(DeadlineExceeded if lock_name else UnknownOutcome):
                await attempt
        stage.release()
        await asyncio.gather(attempt, asyncio.sleep(1), return_exceptions=True)

        assert await all_keys(kv) == [holder.key]
        assert await kv.leases() == [7]
        assert holder.held


async def test_a_timeout_of_zero_does_not_wait_for_an_outage(kv, stage):
    await kv.delete("opens the session")
    stage.hold()  # the server commits nothing until stage.release()

    for attempt in (kv.lock("l").acquire, kv.lock("l").try_acquire, partial(kv.election("l").campaign, "me")):
        with pytest.raises((DeadlineExceeded, Unavailable), match="not executed"):
            await asyncio.wait_for(attempt(timeout_s=0), 2)

    stage.release()
    await asyncio.sleep(1)
    assert await all_keys(kv) == []
    assert await kv.leases() == []


@pytest.mark.parametrize("kind", ["lock", "election"])
async def test_the_lost_event_can_be_taken_before_a_hold_and_stays_after_its_loss(kv, kind):
    holder = kv.lock("l") if kind == "lock" else kv.election("e")
    lost = holder.lost
    assert not lost.is_set()

    await (holder.acquire() if kind == "lock" else holder.campaign("me"))
    await kv.delete(holder.key)

    await lost.wait()
    holder.abandon()
    assert holder.lost is lost


async def test_a_refused_caller_leaves_no_key_and_can_acquire_later(kv):
    late = kv.lock("l", ttl_s=60)
    async with kv.lock("l", ttl_s=60) as holder:
        with pytest.raises(DeadlineExceeded, match=r"still held by somebody else.* after 0\.2 s"):
            await late.acquire(timeout_s=0.2)
        assert await all_keys(kv) == [holder.key]
        assert len(await kv.leases()) == 1

        assert not await late.try_acquire()
        assert await all_keys(kv) == [holder.key]

        with pytest.raises(DeadlineExceeded, match="held by somebody else"):
            await late.acquire(timeout_s=0)

    assert await late.acquire(timeout_s=0)
    await late.release()
    with pytest.raises(InvalidArgument, match="was not acquired"):
        await late.release()


async def test_a_timeout_during_an_outage_blames_the_server(kv, stage):
    await kv.put("opens", "the session")
    stage.hold()  # the server commits nothing until stage.release()

    with pytest.raises(DeadlineExceeded, match="no server answers"):
        await kv.lock("l", ttl_s=60).acquire(timeout_s=0.2)

    stage.release()


@pytest.mark.slow
@pytest.mark.parametrize("has_unrelated_key", [False, True])
@pytest.mark.parametrize("limit", [1, 3])
async def test_try_acquire_writes_a_key_only_if_it_gets_a_permit(kv, stage, limit, has_unrelated_key):
    if has_unrelated_key:
        await kv.put("l/1", "below the name, but not in its queue")
    revision_before = stage.machine.revision

    admitted = await asyncio.gather(*(kv.semaphore("l", limit).try_acquire() for _ in range(8)))

    assert admitted.count(True) == limit
    assert stage.machine.revision == revision_before + limit
    assert len(await kv.leases()) == limit


@pytest.mark.slow
async def test_concurrent_calls_of_try_acquire_get_all_free_permits(kv):
    admitted = await asyncio.gather(*(kv.semaphore("l", 12).try_acquire() for _ in range(16)))
    assert admitted.count(True) == len(await all_keys(kv)) == 12


@pytest.mark.slow
@pytest.mark.parametrize("passes_lease", [False, True])
async def test_a_waiter_that_gave_up_is_removed_after_a_long_outage(kv, stage, passes_lease):
    async with kv.lease(300) as lease, kv.lock("l", ttl_s=300) as holder:
        waiter = kv.lock("l", ttl_s=300, lease=lease if passes_lease else None)
        waiting = await begin(waiter.acquire(timeout_s=2))

        await stage.set_leader(False)
        with pytest.raises(DeadlineExceeded):
            await waiting
        await asyncio.sleep(45)  # simulated time
        await stage.set_leader(True)
        await asyncio.sleep(5)

        assert await all_keys(kv) == [holder.key]


async def test_closing_the_client_frees_its_locks(kv, stage):
    closing = stage.client(timeout_s=30)
    lock = closing.lock("plain", ttl_s=60)
    await lock.acquire()
    lost = lock.lost
    lease = await closing.lease(60).grant()
    await closing.lock("with a lease", lease=lease).acquire()

    await closing.close()

    assert lost.is_set()
    assert await kv.lock("plain", ttl_s=60).try_acquire()
    assert await kv.lock("with a lease", ttl_s=60).try_acquire()
    assert lease.id in await kv.leases(), "the caller's lease is left to expire"


async def test_closing_the_client_leaves_a_lock_whose_lease_was_forgotten(kv, stage):
    closing = stage.client(timeout_s=30)
    lock = closing.lock("l", ttl_s=60)
    await lock.acquire()
    lock.lease.forget()

    await closing.close()

    assert not await kv.lock("l").try_acquire()


async def test_a_holder_whose_lease_expires_learns_of_it_and_the_waiter_takes_over(kv, stage):
    holder, waiter = kv.lock("l", ttl_s=2), kv.lock("l", ttl_s=60)
    token = await holder.acquire()
    assert holder.lease is not None
    lost = holder.lost
    working = asyncio.create_task(holder.guard(asyncio.sleep(60)))
    waiting = asyncio.create_task(waiter.acquire())
    await until_queued(kv, "l", 2)

    await expire(stage, holder.lease.id)

    assert await waiting > token
    await asyncio.wait_for(lost.wait(), 20)
    assert not holder.held
    with pytest.raises(LeaseLost, match="is lost"):
        _ = holder.fencing_token
    with pytest.raises(LeaseLost):
        await working
    with pytest.raises(LeaseLost):
        await holder.release()
    await waiter.release()


@pytest.mark.parametrize("raise_if_lost", [False, True])
async def test_a_loss_inside_the_block_is_logged_and_raised_unless_declined(kv, stage, caplog, raise_if_lost):
    with pytest.raises(LeaseLost) if raise_if_lost else nullcontext():
        async with kv.lock("l", ttl_s=60, raise_if_lost=raise_if_lost) as lock:
            await expire(stage, lock.lease.id)
            assert await lock.lease.remaining() == 0  # the client now knows of the loss

    assert "'l' was lost before its block ended" in caplog.text


HOLDS = {
    "lock": lambda kv, **options: kv.lock("l", **options),
    "semaphore": lambda kv, **options: kv.semaphore("l", 2, **options),
    "reader": lambda kv, **options: kv.read_write_lock("l", **options).read(),
    "writer": lambda kv, **options: kv.read_write_lock("l", **options).write(),
    "election": lambda kv, **options: kv.election("l", **options),
}


@pytest.mark.parametrize("kind", HOLDS)
@pytest.mark.parametrize("own_error", [None, KeyError])
async def test_a_block_that_lost_its_hold_raises_its_own_error_or_lease_lost(kv, kind, own_error):
    async def work():
        async with HOLDS[kind](kv) as held:
            if kind == "election":
                await held.campaign("ann")
            await kv.delete(held.key)
            await held.lost.wait()
            if own_error:
                raise own_error

    with pytest.raises(own_error or LeaseLost):
        await work()


@pytest.mark.parametrize("is_noticed", [False, True])
async def test_a_decorated_call_that_lost_its_lock_raises(kv, is_noticed):
    lock = kv.lock("l")

    @lock
    async def work():
        await kv.delete(lock.key)
        if is_noticed:
            await lock.lost.wait()

    with pytest.raises(LeaseLost, match="raise_if_lost=False"):
        await work()


LOSSES = {
    "deleted": lambda kv, held: kv.delete(held.key),
    "revoked": lambda kv, held: kv.revoke(held.lease.id),
    "detached": lambda kv, held: kv.put(held.key),
}


@pytest.mark.parametrize("kind", HOLDS)
@pytest.mark.parametrize("loss", LOSSES)
@pytest.mark.parametrize("shares_lease", [False, True])
@pytest.mark.parametrize("own_error", [None, KeyError])
async def test_the_end_of_a_block_finds_a_loss_that_no_watch_has_reported(
    kv, stage, kind, loss, shares_lease, own_error
):
    async def work(lease):
        async with HOLDS[kind](kv, lease=lease) as held:
            if kind == "election":
                await held.campaign("ann")
            await LOSSES[loss](other, held)
            assert not held.lost.is_set()
            if own_error:
                raise own_error

    shared = kv.lease(60, raise_if_lost=False) if shares_lease else nullcontext()
    async with stage.client() as other, shared as lease:
        with pytest.raises(own_error or LeaseLost):
            await work(lease)


async def test_a_late_loss_is_not_raised_if_declined(kv, caplog):
    async with kv.lock("l", raise_if_lost=False) as mine:
        await kv.delete(mine.key)
    assert mine.lost.is_set()
    assert "'l' was lost before its block ended" in caplog.text


@pytest.mark.parametrize("shares_lease", [False, True])
@pytest.mark.parametrize("trouble", ["resent", "timed out", "expired"])
async def test_a_slow_release_is_no_loss(server, machine, caplog, shares_lease, trouble):
    async def deliver_after_expiry(token):
        await until(lambda: machine.revision > token)
        server.release()

    async with AsyncClient(server.endpoint, timeout_s=1 if trouble == "timed out" else 30) as kv:
        lease = await kv.lease(3).grant() if shares_lease else None
        async with asyncio.TaskGroup() as tasks, kv.lock("l", ttl_s=3, lease=lease) as mine:
            if trouble == "resent":
                server.instead_of_a_result()
            else:
                server.hold()
            if trouble == "expired":
                tasks.create_task(deliver_after_expiry(mine.fencing_token))
        if trouble == "timed out":
            server.release()
        await kv.put("after the release")
        assert not await kv.range(prefix="l/")
        assert not mine.lost.is_set()
    assert "before its block ended" not in caplog.text


async def test_the_check_at_the_end_of_a_block_shares_the_frame_of_the_release(server):
    async with AsyncClient(server.endpoint) as kv:
        async with kv.lock("l"):
            sent = len(server.frames)
        assert len(server.frames) == sent + 1
        assert not server.reads


async def test_a_waiter_whose_lease_expires_queues_again_with_a_new_lease(kv, stage):
    waiter = kv.lock("l", ttl_s=2)
    async with kv.lock("l", ttl_s=60) as holder:
        waiting = asyncio.create_task(waiter.acquire())
        await until_queued(kv, "l", 2)
        first_lease = waiter.lease.id

        await expire(stage, first_lease)

        await until_queued(kv, "l", 2)
        assert waiter.lease.id != first_lease
        assert holder.held
    await waiting
    assert waiter.held
    await waiter.release()


async def test_one_lease_serves_several_locks_and_outlives_them(kv):
    async with kv.lease(60) as lease:
        async with kv.lock("a", lease=lease) as one, kv.lock("b", lease=lease) as two:
            assert (one.key, two.key) == (b"a/%x" % lease.id, b"b/%x" % lease.id)
            assert one.lease is two.lease is lease

        assert await all_keys(kv) == []
        assert lease.alive


async def test_one_lease_cannot_contend_twice_for_the_same_lock(kv):
    async with kv.lease(60) as lease, kv.lock("a", lease=lease) as holder:
        with pytest.raises(InvalidArgument, match="holds or waits for 'a' already"):
            await kv.lock("a", lease=lease).acquire()

        assert holder.held


async def test_a_cancelled_waiter_leaves_the_other_locks_of_its_lease_alone(kv):
    async with kv.lease(60) as lease, kv.lock("a", ttl_s=60), kv.lock("b", lease=lease) as other_lock:
        waiting = asyncio.create_task(kv.lock("a", lease=lease).acquire())
        await until_queued(kv, "a", 2)

        waiting.cancel()

        await until_queued(kv, "a", 1)
        assert other_lock.held
        assert await kv.get(other_lock.key)


async def test_a_revoked_lease_cannot_acquire_a_lock(kv):
    lease = await kv.lease(60).grant()
    await lease.revoke()

    with pytest.raises(LeaseLost, match="revoked"):
        await kv.lock("a", lease=lease).acquire()


async def test_a_waiter_fails_if_the_callers_lease_expires(kv, stage):
    async with kv.lock("l", ttl_s=60):
        lease = await kv.lease(2).grant()
        waiting = asyncio.create_task(kv.lock("l", lease=lease).acquire())
        await until_queued(kv, "l", 2)

        await expire(stage, lease.id)

        with pytest.raises(LeaseLost):
            await waiting


async def test_a_waiter_with_the_callers_lease_fails_if_its_key_is_deleted(kv):
    async with kv.lock("l", ttl_s=60, raise_if_lost=False) as holder, kv.lease(60) as lease:
        waiting = asyncio.create_task(kv.lock("l", lease=lease).acquire())
        await until_queued(kv, "l", 2)

        await kv.delete(b"l/%x" % lease.id)
        await kv.delete(holder.key)  # at the front, the waiter checks that its own key still exists

        with pytest.raises(LeaseLost, match="it was deleted"):
            await waiting


async def test_a_lock_is_not_reentrant(kv):
    lock = kv.lock("l", ttl_s=60)
    await lock.acquire()

    with pytest.raises(InvalidArgument, match="by this object already"):
        await lock.acquire()

    assert lock.held
    await lock.release()


async def test_a_caller_cannot_wait_twice_on_one_lock_object(kv):
    async with kv.lock("l", ttl_s=60):
        waiter = kv.lock("l", ttl_s=60)
        waiting = asyncio.create_task(waiter.acquire())
        await until_queued(kv, "l", 2)

        with pytest.raises(InvalidArgument, match="by this object already"):
            await waiter.acquire()

        waiting.cancel()
        await asyncio.wait([waiting])


async def test_a_lock_needs_a_name(kv):
    with pytest.raises(InvalidArgument, match="has a name"):
        kv.lock("")


async def test_a_lock_in_a_namespace_is_the_lock_with_the_prefixed_name(kv):
    view = kv.namespace("app/")
    async with view.lock("l", ttl_s=60) as lock:
        assert lock.key.startswith(b"l/")
        assert await kv.get(b"app/" + lock.key)
        assert not await kv.lock("app/l", ttl_s=60).try_acquire()
        assert await kv.lock("l", ttl_s=60).try_acquire()
        assert await kv.lock("m", lease=lock.lease).try_acquire()
        assert await view.lock("m", lease=lock.lease).try_acquire(), "another lock with the same lease"


async def test_acquire_succeeds_although_the_session_expires_meanwhile(kv, stage):
    await kv.put("opens", "the session")
    session = max(stage.loop.replica.machine.sessions(), key=lambda each: each.last_active_slot)
    lock = kv.lock("l", ttl_s=60)

    stage.hold()  # so that the expiry is in the log just before the lock's commands
    stage.node.propose([expire_frame(session.session, session.last_seq)])
    acquiring = asyncio.create_task(lock.acquire())
    await settle()
    stage.release()

    assert await acquiring == lock.fencing_token
    assert stage.loop.replica.machine.session(session.session) is None
    await lock.release()
    assert lock.key == b""


async def test_a_cancelled_release_still_deletes_the_key(kv):
    async with kv.lease(60) as lease:
        lock = kv.lock("l", lease=lease)
        await lock.acquire()

        releasing = asyncio.create_task(lock.release())
        await asyncio.sleep(0)
        releasing.cancel()  # nothing has been sent yet
        with pytest.raises(asyncio.CancelledError):
            await releasing

        await kv.put("behind", "it")  # commands keep their order, so the release is done now
        assert await all_keys(kv) == [b"behind"]
        assert await lock.acquire(timeout_s=20)
        await lock.release()


async def test_without_a_server_a_lock_fails_like_any_other_call(stage):
    await stage.crash()
    async with stage.client(timeout_s=0.2) as kv:
        for attempt in (
            kv.lock("l").acquire(),
            kv.lock("l").try_acquire(),
            kv.election("e").campaign("me"),
        ):
            with pytest.raises(Unavailable, match=stage.endpoint):
                await attempt
