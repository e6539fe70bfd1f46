"""Calls to a server in the same process, without a socket and without frames.

HTTP clients of a server get their answers by such calls. Each is a :class:`ServerCall`, so methods see one kind of
call. Each client has its own channel, because a connection determines who calls.
"""

import asyncio
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Self, TypeAlias, cast

from paxos_rsm.net.builtin.call_headers import RequestHeaders
from paxos_rsm.net.builtin.codes import RpcError, StatusCode, code_of_reset
from paxos_rsm.net.builtin.header_blocks import Field
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.http2_frames import ErrorCode
from paxos_rsm.net.builtin.limits import SMALL_BYTES
from paxos_rsm.net.builtin.memory_budget import Allocation
from paxos_rsm.net.builtin.metadata import Metadata, decode_metadata
from paxos_rsm.net.builtin.rpc_server import RpcServer
from paxos_rsm.net.builtin.rpc_stream import PREFIX_BYTES, prefixed
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.net.builtin.socket_end import peer_name

WINDOW_BYTES = 2 * SMALL_BYTES
"""Bytes by which one side may be ahead of the other. Further responses stay in the server's memory budget."""


class InnerCall(ServerCall):
    """A call whose client is a task of this process.

    The server's side is inherited, so rights, limits, deadlines and metrics are those of gRPC. This class replaces only
    the sending of frames. Invariants:

    - At most ``WINDOW_BYTES`` of responses wait for ``take``. The rest stays in ``unsent``, and so in the budget.
    - The call is in its channel's ``streams`` until its last response has left ``unsent``, or it is cancelled.
    """

    __slots__ = ("_failure", "_metadata", "_parts", "_sender", "_taker", "body_allocation", "trailing")

    connection: "InnerChannel"

    def __init__(self, channel: "InnerChannel", stream_id: int, metadata: Metadata) -> None:
        super().__init__(channel.server.calls, channel, stream_id)
        self._metadata = metadata
        self._parts: list[bytes] = []
        """The responses that wait for the client."""
        self._taker: asyncio.Future[None] | None = None
        self._sender: asyncio.Future[None] | None = None
        self._failure: RpcError | None = None
        self.trailing: Metadata = ()
        """The metadata of a failure."""
        self.body_allocation: Allocation | None = None
        """Counts the body of the client's HTTP request, which stays in memory as long as this call's request."""

    # ---- for the client ------------------------------------------------------------------------------------

    async def take(self) -> bytes | None:
        """Returns the next bytes of the prefixed responses, or None after the last. Raises RpcError."""
        while not self._parts:
            if self.id not in self.connection.streams:
                if self._failure is not None:
                    raise self._failure.copy()
                return None
            self._taker = self.calls.loop.create_future()
            await self._taker
        data, self._parts = b"".join(self._parts), []
        self.send_window += len(data)
        if self.unsent is not None:
            self.mark_ready()
            self.calls.loop.call_soon(self.connection.pump)  # other work gets its turn
        return data

    async def small_response(self, bytes_max: int) -> bytes | None:
        """Returns the response of a unary call. If it is large or an error, returns None, and leaves it to ``take``."""
        streams = self.connection.streams
        if not self._parts and self.id in streams:
            self._taker = self.calls.loop.create_future()
            await self._taker
        if self.id in streams or self._failure or len(self._parts) != 1 or len(self._parts[0]) > bytes_max:
            return None
        return self._parts.pop()[PREFIX_BYTES:]

    async def give(self, request: bytes) -> None:
        """Passes on one of a stream of requests, and waits while many are unread. Does nothing after the end."""
        if self.accepts(request):
            size = PREFIX_BYTES + len(request)
            self.unread += size
            self.connection.unread_bytes += size
            self.data_received(prefixed(request), ended=False)
            self.count_unread(size)
        while self.unread > WINDOW_BYTES:
            self._sender = self.calls.loop.create_future()
            await self._sender

    def accepts(self, request: bytes) -> bool:
        """Counts a request. Returns whether the call goes on, which it does not if the request is too large."""
        self.connection.received_bytes += len(request)
        if len(request) > (bytes_max := self.connection.limits.message_bytes_max):
            details = f"received message larger than max ({len(request)} vs. {bytes_max})"
            self.fail(StatusCode.RESOURCE_EXHAUSTED, details)
        return not self.is_over

    def end_requests(self) -> None:
        if not self.is_over:
            self.peer_ended = True
            self.all_received()

    def cancel(self, error: RpcError | None = None) -> None:
        """Ends the call as a client does that leaves. ``take`` then raises ``error``. Does nothing after the end."""
        if self.id in self.connection.streams:
            self.reset()
            self._failure = error or self._failure
            self.was_reset(ErrorCode.CANCEL, "the client has cancelled the call", never_processed=False)

    # ---- instead of frames ---------------------------------------------------------------------------------

    def invocation_metadata(self) -> Metadata:
        return self._metadata

    def _complete_requests(self) -> list[Allocation]:
        allocations = super()._complete_requests()
        if self.body_allocation is not None:
            allocations.append(self.body_allocation)
        return allocations

    def open_window(self) -> None:
        _wake(self._sender)

    def send_whole(self, head: bytes, data: bytes, trailers: bytes = b"") -> None:
        self.send_data(data, end=True)

    def send_data(self, data: bytes, *, end: bool = False) -> bool:
        if self.unsent is not None or len(data) > self.send_window or self.we_ended:
            return super().send_data(data, end=end)  # queues it, and counts it in the budget
        self.send_window -= len(data)
        self.emit(data, end)
        if end:
            self._end()
        return True

    def emit(self, data: bytes, end: bool) -> None:
        if data:
            self.connection.sent_bytes += len(data)
            self._parts.append(data)
            _wake(self._taker)

    def _finish(self, code: StatusCode, details: str, trailing: Iterable[Field] = ()) -> None:
        if code and not self.is_over:
            self._failure, self.trailing = RpcError(code, details), decode_metadata(trailing)
        super()._finish(code, details)

    def reset(self, code: int = ErrorCode.CANCEL) -> None:
        if self.id in self.connection.streams:
            self._failure = RpcError(code_of_reset(code), "the call was cancelled")
            self._end()

    def _end(self) -> None:
        self.connection.forget(self)
        _wake(self._taker)
        _wake(self._sender)


