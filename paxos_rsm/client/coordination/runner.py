"""What ``run_as_leader``, ``run_partitions``, ``run_every`` and ``run_cron`` share: they call ``work`` under a lock.

Each of them is a loop for asyncio, which a :class:`Runner` runs in a task. Cancelling a part of the loop is a *planned
hand-over*: the runner tells ``work`` to stop and waits until it has returned. Only then does the cancellation reach the
block that releases the lock. ``work`` runs in a task here, and in a thread in ``client/work_threads``.
"""

import asyncio
import inspect
import logging
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Coroutine
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any, TypeAlias

from paxos_rsm.client.coordination.acquisition import WARN_AGAIN_S
from paxos_rsm.client.coordination.follower import PAUSE_S_MAX, back_off
from paxos_rsm.client.coordination.hold import AsyncHold, HoldAttempt
from paxos_rsm.client.coordination.hold_request import HoldRequest, owner_value
from paxos_rsm.client.coordination.owners import this_caller
from paxos_rsm.client.kv.commands import to_bytes
from paxos_rsm.client.leases import AsyncLease
from paxos_rsm.client.methods.recipe_client import RecipeClient
from paxos_rsm.client.methods.store_methods import StoreMethods
from paxos_rsm.client.types import StrOrBytes
from paxos_rsm.errors import DeadlineExceeded, InvalidArgument, LeaseLost, Unavailable, UnknownOutcome
from paxos_rsm.store.locking.kept_alive import TRANSIENT
from paxos_rsm.store.locking.queue_entries import shown
from paxos_rsm.util.arguments import check_callback, is_seconds
from paxos_rsm.util.clean_up import is_cancelled, without_stray_cancellation
from paxos_rsm.util.tasks import start_task

SLOW_STOP_S = 10.0
"""Seconds after which the log warns that ``work`` has not stopped."""
GRACE_S_MAX = 1e8
"""Stands for an infinite ``grace_s``, which not every event loop accepts."""

Ended: TypeAlias = Callable[[BaseException | None], None]
"""Is called on the event loop when ``work`` has ended, with its exception."""
Loop: TypeAlias = Callable[["Runner"], Coroutine[Any, Any, None]]

log = logging.getLogger(__name__)


class WrongKindOfWork(InvalidArgument):
    """``work`` was written for the other client. This ends every call, even ``run_every``."""


class Retries:
    """Retries after ``errors``, and logs them. The transport reports outages, so only other errors are warnings."""

    def __init__(self, action: str, *errors: type[Exception]) -> None:
        self._action, self._errors = action, errors
        self._quiet_until = -math.inf

    async def until(self, attempt: Callable[[], Awaitable[bool]]) -> None:
        """Repeats ``attempt`` until it returns True, with exponential back-off and jitter."""
        loop, pauses_s = asyncio.get_running_loop(), back_off()
        while True:
            began = loop.time()
            try:
                if await attempt():
                    return
            except self._errors as error:
                level = logging.INFO
                if not is_transient(error) and loop.time() >= self._quiet_until:
                    level, self._quiet_until = logging.WARNING, loop.time() + WARN_AGAIN_S
                log.log(level, "could not %s, trying again: %s", self._action, error)
            if is_cancelled():
                raise asyncio.CancelledError
            if loop.time() - began > PAUSE_S_MAX:  # a long attempt is no busy loop, so reset the back-off
                pauses_s = back_off()
            await asyncio.sleep(next(pauses_s))


def is_transient(error: BaseException) -> bool:
    """Whether ``error`` is an outage or a lost lease. An exception group counts if all its errors do."""
    if isinstance(error, BaseExceptionGroup):
        return all(map(is_transient, error.exceptions))
    return isinstance(error, LeaseLost | Unavailable | DeadlineExceeded | UnknownOutcome)


async def outlast(running: "Collection[asyncio.Future[Any]]") -> None:
    """Waits until all futures are done, even if the current task is cancelled."""
    while not all(each.done() for each in running):
        with suppress(asyncio.CancelledError):
            await asyncio.wait(running)


