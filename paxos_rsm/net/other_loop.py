"""Runs functions on an event loop that may belong to another thread."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, TypeVar

from paxos_rsm.util.tasks import start_task

T = TypeVar("T")


def call_on(loop: asyncio.AbstractEventLoop, function: Callable[..., object], *arguments: object) -> None:
    """Calls ``function`` at once if ``loop`` is the running loop, and otherwise in its next turn."""
    if loop is asyncio.get_running_loop():
        function(*arguments)
    else:
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(function, *arguments)


def start_on(loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, T]) -> "asyncio.Future[T]":
    if loop is asyncio.get_running_loop():
        return start_task(work, loop=loop)
    return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, loop))


async def await_on(loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, T]) -> T:
    return await (work if loop is asyncio.get_running_loop() else start_on(loop, work))
