"""Connects the HTTP/2 core to a transport of the event loop.

**Writing.** Everything produced in one iteration of the event loop leaves in one write. A connection with a single call
writes each message immediately, because nothing else is likely to follow in the same turn.

**Dead peers.** After ``ping_after_s`` without received bytes we send a PING. Bytes that the peer accepts from us count
as a sign of life, so a large answer over a slow link does not end the connection.
"""

import asyncio
import socket
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import TypeAlias, cast

from paxos_rsm.net.builtin.handshake import mismatch
from paxos_rsm.net.builtin.header_blocks import Head
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.http2_frames import PREFACE, ErrorCode
from paxos_rsm.net.builtin.http2_streams import Stream
from paxos_rsm.net.builtin.http_stream import HttpStream
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.net.builtin.transport_cycles import break_cycles, socket_transport
from paxos_rsm.util.loop_clock import clock_of
from paxos_rsm.util.os.forks import close_in_children

Fallback: TypeAlias = Callable[[], asyncio.BaseProtocol]
"""Makes the protocol of a connection whose first bytes are not HTTP/2, or of a request that is not gRPC."""

READ_BYTES = 128 * 1024
WRITE_BYTES = 64 * 1024
"""Data is written in pieces of about this size, so that the socket can report that it is full."""
TCP_NOTSENT_LOWAT: int | None = getattr(socket, "TCP_NOTSENT_LOWAT", 25 if sys.platform == "linux" else None)
"""Some builds of Python lack the name. Windows lacks the option."""
REPLIES_BYTES_MAX = 4 * 1024 * 1024
"""Maximum size of replies to pings, settings and the like that a peer does not read."""


class _ReadBuffer(threading.local):
    """The read buffer of a thread's event loop. Received bytes are copied out before the next read."""

    def __init__(self) -> None:
        self.buffer = memoryview(bytearray(READ_BYTES))


_read_buffer = _ReadBuffer()


