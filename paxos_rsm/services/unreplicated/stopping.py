"""Ends the methods with :func:`not_replicated` when their member stops, while commands still work."""

import asyncio
from collections.abc import Collection, Iterable
from contextlib import suppress

from paxos_rsm.services.unreplicated.threads import MethodThreads

STREAMS_S = 2.0
"""Seconds that a stop gives response streams to finish by themselves."""
CLEANUP_S = 1.0
"""Seconds that a stop waits for the threads of ended calls. One that is blocked may never learn of the end."""


async def drain_methods(methods: Collection[MethodThreads], grace_s: float) -> None:
    """Takes at most ``grace_s`` seconds."""
    now = asyncio.get_running_loop().time
    end = now() + grace_s

    # 1. Begin no call that could be cut between its I/O and its command.
    for threads in methods:
        threads.refuse_calls()

    # 2. Wait for the methods that give one response. They may depend on a stream, so streams go on.
    await _wait_until_idle([each for each in methods if not each.method.is_stream], end)

    # 3. Let short streams finish. Others may never end, so keep time for their cleanup.
    await _wait_until_idle(methods, min(now() + STREAMS_S, end - CLEANUP_S))

    # 4. End the remaining calls, and wait for the commands in their `finally`.
    for threads in methods:
        threads.end_calls()
    await _wait_until_idle(methods, min(now() + CLEANUP_S, end))


async def _wait_until_idle(methods: Iterable[MethodThreads], end: float) -> None:
    """Returns at the event loop's time ``end`` at the latest."""
    with suppress(TimeoutError):
        async with asyncio.timeout_at(end):
            for threads in methods:
                await threads.wait_until_idle()
