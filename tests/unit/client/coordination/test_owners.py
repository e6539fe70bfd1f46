"""Tasks and threads that share a lock object. Each one sees its own hold, and a lock may still be handed to another."""

import asyncio
import gc
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from contextvars import copy_context
from functools import partial, wraps
from weakref import WeakSet

import pytest

from paxos_rsm import Busy, Client, InvalidArgument, LeaseLost
from paxos_rsm.client.coordination import owners
from paxos_rsm.client.coordination.hold import HoldAttempt
from tests.stage import settle, simulated
from tests.unit.client.programs import in_thread
from tests.unit.client.threads import run
from tests.unit.store.locking.contenders import begin, keys

pytestmark = pytest.mark.slow


@pytest.fixture
async def kv(stage):
    """A client of the simulated server."""
    async with stage.client() as client:
        yield client


async def token_of(lock):
    """Returns the fencing token that the task which runs this coroutine sees."""
    return lock.fencing_token


async def stay(lock, leave):
    """Holds the lock until the event ``leave`` is set. Returns the token, which must not change meanwhile."""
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
    lease = await kv.lease(60).grant() if has_lease else None
    lock, leave = kv.lock("l", lease=lease, raise_if_lost=False), asyncio.Event()
    async with lock:
        following = await begin(stay(lock, leave))
        await kv.delete(lock.key)
        await lock.lost.wait()
        await settle()

        # The other task holds the lock now. This task and its children still see their own loss.
        for read_token in (token_of(lock), asyncio.create_task(token_of(lock))):
            with pytest.raises(LeaseLost, match="deleted"):
                await read_token
    assert not lock.held
    with pytest.raises(InvalidArgument, match="not acquired"):
        await lock.release()
    leave.set()
    assert await following


@simulated
async def test_wait_for_acquires_for_its_caller(kv):
    """``asyncio.wait_for`` may run the call in another task, but the hold belongs to the caller."""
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

    # Another task acquires; this one reads the token and releases.
    assert await asyncio.create_task(acquire()) == lock.fencing_token
    await lock.release()

    # Another task enters the block; this one exits it.
    await asyncio.create_task(stack.enter_async_context(lock))
    assert lock.held
    await stack.aclose()
    assert not keys(stage)


@simulated
async def test_a_block_releases_what_it_has_acquired_again(kv, stage):
    lock = kv.lock("l")
    async with lock:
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
    lock, is_over = kv.lock("l", raise_if_lost=False), asyncio.Event()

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

    # The other task holds the lock now.
    with pytest.raises(InvalidArgument, match="not acquired"):
        await lock.release()
    is_over.set()
    await holding


async def test_a_helper_of_a_lost_hold_neither_sees_nor_releases_the_next_one(server):
    """The helper thread works for the main thread's hold. The rival acquires the same lock object."""

    def work(kv):
        lock = kv.lock("l")
        with ThreadPoolExecutor(1) as helper, ThreadPoolExecutor(1) as rival:
            token = lock.acquire()
            assert helper.submit(lambda: lock.fencing_token).result() == token

            # The main thread loses the lock, and the rival takes it.
            kv.delete(lock.key)
            assert lock.lost.wait(20)
            rival.submit(lock.acquire).result()
            with pytest.raises(InvalidArgument, match="token="):
                helper.submit(lock.release).result()
            with pytest.raises(LeaseLost):
                helper.submit(lock.release, token=token).result()
            assert rival.submit(lambda: lock.held).result()
            with pytest.raises(LeaseLost):
                helper.submit(lambda: lock.fencing_token).result()

            # The helper follows the main thread's next hold.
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

    # With a semaphore, it is refused only when the caller has all permits.
    async with kv.semaphore("s", 2):
        await asyncio.create_task((other := kv.semaphore("s", 2)).acquire())
        asyncio.get_running_loop().call_later(1, other.abandon)
        async with kv.semaphore("s", 2):
            with pytest.raises(InvalidArgument, match="wait for itself"):
                await kv.semaphore("s", 2).acquire()

    # A plain acquire may be released elsewhere, so waiting for it is only logged.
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
        lock, entered, leave = kv.lock("l", raise_if_lost=False), threading.Event(), threading.Event()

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

                # The other thread holds the lock now.
                with pytest.raises(LeaseLost):
                    lock.check()
            assert not lock.held
            leave.set()
            assert later.result() > token

    await run(server, work)


