"""Blocking work that a server must also do in an exit handler, where Python's thread pools refuse it."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor
from typing import TypeVar

T = TypeVar("T")


def in_thread(work: Callable[[], T], pool: Executor | None = None) -> "asyncio.Future[T]":
    """Starts ``work`` in ``pool``, or in the default pool. If the pool has shut down, the event loop does the work."""
    loop = asyncio.get_running_loop()
    try:
        return loop.run_in_executor(pool, work)
    except RuntimeError as error:
        if "shutdown" not in str(error):
            raise
    done: asyncio.Future[T] = loop.create_future()
    try:
        done.set_result(work())
    except Exception as error:
        done.set_exception(error)
    return done
