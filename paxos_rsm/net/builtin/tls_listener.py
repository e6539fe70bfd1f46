"""Accepts TLS connections, and says why one is refused.

asyncio's servers drop a failed handshake silently. This listener also closes connections above the limit of
descriptors before they cost a handshake.

When a fleet reconnects, its handshakes take seconds. Only a few start in each iteration of the event loop, so that
Paxos and connected clients are served in between.

A *mixed* port takes connections with and without TLS, so that a running cluster can change from http:// to https://.
"""

import asyncio
import select
import socket
import ssl
import sys
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, cast

from paxos_rsm.net.builtin.handshake import mismatch
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.http2_frames import ErrorCode
from paxos_rsm.net.builtin.http2_streams import Stream, StreamGone
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.net.builtin.revocation_watch import RevocationWatch
from paxos_rsm.util.os.forks import close_in_children
from paxos_rsm.util.structs import record
from paxos_rsm.util.tasks import start_task

HANDSHAKE_S = 10.0
"""Seconds for a handshake. Thousands of clients may reconnect at once, and each handshake takes milliseconds."""
HANDSHAKES_AT_ONCE = 20
"""Maximum number of handshakes that start in one iteration of the event loop."""
ACCEPT_PAUSE_S = 1.0
"""Seconds to wait if the system has no descriptor or memory for another connection."""
TLS_HANDSHAKE = b"\x16"  # the first byte of a TLS connection; HTTP starts with a letter
BUFFER_BYTES = 32 * 1024
"""Size of a connection's read buffer. asyncio takes 256 KiB, which would be gigabytes for thousands of idle clients."""

OF_REASON = {
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it has no certificate, and this port requires one",
    "HTTP_REQUEST": "it does not use TLS, and this port does: it must connect with https://",
    "WRONG_VERSION_NUMBER": "it does not use TLS, and this port does: it must connect with https://",
    "UNSUPPORTED_PROTOCOL": "it offers no version of TLS that this server accepts (--tls-min-version)",
    "NO_SHARED_CIPHER": "it offers no cipher suite that this server accepts (--cipher-suites)",
    "ALERT_UNKNOWN_CA": "it does not trust the CA of this server's certificate: give it the CA file",
    "ALERT_BAD_CERTIFICATE": "it does not accept this server's certificate: give it the CA file, and connect to a "
    "name that the certificate has",
    "ALERT_CERTIFICATE_UNKNOWN": "it does not accept this server's certificate: give it the CA file, and connect to "
    "a name that the certificate has",
    "ALERT_CERTIFICATE_EXPIRED": "this server's certificate has expired: replace it",
}
"""Why a handshake failed, by a part of OpenSSL's name for the error. An ALERT was sent by the other end."""

LEFT = (
    "it closed the connection during the TLS handshake; it may not trust this server's certificate, or connect to a "
    "name that the certificate does not have"
)

WRONG_PURPOSE = 26
"""OpenSSL's error number if a client shows a certificate that is for servers only."""


@record
class PortTls:
    """How a port accepts TLS connections. The callbacks must not block."""

    context: ssl.SSLContext
    is_mixed: bool = False
    """Whether connections without TLS are accepted, too."""
    refusal: Callable[[Mapping[str, Any]], str] = lambda certificate: ""
    """Returns why the owner of a valid certificate is refused, or an empty text."""
    on_refused: Callable[[str, str], None] = lambda host, why: None
    """Called with the address and the reason when a connection is refused."""


