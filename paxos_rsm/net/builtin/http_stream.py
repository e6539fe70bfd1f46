"""Requests that are not gRPC, on connections with HTTP/2.

Browsers, curl and proxies offer HTTP/2 and HTTP/1.1, and a port with both gRPC and HTTP has to choose HTTP/2. Each of
their requests becomes one of HTTP/1.0 for a protocol of HTTP/1. The protocol has the stream as its transport, and its
response ends when it closes the transport.
"""

import asyncio
from typing import Any

from paxos_rsm.net.builtin.header_blocks import CONNECTION_FIELDS, Field, Head, encode_fields
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.http2_frames import ErrorCode
from paxos_rsm.net.builtin.http2_streams import Stream, StreamGone
from paxos_rsm.net.builtin.limits import SMALL_BYTES

WINDOW_BYTES = 256 * 1024
"""Bytes that a client may send ahead of the protocol."""


class HttpStream(Stream):
    """Presents one HTTP/2 stream to an HTTP/1 protocol as a connection with a single request.

    It replaces the gRPC call that was created for the stream before the headers showed that it is not gRPC.
    """

    __slots__ = ("_body_left", "_is_chunked", "_transport")

    def __init__(self, connection: Connection, replaced: Stream, outer: asyncio.BaseTransport) -> None:
        """Takes the place of ``replaced`` in the connection. ``outer`` is the transport of the whole connection."""
        super().__init__(connection, replaced.id)
        self.has_head, self.peer_ended, self.head_bytes = True, replaced.peer_ended, replaced.head_bytes
        connection.streams[self.id] = self
        self._transport = _StreamTransport(self, outer)
        self._body_left = 0
        """Bytes of the body that have to come."""
        self._is_chunked = False
        """Whether the request does not say how long its body is."""

    def begin(self, protocol: asyncio.BaseProtocol, head: Head, ended: bool) -> None:
        """Connects ``protocol`` to the stream, and passes it the request's headers as HTTP/1.0."""
        size = head.get(b"content-length")
        if size is not None:
            self._body_left = int(size) if size.isdigit() else -1
        self._is_chunked = size is None and not ended
        self._transport.set_protocol(protocol)
        protocol.connection_made(self._transport)
        self._transport.receive(_to_http1_request(head, is_chunked=self._is_chunked))
        self._check_body(ended)

    def head_received(self, head: Head, ended: bool) -> None:
        """Handles trailers. They end the request, and the protocol does not need their content."""
        self.data_received(b"", ended)

    def data_received(self, data: bytes, ended: bool) -> None:
        """Passes body data to the protocol, as chunks if the request has no content length."""
        if self._is_chunked:
            data = (b"%x\r\n%b\r\n" % (len(data), data) if data else b"") + (b"0\r\n\r\n" if ended else b"")
        else:
            self._body_left -= len(data)
            if not self._check_body(ended):
                return
        self._transport.receive(data)
        if self._transport.is_reading():
            self.taken()

    def _check_body(self, ended: bool) -> bool:
        """Returns whether the body fits the request's content length. If not, resets the stream (RFC 9113, 8.1.1)."""
        is_wrong = self._body_left < 0 or (ended and self._body_left > 0)
        if is_wrong:
            self.reset(ErrorCode.PROTOCOL_ERROR)
            self._transport.lose()
        return not is_wrong

    def open_window(self) -> None:
        """Restores the receive window to ``WINDOW_BYTES`` once less than half of it is left."""
        if self.receive_window < WINDOW_BYTES // 2:
            self.widen_window(WINDOW_BYTES)

    def was_reset(self, code: int, reason: str, never_processed: bool) -> None:
        self._transport.lose(ConnectionResetError(reason))

    def all_sent(self) -> None:
        """Lets the protocol write again, because the stream's queued data was sent."""
        self._transport.resume_writing()


