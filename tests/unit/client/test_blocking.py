"""For threads: iterating over watches, and leases, locks and elections with automatic keep-alive."""

import threading
from unittest.mock import Mock

import pytest

from paxos_rsm import (
    Client,
    ClientError,
    Compare,
    DeadlineExceeded,
    InvalidArgument,
    LeaseLost,
    Op,
    Unavailable,
)
from paxos_rsm.client import background
from tests.integration.waiting import eventually
from tests.unit.client.programs import in_thread
from tests.unit.client.threads import run

pytestmark = pytest.mark.slow


async def test_a_watch_without_a_block_reports_every_change_after_the_call(server):
    def work(kv):
        watch = kv.watch("job")
        kv.put("job", "done")
        assert watch.next(20).text == "done"

    await run(server, work)


def campaigning(kv):
    election = kv.election("l")
    election.campaign("ann")
    return election


@pytest.mark.parametrize(
    "make",
    [
        lambda kv: kv.lock("l"),
        lambda kv: kv.semaphore("l", 2),
        lambda kv: kv.read_write_lock("l").read(),
        lambda kv: kv.read_write_lock("l").write(),
        campaigning,
    ],
    ids=["lock", "semaphore", "reader", "writer", "election"],
)
@pytest.mark.parametrize("is_noticed", [False, True])
async def test_a_block_that_lost_its_hold_raises_by_default(server, make, is_noticed):
    def work(kv):
        with make(kv) as held:
            kv.delete(held.key)
            if is_noticed:
                assert held.lost.wait(20)

    with pytest.raises(LeaseLost, match="raise_if_lost=False"):
        await run(server, work)


async def test_a_loop_over_a_watch_may_call_the_client(server):
    def work(kv):
        with kv.watch(prefix="k") as watch:
            kv.put("k1", "x")
            seen = []
            for event in watch:
                seen.append(event.key)
                if len(seen) == 3:
                    break
                kv.put(b"k%d" % (len(seen) + 1), "x")
            assert seen == [b"k1", b"k2", b"k3"]
            assert watch.resume_revision == 5
            with pytest.raises(DeadlineExceeded):
                watch.next(timeout_s=0.05)

            # Revision 5 has two events.
            kv.txn([], [Op.put("ka", ""), Op.put("kb", "")])
            first = watch.next()
            assert first.key == b"ka"
            assert watch.resume_revision == 5, "the other event of revision 5 is still to come"
            assert [event.key for event in watch.next_batch()] == [b"kb"]

        # A closed watch returns nothing.
        assert list(watch) == []
        assert watch.next_batch() == []

    await run(server, work)


async def test_another_thread_ends_the_iteration(server):
    def work(kv):
        watch = kv.watch("k")
        watch.start()
        seen = []
        consumer = threading.Thread(target=lambda: seen.extend(event.key for event in watch))
        consumer.start()
        kv.put("k", "v")
        eventually(lambda: seen, "event")
        watch.close()
        consumer.join(20)
        assert not consumer.is_alive()
        assert seen == [b"k"]

    await run(server, work)


async def test_closing_the_client_ends_everything(server):
    def work():
        kv = Client(server.endpoint, timeout_s=30)
        watch, lease, lock = kv.watch("k"), kv.lease(60), kv.lock("l", ttl_s=60)
        watch.start()
        lease.grant()
        lock.acquire()
        raised = []

        def consume():
            try:
                watch.next()
            except Unavailable as error:
                raised.append(error)

        consumer = threading.Thread(target=consume)
        consumer.start()
        kv.close()
        consumer.join(20)
        assert len(raised) == 1
        assert lease.lost.is_set()
        assert not lease.alive
        assert not lock.held
        watch.close()
        with pytest.raises(Unavailable):
            lock.acquire()

    await in_thread(work)


async def test_a_lease_holds_keys_and_reports_its_revocation_as_a_loss(server):
    def work(kv):
        with pytest.raises(LeaseLost), kv.lease(60) as lease:
            kv.revoke(lease.id)

        with kv.lease(2, raise_if_lost=False) as lease:
            kv.put("k", "v", lease=lease)
            assert lease.alive
            assert lease.remaining() <= 2
            assert kv.time_to_live(lease, keys=True).keys == (b"k",)
            lease.check()

            # Revoke it by ID, as another client would.
            kv.revoke(lease.id)
            assert lease.lost.wait(20)
            with pytest.raises(LeaseLost, match="it had ended"):
                lease.check()

        other = kv.lease(60).grant()
        other.revoke()
        assert kv.leases() == []

    await run(server, work)


