"""Tasks and threads that share a lock object. Each one sees its own hold, and a lock may still be handed to another."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, contextmanager, suppress
from functools import wraps

import pytest

from paxos_rsm import Busy, Client, InvalidArgument, LeaseLost
from tests.stage import settle, simulated
from tests.unit.client.test_blocking import run
from tests.unit.client.test_client import in_thread
from tests.unit.util.locking.contenders import begin, keys


@pytest.fixture
async def kv(stage):
    async with stage.client() as client:
        yield client


async def token_of(lock):
    return lock.fencing_token


async def stay(lock, leave):
    async with lock:
        token = lock.fencing_token
        await leave.wait()
        assert lock.fencing_token == token
    return token


@simulated
@pytest.mark.parametrize("has_lease", [False, True])
async def test_decorated_calls_take_turns(kv, stage, has_lease):
    lock, inside = kv.lock("l", lease=await kv.lease(60).grant() if has_lease else None), []

    @lock
    async def work(number):
        inside.append(number)
        token = await lock.guard(token_of(lock))
        await settle()
        assert inside.pop() == number
        assert not inside
        return token

    assert work.__name__ == "work"
    assert len(set(await asyncio.gather(*map(work, range(4))))) == 4
    assert not keys(stage)


@simulated
@pytest.mark.parametrize("has_lease", [False, True])
async def test_a_task_that_lost_the_lock_never_sees_or_releases_the_next_hold(kv, has_lease):
    lock, leave = kv.lock("l", lease=await kv.lease(60).grant() if has_lease else None), asyncio.Event()
    async with lock:
        following = await begin(stay(lock, leave))
        await kv.delete(lock.key)
        await lock.lost.wait()
        await settle()
        for look in (token_of(lock), asyncio.create_task(token_of(lock))):
            with pytest.raises(LeaseLost, match="deleted"):
                await look
    assert not lock.held
    with pytest.raises(InvalidArgument, match="not acquired"):
        await lock.release()
    leave.set()
    assert await following


@simulated
async def test_wait_for_acquires_for_its_caller(kv):
    semaphore = kv.semaphore("s", 2)

    async def work():
        token = await asyncio.wait_for(semaphore.acquire(), 5)
        await asyncio.sleep(1)
        assert semaphore.fencing_token == token
        await asyncio.wait_for(semaphore.release(), 5)
        assert not semaphore.held

    await asyncio.gather(work(), work(), work())


@simulated
async def test_other_tasks_may_monitor_and_release(kv, stage):
    lock, stack = kv.lock("l"), AsyncExitStack()

    async def acquire():
        return await lock.acquire()

    async with lock:
        pass
    assert await asyncio.create_task(acquire()) == lock.fencing_token
    await lock.release()
    await asyncio.create_task(stack.enter_async_context(lock))
    assert lock.held
    await stack.aclose()
    assert not keys(stage)


@simulated
async def test_a_block_releases_what_it_has_acquired_again(kv, stage):
    lock = kv.lock("l")
    async with lock as target:
        assert target is lock
        await lock.release()
        await lock.acquire()
        with pytest.raises(InvalidArgument, match="already"):
            async with lock:
                pass
        assert lock.held
    assert not keys(stage)


@simulated
@pytest.mark.parametrize("ending", ["busy", "refused", "wrong timeout", "cancelled", "released", "lost"])
async def test_a_caller_whose_attempt_is_over_cannot_release_the_hold_of_another(kv, ending):
    lock, is_over = kv.lock("l"), asyncio.Event()

    async def other():
        await lock.acquire()
        await is_over.wait()
        assert lock.held

    if ending in ("released", "lost"):
        await lock.acquire()
        holding = await begin(other())
        if ending == "lost":
            await kv.delete(lock.key)
            await lock.lost.wait()
        await lock.release()
        await settle()
    else:
        holding = await begin(other())
        with suppress(TimeoutError, InvalidArgument):
            await {
                "busy": lambda: lock.acquire(timeout_s=0),
                "refused": lock.try_acquire,
                "wrong timeout": lambda: lock.acquire(timeout_s=-1),
                "cancelled": lambda: asyncio.wait_for(lock.acquire(), 1),
            }[ending]()
    with pytest.raises(InvalidArgument, match="not acquired"):
        await lock.release()
    is_over.set()
    await holding


@pytest.mark.slow
async def test_a_helper_of_a_lost_hold_neither_sees_nor_releases_the_next_one(server):
    def work(kv):
        lock = kv.lock("l")
        with ThreadPoolExecutor(1) as helper, ThreadPoolExecutor(1) as rival:
            token = lock.acquire()
            assert helper.submit(lambda: lock.fencing_token).result() == token
            kv.delete(lock.key)
            assert lock.lost.wait(20)
            rival.submit(lock.acquire).result()
            helper.submit(lock.release).result()
            assert rival.submit(lambda: lock.held).result()
            with pytest.raises(LeaseLost):
                helper.submit(lambda: lock.fencing_token).result()
            rival.submit(lock.release).result()
            token = lock.acquire()
            assert helper.submit(lambda: lock.fencing_token).result() == token

    await run(server, work)


@simulated
async def test_a_block_does_not_wait_for_itself_through_another_object(kv, caplog):
    async with kv.lock("app/l"):
        for inner in (kv.lock("app/l"), kv.namespace("app/").lock("l"), kv.read_write_lock("app/l").read()):
            with pytest.raises(InvalidArgument, match="wait for itself"):
                await inner.acquire()
    async with kv.semaphore("s", 2):
        await asyncio.create_task((other := kv.semaphore("s", 2)).acquire())
        asyncio.get_running_loop().call_later(1, other.abandon)
        async with kv.semaphore("s", 2):
            with pytest.raises(InvalidArgument, match="wait for itself"):
                await kv.semaphore("s", 2).acquire()
    await (handed_on := kv.lock("m")).acquire()
    asyncio.get_running_loop().call_later(1, handed_on.abandon)
    assert await kv.lock("m").acquire()
    assert "'m' is held by this caller" in caplog.text


async def test_threads_share_a_semaphore_and_pass_their_holds_to_helpers(server):
    def work(kv):
        semaphore, all_in = kv.semaphore("s", 3), threading.Barrier(3)

        def job(_):
            with semaphore as mine, ThreadPoolExecutor(1) as helper:
                all_in.wait(20)
                assert helper.submit(lambda: mine.fencing_token).result() == semaphore.fencing_token
                with pytest.raises(InvalidArgument, match="already"):
                    semaphore.acquire()
                return kv.get(semaphore.key).create_revision

        with ThreadPoolExecutor(6) as pool:
            assert len(set(pool.map(job, range(6)))) == 6
        assert not kv.range(prefix="")

    await run(server, work)


async def test_a_thread_that_lost_the_lock_never_sees_the_next_token(server):
    def work(kv):
        lock, entered, leave = kv.lock("l"), threading.Event(), threading.Event()

        @lock
        def following():
            entered.set()
            leave.wait(20)
            return lock.fencing_token

        with ThreadPoolExecutor(2) as pool:
            with lock:
                token, lost = lock.fencing_token, pool.submit(lambda: lock.lost).result()
                kv.delete(lock.key)
                later = pool.submit(following)
                assert lost.wait(20)
                assert entered.wait(20)
                with pytest.raises(LeaseLost):
                    lock.check()
            assert not lock.held
            leave.set()
            assert later.result() > token

    await run(server, work)


async def test_a_decorator_for_threads(server):
    def work(kv):
        report = kv.lock("l", timeout_s=0)(lambda text: text)
        assert report("done") == "done"
        with kv.read_write_lock("l", owner="me").read(), pytest.raises(Busy, match="me"):
            report("done")
        for lazy in (token_of, lambda: (yield)):
            with pytest.raises(InvalidArgument, match="plain functions"):
                kv.lock("l")(lazy)

    await run(server, work)


async def test_a_decorator_holds_the_lock_while_the_body_runs_or_refuses(server):
    def body():
        yield "target"

    def work(kv):
        lock = kv.lock("l")
        with suppress(KeyError), lock(contextmanager(body))() as target:
            assert (target, lock.held) == ("target", True)
            raise KeyError
        assert not kv.range(prefix="")
        assert lock(wraps(body)(lambda: list(body())))() == ["target"]
        for lazy in (body, contextmanager(body)):
            with pytest.raises(InvalidArgument, match="plain functions"):
                lock(wraps(lazy)(lambda lazy=lazy: lazy()))()

    await run(server, work)


async def test_a_block_that_outlives_its_client_reports_a_loss_and_no_failed_call(server):
    def work(raise_if_lost):
        kv = Client(server.endpoint, timeout_s=30)
        with kv.lease(60), kv.lock("l", raise_if_lost=raise_if_lost) as lock:
            kv.close()
            assert lock.lost.is_set()

    await in_thread(work, False)
    with pytest.raises(LeaseLost, match="closed"):
        await in_thread(work, True)