class _StreamTransport(asyncio.Transport):
    """The transport that the HTTP/1 protocol sees. ``outer`` is that of the whole HTTP/2 connection."""

    def __init__(self, stream: HttpStream, outer: asyncio.BaseTransport) -> None:
        super().__init__()
        self._stream = stream
        self._outer = outer
        self._protocol: Any = None
        self._head: bytes | None = b""
        """The beginning of the response's headers. None once they were sent."""
        self._is_reading = True
        self._is_paused = False
        """Whether the protocol has to wait before it writes more."""
        self._is_closing = False

    # ---- from the stream -----------------------------------------------------------------------------------

    def receive(self, data: bytes) -> None:
        if data and not self._is_closing:
            self._protocol.data_received(data)

    def resume_writing(self) -> None:
        if self._is_paused:
            self._is_paused = False
            self._protocol.resume_writing()

    def lose(self, error: Exception | None = None) -> None:
        """Tells the protocol once that its connection is lost."""
        if not self._is_closing:
            self._is_closing = True
            asyncio.get_running_loop().call_soon(self._report_loss, error)

    def _report_loss(self, error: Exception | None) -> None:
        self._protocol.connection_lost(error)
        del self._protocol, self._stream  # both refer to this transport
        self._is_paused = False

    # ---- for the protocol ----------------------------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Converts the protocol's HTTP/1 response to HTTP/2 frames. Pauses the protocol if data has to be queued."""
        if self._is_closing:
            return
        body, connection = bytes(data), self._stream.connection
        if (
            connection.unsent_bytes > SMALL_BYTES
            and connection.budget
            and connection.budget.answers.is_exhausted
        ):
            self.abort()  # as for a gRPC call whose client is behind with reading
            return
        try:
            if self._head is not None:
                head, end, body = (self._head + body).partition(b"\r\n\r\n")
                if not end:
                    self._head = head
                    return
                self._head = None
                self._stream.send_head(encode_fields(_to_http2_fields(head)))
            if not body or self._stream.send_data(body) or self._is_paused:
                return
        except StreamGone:
            return  # the client has left
        self._is_paused = True
        self._protocol.pause_writing()

    def close(self) -> None:
        """Ends the response after its queued data. Resets the stream if the response's headers are incomplete."""
        if self._is_closing:
            return
        if self._head is not None:
            self.abort()
            return
        self.lose()
        self._stream.send_data(b"", end=True)

    def abort(self) -> None:
        """Resets the stream. Does nothing after ``close``, so that a slow client still gets the complete response."""
        if not self._is_closing:
            self.lose()
            self._stream.reset(ErrorCode.INTERNAL_ERROR)

    def can_write_eof(self) -> bool:
        return False

    def is_closing(self) -> bool:
        return self._is_closing

    def is_reading(self) -> bool:
        return self._is_reading

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        """Marks the received data as consumed, which lets the client send more."""
        self._is_reading = True
        if not self._is_closing:
            self._stream.taken()

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._outer.get_extra_info(name, default)


def _to_http1_request(head: Head, *, is_chunked: bool) -> bytes:
    """Converts HTTP/2 request headers to an HTTP/1.0 request line and headers.

    Header injection is impossible, because the connection has already refused values with line breaks.
    """
    pseudo = head.pseudo
    fields = [
        (name, value) for name, value in head.fields if name[:1] != b":" and name not in (b"host", b"te")
    ]
    host = pseudo.get(b":authority") or head.get(b"host")
    if host:
        fields.append((b"host", host))
    if is_chunked:
        fields.append((b"transfer-encoding", b"chunked"))
    lines = [b"%b %b HTTP/1.0" % (pseudo[b":method"], pseudo.get(b":path", b"*"))]
    return b"\r\n".join([*lines, *(b"%b: %b" % field for field in fields), b"\r\n"])


def _to_http2_fields(head: bytes) -> list[Field]:
    """Converts an HTTP/1 status line and headers to HTTP/2 fields, without those that HTTP/2 forbids."""
    first, *lines = head.split(b"\r\n")
    fields = [(b":status", first.split()[1])]
    for line in lines:
        name, _, value = line.partition(b":")
        if name.lower() not in CONNECTION_FIELDS:
            fields.append((name.lower(), value.strip()))
    return fields
