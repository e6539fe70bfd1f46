"""Spreads long work over the iterations of the event loop."""

import asyncio


class Pace:
    """Lets tasks take turns, so that the steps of fifty delay other work no longer than those of one."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def step(self) -> None:
        """Waits until the caller may work for a few milliseconds."""
        async with self._lock:
            await asyncio.sleep(0)
