"""Lets the thread of a method with :func:`not_replicated` use its call and the state of a member.

Only the event loop touches the connection and the state::

    caller <--> event loop <-- ThreadLink <-- the call's thread: the method, and its context.channel
                    `--> the member's own session
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, TypeVar

from paxos_rsm.api.embedded_client import STOPPED, EmbeddedClient
from paxos_rsm.api.reads.queries import Queries
from paxos_rsm.errors import Unavailable
from paxos_rsm.servicer.unreplicated.link import CallLink
from paxos_rsm.wire.codes import RpcError
from paxos_rsm.wire.server_call import ServerCall

T = TypeVar("T")


class ThreadLink(CallLink):
    """Passes each step of a method to the event loop, and blocks the method's thread until that step is done.

    The end of the call interrupts only *waits*: reading a request, writing a response, and a query that waits for a
    change. A command that has begun always gives its result, so that the method knows what it has done.
    """

    def __init__(self, call: ServerCall, queries: Queries, client: EmbeddedClient) -> None:
        super().__init__()
        self.call = call
        self._queries = queries
        self._client = client
        self._waits: set[Any] = set()
        """The tasks of the waits in progress. Only the event loop uses this set."""

    # ---- in the method's threads ---------------------------------------------------------------------------

    def time_remaining(self) -> float | None:
        return self.call.time_remaining()

    def is_over(self) -> bool:
        return self.call.is_over or super().is_over()

    def read(self) -> bytes | None:
        return self._wait_for(self.call.read)

    def write(self, response: bytes) -> None:
        """Sends a response of a stream, and waits until it has left. Raises grpc.RpcError if the call is over."""
        self._wait_for(partial(self.call.write, response))
        self.note_response()

    def submit(self, command: bytes, timeout_s: float | None) -> bytes:
        return self._on_loop(partial(self._submit, command, timeout_s))

    def query(self, request: bytes, wait_s: float = 0, timeout_s: float | None = None) -> bytes:
        ask = partial(self._query, request, wait_s, timeout_s)
        if wait_s:
            return self._wait_for(ask)
        return self._on_loop(ask)

    def _wait_for(self, step: Callable[[], Awaitable[T]]) -> T:
        """Returns the result of ``step``, or raises grpc.RpcError as soon as the call is over."""
        return self._on_loop(partial(self._interruptibly, step))

    def _on_loop(self, step: Callable[[], Coroutine[Any, Any, T]]) -> T:
        loop = self._queries.loop
        if loop.is_closed():  # an embedded server has stopped, and its program goes on
            self.raise_end()
        return asyncio.run_coroutine_threadsafe(step(), loop).result()

    # ---- on the event loop ---------------------------------------------------------------------------------

    def interrupt_waits(self) -> None:
        for task in self._waits:
            task.cancel()

    async def _interruptibly(self, step: Callable[[], Awaitable[T]]) -> T:
        self._waits.add(
            asyncio.current_task()
        )  # in a variable, the task would form a cycle with its exception
        try:
            with suppress(asyncio.CancelledError, RpcError):
                self.raise_if_over()
                result = await step()
                self.raise_if_over()
                return result
        finally:
            self._waits.remove(asyncio.current_task())
        return self.raise_end()

    async def _submit(self, command: bytes, timeout_s: float | None) -> bytes:
        self._raise_if_stopped()
        return await self._client.submit(command, timeout_s)

    async def _query(self, request: bytes, wait_s: float, timeout_s: float | None) -> bytes:
        self._raise_if_stopped()
        return await self._client.query(request, serializable=False, wait_s=wait_s, timeout_s=timeout_s)

    def _raise_if_stopped(self) -> None:
        if self._queries.waiting.closed:
            raise Unavailable(STOPPED)