async def test_a_blocking_lock_decorates_plain_functions_but_no_coroutines_or_generators(server):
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
        # A decorated context manager holds the lock during its block, and frees it after an error.
        lock = kv.lock("l")
        with suppress(KeyError), lock(contextmanager(body))() as target:
            assert (target, lock.held) == ("target", True)
            raise KeyError
        assert not kv.range(prefix="")

        # A wrapper that consumes the generator is accepted. One that returns it unstarted is refused.
        assert lock(wraps(body)(lambda: list(body())))() == ["target"]
        for lazy in (body, contextmanager(body)):
            with pytest.raises(InvalidArgument, match="plain functions"):
                lock(wraps(lazy)(lambda lazy=lazy: lazy()))()

    await run(server, work)


async def test_a_block_that_outlives_its_client_reports_a_loss_and_no_failed_call(server):
    def work(of_lease, of_lock):
        kv = Client(server.endpoint, timeout_s=30)
        with kv.lease(60, raise_if_lost=of_lease), kv.lock("l", raise_if_lost=of_lock) as lock:
            kv.close()
            assert lock.lost.is_set()

    await in_thread(work, False, False)
    for flags in (False, True), (True, False):
        with pytest.raises(LeaseLost, match="closed"):
            await in_thread(work, *flags)


# ---- only the owner ends a hold --------------------------------------------------------------------------


async def in_other_task(awaitable):
    """Awaits in a new task that inherits no hold, like the task of another request."""
    (context := copy_context()).run(owners._lineage.set, ())
    return await asyncio.create_task(awaitable, context=context)


@simulated
@pytest.mark.parametrize("form", ["generator", "stack"])
async def test_a_block_ends_its_own_permit_in_whichever_task_it_exits(kv, stage, form):
    @asynccontextmanager
    async def generator():
        async with semaphore as permit:
            yield permit.key

    async def enter():
        if form == "generator":
            return await (block := generator()).__aenter__(), partial(block.__aexit__, None, None, None)
        return (await (stack := AsyncExitStack()).enter_async_context(semaphore)).key, stack.aclose

    semaphore = kv.semaphore("s", 3)
    blocks = dict([await in_other_task(enter()) for _ in range(3)])
    for key in [list(blocks)[number] for number in (1, 2, 0)]:
        await in_other_task(blocks.pop(key)())
        assert set(keys(stage)) == set(blocks)


@simulated
async def test_exits_that_cannot_be_paired_end_no_hold_until_all_have_come(kv, stage, caplog):
    """An exit in an unrelated task could belong to either of two blocks, so both end with the second exit."""
    semaphore = kv.semaphore("s", 3)
    for _ in range(2):
        await in_other_task(semaphore.__aenter__())
    await semaphore.__aenter__()
    await in_other_task(semaphore.__aexit__(None, None, None))
    assert len(keys(stage)) == 3
    assert "one lock object per request" in caplog.text
    await semaphore.__aexit__(None, None, None)
    assert len(keys(stage)) == 2, "this task has its own block"
    await in_other_task(semaphore.__aexit__(None, None, None))
    assert not keys(stage)


@simulated
@pytest.mark.parametrize("form", ["block", "acquire"])
async def test_a_refused_task_and_its_children_cannot_release_the_hold_of_their_parent(kv, form):
    async def child():
        assert not await lock.try_acquire()
        assert not lock.held
        assert lock.abandon() is None
        for release in (lock.release(), asyncio.create_task(lock.release())):
            with pytest.raises(InvalidArgument, match="not acquired"):
                await release

    lock = kv.lock("l")
    await (lock.__aenter__() if form == "block" else lock.acquire())
    await asyncio.create_task(child())
    assert lock.held


@simulated
async def test_a_caller_without_a_hold_releases_neither_a_block_nor_one_of_several(kv, stage, caplog):
    async def acquire():
        await semaphore.acquire()

    semaphore = kv.semaphore("s", 3)

    async def abandon():
        return semaphore.abandon()

    async with semaphore:
        assert await in_other_task(abandon()) is None
        with pytest.raises(InvalidArgument, match="not acquired"):
            await asyncio.create_task(semaphore.release())

        # Two plain acquires: an unrelated release is ambiguous, so both end with the second release.
        await in_other_task(acquire())
        await in_other_task(acquire())
        await in_other_task(semaphore.release())
        assert len(keys(stage)) == 3
        assert "one lock object per request" in caplog.text
        await in_other_task(semaphore.release())
        assert keys(stage) == [semaphore.key]


@simulated
async def test_an_exit_stack_releases_a_plain_acquire_and_not_another_block(kv, stage):
    async def other():
        async with AsyncExitStack() as stack:
            await semaphore.acquire(timeout_s=5)
            stack.push_async_exit(semaphore)

    async with (semaphore := kv.semaphore("s", 2)):
        await asyncio.create_task(other())
        assert keys(stage) == [semaphore.key]


