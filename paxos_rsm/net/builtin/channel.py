"""A gRPC client on asyncio: unary calls and streams to one target, without importing grpc.

A channel opens its connection when a call needs it. After a GOAWAY from the server, or when the connection's stream
numbers are used up, the next call opens a new connection; calls in progress finish on the old one.
"""

import asyncio
import os
import re
import socket
import ssl
from collections.abc import Callable
from dataclasses import field
from functools import cache, partial
from typing import cast

from paxos_rsm.net.addresses import host_and_port, socket_path
from paxos_rsm.net.builtin.codes import (
    HandshakeFailed,
    RpcError,
    StatusCode,
    TlsMismatch,
    code_of_http_status,
    code_of_reset,
)
from paxos_rsm.net.builtin.dial import dial, is_ip_address
from paxos_rsm.net.builtin.handshake import mismatch
from paxos_rsm.net.builtin.header_blocks import Head, encode_field, encode_fields
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.http2_frames import ErrorCode
from paxos_rsm.net.builtin.http2_streams import StreamGone
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.net.builtin.metadata import (
    Metadata,
    decode_message,
    decode_metadata,
    encode_metadata,
    encode_timeout,
)
from paxos_rsm.net.builtin.revocation_watch import RevocationWatch
from paxos_rsm.net.builtin.rpc_stream import RpcStream, prefixed
from paxos_rsm.net.builtin.socket_end import SocketEnd
from paxos_rsm.net.builtin.unix_sockets import short_path
from paxos_rsm.util.ordered_set import OrderedSet
from paxos_rsm.util.os.process import reserve_standard_descriptors
from paxos_rsm.util.structs import record
from paxos_rsm.util.tasks import start_task

CALLS_PER_CONNECTION_MAX = 2**30 - 1
"""Stream numbers are odd and end at 2**31."""

REQUEST = b"\x83"  # :method POST
HTTP, HTTPS = b"\x86", b"\x87"  # :scheme
CONTENT = (
    encode_field(b"te", b"trailers")
    + encode_field(b"content-type", b"application/grpc")
    + encode_field(b"grpc-accept-encoding", b"identity,deflate,gzip")
)


@record
class ChannelOptions:
    limits: Limits = field(
        default_factory=lambda: Limits(message_bytes_max=2**31 - 1, unread_bytes_max=2**31 - 1)
    )
    """Limits for the server. Responses may have any size, since the client asked for them."""
    connect_timeout_s: float = 20.0
    calls_per_connection_max: int = CALLS_PER_CONNECTION_MAX
    tls: ssl.SSLContext | None = None
    tls_host: str = ""
    """Host that the server's certificate must have. Empty: the host of the target."""
    address: int = 0
    """Which address to use if the target's name has several. 0: the first that accepts a connection."""


_default_options = cache(ChannelOptions)


