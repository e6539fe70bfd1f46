"""Spreads long work over the iterations of the event loop."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from time import thread_time
from typing import TypeVar

STEP_S = 0.005
"""Seconds of CPU time after which :func:`paced` lets other tasks run."""

T = TypeVar("T")


async def paced(items: Iterable[T]) -> AsyncIterator[T]:
    """Yields the items, and pauses every STEP_S. A pause after each item would starve the caller on a busy server."""
    started = thread_time()
    for item in items:
        yield item
        if thread_time() - started >= STEP_S:
            await asyncio.sleep(0)
            started = thread_time()


class Pace:
    """Runs one step of one task per loop iteration, so that fifty tasks delay other work no more than one does."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def step(self) -> None:
        """Waits until the caller may work for a few milliseconds."""
        async with self._lock:
            await asyncio.sleep(0)