@simulated
async def test_a_caller_whose_acquire_was_never_awaited_cannot_release_another_hold(kv):
    async def acquire():
        await lock.acquire()

    lock = kv.lock("l")
    await in_other_task(acquire())
    lock.acquire().close()
    with pytest.raises(InvalidArgument, match="not acquired"):
        await lock.release()


@simulated
async def test_garbage_collection_of_an_open_block_does_not_release_its_lock(kv, stage):
    await AsyncExitStack().enter_async_context(kv.lock("l"))
    gc.collect()
    await asyncio.sleep(1)
    assert keys(stage)


@simulated
async def test_finished_callers_leave_nothing_in_a_shared_object(kv):
    async def request():
        with suppress(Busy):
            async with lock:
                await asyncio.sleep(0.01)
        holds.add(lock._state.current())

    lock, holds = kv.lock("l", timeout_s=0), WeakSet()
    for _ in range(30):
        await asyncio.gather(request(), request())
    await asyncio.sleep(30)
    gc.collect()
    assert len(holds) < 10, "the client's own tasks keep the contexts of a few callers"


# ---- named holds -----------------------------------------------------------------------------------------


async def lost_and_live(kv, lock):
    """Acquires the lock, loses it, and acquires it again. Returns both tokens."""
    token = await lock.acquire()
    await kv.delete(lock.key)
    await lock.lost.wait()
    return token, await lock.acquire()


@simulated
@pytest.mark.parametrize("is_writer", [False, True])
async def test_a_release_that_may_be_late_raises_and_counts(kv, stage, is_writer):
    options = {"raise_if_lost": False}
    lock = kv.read_write_lock("l", **options).write() if is_writer else kv.lock("l", **options)
    for _ in range(2):
        await lost_and_live(kv, lock)
        with pytest.raises(InvalidArgument, match="token="):
            await in_other_task(lock.release())
        assert lock.held
        lost = lock.lost
        await in_other_task(lock.release())
        assert lost.is_set()
        assert lock.lost is lost
        assert not keys(stage)


@simulated
async def test_a_token_releases_its_own_hold_once(kv, stage):
    lost, live = await lost_and_live(kv, lock := kv.lock("l"))
    with pytest.raises(LeaseLost):
        await lock.release(token=lost)
    for wrong in (lost, 0, str(live)):
        with pytest.raises(InvalidArgument, match=f"no hold.*{wrong!r}"):
            await lock.release(token=wrong)
    assert lock.held
    await in_other_task(lock.release(token=live))
    assert not keys(stage)


@simulated
async def test_a_release_that_is_retried_with_its_token_counts_once(kv):
    async def job():
        with pytest.raises(InvalidArgument, match="token="):
            await lock.release()
        await lock.release(token=live)

    _, live = await lost_and_live(kv, lock := kv.lock("l"))
    await in_other_task(job())
    await lock.acquire()
    with pytest.raises(InvalidArgument, match="token="):
        await in_other_task(lock.release())
    assert lock.held


@simulated
async def test_lost_holds_that_are_never_released_do_not_pile_up(kv, monkeypatch):
    monkeypatch.setattr(owners, "REPLACED_MAX", 2)
    lock = kv.lock("l")
    for _ in range(5):
        await lost_and_live(kv, lock)
        await lock.release()
    assert len(lock._state._holds._open) == 2


@simulated
@pytest.mark.parametrize("through", ["lock", "mine"])
async def test_the_target_of_a_block_never_shows_a_stale_task_the_next_hold(kv, stage, through):
    async def stale():
        await is_next.wait()
        assert (mine.held, mine.key, mine.lost) == (False, b"", lost)
        with pytest.raises(InvalidArgument, match="released"):
            await mine.release()

    lock, is_next = kv.lock("l"), asyncio.Event()
    async with lock as mine:
        lost, task = mine.lost, asyncio.create_task(stale())
    again = mine if through == "mine" else lock
    token = await again.acquire()
    is_next.set()
    await task
    assert await again.guard(token_of(again)) == token
    await asyncio.wait_for(again.release(), 5)
    assert not keys(stage)


@simulated
async def test_the_callback_of_an_overdue_job_does_not_end_the_next_hold(kv, stage):
    def give_up(_):
        with suppress(InvalidArgument):
            lock.abandon()

    lock, first, second = kv.lock("l"), asyncio.Future(), asyncio.Future()
    await lock.acquire()
    first.add_done_callback(give_up)
    await kv.delete(lock.key)
    await lock.lost.wait()
    await lock.acquire()
    second.add_done_callback(give_up)

    first.set_result(None)
    await settle()
    assert lock.held
    second.set_result(None)
    await settle()
    assert not keys(stage)