class ChannelCall(RpcStream):
    """The client's side of one gRPC call. It converts trailers, resets and lost connections into one status.

    Invariant: a call ends once, in :meth:`end_with`. Afterwards, ``error`` holds its status, or None for OK.
    """

    __slots__ = ("initial", "is_over", "on_end", "trailing")

    def __init__(self, connection: Connection, stream_id: int) -> None:
        super().__init__(connection, stream_id)
        self.initial: Head | None = None
        """The response's headers, once they have arrived."""
        self.trailing: Metadata = ()
        """The metadata in the response's trailers."""
        self.is_over = False
        self.on_end: Callable[[RpcError | None], None] | None = None
        """Called once, with None if the status is OK."""

    # ---- from the server -----------------------------------------------------------------------------------

    def head_received(self, head: Head, ended: bool) -> None:
        """Checks the response's headers or trailers. Ends the call if they are invalid or carry its status."""
        status = head.pseudo.get(b":status", b"")
        if self.initial is None and status[:1] == b"1" and not ended:
            return  # informational (RFC 9113, 8.1)
        if head.malformed or (self.initial is not None and not ended):
            reason = head.malformed or "out of place"
            self.fail(StatusCode.INTERNAL, f"the server's headers are malformed: {reason}")
            return
        if self.initial is None:
            self.initial = head
            if status != b"200":
                self._fail_http_error(head, status)
                return
            content_type = head.get(b"content-type") or b""
            if not content_type.startswith(b"application/grpc"):
                message = f"the answer is of the type {content_type[:50]!r}: no gRPC server is there"
                self.fail(StatusCode.UNKNOWN, message)
                return
            self.encoding = head.get(b"grpc-encoding") or b"identity"
        if ended:
            self._read_status(head)

    def _fail_http_error(self, head: Head, status: bytes) -> None:
        """Ends a call whose HTTP status is not 200. A gRPC status in the same headers takes precedence."""
        if head.get(b"grpc-status") is not None:
            self._read_status(head)
            return
        number = int(status) if status.isdigit() else 0
        message = f"the answer has the HTTP status {number}: no gRPC server is there"
        self.fail(code_of_http_status(number), message)

    def _read_status(self, head: Head) -> None:
        """Ends the call with the gRPC status in the trailers."""
        value = head.get(b"grpc-status")
        if value is None or not value.isdigit():
            self.fail(StatusCode.UNKNOWN, "the server ended the call without a status")
            return
        try:
            self.trailing = decode_metadata(head.fields)
        except ValueError as error:
            self.fail(StatusCode.INTERNAL, str(error))
            return
        number = int(value)
        if number == 0:
            if self._partial is not None:
                self.fail(StatusCode.INTERNAL, "the stream ended in the middle of a message")
                return
            self.end_with(None)
        else:
            code = StatusCode(number) if number <= StatusCode.UNAUTHENTICATED else StatusCode.UNKNOWN
            details = decode_message(head.get(b"grpc-message") or b"")
            self.end_with(RpcError(code, details))
        if not self.we_ended:
            self.reset(ErrorCode.NO_ERROR)  # the server needs no more of our requests

    def all_received(self) -> None:
        """Fails the call, because the server ended the stream with a DATA frame instead of trailers with a status."""
        if not self.is_over:
            self.fail(StatusCode.UNKNOWN, "the server ended the call without a status")

    def was_reset(self, code: int, reason: str, never_processed: bool) -> None:
        """Ends the call with the gRPC error that corresponds to a reset stream or a lost connection."""
        if self.connection.is_mismatch:
            self.end_with(TlsMismatch(reason))
            return
        lost = self.connection.failed and not never_processed
        status = StatusCode.UNAVAILABLE if lost else code_of_reset(code)
        kind = RpcError if self.connection.has_peer_settings else HandshakeFailed
        self.end_with(kind(status, reason, never_processed=never_processed))

    def end_with(self, error: RpcError | None) -> None:
        """Ends the call once, and wakes its reader and writer. ``error`` is None for the status OK."""
        if self.is_over:
            return
        self.is_over = True
        self.error = error
        self._wake_reader()
        self.all_sent()
        on_end = self.on_end
        self.on_end = self.on_message = self.on_drained = None  # their owner refers to this call
        if on_end is not None:
            on_end(error)

    @property
    def is_complete(self) -> bool:
        """Whether no further responses will follow those that are already queued."""
        return self.is_over

    # ---- to the server -------------------------------------------------------------------------------------

    def progress(self) -> tuple[int, int]:
        """Returns the received bytes of an incomplete message, and the bytes that wait to be sent."""
        return self.arriving_bytes, self.connection.unsent_bytes

    @property
    def is_congested(self) -> bool:
        """Whether any call of this connection has data that waits to be sent, or a message that is still arriving."""
        return bool(self.connection.unsent_bytes or self.connection.unread_bytes)

    def ping(self, on_pong: Callable[[], None]) -> None:
        """Calls ``on_pong`` after one round trip, unless the connection is lost."""
        if not self.connection.failed:
            self.connection.on_pong = on_pong
            self.connection.ping()

    def done_writing(self) -> None:
        """Tells the server that no more requests follow. Responses can still arrive."""
        if not self.we_ended and not self.is_over:
            self.send_data(b"", end=True)

    def cancel(self) -> None:
        """Cancels the call and tells the server. Does nothing if the call has ended."""
        if not self.is_over:
            self.reset(ErrorCode.CANCEL)
            self.end_with(RpcError(StatusCode.CANCELLED, "the call was cancelled here"))


