"""The clock of an event loop, for code that reads it for every message."""

import asyncio
import time
from collections.abc import Callable


def clock_of(loop: asyncio.AbstractEventLoop) -> Callable[[], float]:
    """Returns a function that is equivalent to ``loop.time``, without asyncio's wrapper around the system's clock."""
    is_standard = getattr(loop.time, "__func__", None) is asyncio.BaseEventLoop.time
    return time.monotonic if is_standard else loop.time
