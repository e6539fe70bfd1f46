"""Work that continues when its caller is cancelled, such as the revocation of a lease.

``anyio`` cancels every ``await`` of a task until the task has left its cancelled scope. So a task cannot wait there
until its lease is revoked. It starts the revocation, and a :class:`CleanUp` finishes it.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from paxos_rsm.errors import ClientError, InvalidArgument
from paxos_rsm.util.ordered_set import OrderedSet
from paxos_rsm.util.tasks import as_future

T = TypeVar("T")

UNDO_S = 30.0
"""Seconds for which a failed clean-up is repeated: longer than most leases."""

log = logging.getLogger(__name__)


class CleanUp:
    """Runs a client's clean-up work, which must survive the cancellation of its caller. ``close`` waits for it."""

    def __init__(self) -> None:
        self._work: OrderedSet[asyncio.Future[Any]] = OrderedSet()
        self.when_closed: OrderedSet[Callable[[], None]] = OrderedSet()
        """The client calls these when it is being closed."""

    def disown(self) -> None:
        """Forgets the parent's work after a fork."""
        self._work, self.when_closed = OrderedSet(), OrderedSet()

    def keep(self, work: Awaitable[T], then: Callable[[], object] = lambda: None) -> "asyncio.Future[T]":
        """Runs ``work`` in the background, and then calls ``then``. An unread exception of ``work`` is not logged."""

        def ended(done: "asyncio.Future[T]") -> None:
            self._work.discard(done)
            if not done.cancelled():
                done.exception()
            then()

        done = as_future(work)
        self._work.add(done)
        done.add_done_callback(ended)
        return done

    async def finish(self, send: Callable[[float], Awaitable[T]], timeout_s: float) -> T:
        """Awaits ``send(timeout_s)``. After a failure or a cancellation, :meth:`undo` retries in the background."""
        try:
            return await send(timeout_s)
        except BaseException:
            self.undo(send)
            raise

    def undo(
        self, send: Callable[[float], Awaitable[T]], timeout_s: float = UNDO_S
    ) -> "asyncio.Future[T] | None":
        """Calls ``send(timeout_s)`` in the background, and retries after failures. The command must be idempotent.

        Returns the future of the first attempt, or None if the client is closed.
        """
        try:
            return self._undo(send, timeout_s, asyncio.get_running_loop().time() + UNDO_S)
        except ClientError:
            return None

    def _undo(
        self, send: Callable[[float], Awaitable[T]], timeout_s: float, until: float
    ) -> "asyncio.Future[T]":
        """Starts one attempt. If it fails before the loop's time ``until``, starts the next one."""

        def ended(done: "asyncio.Future[T]") -> None:
            self._work.discard(done)
            error = None if done.cancelled() else done.exception()
            if error is None:
                return
            left_s = until - asyncio.get_running_loop().time()
            try:
                if isinstance(error, InvalidArgument) or left_s <= 0:
                    raise error
                self._undo(send, left_s, until)
            except Exception as failed:
                log.info("a clean-up failed; the lease will expire: %s", failed)

        done = as_future(send(timeout_s))
        self._work.add(done)
        done.add_done_callback(ended)
        return done

    async def wait(self, timeout_s: float) -> None:
        """Waits for all work, at most ``timeout_s`` seconds.

        A cancellation does not end it, because asyncio.run cancels every task at its end.
        """
        loop = asyncio.get_running_loop()
        until = loop.time() + timeout_s
        while self._work and (left_s := until - loop.time()) > 0:
            try:
                await asyncio.wait(set(self._work), timeout=left_s)
            except asyncio.CancelledError:
                continue


async def result_of(work: "asyncio.Future[T]") -> T:
    """Waits for ``work``. A cancelled caller does not cancel it."""
    if not work.done():
        waiter = work.get_loop().create_future()  # asyncio.wait would take several times as long
        work.add_done_callback(lambda _: None if waiter.done() else waiter.set_result(None))
        await waiter
    return work.result()


def is_cancelled() -> bool:
    """Whether the current task has a pending cancellation."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


async def without_stray_cancellation(work: Awaitable[T]) -> T:
    """Awaits a user's ``work``. Turns a CancelledError into RuntimeError unless the current task was cancelled.

    Such an error comes from another future that ``work`` awaits. It would end the current task, and neither asyncio nor
    a task group would report that.
    """
    try:
        return await work
    except asyncio.CancelledError as error:
        if is_cancelled():
            raise
        raise RuntimeError("the function awaited a task or a future that was cancelled") from error