class SocketEnd(asyncio.BufferedProtocol):
    """The asyncio protocol that gives an HTTP/2 ``Connection`` (``core``) its socket and its timers.

    It batches writes, pings a silent peer, and disconnects a peer that floods it. Invariants:

    - Bytes reach the socket in the order in which ``core`` produced them.
    - ``on_lost`` is called at most once: when the socket is closed, or when ``fallback`` takes it over.
    """

    def __init__(
        self,
        limits: Limits,
        accept: Callable[[Connection, int], Stream] | None = None,
        *,
        fallback: Fallback | None = None,
        on_lost: "Callable[[SocketEnd], None] | None" = None,
    ) -> None:
        """A server passes ``accept``, which creates the stream for each new request. Without it, this is a client."""
        self.core = Connection(limits, self._send, accept)
        self.core.on_more = self._flush_soon
        self.core.on_strikes = self._check_strikes
        self.transport: asyncio.Transport | None = None
        self._socket_transport: object = None
        self.is_lost = False
        self.received_bytes = 0
        self.sent_bytes = 0
        self._fallback = fallback
        if fallback is not None:
            self.core.serve_http = self._serve_http
        self._on_lost = on_lost
        self._first = b""  # the first bytes, until they show whether the peer speaks HTTP/2
        self._is_started = False
        self._out: list[bytes] = []
        self._out_bytes = 0
        self._is_receiving = False
        self._flush_is_due = False
        self._heard_at = 0.0
        self._buffered_bytes = 0
        """Unacknowledged bytes of our writes at the last check."""
        self._not_sent_bytes = 0
        self._is_pinged = False
        """Whether a PING was sent since the last received bytes."""
        self._timer: asyncio.TimerHandle | None = None
        self._strikes_since = 0.0  # when the current period of counting strikes began

    # ---- callbacks of the transport ------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Configures the new socket. A client then sends its preface, and a server starts to wait for one."""
        self._loop = asyncio.get_running_loop()
        self._now = clock_of(self._loop)
        self._buffer = _read_buffer.buffer
        self.transport = cast(asyncio.Transport, transport)
        self._socket_transport = socket_transport(transport)
        # Data that the kernel does not accept stays in the streams, where a small message can overtake a large one.
        # The limit is 1 and not 0, because asyncio's TLS transport would never resume writing with 0.
        self.transport.set_write_buffer_limits(high=1)
        self.core.peer = peer_name(transport.get_extra_info("peername"))
        self.core.certificate = transport.get_extra_info("peercert") or None
        raw = transport.get_extra_info("socket")
        if raw is not None and not self.core.is_client and raw.fileno() > self.core.limits.descriptor_max:
            self.transport.abort()  # the system assigns the lowest free number, so all lower ones are in use
            return
        close_in_children(raw)
        self._limit_kernel_buffer()
        self._strikes_since = self._heard_at = self._now()
        if self.core.is_client:
            self._start()
        else:
            self._check_peer_in(self.core.limits.handshake_s)

    def _limit_kernel_buffer(self) -> None:
        """Passes ``Limits.not_sent_bytes`` to the socket, if it has changed."""
        if self.transport is None or self._not_sent_bytes == self.core.limits.not_sent_bytes:
            return
        self._not_sent_bytes, raw = self.core.limits.not_sent_bytes, self.transport.get_extra_info("socket")
        if TCP_NOTSENT_LOWAT and raw is not None and raw.family in (socket.AF_INET, socket.AF_INET6):
            with suppress(OSError):  # a sandbox may lack it, and macOS refuses it after a reset
                raw.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, self._not_sent_bytes)

    def get_buffer(self, _sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, size: int) -> None:
        """Passes received bytes to the HTTP/2 core and flushes its replies. The first bytes decide the protocol."""
        data = bytes(self._buffer[:size])
        self.received_bytes += size
        self._heard_at = self._now()
        if self._is_pinged:
            self._restart_ping_timer()
        if not self._is_started:
            data = self._first + data
            if data[: len(PREFACE)] != PREFACE[: len(data)] and self._fallback is not None:
                self._switch_to_fallback(data)
                return
            if len(data) < len(PREFACE) and data == PREFACE[: len(data)]:
                self._first = data
                return
            self._start()
        core = self.core
        self._is_receiving = True
        try:
            core.receive(data)
        finally:
            self._is_receiving = False
        if core.ready:
            core.pump()
        if self._out:
            self._flush()
        if core.strikes > core.limits.strikes_max:
            self._check_strikes()
        if core.failed:
            self.close()

    def eof_received(self) -> bool:
        """Returns False, so that asyncio closes the connection when the peer closes its side."""
        return False

    def pause_writing(self) -> None:
        self.core.paused = True

    def resume_writing(self) -> None:
        self._limit_kernel_buffer()
        self.core.paused = False
        self.core.pump()

    def connection_lost(self, error: Exception | None) -> None:
        """Fails all streams with the reason for the loss, and notifies the owner."""
        if self._timer is not None:
            self._timer.cancel()
        self.is_lost = True
        self._out.clear()
        # With TLS 1.3 a server refuses a client's certificate only after the client's handshake.
        why = mismatch(error)
        reason = f"the connection was lost: {error}" if error else "the connection was closed"
        self.core.lost(why or reason, is_mismatch=bool(why))
        break_cycles(self._socket_transport)
        self._detach()

    def _detach(self) -> None:
        """Tells the owner that this end has lost its socket, and breaks the reference cycles."""
        self.core.detach()
        self.transport = self._socket_transport = None
        on_lost, self._on_lost = self._on_lost, None
        if on_lost is not None:
            on_lost(self)

    # ---- for the owner -------------------------------------------------------------------------------------

    def drain(self) -> None:
        """Ends the connection without losing a call. Closes it at once if the client has not sent its preface yet."""
        if self._is_started:
            self.core.drain()
        else:
            self.close()

    def close(self) -> None:
        """Closes the socket when everything was sent."""
        if self.transport is not None and not self.is_lost:
            self._flush()
            if self.core.is_client and self.transport.get_extra_info("sslcontext") is not None:
                self.transport.abort()  # close() would wait for the server to end TLS, too
            else:
                self.transport.close()

    def abort(self, reason: str) -> None:
        """Fails all streams with ``reason``, and closes the socket without sending the buffered data."""
        if self.transport is not None and not self.is_lost:
            self.core.lost(reason)
            self.transport.abort()
        else:
            self.core.detach()  # an end that was never connected gets no `connection_lost`

    # ---- sending -------------------------------------------------------------------------------------------

    def _start(self) -> None:
        """Sends our HTTP/2 settings, and replaces the handshake timeout with the keepalive timer."""
        self._is_started = True
        self.core.start()
        if self._timer is not None:
            self._timer.cancel()
        if self.core.limits.ping_after_s:
            self._check_peer_in(self.core.limits.ping_after_s)

    def _send(self, data: bytes) -> None:
        """Buffers outgoing bytes. Writes at once if the buffer is full, or if no more data is likely to follow soon."""
        self._out.append(data)
        self._out_bytes += len(data)
        core = self.core
        if self._out_bytes > WRITE_BYTES or not (
            self._is_receiving or core.unsent_bytes or len(core.streams) > 1
        ):
            self._flush()
        elif not (self._is_receiving or self._flush_is_due):
            self._flush_soon()

    def _flush_soon(self) -> None:
        if not self._flush_is_due:
            self._flush_is_due = True
            self._loop.call_soon(self._flush_due)

    def _flush_due(self) -> None:
        """Runs the flush that :meth:`_flush_soon` has scheduled, including data that the streams have queued."""
        self._flush_is_due = False
        self.core.pump()
        self._flush()

    def _flush(self) -> None:
        """Writes the buffered bytes to the socket. Aborts the connection if the peer leaves too much unread."""
        out = self._out
        if not out:
            return
        data = out[0] if len(out) == 1 else b"".join(out)
        out.clear()
        self._out_bytes = 0
        transport = self.transport
        if transport is None or self.is_lost or transport.is_closing():
            return
        transport.write(data)
        self.sent_bytes += len(data)
        if self.core.paused and transport.get_write_buffer_size() > REPLIES_BYTES_MAX:
            self.abort("the peer does not read what it asks for")

    # ---- other protocols, and peers that cost too much -----------------------------------------------------

    def _switch_to_fallback(self, data: bytes) -> None:
        """Gives the transport and its first bytes to the fallback protocol, because they are not HTTP/2."""
        transport, fallback = self.transport, self._fallback
        if transport is None or fallback is None:
            return
        if self._timer is not None:
            self._timer.cancel()
        self.received_bytes = 0  # the bytes belong to the other protocol
        self._detach()
        protocol = fallback()
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        if isinstance(protocol, asyncio.Protocol):
            protocol.data_received(data)

    def _serve_http(self, call: Stream, head: Head, ended: bool) -> None:
        """Passes an HTTP/2 request that is not gRPC to a new instance of the fallback protocol."""
        if self.transport is not None and self._fallback is not None:
            HttpStream(self.core, call, self.transport).begin(self._fallback(), head, ended)

    def _check_strikes(self) -> None:
        """Handles a peer that has exceeded ``strikes_max``, the limit on pings, resets and similar cheap frames.

        If that took less than ``strikes_s``, it is a flood, and the connection ends. Otherwise the count starts again.
        """
        now, limits = self._now(), self.core.limits
        if now - self._strikes_since < limits.strikes_s:
            self.core.go_away(ErrorCode.ENHANCE_YOUR_CALM, "too many pings, resets or empty frames")
            self.core.lost("the peer sent too many pings, resets or empty frames")
            if not self._is_receiving:
                self.close()
        self.core.strikes, self._strikes_since = 0, now

    def _check_peer_in(self, seconds: float) -> None:
        self._timer = self._loop.call_later(seconds, self._check_peer)

    def _restart_ping_timer(self) -> None:
        self._is_pinged = False
        if self._timer is not None:
            self._timer.cancel()
        self._check_peer_in(self.core.limits.ping_after_s)

    def _check_peer(self) -> None:
        """Pings a silent peer, and aborts the connection if the peer has not answered the last ping."""
        limits = self.core.limits
        if not self._is_started:
            self.abort("the peer connected and said nothing")
            return
        transport, buffered_before = self.transport, self._buffered_bytes
        if transport is None:
            return
        self._buffered_bytes = transport.get_write_buffer_size()
        is_idle = not self.core.streams and not transport.is_closing()
        silent_s = self._now() - self._heard_at
        has_read = self._buffered_bytes < buffered_before  # a peer that reads our writes is alive
        if has_read or (is_idle and self.core.is_client):
            self._restart_ping_timer()
        elif self._is_pinged and is_idle and silent_s < limits.pause_s:
            self._check_peer_in(limits.ping_after_s)
        elif self._is_pinged:
            self.abort(f"the peer has been silent for {silent_s:.3g} s")
        elif silent_s < limits.ping_after_s:
            self._check_peer_in(limits.ping_after_s - silent_s)
        else:
            self._is_pinged = True
            self.core.ping()
            self._flush()
            self._check_peer_in(limits.ping_timeout_s)


def peer_name(address: object) -> str:
    """Returns the address of a socket as gRPC writes it."""
    if isinstance(address, tuple) and len(address) >= 2:
        host, port = address[:2]
        return f"ipv6:[{host}]:{port}" if ":" in str(host) else f"ipv4:{host}:{port}"
    return f"unix:{address or ''}"
