"""Keeps a lease alive, and reports its loss.

The cluster renews a lease after it has *received* a keep-alive. So the holder counts the time from the moment it *sent*
the last acknowledged one. Until that time is over no server has expired the lease, if both clocks run at the same rate.
Then the holder treats it as permanently lost, whatever a later response says. ``alive`` checks the time itself, because
timers may be late after a pause of the process.

The time is that of ``steady_clock``, which continues while the machine sleeps. The timers of the event loop stop then.
So each event loop with leases compares both clocks from time to time, and checks its leases after a sleep.

A keep-alive is sent after about a third of the time, at a multiple of a tenth of it. So the keep-alives of one machine
share the work of the servers. Those of different machines do not all arrive at once, because their clocks differ.
"""

import abc
import asyncio
import logging
import math
from collections.abc import Awaitable, Callable
from typing import Any, ClassVar, Self, TypeVar
from weakref import WeakKeyDictionary, WeakMethod

from paxos_rsm.errors import (
    ClientError,
    DeadlineExceeded,
    LeaseLost,
    ResourceExhausted,
    Unavailable,
    UnknownOutcome,
)
from paxos_rsm.util.ordered_set import OrderedSet
from paxos_rsm.util.os.forks import after_fork, this_process
from paxos_rsm.util.os.steady_clock import steady_s
from paxos_rsm.util.tasks import as_future, start_task

T = TypeVar("T")

TRANSIENT = (Unavailable, DeadlineExceeded, ResourceExhausted, UnknownOutcome)
"""Errors of an outage or an overload. Another attempt may succeed."""
KEEP_ALIVE_SHARE = 1 / 3
STEP_SHARE = 0.1
"""Share of the lease's time between the moments at which keep-alives are sent."""
RETRY_SHARE = 0.05
"""Share of the lease's time after which a failed keep-alive is repeated."""
SOON_S = 0.02
CLOCK_CHECK_S = 0.25
"""Seconds between two checks whether the machine has slept."""

log = logging.getLogger("paxos_rsm.client.leases")  # the manual promises lost leases below paxos_rsm.client


async def guarded(
    work: Awaitable[T], may_start: bool, stop: asyncio.Event, why: Callable[[], LeaseLost]
) -> T:
    """Awaits ``work``. Cancels it and raises ``why()`` when ``stop`` is set, or at once unless it ``may_start``."""
    task = as_future(work)
    task.add_done_callback(lambda done: done.cancelled() or done.exception())  # or asyncio warns
    stopped: asyncio.Task[Any] = start_task(stop.wait())
    try:
        if may_start:
            await asyncio.wait([task, stopped], return_when=asyncio.FIRST_COMPLETED)
        if task.done():
            return await task
        raise why()
    finally:
        # Only a shutdown of the loop cancels ``stopped``. It cancels every task, but no plain future.
        if not (stopped.cancelling() and task in asyncio.all_tasks()):
            task.cancel()
        stopped.cancel()
        if not task.done():
            await asyncio.wait([task])
            if not task.cancelled() and task.exception() is not None:
                log.warning("an operation that needed a lost lease failed as well", exc_info=task.exception())


class LossEvent(asyncio.Event):
    """Also counts as set while ``is_overdue()``, because a loop that is blocked, stopped or closed cannot set it."""

    def __init__(self, is_overdue: Callable[[], bool]) -> None:
        super().__init__()
        self._is_overdue = WeakMethod(is_overdue)

    def is_set(self) -> bool:
        return super().is_set() or bool((is_overdue := self._is_overdue()) and is_overdue())

    @property
    def was_set(self) -> bool:
        return super().is_set()


