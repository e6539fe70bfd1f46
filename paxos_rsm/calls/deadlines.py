"""Timeouts with one timer for all waiting objects.

All have the same limit, so a dictionary keeps them in the order in which they expire. An object expires up to a
sixteenth of the limit late, never early.
"""

import asyncio
from typing import Protocol

TICKS = 16


class Expiring(Protocol):
    def expire(self) -> None:
        """Called when the limit has passed. Must not raise."""


class Deadlines:
    __slots__ = ("_loop", "_tick", "_tick_s", "_timer", "_waiting")

    def __init__(self, limit_s: float) -> None:
        self._loop = asyncio.get_running_loop()
        self._tick_s = limit_s / TICKS
        self._tick = 0
        self._timer: asyncio.TimerHandle | None = None
        self._waiting: dict[Expiring, int] = {}
        """Waiting objects and the ticks in which they were added."""

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, waiting: Expiring) -> None:
        """Calls ``waiting.expire()`` when the limit has passed, unless it is discarded before."""
        self._waiting[waiting] = self._tick
        if self._timer is None:
            self._timer = self._loop.call_later(self._tick_s, self._next_tick)

    def discard(self, waiting: Expiring) -> bool:
        """Removes ``waiting``. Returns False if it has expired."""
        return self._waiting.pop(waiting, None) is not None

    def _next_tick(self) -> None:
        """Expires the objects that have waited for more than TICKS ticks, and sets the timer if others remain."""
        self._tick += 1
        expired = []
        for waiting, began in self._waiting.items():
            if began + TICKS >= self._tick:
                break
            expired.append(waiting)
        for waiting in expired:
            del self._waiting[waiting]
        self._timer = self._loop.call_later(self._tick_s, self._next_tick) if self._waiting else None
        for waiting in expired:
            waiting.expire()
