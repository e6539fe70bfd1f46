"""Starts tasks that take their first step in a later iteration of the event loop, whatever its task factory is.

The client and the server rely on that order, and the simulator checks only that order. For example, they store a task
before it runs, or cancel it before it has an effect. ``asyncio.eager_task_factory`` would run the first step at once.
"""

import asyncio
from collections.abc import Awaitable, Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


def start_task(
    work: Coroutine[Any, Any, T], *, name: str | None = None, loop: asyncio.AbstractEventLoop | None = None
) -> asyncio.Task[T]:
    """Like ``create_task`` of ``loop`` or the running loop, but never eager."""
    loop = loop or asyncio.get_running_loop()
    if not _may_be_eager(loop):
        return loop.create_task(work, name=name)
    task = loop.create_task(_deferred(work), name=name)
    task.add_done_callback(lambda _: work.close())  # or Python warns if the task is cancelled at once
    return task


def as_future(work: Awaitable[T]) -> asyncio.Future[T]:
    """Like ``asyncio.ensure_future``, but never eager."""
    if asyncio.isfuture(work) or not _may_be_eager(asyncio.get_running_loop()):
        return asyncio.ensure_future(work)
    return start_task(work) if isinstance(work, Coroutine) else asyncio.create_task(_deferred(work))


def _may_be_eager(loop: asyncio.AbstractEventLoop) -> bool:
    """Any factory of a program may be eager, because tracing libraries wrap the one that they find."""
    return loop.get_task_factory() is not None and not getattr(loop, "is_simulated", False)


async def _deferred(work: Awaitable[T]) -> T:
    await asyncio.sleep(0)
    return await work
