"""A lease counts as lost when its time is over or the cluster no longer knows it, and not because of one error."""

import asyncio

import pytest

from paxos_rsm.errors import LeaseLost, Unavailable
from paxos_rsm.store.locking import kept_alive
from paxos_rsm.store.locking.kept_alive import KeptAlive
from paxos_rsm.util.os.steady_clock import steady_s
from tests.stage import until


class FakeLease(KeptAlive):
    """A lease of 3 s whose keep-alives get the listed answers, each a TTL or an error, and then none."""

    CONSEQUENCE = "Stop."
    id = 7
    ttl_s = 3.0

    def __init__(self, *answers):
        super().__init__(raise_if_lost=False)
        self.answers = list(answers)

    async def grant(self):
        self._renewed(kept_alive.steady_s())
        return self

    async def revoke(self):
        self.forget()

    def abandon(self):
        self.forget()

    def _ask(self, timeout_s):
        answered = asyncio.get_running_loop().create_future()
        if self.answers:
            answer = self.answers.pop(0)
            (answered.set_exception if isinstance(answer, Exception) else answered.set_result)(answer)
        return answered

    def _granted_s(self, answer):
        return answer


@pytest.mark.slow
@pytest.mark.parametrize(
    ("answers", "why"),
    [
        ((Unavailable("wait"), 3, 0), "it had ended when its keep-alive came"),
        ((0.1,), "no keep-alive of it was acknowledged within its"),
    ],
)
async def test_work_is_cancelled_when_the_lease_is_lost(answers, why):
    async with FakeLease(*answers) as lease:
        for _ in range(2):  # the second time, the lease is lost before the work begins
            work = asyncio.create_task(asyncio.Event().wait())
            with pytest.raises(LeaseLost, match=f"lease 7 is lost: {why}.*Stop"):
                await lease.guard(work)
            assert work.cancelled()


async def test_guard_returns_the_result_of_its_work_and_passes_on_a_cancellation():
    async with FakeLease() as lease:
        assert await lease.guard(asyncio.sleep(0, "done")) == "done"
        work = asyncio.create_task(asyncio.Event().wait())
        guarded = asyncio.create_task(lease.guard(work))
        await asyncio.sleep(0)
        guarded.cancel()
        with pytest.raises(asyncio.CancelledError):
            await guarded
        assert work.cancelled()
    with pytest.raises(LeaseLost, match="it was revoked"):
        lease.check()


async def test_a_lease_is_lost_at_its_deadline_even_if_no_timer_has_fired():
    """The process may have been paused, or the answer to the grant took longer than the lease."""
    async with FakeLease() as lease:
        lease._deadline -= 3
        assert not lease.alive
        assert lease.lost.is_set()
    late = FakeLease()
    late._renewed(steady_s() - 3)
    with pytest.raises(LeaseLost, match="the answer took longer than its 3 s"):
        late.check()


async def test_a_loss_blames_the_process_only_if_its_timers_were_late():
    """If the event loop's timers were late, the error suggests that a thread held the GIL."""
    for late_s in (0, 2):
        async with FakeLease() as lease:
            loop = asyncio.get_running_loop()
            kept_alive._check_clocks(loop, kept_alive._slept_s(loop), loop.time() - late_s)
            lease._deadline = kept_alive.steady_s()
            assert not lease.alive
            assert ("GIL" in str(lease.loss())) == bool(late_s)


async def test_a_pause_beyond_the_deadline_is_counted_once(monkeypatch):
    now_s = steady_s()
    monkeypatch.setattr(kept_alive, "steady_s", lambda: now_s)
    async with FakeLease() as lease:
        now_s += 8
        lease._timers_were_late(8, has_slept=False)
        with pytest.raises(LeaseLost, match=r" 8\.0 s"):
            lease.check()


async def test_leases_that_were_granted_at_different_times_are_renewed_together():
    """Renewal times are rounded to a grid of 0.3 s, so grants that are 40 ms apart share one."""
    whole = asyncio.get_running_loop().time() // 0.3 * 0.3
    leases = [FakeLease() for _ in range(2)]
    for lease, sent_at in zip(leases, (whole, whole + 0.04), strict=True):
        lease._renewed(sent_at + steady_s() - asyncio.get_running_loop().time())
    assert leases[0]._timer.when() == leases[1]._timer.when() == pytest.approx(whole + 0.9), "about a third"
    for lease in leases:
        await lease.revoke()


@pytest.fixture
def sleep(monkeypatch):
    """Returns a function that simulates a suspended machine, unseen by the event loop. Sets the TTL to 3,000 s."""
    slept = []
    monkeypatch.setattr(kept_alive, "steady_s", lambda: steady_s() + sum(slept))
    monkeypatch.setattr(kept_alive, "CLOCK_CHECK_S", 0.001)
    monkeypatch.setattr(FakeLease, "ttl_s", 3_000)
    return slept.append


async def test_a_lease_is_not_alive_after_a_long_sleep(sleep):
    async with FakeLease() as lease:
        sleep(3_000)
        assert not lease.alive


async def test_work_is_cancelled_after_a_long_sleep_although_no_timer_of_the_lease_is_due(sleep):
    async with FakeLease() as lease:
        work = asyncio.Event().wait()
        asyncio.get_running_loop().call_soon(sleep, 3_000)
        with pytest.raises(LeaseLost, match="no keep-alive of it was acknowledged"):
            await lease.guard(work)


async def test_a_lease_is_renewed_at_once_after_a_short_sleep(sleep):
    async with FakeLease(3_000) as lease:
        sleep(2_900)
        await until(lambda: not lease.answers and not lease._in_flight)
        sleep(2_900)
        assert lease.alive
    await until(lambda: asyncio.get_running_loop() not in kept_alive._kept)  # it stops looking