class TlsListener:
    """Accepts connections on a listening socket. ``connect`` makes the protocol of each after its handshake."""

    def __init__(
        self,
        listening: socket.socket,
        tls: PortTls,
        connect: Callable[[], asyncio.BaseProtocol],
        descriptor_max: int,
    ) -> None:
        """Starts to accept at once. Connections with a file descriptor above ``descriptor_max`` are closed."""
        self._listening = listening
        self._tls = tls
        self._connect = connect
        self._descriptor_max = descriptor_max
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[None]] = set()
        self._waiting: deque[tuple[socket.socket, asyncio.Future[None]]] = deque()
        """Connections whose handshake waits for its turn, the oldest first."""
        self._revocations = RevocationWatch(tls.context)
        self._spawn(self._accept())

    def close(self) -> None:
        """Accepts no more connections, and gives up handshakes in progress. The socket stays open."""
        for task in self._tasks:
            task.cancel()
        # asyncio would do this in its next iteration, when a new socket may already have the descriptor.
        if self._listening.fileno() >= 0:
            self._loop.remove_reader(self._listening)

    def _spawn(self, work: Any) -> None:
        task = start_task(work, loop=self._loop)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _accept(self) -> None:
        while True:
            try:
                connection, address = await self._loop.sock_accept(self._listening)
            except OSError:
                await asyncio.sleep(ACCEPT_PAUSE_S)
                continue
            if connection.fileno() > self._descriptor_max:
                connection.close()
                continue
            close_in_children(connection)
            host = str(address[0]) if isinstance(address, tuple) else "a Unix socket"
            self._spawn(self._handshake(connection, host))

    async def _handshake(self, connection: socket.socket, host: str) -> None:
        """Runs the TLS handshake of an accepted connection, unless a mixed port gets plain text. Reports a refusal."""
        handshake, context = _Handshake(self._tls.context), self._tls.context
        if isinstance(self._loop, asyncio.BaseEventLoop):  # uvloop only takes a real context
            context = cast(ssl.SSLContext, handshake)
        has_tls_transport = False
        try:
            # A simulated socket cannot be polled, and its handshake takes no time.
            if not getattr(self._loop, "is_simulated", False) and await self._starts_tls(connection):
                await self._turn(connection)
            elif self._tls.is_mixed:
                await self._loop.connect_accepted_socket(self._connect, connection)
                return
            has_tls_transport = True
            await self._loop.connect_accepted_socket(
                lambda: _Admission(self._tls, self._connect, host, self._revocations),
                connection,
                ssl=context,
                ssl_handshake_timeout=HANDSHAKE_S,
            )
        except (OSError, TimeoutError) as error:
            error.__traceback__ = None  # asyncio's frames refer to the error
            connection.close()
            if why := _why_refused(handshake.refusal or error, handshake.has_begun):
                self._tls.on_refused(host, why)
        except asyncio.CancelledError:
            if has_tls_transport and connection.fileno() >= 0:
                # The transport may still poll the descriptor while it ends TLS, so only the transport may close it.
                with suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)
            else:
                connection.close()
            raise

    def _turn(self, connection: socket.socket) -> asyncio.Future[None]:
        """Queues a handshake. The future is done when it may start, or cancelled if its client has left."""
        if not self._waiting:
            self._loop.call_soon(self._start_handshakes)
        self._waiting.append((connection, turn := self._loop.create_future()))
        return turn

    def _start_handshakes(self) -> None:
        """Starts the oldest handshake, so that none starves, and the newest, whose clients have the most time left."""
        started = 0
        while self._waiting and started < HANDSHAKES_AT_ONCE:
            connection, turn = self._waiting.pop() if started else self._waiting.popleft()
            if turn.cancelled() or (not self._tls.is_mixed and _has_left(connection)):
                turn.cancel()
            else:
                turn.set_result(None)
                started += 1
        if self._waiting:
            self._loop.call_soon(self._start_handshakes)

    async def _starts_tls(self, connection: socket.socket) -> bool:
        """Peeks at the first byte, and returns whether it starts a TLS handshake. Raises TimeoutError if none comes."""
        with suppress(BlockingIOError):  # saves a busy server two iterations of its loop
            return connection.recv(1, socket.MSG_PEEK) == TLS_HANDSHAKE
        readable = asyncio.Event()
        self._loop.add_reader(connection, readable.set)
        try:
            async with asyncio.timeout(HANDSHAKE_S):
                await readable.wait()
        finally:
            self._loop.remove_reader(connection)
        return connection.recv(1, socket.MSG_PEEK) == TLS_HANDSHAKE


def _has_left(connection: socket.socket) -> bool:
    """Whether the client has closed a connection that has unread data. Only Linux can tell."""
    if sys.platform != "linux":
        return False
    poll = select.poll()
    poll.register(connection, select.POLLRDHUP)
    return bool(poll.poll(0))


