"""Tells the program that runs a server whether that server leads."""

import asyncio
from collections.abc import AsyncIterator


class LeadershipChanges:
    """Lets any number of readers follow the leadership of a server, each at its own pace.

    The value starts as False and alternates, so the number of changes is the whole history, and a slow reader needs
    no queue. Invariant: after :meth:`close`, the value stays False.
    """

    def __init__(self) -> None:
        self._changes = 0
        self._is_closed = False
        self._changed = asyncio.Event()

    @property
    def leads(self) -> bool:
        return self._changes % 2 == 1

    def update(self, leads: bool) -> None:
        if leads != self.leads and not self._is_closed:
            self._changes += 1
        self._changed.set()

    def close(self) -> None:
        self.update(False)
        self._is_closed = True

    async def follow(self) -> AsyncIterator[bool]:
        """Yields the current value and then every change, until :meth:`close`."""
        position = self._changes
        while position <= self._changes:
            yield position % 2 == 1
            position += 1
            while position > self._changes and not self._is_closed:
                self._changed.clear()
                await self._changed.wait()