class _FirstWrite:
    """Buffers a new connection's preface and settings, so that they share one socket write with its first call."""

    def __init__(self, core: Connection) -> None:
        self._core = core
        self._send = core.send
        self._held: list[bytes] = []
        core.send = self._held.append

    def flush(self) -> None:
        """Sends the buffered bytes, and stops buffering."""
        if not self._core.failed:
            self._core.send = self._send
        self._send(b"".join(self._held))


class Channel:
    """Makes gRPC calls to one target, ``host:port`` or ``unix://path``, and connects whenever a call needs it.

    A channel belongs to one event loop. Invariants:

    - At most one connection attempt runs at a time, and all waiting callers share it.
    - New calls use only the newest connection. An older one is closed after its last call.
    - The channel never retries a call. ``RpcError.never_processed`` tells the caller whether a retry is safe.
    """

    def __init__(self, target: str, options: ChannelOptions | None = None) -> None:
        """Parses the target without connecting. The first call, or :meth:`connect`, opens the connection."""
        self.target = target
        self.options = options or _default_options()
        self.dialled: list[socket.socket] = []
        """Unused connections to the target. The channel takes one of them instead of making a new one."""
        self._host, self._port = host_and_port(target)
        self._path = socket_path(target)
        """Path of the Unix socket, or None for a TCP target."""
        self._end: SocketEnd | None = None
        """The newest connection, if any."""
        self._ends: OrderedSet[SocketEnd] = OrderedSet()  # all open connections; new calls use `_end`
        self._connecting: asyncio.Task[SocketEnd] | None = None
        self._first_write: _FirstWrite | None = None
        """Holds back a new connection's preface, so that it shares a socket write with the first call."""
        self._capacity = asyncio.Event()  # wakes the callers that wait for a free stream
        self._revocations = RevocationWatch(self.options.tls)
        self._closed = False
        self._heads: dict[str, bytes] = {}
        """Cache of encoded request headers, by method."""

    # ---- calls ---------------------------------------------------------------------------------------------

    async def unary(
        self, method: str, request: bytes, *, timeout_s: float | None = None, metadata: Metadata = ()
    ) -> bytes:
        """Returns the response to one request. Raises RpcError."""
        head = self._head(method, metadata, timeout_s)
        call: ChannelCall | None = None
        try:
            async with asyncio.timeout(timeout_s):
                call = await self._open()
                call.send_whole(head, prefixed(request))
                response = await call.read()
                if response is not None and await call.read() is not None:
                    raise RpcError(StatusCode.INTERNAL, "the server sent two responses to one request")
        except TimeoutError:
            message = f"no answer within {timeout_s:g} s"
            raise RpcError(StatusCode.DEADLINE_EXCEEDED, message, never_processed=call is None) from None
        finally:
            if call is not None:
                call.cancel()
        if response is None:
            raise RpcError(StatusCode.INTERNAL, "the server ended the call without a response")
        return response

    async def stream(
        self,
        method: str,
        *,
        metadata: Metadata = (),
        timeout_s: float | None = None,
        on_message: Callable[[bytes], None] | None = None,
        on_end: Callable[[RpcError | None], None] | None = None,
    ) -> ChannelCall:
        """Opens a call. Without ``on_message``, :meth:`ChannelCall.read` returns the responses. Raises RpcError."""
        head = self._head(method, metadata, timeout_s)
        call = await self._open()
        call.on_message, call.on_end = on_message, on_end
        call.send_head(head)
        return call

    def _head(self, method: str, metadata: Metadata, timeout_s: float | None = None) -> bytes:
        """Returns the encoded request headers. They are cached, except for the metadata and the timeout."""
        head = self._heads.get(method)
        if head is None:
            scheme = HTTP if self.options.tls is None else HTTPS
            head = REQUEST + scheme + encode_field(b":path", method.encode("ascii"))
            name = self.target if self._path is None else "localhost"
            try:
                authority = name.encode("ascii" if name.isascii() else "idna")
            except UnicodeError as error:
                raise self._unreachable(str(error)) from None
            head += encode_field(b":authority", authority) + CONTENT
            if len(self._heads) >= 64:
                self._heads.clear()
            self._heads[method] = head
        if metadata:
            head += encode_fields(encode_metadata(metadata))
        if timeout_s is not None:
            head += encode_field(b"grpc-timeout", encode_timeout(timeout_s))
        return head

    # ---- the connection ------------------------------------------------------------------------------------

    @property
    def is_full(self) -> bool:
        """Whether a new call would wait, because the connection has as many as the server allows."""
        return self._end is not None and len(self._end.core.streams) >= self._end.core.peer_streams_max

    async def connect(self) -> None:
        """Opens a connection now, unless there is a usable one. Raises RpcError."""
        await self._usable_connection()

    async def _open(self) -> ChannelCall:
        """Opens a stream for a call. Waits while the connection has as many calls as the server allows."""
        while True:
            end = await self._usable_connection()
            core = end.core
            if len(core.streams) < core.peer_streams_max:
                try:
                    return core.open(ChannelCall)
                except StreamGone:
                    continue
            self._capacity.clear()
            await self._capacity.wait()

    async def _usable_connection(self) -> SocketEnd:
        """Returns the current connection, or opens one that all waiting callers share. Raises RpcError."""
        while True:
            if self._closed:
                raise RpcError(StatusCode.CANCELLED, "this channel is closed", never_processed=True)
            if self._first_write is not None and self._connecting is None:
                # Callers that waited for the connection send their calls in this iteration of the event loop.
                asyncio.get_running_loop().call_soon(self._first_write.flush)
                self._first_write = None
            end = self._end
            if end is not None and _is_usable(end):
                return end
            if self._connecting is None:
                self._connecting = start_task(self._dial(), name=f"connect {self.target}")
                self._connecting.add_done_callback(self._dial_done)
            end = await self._await_dial(self._connecting)
            if end.is_lost or end.core.failed:
                reason = end.core.failed or "it was closed at once"
                if end.core.is_mismatch:
                    raise TlsMismatch(reason)
                message = f"the connection to {self.target} failed: {reason}"
                raise HandshakeFailed(StatusCode.UNAVAILABLE, message, never_processed=True)

    async def _await_dial(self, connecting: "asyncio.Task[SocketEnd]") -> SocketEnd:
        """Waits for the shared connection attempt. Cancelling this caller does not cancel the attempt."""
        try:
            return await asyncio.shield(connecting)
        except asyncio.CancelledError:
            if not self._closed or _is_cancelling():
                raise
            raise RpcError(StatusCode.CANCELLED, "this channel is closed", never_processed=True) from None
        finally:
            del connecting  # its exception refers to this frame

    async def _dial(self) -> SocketEnd:
        """Opens a connection and makes it the current one. Raises RpcError."""
        options = self.options
        end = SocketEnd(options.limits, on_lost=self._lost)
        first_write = _FirstWrite(end.core)
        try:
            async with asyncio.timeout(options.connect_timeout_s):
                await self._connect(end)
        except TimeoutError:
            reason = f"no connection within {options.connect_timeout_s:g} s"
        except (OSError, UnicodeError) as error:
            error.__traceback__ = None  # asyncio's frames refer to the error
            if why := mismatch(error, options.tls_host or self._host):
                raise TlsMismatch(why) from None
            reason = _connect_error_text(error)
            if isinstance(error, ssl.SSLError | ConnectionResetError | BrokenPipeError):
                raise self._unreachable(reason, HandshakeFailed) from None
        else:
            if end.is_lost:
                return end
            end.core.id_max = 2 * options.calls_per_connection_max - 1
            end.core.on_capacity = lambda: self._on_capacity(end)
            self._revocations.add(cast(asyncio.Transport, end.transport), end.abort)
            self._ends.add(end)
            self._end = end
            self._first_write = first_write
            return end
        finally:
            if self._end is not end:  # a cancelled TLS connection would wait for the server's shutdown
                end.abort("the attempt to connect was cancelled")
        raise self._unreachable(reason)

    async def _connect(self, end: SocketEnd) -> None:
        """Attaches ``end`` to a new socket to the server. Raises OSError or UnicodeError."""
        reserve_standard_descriptors()
        tls, loop = self.options.tls, asyncio.get_running_loop()
        if tls is not None:
            tls.set_alpn_protocols(["h2"])
        tls_host = None if tls is None else self.options.tls_host or self._host
        connect = partial(loop.create_connection, lambda: end, ssl=tls, server_hostname=tls_host)
        is_uvloop = not isinstance(loop, asyncio.BaseEventLoop)
        if self.dialled:
            await connect(sock=self.dialled.pop())
        elif self._path is not None:
            with short_path(self._path) as path:
                await loop.create_unix_connection(lambda: end, path, ssl=tls, server_hostname=tls_host)
        elif getattr(loop, "is_simulated", False) or (is_uvloop and is_ip_address(self._host)):
            # A simulated network has no sockets. uvloop's sock_connect would queue an IP address behind slow lookups.
            await connect(self._host, self._port)
        else:
            connection = await dial(self._host, self._port, self.options.address)
            try:
                await connect(sock=connection)
            except asyncio.CancelledError:
                if is_uvloop:  # it closes the descriptor, and the socket must not do so again (uvloop#645)
                    connection.detach()
                raise

    def _unreachable(self, reason: str, kind: type[RpcError] = RpcError) -> RpcError:
        return kind(
            StatusCode.UNAVAILABLE, f"cannot connect to {self.target}: {reason}", never_processed=True
        )

    def _dial_done(self, task: "asyncio.Task[SocketEnd]") -> None:
        self._connecting = None
        if not task.cancelled():
            task.exception()  # the waiting calls raise it

    def _on_capacity(self, end: SocketEnd) -> None:
        """Wakes the callers that wait for a free stream, because a call has ended or the server's limit has changed."""
        self._capacity.set()
        if not end.core.streams and (end is not self._end or not _is_usable(end)):
            end.close()  # a replaced connection, whose last call has ended

    def _lost(self, end: SocketEnd) -> None:
        """Forgets a closed connection. Wakes the callers that wait for a free stream, so that they reconnect."""
        self._ends.discard(end)
        if self._end is end:
            self._end = None
        self._capacity.set()

    def abandon(self) -> None:
        """Cancels every call, and closes the connections in the next iteration of the event loop."""
        self._closed = True
        if self._connecting is not None:
            self._connecting.cancel()
        for end in self._ends:
            for stream in list(end.core.streams.values()):
                if isinstance(stream, ChannelCall):
                    stream.cancel()
            end.close()
        self._capacity.set()

    async def close(self) -> None:
        """Cancels every call, and waits until the connections are closed."""
        self.abandon()
        if self._connecting is not None:
            await asyncio.wait([self._connecting])
        await asyncio.sleep(0)


def _is_cancelling() -> bool:
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


def _is_usable(end: SocketEnd) -> bool:
    """Whether the connection accepts new calls."""
    return not end.is_lost and not end.core.going_away and not end.core.failed


def _connect_error_text(error: OSError | UnicodeError) -> str:
    """Returns the system's reason for a failed connection, without the addresses that asyncio adds."""
    if type(error) is ConnectionResetError and not error.args:
        return "it closed the connection during the TLS handshake; it may not speak TLS"
    numbers = re.findall(r"\[Errno (\d+)\] Connect call failed", str(error))
    return os.strerror(int(numbers[0])) if numbers else getattr(error, "strerror", None) or str(error)
