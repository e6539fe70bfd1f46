"""``run_as_leader``, and what all three calls share: errors, hand-overs, closing, and checks of arguments."""

import asyncio
import functools
import itertools
import math
from contextlib import suppress

import pytest

from paxos_rsm import (
    Compare,
    DeadlineExceeded,
    InvalidArgument,
    LeaseLost,
    Op,
    ResourceExhausted,
    SessionExpired,
    Unavailable,
    UnknownOutcome,
)
from tests.stage import settle, simulated, staged, until
from tests.unit.client.runs import CALLS, each_call, forever

pytestmark = simulated

campaigning_call = pytest.mark.parametrize(
    "call", [CALLS["leader"], CALLS["partitions"]], ids=["leader", "partitions"]
)


async def two_candidates(fleet, **options):
    """Starts the leader ``a`` and the waiting candidate ``b``. Returns the run of ``a``."""
    fleet.start("a", "run_as_leader", **options)
    await until(lambda: fleet.runs)
    fleet.start("b", "run_as_leader", **options)
    await settle()
    return fleet.runs[0]


async def test_the_call_returns_when_work_returns_and_leaves_nothing(kv):
    async def work(lock):
        lock.check()
        assert lock.held
        assert await kv.txn([Compare.create_revision(lock.key, "==", lock.fencing_token)], [])

    await kv.run_as_leader("job", work)
    assert not await kv.range(prefix="")
    assert not await kv.leases()


@pytest.mark.slow
@pytest.mark.parametrize("end", ["close", "cancel"])
async def test_the_lock_stays_valid_until_work_has_returned(fleet, end):
    fleet.stop_s = 7  # longer than the lease
    first = await two_candidates(fleet)
    closing = asyncio.create_task(fleet.clients["a"].close()) if end == "close" else None

    # While the work stops, it sees `lost`, but can still use its token and its client.
    for _ in range(6):
        if closing is None:
            fleet.calls["a"].cancel()  # repeatedly, as anyio does
        await asyncio.sleep(1)
        assert first.lock.lost.is_set()
        assert not first.lock.held
        assert first.lock.fencing_token == first.token
        await fleet.clients["a"].put("result", "written while stopping")

    # The other process starts right after the work has returned.
    await until(lambda: len(fleet.runs) == 2)
    assert first.ended <= fleet.runs[1].began < first.ended + 0.5
    assert fleet.runs[1].token > first.token
    with pytest.raises(LeaseLost):
        first.lock.check()
    if closing is not None:
        await closing
    fleet.stop_s = 0


@pytest.mark.slow
async def test_work_that_does_not_stop_loses_its_lock_after_the_grace(fleet, caplog):
    fleet.stop_s = 20
    first = await two_candidates(fleet, grace_s=3)
    began = asyncio.get_running_loop().time()
    await fleet.clients["a"].close()
    assert await fleet.calls["a"] is None
    assert 3 <= asyncio.get_running_loop().time() - began < 4
    with pytest.raises(LeaseLost):
        first.lock.check()
    assert "not stopped" in caplog.text
    await until(lambda: len(fleet.runs) == 2)
    assert fleet.runs[1].began > began + 4, "the lease expires, which gives the process time to exit"
    await until(lambda: first.ended)
    fleet.stop_s = 0


async def test_after_a_loss_it_campaigns_again_when_work_has_returned(fleet, kv, caplog):
    fleet.stop_s = 15  # seconds that the work needs to stop
    fleet.start("a", "run_as_leader")
    await until(lambda: fleet.runs)
    await kv.revoke((await kv.get(fleet.runs[0].lock.key)).lease)
    await until(lambda: len(fleet.runs) == 2)
    assert fleet.runs[0].ended <= fleet.runs[1].began
    assert "still running" in caplog.text
    with pytest.raises(LeaseLost):
        fleet.runs[0].lock.check()
    fleet.stop_s = 0


@pytest.mark.slow
async def test_work_that_returns_because_of_a_loss_does_not_end_the_call(kv):
    tokens = []

    async def work(lock):
        tokens.append(lock.fencing_token)
        if len(tokens) == 1:
            await kv.revoke((await kv.get(lock.key)).lease)
            with suppress(asyncio.CancelledError):
                await forever()

    await kv.run_as_leader("job", work, ttl_s=2)
    assert len(set(tokens)) == 2


@campaigning_call
async def test_transient_errors_are_logged_and_back_off(kv, call, caplog):
    """The work raises six transient errors, and then a KeyError, which ends the call."""
    group = ExceptionGroup("of a task group", [Unavailable("x")])
    errors = [
        group,
        *(kind("x") for kind in (LeaseLost, Unavailable, DeadlineExceeded, UnknownOutcome, SessionExpired)),
    ]
    times = []

    async def work(*_):
        times.append(asyncio.get_running_loop().time())
        raise errors.pop() if errors else KeyError("a bug")

    with pytest.raises(KeyError):
        await call(kv, work)
    pauses = [after - before for before, after in itertools.pairwise(times)]
    assert len(pauses) == caplog.text.count("failed") == 6
    assert pauses[0] < 0.2 < 0.8 < pauses[-1]
    assert not await kv.range(prefix="")
    assert not await kv.leases()


