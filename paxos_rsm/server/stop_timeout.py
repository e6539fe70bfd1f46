"""Limits how long the process of a server may take to stop."""

import asyncio
from collections.abc import Callable

from paxos_rsm.server.systemd import ServiceManager

STOP_TIMEOUT_S = 10.0
"""Seconds without progress after the grace period. A disk that does not answer must not keep a process alive."""
CHECK_S = 0.25
"""Seconds between two checks for progress."""


async def wait_for_stop(
    stopping: asyncio.Future[None], grace_s: float, progress: Callable[[], object], manager: ServiceManager
) -> None:
    """Waits for ``stopping`` as long as the result of ``progress`` changes. Raises its error, or TimeoutError.

    It counts checks instead of reading a clock, because a slow ``dump`` blocks the event loop, and is no stall.
    """
    left_s = grace_s + STOP_TIMEOUT_S
    last_progress = progress()
    while not stopping.done():
        if left_s <= 0:
            raise TimeoutError
        manager.extend_stop()
        await asyncio.wait([stopping], timeout=CHECK_S)
        left_s -= CHECK_S
        new_progress = progress()
        if new_progress != last_progress:
            last_progress = new_progress
            left_s = max(left_s, STOP_TIMEOUT_S)
    stopping.result()
