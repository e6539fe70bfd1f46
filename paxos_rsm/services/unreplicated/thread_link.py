"""Lets the thread of a method with :func:`not_replicated` use its call and the state of a member.

Only the event loop touches the connection and the state::

    caller <--> event loop <-- ThreadLink <-- the call's thread: the method, and its context.channel
                    `--> the member's own session
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from threading import get_ident
from typing import Any, TypeVar

from paxos_rsm.calls.embedded_client import STOPPED, EmbeddedClient
from paxos_rsm.calls.reads.queries import Queries
from paxos_rsm.errors import Unavailable
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.builtin.header_blocks import encode_fields
from paxos_rsm.net.builtin.metadata import encode_metadata
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.services.machine.service_machine import ServiceMachine
from paxos_rsm.services.messages.calls import NO_RETRY, Metadatum
from paxos_rsm.services.unreplicated.failure import FailureKind, status_for_caller
from paxos_rsm.services.unreplicated.link import CANCELLED_BY_METHOD, CallLink
from paxos_rsm.services.unreplicated.new_fields import refuse_new_fields
from paxos_rsm.util.structs import record

SHUTTING_DOWN = "this server is shutting down"
WOULD_DEADLOCK = (
    "context.channel cannot be used in the thread of the member's event loop. If this is the cleanup of a generator, "
    "close that generator in its method, for example with contextlib.closing"
)

T = TypeVar("T")


@record
class MemberAccess:
    """The parts of a member that all calls of its methods use."""

    machine: ServiceMachine
    queries: Queries
    client: EmbeddedClient

    def call_soon(self, function: Callable[..., None], *arguments: Any) -> None:
        """Lets the event loop call a function. Any thread may use this, and none waits."""
        with suppress(RuntimeError):  # the loop is closed
            self.queries.loop.call_soon_threadsafe(function, *arguments)


class ThreadLink(CallLink):
    """Passes each step of a method to the event loop, and blocks the method's thread until that step is done.

    The end of the call interrupts only *waits*: reading a request, writing a response, and a query that waits for a
    change. A command that has begun always gives its result, so that the method knows what it has done.
    """

    def __init__(self, call: ServerCall, member: MemberAccess) -> None:
        super().__init__()
        self.call = call
        self._member = member
        self._loop_thread = get_ident()
        self._is_cancelled = False
        """Set by :meth:`cancel`, before the event loop ends the call."""
        self._cluster_version = member.machine.cluster_version
        # Only the event loop uses the following.
        self._waits: set[Any] = set()
        """The tasks of the waits in progress."""
        self._waits_for_clients = 0
        """How many of them wait for the caller to read, or for another client to change the state."""
        self._refuses_commands = False
        """Set if a stop has invited a retry that would repeat any later command."""

    # ---- in the method's threads ---------------------------------------------------------------------------

    def time_remaining(self) -> float | None:
        return self.call.time_remaining()

    def is_over(self) -> bool:
        return self._is_cancelled or self.call.is_over or super().is_over()

    def cluster_version(self) -> int:
        # While an undo repeats earlier commands, the machine has their versions.
        self._cluster_version = max(self._cluster_version, self._member.machine.cluster_version)
        return self._cluster_version

    def peer(self) -> str:
        return self.call.peer()

    def send_initial_metadata(self, metadata: tuple[Metadatum, ...]) -> None:
        self._member.call_soon(self._send_head, encode_fields(encode_metadata(metadata)))

    def cancel(self) -> None:
        # The status is queued first. Otherwise the method could notice the end, and give another one.
        trailers = encode_metadata([NO_RETRY])
        self._member.call_soon(self.call.fail, StatusCode.CANCELLED, CANCELLED_BY_METHOD, trailers)
        self._is_cancelled = True
        self.note_end_seen()

    def read(self) -> bytes | None:
        return self._on_loop(partial(self._interruptibly, self.call.read))

    def write(self, response: bytes) -> None:
        """Sends a response of a stream, and waits until it has left. Raises grpc.RpcError if the call is over."""
        self._on_loop(partial(self._wait_for_client, partial(self.call.write, response)))
        self.note_response()

    def submit(self, command: bytes, timeout_s: float | None) -> bytes:
        refuse_new_fields(self._member.machine, command)
        return self._on_loop(partial(self._submit, command, timeout_s))

    def query(self, request: bytes, wait_s: float = 0, timeout_s: float | None = None) -> bytes:
        refuse_new_fields(self._member.machine, request)
        ask = partial(self._query, request, wait_s, timeout_s)
        if wait_s:
            return self._on_loop(partial(self._wait_for_client, ask))
        return self._on_loop(ask)

    def _on_loop(self, step: Callable[[], Coroutine[Any, Any, T]]) -> T:
        loop = self._member.queries.loop
        if loop.is_closed():  # an embedded server has stopped, and its program goes on
            self.raise_end()
        if get_ident() == self._loop_thread:  # the garbage collector runs `finally` blocks in any thread
            raise RuntimeError(WOULD_DEADLOCK)
        return asyncio.run_coroutine_threadsafe(step(), loop).result()

    # ---- on the event loop ---------------------------------------------------------------------------------

    def interrupt_waits(self) -> None:
        for task in self._waits:
            task.cancel()

    def end_for_stop(self) -> None:
        """Ends the call as an outage does. The method may go on, so that status must stay true."""
        code, details = status_for_caller(
            FailureKind.OUTAGE, StatusCode.UNAVAILABLE, SHUTTING_DOWN, self.progress
        )
        if (
            code is StatusCode.UNAVAILABLE
            and not self.progress.caller_expects_retry
            and not self.call.is_over
        ):
            self._refuses_commands = True
        self.call.fail(code, details)

    def _send_head(self, fields: bytes) -> None:
        if not self.call.is_over:
            self.call.send_first_head(fields)

    async def _wait_for_client(self, step: Callable[[], Awaitable[T]]) -> T:
        """Such a wait may never end. So meanwhile, the memory budget does not protect the call's requests."""
        self._waits_for_clients += 1
        self.call.set_method_working(False)
        try:
            return await self._interruptibly(step)
        finally:
            self._waits_for_clients -= 1
            self.call.set_method_working(self._waits_for_clients == 0)

    async def _interruptibly(self, step: Callable[[], Awaitable[T]]) -> T:
        """Returns the result of ``step``, or raises grpc.RpcError as soon as the call is over."""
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
        if self._refuses_commands or self._member.queries.waiting.closed:
            raise Unavailable(STOPPED)
        return await self._member.client.submit(command, timeout_s)

    async def _query(self, request: bytes, wait_s: float, timeout_s: float | None) -> bytes:
        if self._member.queries.waiting.closed:
            raise Unavailable(STOPPED)
        return await self._member.client.query(
            request, serializable=False, wait_s=wait_s, timeout_s=timeout_s
        )