@pytest.mark.slow
@pytest.mark.parametrize("call", [CALLS["partitions"], CALLS["every"]], ids=["partitions", "every"])
async def test_a_full_store_is_logged_once_a_minute_and_outlasted(kv, call, monkeypatch, caplog):
    working = asyncio.Event()

    async def refuse(*_, **__):
        raise ResourceExhausted("the store is full")

    async def work(*_):
        working.set()

    with monkeypatch.context() as patch:
        patch.setattr(kv, "txn", refuse)
        calling = asyncio.create_task(call(kv, work))
        await asyncio.sleep(70)
    assert caplog.text.count("the store is full") == 2
    await working.wait()
    await kv.close()
    await calling


@each_call
async def test_work_may_close_its_client(kv, call):
    async def work(*_):
        await kv.close()

    async with asyncio.timeout(1):
        await call(kv, work, grace_s=math.inf)
    with pytest.raises(Unavailable, match="closed"):
        await call(kv, work)


@pytest.mark.slow
@each_call
async def test_closing_ends_a_call_that_reaches_no_server(kv, server, call):
    await server.stop()
    calling = asyncio.create_task(call(kv, forever))
    await asyncio.sleep(30)
    await kv.close()
    assert await calling is None


@each_call
@pytest.mark.parametrize(
    ("work", "options", "word"),
    [
        (print, {}, "coroutine function"),
        (functools.partial(print), {}, "coroutine function"),
        (None, {}, "callable"),
        (lambda: forever(), {}, "cannot call"),
        (forever, {"ttl_s": 0.5}, "ttl_s"),
        (forever, {"grace_s": math.nan}, "grace_s"),
    ],
)
async def test_wrong_arguments_are_refused_before_anything_is_sent(kv, server, call, work, options, word):
    await server.stop()
    with pytest.raises(InvalidArgument, match=word):
        await call(kv, work, **options)


@each_call
async def test_a_lambda_must_return_a_coroutine(kv, call):
    with pytest.raises(InvalidArgument, match="coroutine function"):
        await call(kv, lambda *_: None)


@pytest.mark.slow
@each_call
async def test_a_call_needs_permissions_only_below_its_name_and_raises_without_them(call):
    async with staged() as stage:
        for line in (
            "UserAdd name: 'root' password: 'p'",
            "UserGrantRole user: 'root' role: 'root'",
            "UserAdd name: 'ann' password: 'p'",
            "RoleAdd name: 'r'",
            "RoleGrantPermission name: 'r' perm {permType: READWRITE key: 'app/job/' range_end: 'app/job0'}",
            "UserGrantRole user: 'ann' role: 'r'",
            "AuthEnable",
        ):
            await stage.call(f"Auth/{line}")

        # Ann may use only app/job/, so "job" is refused and works in the namespace app/.
        async with stage.client(user="ann", password="p") as kv:
            with pytest.raises(InvalidArgument, match="permission"):
                await call(kv, forever)
            app, fenced = kv.namespace("app/"), asyncio.Queue()

            async def work(*arguments):
                is_held = Compare.create_revision(arguments[-1].key, "==", arguments[-1].fencing_token)
                fenced.put_nowait(await app.txn([is_held], [Op.put("job/result")]))

            calling = asyncio.create_task(call(app, work))
            assert await fenced.get()
        await calling


async def awaits_a_cancelled_task(*_):
    """Work that raises CancelledError although it was not cancelled itself."""
    helper = asyncio.create_task(forever())
    helper.cancel()
    await helper


@campaigning_call
async def test_a_stray_cancellation_in_work_ends_the_call_with_a_visible_error(kv, call):
    calling = asyncio.create_task(call(kv, awaits_a_cancelled_task))
    await asyncio.wait([calling])
    assert not calling.cancelled()
    with pytest.raises(RuntimeError, match="cancelled"):
        calling.result()
    assert not await kv.leases()


@pytest.mark.slow
async def test_a_stray_cancellation_in_work_does_not_end_a_schedule(kv, caplog):
    calling = asyncio.create_task(kv.run_every("job", 1, awaits_a_cancelled_task))
    await until(lambda: calling.done() or caplog.text.count("failed") >= 2)
    assert calling.cancel()
    await asyncio.wait([calling])


@each_call
async def test_work_that_would_wait_for_its_own_lock_is_refused(kv, call):
    refusals = []

    async def work(*arguments):
        with pytest.raises(InvalidArgument, match="itself") as refusal:
            # The last argument is the work's lock, whose key is "<name>/<lease>".
            async with kv.lock(arguments[-1].key.rpartition(b"/")[0]):
                pass
        refusals.append(refusal)

    calling = asyncio.create_task(call(kv, work))
    await until(lambda: refusals)
    await kv.close()
    await calling
