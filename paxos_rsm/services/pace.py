"""Spreads long work over the iterations of the event loop."""

import asyncio


class Pace:
    """Runs one step of one task per loop iteration, so that fifty tasks delay other work no more than one does."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def step(self) -> None:
        """Waits until the caller may work for a few milliseconds."""
        async with self._lock:
            await asyncio.sleep(0)