class KeptAlive(abc.ABC):
    """Base class of leases. Subclasses call :meth:`_renewed` when it was granted."""

    id: int
    """ID of the lease in the cluster."""
    ttl_s: float
    """Time to live in seconds."""
    CONSEQUENCE: ClassVar[str]
    """What its loss means, as a sentence."""
    MAY_END_IN_BLOCK: ClassVar[bool] = False
    """Whether the holder's own commands may end it. Its block then reports every loss except such an early end."""

    def __init__(self, raise_if_lost: bool = True) -> None:
        self._raise_if_lost = raise_if_lost
        self.lost = LossEvent(self._is_overdue)
        """Set when the lease has expired or may have expired. Not set if its holder revokes it."""
        self._calls_when_lost: list[Callable[[], None]] = []
        self._calls_when_renewed: list[Callable[[float], None]] = []
        self._why = ""
        self._has_ended = False
        self._process: int | None = None
        """The process that was granted the lease."""
        self._loop: asyncio.AbstractEventLoop | None = None
        self._deadline = -math.inf
        self._late_s = 0.0
        """Seconds by which the event loop's timers have been late since the last renewal."""
        self._timer: asyncio.TimerHandle | None = None
        """Sends the next keep-alive."""
        self._alarm: asyncio.TimerHandle | None = None
        """Reports the loss at the deadline. Only set while a keep-alive is not acknowledged."""
        self._in_flight: asyncio.Future[Any] | None = None
        self._loop_leases: OrderedSet[KeptAlive] | None = None
        """The leases of its event loop, once it is granted."""

    async def __aenter__(self) -> Self:
        await self.grant()
        return self

    async def __aexit__(self, kind: object, error: object, traceback: object) -> None:
        try:
            await self.revoke()
        except ClientError as failed:
            # A transient error would suggest to the caller to repeat the block.
            if error is None and not isinstance(failed, TRANSIENT):
                raise
            log.warning("could not revoke lease %x; it will expire: %s", self.id, failed)
        self._raise_loss_in_block(error)

    def _raise_loss_in_block(self, error: object) -> None:
        """Raises LeaseLost at the end of a block that has lost the lease, unless the block is raising ``error``."""
        if self._why and self._raise_if_lost and error is None and not self._is_inherited:
            raise self.loss()

    # ---- for subclasses ------------------------------------------------------------------------------------

    @abc.abstractmethod
    async def grant(self) -> Self:
        """Grants the lease and starts to keep it alive."""

    @abc.abstractmethod
    async def revoke(self) -> None:
        """Ends the lease."""

    @abc.abstractmethod
    def abandon(self) -> "asyncio.Future[Any] | None":
        """Queues the command that ends it. Returns its result, or None if there is nothing to end."""

    @abc.abstractmethod
    def _ask(self, timeout_s: float) -> "asyncio.Future[Any]":
        """Sends a keep-alive."""

    @abc.abstractmethod
    def _granted_s(self, answer: Any) -> float:
        """Returns the TTL in a keep-alive's answer, or 0 if the lease had ended. Raises ClientError."""

    # ---- state ---------------------------------------------------------------------------------------------

    @property
    def _is_inherited(self) -> bool:
        """Whether this process is a fork of its holder. Then it is not alive, and nothing here can end it."""
        return self._process is not None and self._process != this_process()

    @property
    def _over(self) -> bool:
        return self._has_ended or self._is_inherited

    @_over.setter
    def _over(self, has_ended: bool) -> None:
        self._has_ended = has_ended

    @property
    def alive(self) -> bool:
        """Whether the lease still exists, according to the local clock. Time spent suspended counts too."""
        if self._over or self._deadline == -math.inf or self.lost.was_set:
            return False
        if self._loop is not None and self._loop.is_closed():
            self._why = "its event loop was closed"
            return False
        if steady_s() < self._deadline:
            return True
        self._lose(self._expiry_reason())
        return False

    def _is_overdue(self) -> bool:
        """Whether ``alive`` would report a loss. Has no side effects, so any thread may call it."""
        if self._loop is None or self._has_ended:
            return False
        return self._is_inherited or self._loop.is_closed() or steady_s() >= self._deadline

    def _may_have_expired(self) -> bool:
        """Whether the time of the last renewal is over. Also applies to a lease that is no longer renewed."""
        return steady_s() >= self._deadline

    def when_lost(self, call: Callable[[], None]) -> None:
        """Calls ``call`` on the event loop when the lease is lost, or at once if it is already lost."""
        self._calls_when_lost.append(call)
        if self.lost.was_set:
            call()

    def when_renewed(self, call: Callable[[float], None]) -> None:
        """Calls ``call`` now and after each renewal, passing the earliest possible expiry on the ``steady_s`` clock."""
        self._calls_when_renewed.append(call)
        call(self._deadline)

    def check(self) -> None:
        """Raises LeaseLost if the lease is not alive."""
        if not self.alive:
            raise self.loss()

    def loss(self) -> LeaseLost:
        """Returns the error that explains why the lease is not alive."""
        if self._is_inherited:
            return LeaseLost(f"lease {self.id:x} belongs to the parent process; this process is a fork of it")
        if self._why:
            return LeaseLost(f"lease {self.id:x} is lost: {self._why}. {self.CONSEQUENCE}")
        state = "revoked" if self._over else "never granted"
        return LeaseLost(f"lease {self.id:x} is not alive: it was {state}")

    async def guard(self, work: Awaitable[T]) -> T:
        """Awaits ``work``. Cancels it and raises LeaseLost if the lease is lost."""
        return await guarded(work, self.alive, self.lost, self.loss)

    def forget(self) -> None:
        """Stops renewing the lease, without revoking it."""
        if self._is_overdue() and not self._why:  # a blocked event loop has not noticed
            self._why = self._expiry_reason()
        self._over = True
        self._stop()

    # ---- keep-alives -------------------------------------------------------------------------------------

    def _renewed(self, sent_at: float) -> None:
        """Extends the deadline after an acknowledged grant or keep-alive, and schedules the next keep-alive.

        ``sent_at`` is the time of ``steady_s`` at which the request was sent.
        """
        loop = asyncio.get_running_loop()
        if self._process is None:
            self._process = this_process()
            after_fork(self, KeptAlive._forked)
        waited_s = steady_s() - sent_at
        if waited_s >= self.ttl_s:
            self._lose(f"the answer took longer than its {self.ttl_s:.15g} s")
            return
        self._deadline, self._loop, self._late_s = sent_at + self.ttl_s, loop, 0.0
        for call in self._calls_when_renewed:
            call(self._deadline)
        if self._alarm is not None:
            self._alarm.cancel()
            self._alarm = None
        step_s = self.ttl_s * STEP_SHARE
        now = loop.time()
        began = now - waited_s
        due = round((began + self.ttl_s * KEEP_ALIVE_SHARE) / step_s) * step_s
        self._timer = loop.call_at(min(max(due, now + SOON_S), began + self.ttl_s), self._keep_alive)
        if loop not in _kept:
            _kept[loop] = OrderedSet(weak=True)
            loop.call_later(CLOCK_CHECK_S, _check_clocks, loop, _slept_s(loop), now)
        self._loop_leases = _kept[loop]
        self._loop_leases.add(self)

    def _forked(self) -> None:
        if not self._has_ended:
            self.lost = LossEvent(self._is_overdue)  # the parent's tasks wait for the old one
            self.lost.set()

    def _timers_were_late(self, late_s: float, has_slept: bool) -> None:
        """Records a delay of the event loop. After a sleep of the machine, renews the lease or reports its loss."""
        self._late_s += late_s
        if has_slept:
            self._cancel()
            self._keep_alive()

    def _keep_alive(self) -> None:
        """Sends a keep-alive, and sets the alarm that reports the loss if none is acknowledged in time."""
        if not self.alive:
            return
        loop = asyncio.get_running_loop()
        sent_at = steady_s()
        if self._alarm is None:
            self._alarm = loop.call_later(self._deadline - sent_at, lambda: self._lose(self._expiry_reason()))
        try:
            asked = self._ask(max(self._deadline - sent_at, SOON_S))
        except ClientError as error:
            self._lose(str(error))
            return
        self._in_flight = asked
        asked.add_done_callback(lambda done: self._answered(done, sent_at))

    def _answered(self, done: "asyncio.Future[Any]", sent_at: float) -> None:
        """Handles the result of a keep-alive: renews the lease, retries later, or reports the loss."""
        failed = None if done.cancelled() else done.exception()  # asyncio warns if nothing reads it
        if done is not self._in_flight or done.cancelled():
            return
        self._in_flight = None
        if not self.alive:
            return
        try:
            if failed is not None:
                raise failed
            ttl_s = self._granted_s(done.result())
        except ClientError as error:
            log.info("could not renew lease %x, trying again: %s", self.id, error)
            pause_s = max(self.ttl_s * RETRY_SHARE, SOON_S)
            self._timer = asyncio.get_running_loop().call_later(pause_s, self._keep_alive)
            return
        if ttl_s <= 0:
            if self.MAY_END_IN_BLOCK:  # it is still alive by the clock, so it has not expired
                self._raise_if_lost = False
            self._lose("it had ended when its keep-alive came: it was revoked or had expired")
        else:
            self.ttl_s = ttl_s
            self._renewed(sent_at)

    def _expiry_reason(self) -> str:
        """Explains why the lease has run out, including any long pause of this process."""
        why = f"no keep-alive of it was acknowledged within its {self.ttl_s:.15g} s"
        # Both terms can measure the same pause.
        late_s = max(self._late_s, steady_s() - self._deadline)
        if late_s > self.ttl_s * KEEP_ALIVE_SHARE:
            why += (
                f". This process was paused for {late_s:.1f} s, or code kept its event loop or the GIL busy"
            )
        return why

    def _lose(self, why: str, level: int = logging.WARNING) -> None:
        """Marks the lease as lost, stops renewing it and runs the callbacks. Does nothing if it has already ended."""
        if not self._over and not self.lost.was_set:
            self._why = why
            log.log(level, "%s", self.loss())
            self.lost.set()
            self._stop()
            for call in self._calls_when_lost:
                try:
                    call()
                except Exception:  # it must not keep a lock from being freed
                    log.exception("a callback for the loss of lease %x failed", self.id)

    def _stop(self) -> None:
        self._cancel()
        if self._loop_leases is not None:
            self._loop_leases.discard(self)

    def _cancel(self) -> None:
        """Cancels the timers, and the keep-alive that is on its way."""
        for timer in (self._timer, self._alarm):
            if timer is not None:
                timer.cancel()
        self._timer = self._alarm = None
        asked, self._in_flight = self._in_flight, None
        if asked is not None and not asked.done():
            asked.cancel()


_kept: WeakKeyDictionary[asyncio.AbstractEventLoop, OrderedSet[KeptAlive]] = WeakKeyDictionary()
"""The leases that each event loop keeps alive. One timer serves all of them."""


def _slept_s(loop: asyncio.AbstractEventLoop) -> float:
    """Returns a number that grows by the seconds for which the machine sleeps."""
    return steady_s() - loop.time()


def _check_clocks(loop: asyncio.AbstractEventLoop, slept_before_s: float, checked_at: float) -> None:
    """Runs periodically while ``loop`` has leases. Notifies them if the loop was blocked or the machine has slept."""
    if not _kept[loop]:
        del _kept[loop]
        return
    slept_s, now = _slept_s(loop), loop.time()
    loop.call_later(CLOCK_CHECK_S, _check_clocks, loop, slept_s, now)
    late_s, has_slept = now - checked_at - CLOCK_CHECK_S, slept_s - slept_before_s > SOON_S
    if late_s > SOON_S or has_slept:
        for lease in _kept[loop]:
            lease._timers_were_late(late_s if late_s > SOON_S else 0, has_slept)  # noqa: SLF001
