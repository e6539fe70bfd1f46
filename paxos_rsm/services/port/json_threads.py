"""Converts large messages between JSON and protobuf in threads, so that the event loop keeps serving.

JSON can take seconds per MB, which would stall all callers.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from typing import TypeAlias

from paxos_rsm.net.builtin.http1.http_connection import HttpRequest
from paxos_rsm.net.builtin.limits import KIB

INLINE_BYTES = 2 * KIB
"""Maximum bytes that the event loop converts itself."""

Prepare: TypeAlias = Callable[[], Awaitable[None]] | None
"""Completes the input of a conversion when its turn has come."""


class JsonThreads:
    """Has one thread for each eightfold of the size, so that no message waits for a much larger one."""

    def __init__(self) -> None:
        self._by_size_class: defaultdict[int, _JsonThread] = defaultdict(_JsonThread)

    async def convert(
        self, request: HttpRequest, size_bytes: int, convert: Callable[[], bytes], prepare: Prepare = None
    ) -> bytes:
        """Returns ``convert()``. Meanwhile, the message counts in the memory budget of the request's connection."""
        if size_bytes <= INLINE_BYTES:
            return convert()
        size_class = size_bytes.bit_length() // 3
        with request.connection.converting(size_bytes):
            return await self._by_size_class[size_class].run(convert, prepare)

    def close(self) -> None:
        for thread in self._by_size_class.values():
            thread.close()


class _JsonThread:
    """Converts one message at a time. The others wait in their calls, so a client that leaves frees its message."""

    def __init__(self) -> None:
        self._executor = ThreadPoolExecutor(1, "paxos-rsm-json")
        self._turn = asyncio.Lock()

    async def run(self, convert: Callable[[], bytes], prepare: Prepare) -> bytes:
        """Awaits ``prepare`` when the turn has come. The turn ends with the work, even if the call has ended before."""
        async with AsyncExitStack() as turn:
            await turn.enter_async_context(self._turn)
            if prepare is not None:
                await prepare()
            work = asyncio.wrap_future(self._executor.submit(convert))
            turn.pop_all()  # from here on, `_end_turn` releases the lock
        work.add_done_callback(self._end_turn)
        await asyncio.wait([work])
        try:
            return work.result()
        finally:
            del work  # its exception refers to this frame, and so to the message

    def _end_turn(self, work: "asyncio.Future[bytes]") -> None:
        work.exception()  # if the call has ended, asyncio would log it
        self._turn.release()

    def close(self) -> None:
        self._executor.shutdown(wait=False)