class _Handshake:
    """Wraps the SSL context for one connection, to find out afterwards why its handshake failed."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self._context = context
        self._end: ssl.SSLObject | None = None

    def wrap_bio(self, *args: Any, **kwargs: Any) -> ssl.SSLObject:
        """Creates the connection's SSL object for asyncio, and keeps it to inspect a failed handshake later."""
        self._end = self._context.wrap_bio(*args, **kwargs)
        self._end.reports_refusal = True  # type: ignore[attr-defined]
        return self._end

    @property
    def has_begun(self) -> bool:
        """Whether the server has answered the client's first TLS message, which a port probe never sends.

        Only the SSL objects of this package's contexts record that. For any other, the result is False.
        """
        return getattr(self._end, "has_begun", False)

    @property
    def refusal(self) -> ssl.SSLError | None:
        """The error for which the handshake was refused, or None if the SSL object has recorded none."""
        return getattr(self._end, "refusal", None)


class _Admission(asyncio.Protocol):
    """A temporary protocol that checks the client's certificate after the handshake, then installs the real one."""

    def __init__(
        self,
        tls: PortTls,
        connect: Callable[[], asyncio.BaseProtocol],
        host: str,
        revocations: RevocationWatch,
    ) -> None:
        self._tls = tls
        self._connect = connect
        self._host = host
        self._revocations = revocations

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Refuses a client whose certificate is revoked or not allowed. Otherwise, installs the real protocol."""
        _shrink_buffer(transport)
        certificate = transport.get_extra_info("peercert")
        why = mismatch(getattr(transport.get_extra_info("ssl_object"), "refusal", None))
        if certificate and not why:
            why = self._tls.refusal(certificate)
        if why:
            self._tls.on_refused(self._host, why)
            _send_refusal(cast(asyncio.Transport, transport), why)
            return
        self._revocations.add(transport, partial(self._abort, cast(asyncio.Transport, transport)))
        protocol = self._connect()
        transport.set_protocol(protocol)
        protocol.connection_made(transport)

    def _abort(self, transport: asyncio.Transport, why: str) -> None:
        transport.abort()
        self._tls.on_refused(self._host, why)


def _shrink_buffer(transport: Any) -> None:
    """Shrinks asyncio's TLS read buffer to ``BUFFER_BYTES`` to save memory. Does nothing if there is no such buffer."""
    protocol: Any = getattr(transport, "_ssl_protocol", None)
    if hasattr(protocol, "_ssl_buffer_view") and hasattr(protocol, "max_size"):
        protocol.max_size = BUFFER_BYTES
        buffer = bytearray(BUFFER_BYTES)
        protocol._ssl_buffer, protocol._ssl_buffer_view = buffer, memoryview(buffer)


def _send_refusal(transport: asyncio.Transport, why: str) -> None:
    """Tells a client in its own protocol why it is refused, and closes the connection."""
    if transport.get_extra_info("ssl_object").selected_alpn_protocol() == "h2":
        core = Connection(Limits(), transport.write, _no_stream)
        core.start()
        core.go_away(ErrorCode.INADEQUATE_SECURITY, why)
    else:
        transport.write(b"HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Type: text/plain\r\n\r\n")
        transport.write(why.encode() + b"\n")
    transport.close()


def _no_stream(_core: Connection, _stream_id: int) -> Stream:
    """The ``accept`` callback of a refused connection, which needs one only to act as the server's end."""
    raise StreamGone("the connection is refused")


def _why_refused(error: BaseException, has_begun: bool) -> str:
    """Explains a failed TLS handshake for the log. Returns "" if the client only connected and left, as probes do."""
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code == WRONG_PURPOSE:
            return "its certificate is not one for clients; issue one for this purpose"
        return mismatch(error)
    if isinstance(error, ssl.SSLError):
        reason = error.reason or str(error)
        return next(
            (message for part, message in OF_REASON.items() if part in reason), f"TLS failed: {reason}"
        )
    if isinstance(error, TimeoutError | ConnectionAbortedError):
        return f"it did not finish the TLS handshake within {HANDSHAKE_S:g} s"
    return LEFT if has_begun else ""