async def test_a_lock_reports_the_loss_of_its_lease_and_can_be_acquired_again(server):
    def work(kv):
        lock = kv.lock("l", ttl_s=2)
        lost = lock.lost
        assert (lock.lease, kv.election("e").lease) == (None, None)

        # While it is held, others are refused.
        lock.acquire()
        assert not kv.lock("l").try_acquire()
        with pytest.raises(DeadlineExceeded):
            kv.lock("l").acquire(timeout_s=0.1)

        # Revoking its lease ends the hold. It can be released once.
        lease = lock.lease
        assert lease is lock.lease
        kv.revoke(lease.id)
        assert lost.wait(20)
        assert not lock.held
        for ask in (lock.check, lambda: lock.fencing_token):
            with pytest.raises(LeaseLost):
                ask()
        with pytest.raises(LeaseLost):
            lock.release()
        with pytest.raises(InvalidArgument):
            lock.release()

        # Acquire it again, and use the token to fence a write.
        with lock:
            lock.check()
            owns = Compare.create_revision(lock.key, "==", lock.fencing_token)
            assert kv.txn([owns], [Op.put("work", "x")])

        # A lock can use the caller's lease.
        with kv.lease(60) as shared, kv.lock("l", lease=shared) as again:
            assert again.lease is shared
            assert again.key == b"l/%x" % shared.id

    await run(server, work)


async def test_a_thread_that_hangs_loses_its_lock_after_max_hold_s(server):
    def work(kv):
        with kv.lock("l", ttl_s=600, max_hold_s=0.01, raise_if_lost=False) as lock:
            assert lock.lost.wait(20)
            with pytest.raises(LeaseLost, match="max_hold_s"):
                lock.check()
            assert kv.lock("l").acquire(timeout_s=20)

    await run(server, work)


async def test_a_lock_is_released_although_ctrl_c_arrives_before_the_release_starts(server, monkeypatch):
    monkeypatch.setattr(background, "POLL_INTERVAL_S", 0.01)

    def work(kv):
        kv.put("k", "v")
        loop, signalled = kv._background._loops[0], threading.Event()

        def interrupted():
            with kv.lock("l", ttl_s=60):
                loop.is_closed = Mock(side_effect=KeyboardInterrupt)  # the waiting thread calls it
                loop.call_soon_threadsafe(signalled.wait)  # blocks the loop, so the release cannot start

        with pytest.raises(KeyboardInterrupt):
            interrupted()
        del loop.is_closed
        signalled.set()
        assert kv.lock("l", ttl_s=60).acquire(timeout_s=20)

    await run(server, work)


async def test_an_observer_sees_each_campaign_and_proclamation(server):
    def work(kv):
        seen = []

        def observe():
            for leader in kv.election("e").observe():
                seen.append(leader.value)
                if len(seen) == 3:
                    return

        observer = threading.Thread(target=observe)
        observer.start()
        with kv.election("e", ttl_s=60) as election:
            assert election.leader() is None
            token = election.campaign("a")
            eventually(lambda: seen == [b"a"], "leader")
            assert election.leads
            assert election.fencing_token == token

            election.proclaim("b")
            eventually(lambda: seen == [b"a", b"b"], "word of the leader")
            leader = election.leader()
            assert (leader.value, leader.key) == (b"b", election.key)

            election.resign()
            with pytest.raises(ClientError):
                election.check()
            election.campaign("c")
            observer.join(20)
            assert seen == [b"a", b"b", b"c"]
        assert kv.leases() == []

    await run(server, work)


async def test_scans_and_transaction_builders_work_in_the_blocking_client(server):
    def work(kv):
        for n in range(40):
            kv.put(f"k{n:02}", str(n))
        scan = kv.scan(prefix="k")
        assert [each.key for each in scan] == [b"k%02d" % n for n in range(40)]
        assert scan.revision == 41  # an empty store is at revision 1
        assert len(kv.scan(prefix="k").next_page()) == 16  # the size of the first page

        done = kv.txn().when(Compare.exists("k00")).then(Op.delete("k00")).otherwise(Op.get("k00")).commit()
        assert done
        assert done.responses == (1,)  # one key was deleted

    await run(server, work)
