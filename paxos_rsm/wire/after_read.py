"""Saves an iteration of the event loop between a lone input and the work that follows from it.

``call_soon`` lets all inputs of an iteration share that work. If the read of a socket is the last thing in its
iteration, there is nothing left to share with, so the work can begin as soon as the read ends. It covers the same
inputs either way.
"""

import asyncio
import threading
from collections.abc import Callable


class _Reading(threading.local):
    """The read of a socket that is in progress in a thread."""

    callbacks: list[Callable[[], None]] | None = None
    """What is to follow the read. None if no socket is being read."""


reading = _Reading()


def call_after_read(loop: asyncio.AbstractEventLoop, callback: Callable[[], None]) -> None:
    """Like ``loop.call_soon``. While a socket is being read, the callback is scheduled at the end of that read."""
    callbacks = reading.callbacks
    if callbacks is None:
        loop.call_soon(callback)
    else:
        callbacks.append(callback)


def run_after_read(loop: asyncio.AbstractEventLoop, callbacks: list[Callable[[], None]]) -> None:
    """Runs the callbacks of a read that has ended, or schedules them if the loop has other work ready."""
    for callback in callbacks:
        # asyncio has no public way to ask for its ready callbacks. Other loops, such as uvloop, always schedule.
        if isinstance(loop, asyncio.SelectorEventLoop) and not getattr(loop, "_ready", True):
            callback()
        else:
            loop.call_soon(callback)