def _wake(future: "asyncio.Future[None] | None") -> None:
    if future is not None and not future.done():
        future.set_result(None)


class InnerChannel(Connection):
    """The connection of one HTTP client to a gRPC server. Implements ServerEnd.

    Its calls carry the client's address and certificate. Their metadata is never shared.
    """

    __eq__, __hash__ = object.__eq__, object.__hash__  # the server keeps it in a set

    def __init__(
        self, server: RpcServer, peer: object = None, certificate: Mapping[str, Any] | None = None
    ) -> None:
        """``peer`` is the client's address, as a socket returns it."""
        calls = server.calls
        super().__init__(server.limits, lambda _frame: None, calls.accept, peer_name(peer), calls.budget)
        self.server, self.certificate = server, certificate or None
        self.send_window, self.initial_send_window = sys.maxsize, WINDOW_BYTES  # only calls have a window
        self.received_bytes = self.sent_bytes = 0
        self._is_attached = False

    def __post_init__(self) -> None:
        self.is_client, self.first_window = False, WINDOW_BYTES  # it needs no decoder of headers

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.abandon()

    def call(
        self, path: str, request: bytes | None, timeout_s: float | None = None, metadata: Metadata = ()
    ) -> InnerCall:
        """Begins a call. If ``request`` is None, the caller gives a stream of requests."""
        if not self._is_attached:
            self._is_attached = True
            self.server.attach(self)
        self._next_id += 1
        call = self.streams[self._next_id] = InnerCall(self, self._next_id, metadata)
        call.start(RequestHeaders(path, timeout_s, b"identity", None, 0), ended=False)
        if request is not None and call.accepts(request):
            call.peer_ended = True
            call.message_received(request)
            call.all_received()
        return call

    async def unary(self, path: str, request: bytes, *, metadata: Metadata = ()) -> bytes:
        """Returns the response. Raises RpcError."""
        call, response = self.call(path, request, None, metadata), bytearray()
        while part := await call.take():
            response += part
        return bytes(response[PREFIX_BYTES:])

    def delaying_answers(self) -> AbstractContextManager[None]:
        """Returns a context manager in which the memory budget does not treat this client as a slow reader.

        Use it while responses stay unread because of the server's own work.
        """
        return nullcontext() if self.budget is None else self.budget.answers.delaying(self.peer)

    # ---- for the server ------------------------------------------------------------------------------------

    @property
    def core(self) -> Connection:
        return self

    def drain(self) -> None:
        """No call is ever on its way, so the channel is drained at once."""
        self.is_drained = True
        if self.on_capacity is not None:
            self.on_capacity()

    def close(self, reason: str = "the connection was closed") -> None:
        self.abandon(RpcError(StatusCode.UNAVAILABLE, reason))

    abort = close

    def abandon(self, error: RpcError | None = None) -> None:
        """Cancels the calls in progress. A later call attaches the channel again."""
        self.on_capacity = self.waiting = None
        for call in list(self.streams.values()):
            cast(InnerCall, call).cancel(error)
        if self._is_attached:
            self.server.detach(self)
            self._is_attached, self.received_bytes, self.sent_bytes = False, 0, 0


OpenChannel: TypeAlias = Callable[[object, Mapping[str, Any] | None], InnerChannel]
"""Opens a channel for a client with this address and certificate."""