@simulated
@pytest.mark.parametrize("form", ["wait", "block"])
async def test_an_overdue_job_abandons_its_lost_hold_and_not_the_next_attempt(kv, form):
    async def job():
        await asyncio.sleep(1)
        lock.abandon()
        rival.abandon()

    lock, rival = kv.lock("l"), kv.lock("l")
    await lock.acquire()
    overdue = asyncio.create_task(job())
    await kv.delete(lock.key)
    await lock.lost.wait()
    if form == "wait":
        await rival.acquire()
    async with lock:
        await overdue
        assert lock.held


async def token_from(lock):
    """Acquires as the task that runs this coroutine."""
    return await lock.acquire()


@simulated
@pytest.mark.parametrize("way", ["owner", "child", "token", "stack"])
async def test_the_release_of_a_lost_hold_cancels_the_refused_release(kv, stage, way):
    semaphore = kv.semaphore("s", 2, raise_if_lost=False)
    token = await semaphore.acquire()
    await kv.delete(semaphore.key)
    await semaphore.lost.wait()
    await in_other_task(token_from(semaphore))
    with pytest.raises(InvalidArgument, match="token="):
        await in_other_task(semaphore.release())
    await {
        "owner": semaphore.release,
        "child": lambda: asyncio.create_task(semaphore.release()),
        "token": lambda: semaphore.release(token=token),
        "stack": lambda: semaphore.__aexit__(None, None, None),
    }[way]()
    assert len(keys(stage)) == 1

    await in_other_task(token_from(semaphore))
    await in_other_task(semaphore.release())
    assert len(keys(stage)) == 2, "one release is not enough for two holds"


@simulated
async def test_a_release_that_returned_keeps_counting(kv, stage):
    await (semaphore := kv.semaphore("s", 2)).acquire()
    await in_other_task(token_from(semaphore))
    await in_other_task(semaphore.release())
    assert len(keys(stage)) == 2
    await semaphore.release()
    assert not keys(stage)


@simulated
async def test_a_surplus_release_does_not_count_for_later_holds(kv, stage):
    semaphore = kv.semaphore("s", 2)
    for _ in range(2):
        tokens = await asyncio.gather(token_from(semaphore), token_from(semaphore))
        await semaphore.release()
        assert len(keys(stage)) == 2
        for token in tokens:
            await semaphore.release(token=token)


@simulated
@pytest.mark.parametrize("wrap", [asyncio.shield, partial(asyncio.wait_for, timeout=5)])
@pytest.mark.parametrize("is_writer", [False, True])
async def test_a_task_started_after_the_latest_acquire_releases_that_hold(kv, stage, wrap, is_writer):
    lock = kv.read_write_lock("l").write() if is_writer else kv.lock("l")
    await lost_and_live(kv, lock)
    await wrap(lock.release())
    assert not keys(stage)


@simulated
async def test_a_task_started_earlier_cannot_release_the_latest_hold_even_through_a_new_task(kv):
    async def job():
        await is_next.wait()
        async with kv.lock("other"):
            await asyncio.shield(lock.release())

    lock, is_next = kv.lock("l"), asyncio.Event()
    await lock.acquire()
    overdue = asyncio.create_task(job())
    await kv.delete(lock.key)
    await lock.lost.wait()
    await lock.acquire()
    is_next.set()
    with pytest.raises(InvalidArgument, match="token="):
        await overdue
    assert lock.held


@simulated
@pytest.mark.parametrize("is_parent", [False, True])
async def test_releases_without_tokens_take_linear_work(kv, stage, monkeypatch, is_parent):
    async def lookups_for(count):
        semaphore = kv.semaphore("s", count)
        await asyncio.gather(
            *(semaphore.acquire() if is_parent else token_from(semaphore) for _ in range(count))
        )
        lookups.clear()
        await asyncio.gather(*(semaphore.release() for _ in range(count)))
        assert not keys(stage)
        return len(lookups)

    lookups = []
    monkeypatch.setattr(HoldAttempt, "__hash__", lambda hold: lookups.append(1) or object.__hash__(hold))
    assert await lookups_for(40) < 5 * await lookups_for(10)


@simulated
async def test_the_refusal_of_a_second_permit_names_the_way_to_get_it(kv):
    await (semaphore := kv.semaphore("s", 2)).acquire()
    with pytest.raises(InvalidArgument, match="new semaphore object"):
        await semaphore.acquire()
    assert await kv.semaphore("s", 2).acquire()
