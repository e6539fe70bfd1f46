"""Saves an iteration of the event loop between a lone input and the work that follows from it.

``call_soon`` lets all inputs of an iteration share that work. If the read of a socket is the last callback of its
iteration, no further input can arrive, so the work can begin as soon as the read ends. It covers the same inputs
either way.
"""

import asyncio
import threading
from collections.abc import Callable
from contextvars import copy_context


class _Reading(threading.local):
    """The read of a socket or pipe that is in progress in a thread."""

    callbacks: list[Callable[[], None]] | None = None
    """The callbacks to run at the end of the read. None if no socket is being read."""


reading = _Reading()


def call_after_read(loop: asyncio.AbstractEventLoop, callback: Callable[[], None]) -> None:
    """Like ``loop.call_soon``, and in the same order. If the callback is next after a read, that read runs it."""
    callbacks = reading.callbacks
    # asyncio has no public way to ask for its ready callbacks. Other loops, such as uvloop, always schedule.
    if callbacks is None or not isinstance(loop, asyncio.SelectorEventLoop) or getattr(loop, "_ready", True):
        loop.call_soon(callback)
    else:
        callbacks.append(callback)


def run_after_read(loop: asyncio.AbstractEventLoop, callbacks: list[Callable[[], None]]) -> None:
    """Runs the callbacks of a read that has ended. Their errors and context variables do not reach the connection."""
    for callback in callbacks:
        try:
            copy_context().run(callback)
        except Exception as error:
            loop.call_exception_handler(
                {"message": f"Exception in callback {callback!r}", "exception": error}
            )