class Runner:
    """Manages one call of a method such as ``run_as_leader``: it takes locks, and starts and stops ``work``.

    Invariant: the runner never releases a lock while ``work`` still runs under it. If ``work`` does not stop within
    ``grace_s``, the runner lets the lock expire instead. ``parameters`` names the arguments that ``work`` must accept.
    """

    WRONG_KIND = "AsyncClient needs a coroutine function as work; define it with async def, or use Client"

    def __init__(
        self,
        client: StoreMethods,
        name: StrOrBytes,
        work: Callable[..., Any],
        parameters: tuple[str, ...],
        ttl_s: int,
        grace_s: float,
        owner: StrOrBytes | None,
        max_hold_s: float | None = None,
    ) -> None:
        check_callback("work", work, *parameters)
        if self._is_wrong_kind(work.func if isinstance(work, partial) else work):
            raise WrongKindOfWork(self.WRONG_KIND)
        self.name = to_bytes(name, "a name")
        self.client, self.ttl_s = RecipeClient(client), ttl_s
        self._claim = HoldRequest(self.client, self.name, ttl_s, max_hold_s=max_hold_s)
        self._owner = owner_value(owner)
        if not is_seconds(grace_s) or grace_s < 0:
            raise InvalidArgument(f"grace_s={grace_s!r} is not a time in seconds; for no limit give math.inf")
        self._label = shown(self.name)
        self.retry = Retries(f"run {self._label}", LeaseLost, *TRANSIENT).until
        self._work, self._grace_s = work, min(grace_s, GRACE_S_MAX)
        self._task: asyncio.Task[None] | None = None
        self._grace: asyncio.TimerHandle | None = None
        """Set once the call is ending."""
        self._running: dict[asyncio.Future[BaseException | None], HoldAttempt] = {}
        """The outcome of each running call of ``work``, and its lock."""
        self._error: BaseException | None = None

    def _is_wrong_kind(self, function: Callable[..., Any]) -> bool:
        """Whether ``function`` is certainly synchronous. A lambda or a callable object may still return a coroutine."""
        is_async = any(map(inspect.iscoroutinefunction, (function, inspect.unwrap(function))))
        return not is_async and inspect.isroutine(function) and function.__name__ != "<lambda>"

    def _call_work(self, lock: HoldAttempt, *arguments: object) -> object:
        """Calls ``work`` as the holder of ``lock``, so that it gets an error if it would wait for itself."""
        this_caller().add(lock)
        return self._work(*arguments)

    def _start(self, arguments: tuple[object, ...], lock: HoldAttempt, ended: Ended) -> Callable[[], object]:
        """Starts ``work`` in a task. Returns a function that tells it to stop."""

        async def call() -> None:
            if not inspect.isawaitable(result := self._call_work(lock, *arguments, AsyncHold(lock))):
                raise WrongKindOfWork(self.WRONG_KIND)
            await without_stray_cancellation(result)

        task = start_task(call(), name="paxos_rsm work")
        task.add_done_callback(
            lambda _: ended(asyncio.CancelledError() if task.cancelled() else task.exception())
        )
        return task.cancel

    async def run(self, loop: Loop) -> None:
        """Runs ``loop`` until it ends, the client is closed, or the caller is cancelled."""
        try:
            error = await self.outcome_of(loop)
        except asyncio.CancelledError:
            await self.end()
            raise
        if error is not None:
            raise error

    async def outcome_of(self, loop: Loop) -> BaseException | None:
        """Like :meth:`run`, but returns the error instead of raising it.

        A blocking Client raises the error in the caller's thread, because a SystemExit would end its event loop. A
        cancellation ends only this wait, so the caller must then call :meth:`end`.
        """
        core = self.client.core
        if core.closed or not core.takes_runners:
            raise Unavailable("this client is closed; make a new one")
        # A separate task, so that repeated cancellations of the caller cannot interrupt a hand-over.
        task = self._task = start_task(loop(self), name=f"paxos_rsm runner {self._label}")
        core.runners.append(self)
        task.add_done_callback(self._ended)
        await asyncio.wait([task])
        return self._error

    def _ended(self, task: "asyncio.Task[None]") -> None:
        """Unregisters the runner when its loop has ended. Keeps the loop's error, unless there is an earlier one."""
        self.client.core.runners.remove(self)
        if self._grace is not None:
            self._grace.cancel()
        if not task.cancelled():
            self._error = self._error or task.exception()

    def stop(self, error: BaseException | None = None) -> None:
        """Cancels the runner's loop without waiting for it. From now on, ``work`` has ``grace_s`` to return.

        :meth:`run` then raises ``error``, unless an earlier error was recorded.
        """
        self._error = self._error or error
        if self._task is not None and self._grace is None and self._task.cancel():
            self._grace = self._task.get_loop().call_later(self._grace_s, self.give_up)

    async def end(self) -> None:
        """Ends the call, and waits until it has released its locks."""
        self.stop()
        if self._task is not None:
            await asyncio.wait([self._task])

    def give_up(self) -> None:
        """Stops waiting for ``work``. Its locks expire, because a release would start the next holder at once."""
        for outcome, lock in self._running.items():
            if not outcome.done():
                if lock.loss is None:
                    log.warning("the work of %s has not stopped in time, so it loses its lock", self._label)
                outcome.set_result(asyncio.CancelledError())
                if lock.lease is not None:
                    lock.lease.forget()

    def _log_late(self, error: BaseException | None) -> None:
        """Logs an exception that ``work`` raised after :meth:`give_up` had stopped waiting for it."""
        if error is not None and not isinstance(error, asyncio.CancelledError):
            log.warning("the abandoned work of %s failed: %r", self._label, error, exc_info=error)

    @asynccontextmanager
    async def lock(self, name: bytes, lease: AsyncLease | None = None) -> AsyncIterator[HoldAttempt]:
        """Holds the lock ``name`` during the block, with ``lease`` or a new one."""
        lock = HoldAttempt(replace(self._claim, name=name, lease=lease), self._owner)
        lock.in_block = True
        await lock.acquire()
        try:
            yield lock
        finally:
            if lease is not None and not lease.alive:
                lock.abandon()  # the log has one line for the lease, and needs none for each of its locks
            await lock.end_block(None, raise_if_lost=False)

    async def work(self, lock: HoldAttempt, *arguments: object, interval_s: float | None = None) -> bool:
        """Calls the user's ``work`` once under ``lock``. Returns True if it finished while the lock was held.

        If the lock is lost or this task is cancelled, tells ``work`` to stop, waits for it, and returns False. The
        cancellation is not raised, so the caller must check :func:`is_cancelled`.

        A transient error from ``work`` is logged, and any other error stops the runner. Scheduled runs, which pass
        ``interval_s``, differ: any exception is only logged, and the run counts as finished.
        """
        if self._grace is not None:
            raise asyncio.CancelledError  # no new work while the call ends
        lock.check()
        loop = asyncio.get_running_loop()
        outcome: asyncio.Future[BaseException | None] = loop.create_future()
        stop_work = self._start(
            arguments,
            lock,
            lambda error: self._log_late(error) if outcome.done() else outcome.set_result(error),
        )
        self._running[outcome] = lock
        lost: asyncio.Task[Any] = start_task(lock.lost.wait())
        wait = partial(asyncio.wait, [outcome, lost], return_when=asyncio.FIRST_COMPLETED)
        with suppress(asyncio.CancelledError):
            if not (await wait(timeout=interval_s))[0]:
                log.warning("a run of %s has outlasted its interval; see max_hold_s", self._label)
                await wait()
        # Only a shutdown of the loop cancels ``lost``. It cancels ``work`` too, which may be cleaning up by now.
        is_shutdown = lost.cancelling()
        lost.cancel()
        if is_shutdown or not outcome.done():
            lock.ask_to_stop()
            if not is_shutdown:
                stop_work()
            warning_format = "the work of %s was told to stop %g s ago, and is still running"
            warning = loop.call_later(SLOW_STOP_S, log.warning, warning_format, self._label, SLOW_STOP_S)
            limit = loop.call_later(self._grace_s if lock.claim.max_hold_s else GRACE_S_MAX, self.give_up)
            await outlast([outcome])
            limit.cancel()
            warning.cancel()
        del self._running[outcome]

        error = outcome.result()
        if error is None:
            return lock.held
        is_failure = isinstance(error, Exception) and not isinstance(error, WrongKindOfWork)
        if is_failure and (interval_s is not None or is_transient(error)):
            trace = None if is_transient(error) else error
            log.warning("the work of %s failed: %r", self._label, error, exc_info=trace)
            return interval_s is not None and lock.held
        if not (isinstance(error, asyncio.CancelledError) and lock.lost.is_set()):
            self.stop(error)
            with suppress(asyncio.CancelledError):  # takes the cancellation here, not in the release
                await asyncio.sleep(0)
        return False
