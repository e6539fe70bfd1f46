"""HTTP/2 (RFC 9113) for clients and servers, without I/O.

::

    receive(bytes) --> frames --> Stream.head_received / data_received / was_reset
    Stream.send_head / send_data / reset --> frames --> send(bytes)      (http2_streams.py)

**Receiving.** Each frame takes effect before the next one, so the result does not depend on how the bytes were divided
on their way. The connection's window is opened as soon as bytes have arrived, a stream's window only when its reader
has consumed them (``Stream.open_window``). So a stream without a reader does not block the others.

**Errors.** If the peer violates the protocol, it gets a GOAWAY with the reason, and ``failed`` is set. If only one
stream is concerned, that stream is reset. The core has no clock: it counts frames that cost the peer nothing in
``strikes``, and the owner compares that number with the time.
"""

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import field
from struct import iter_unpack, pack
from typing import Any, ClassVar, TypeVar

from paxos_rsm.net.builtin.handshake import SPEAKS_TLS
from paxos_rsm.net.builtin.header_blocks import Head, HeaderDecoder, HeaderError
from paxos_rsm.net.builtin.http2_frames import (
    ACK,
    CONTINUATION,
    DATA,
    DEFAULT_WINDOW,
    ENABLE_PUSH,
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES,
    FRAME_HEAD,
    GOAWAY,
    HAS_PRIORITY,
    HEADER_TABLE_SIZE,
    HEADERS,
    ID_MAX,
    INITIAL_WINDOW_SIZE,
    MAX_CONCURRENT_STREAMS,
    MAX_FRAME_SIZE,
    MAX_HEADER_LIST_SIZE,
    PADDED,
    PING,
    PREFACE,
    PRIORITY,
    PUSH_PROMISE,
    RST_STREAM,
    SETTINGS,
    WINDOW_MAX,
    WINDOW_UPDATE,
    ErrorCode,
    frame,
)
from paxos_rsm.net.builtin.http2_streams import SendingHalf, Stream, StreamGone
from paxos_rsm.net.builtin.limits import SMALL_BYTES
from paxos_rsm.util.structs import mutable

TLS_ALERT = b"\x15\x03"
"""What a server that speaks TLS answers to the preface, followed by five more bytes."""
CONNECTION_CREDIT_BYTES = 1 << 20
"""The connection's window is opened again in steps of this size."""
RESET_STRIKES = 5
"""A reset counts as several strikes, since it may have cost a whole call."""
STREAMS_PER_STRIKE = 10
"""Number of streams whose windows a setting changes for one strike."""
HEADER_BYTES_PER_STRIKE = 1000
"""Bytes of headers for one strike, if their stream is refused: they have to be decoded in any case."""
REASON_BYTES_MAX = 200
"""Maximum length of the reason in a GOAWAY."""
KEEPALIVE_PING, DRAIN_PING = b"is alive", b"drained?"
NO_FRAME = -1
"""The type of frame that a connection expects after its end."""


S = TypeVar("S", bound=Stream)


class _ConnectionError(Exception):
    """The peer violated the protocol, so the connection ends (RFC 9113, 5.4.1)."""

    def __init__(self, reason: str, code: ErrorCode = ErrorCode.PROTOCOL_ERROR) -> None:
        super().__init__(reason)
        self.code = code


@mutable
class Connection(SendingHalf):
    """One end of an HTTP/2 connection. It parses frames, enforces the protocol, and passes the frames to streams.

    It does no I/O. Its owner, usually a ``SocketEnd``, calls :meth:`receive` with incoming bytes and provides ``send``
    for outgoing ones. A server also provides ``accept``, which creates the stream for a new request.

    Invariants:

    - A stream gets its headers, data and trailers in that order, and no data beyond its receive window.
    - Once ``failed`` is set, all streams are reset and further input is ignored. The owner must then flush its output
      and close the socket.
    """

    __eq__, __hash__ = object.__eq__, object.__hash__  # the port of a service keeps it in a set

    certificate: Mapping[str, Any] | None = None
    """The peer's certificate, verified, in the form of ``SSLObject.getpeercert``."""
    failed: str = ""
    """Why the connection ended: a violation of the protocol, or a reason from the peer."""
    is_mismatch: bool = False
    """Whether it ended because the two ends cannot agree on TLS."""
    has_peer_settings: bool = False
    peer_streams_max: int = ID_MAX
    """Number of calls that the server accepts at once."""
    strikes: int = 0
    """Penalty points for frames that are cheap for the peer to send, such as pings. Too many end the connection."""
    going_away: bool = False
    """Whether a GOAWAY was sent or received. No more streams can be opened then."""
    is_drained: bool = False
    """Whether our last GOAWAY was sent. No further streams can arrive then."""
    serve_http: "Callable[[Stream, Head, bool], None] | None" = None
    """Set at a server that also answers requests that are not gRPC. Replaces the stream of such a request."""
    on_pong: Callable[[], None] | None = None
    """Called when the peer has answered a PING of :meth:`ping`."""
    on_strikes: Callable[[], None] | None = None
    """Called before work for many streams if there are more than ``strikes_max`` strikes. May end the connection."""
    waiting: deque[Callable[[], None]] | None = None
    """Calls to resume when the peer has read earlier responses."""
    packed: deque[Callable[[], None]] | None = None
    """Calls to resume in later iterations of the event loop, because ``unpacked_bytes`` has reached its limit."""
    unpacked_bytes: int = 0
    id_max: int = ID_MAX
    _headers: HeaderDecoder = field(init=False)
    _rest: bytes = b""
    _expects_preface: bool = field(init=False)
    _expected: int | None = SETTINGS
    """The only type of frame that is allowed next; None for any, ``NO_FRAME`` after the end."""
    _block: tuple[int, int, bytearray] | None = None
    """Stream id, END_STREAM flag and bytes of a header block that continues in the next frame."""
    _received: int = 0
    _next_id: int = 1
    _last_id: int = 0
    """Highest stream number that the peer has used."""
    _last_accepted_id: int = ID_MAX

    def __post_init__(self) -> None:
        SendingHalf.__post_init__(self)
        self._expects_preface = not self.is_client
        self._headers = HeaderDecoder(self.limits.header_list_bytes_max)

    # ---- sending -------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Sends the preface, our settings, and the largest possible window for the connection."""
        limits = self.limits
        settings = [
            (HEADER_TABLE_SIZE, 0),
            (INITIAL_WINDOW_SIZE, self.first_window),
            (MAX_HEADER_LIST_SIZE, limits.header_list_bytes_max),
            (ENABLE_PUSH, 0) if self.is_client else (MAX_CONCURRENT_STREAMS, limits.streams_max),
        ]
        payload = b"".join(pack(">HL", *each) for each in settings)
        window = frame(WINDOW_UPDATE, 0, 0, (WINDOW_MAX - DEFAULT_WINDOW).to_bytes(4, "big"))
        self.send((PREFACE if self.is_client else b"") + frame(SETTINGS, 0, 0, payload) + window)

    def open(self, stream_type: Callable[["Connection", int], S]) -> S:
        """Opens a client stream. Call its ``send_head`` next. Raises StreamGone if the connection is ending."""
        if self.going_away or self.failed:
            raise StreamGone(self.failed or "the connection takes no more streams")
        stream = stream_type(self, self._next_id)
        self.streams[stream.id] = stream
        self._next_id += 2
        self.going_away = self._next_id > self.id_max
        return stream

    def ping(self) -> None:
        """Sends a keepalive PING. The peer's answer calls ``on_pong``, if that is set."""
        self.send(frame(PING, 0, 0, KEEPALIVE_PING))

    def go_away(self, code: int = ErrorCode.NO_ERROR, reason: str = "") -> None:
        """Sends the final GOAWAY. Streams that the peer opens from now on are ignored."""
        self.going_away = self.is_drained = True
        self._last_accepted_id = last = min(self._last_id, self._last_accepted_id)
        self.send(frame(GOAWAY, 0, 0, pack(">LL", last, code) + reason.encode()[:REASON_BYTES_MAX]))

    def drain(self) -> None:
        """Ends a connection without losing a call (RFC 9113, 6.8).

        The first GOAWAY asks the peer to open no more streams. Once the peer answers the PING, all earlier streams have
        arrived. Then the final GOAWAY leaves, ``is_drained`` is set, and ``on_capacity`` is called.
        """
        self.going_away = True
        self.send(
            frame(GOAWAY, 0, 0, pack(">LL", ID_MAX, ErrorCode.NO_ERROR)) + frame(PING, 0, 0, DRAIN_PING)
        )

    def lost(self, reason: str, *, is_mismatch: bool = False) -> None:
        """Ends every stream, because the socket is closed. ``is_mismatch``: the ends cannot agree on TLS."""
        self.is_mismatch |= is_mismatch
        self.failed = self.failed or reason
        self._expected = NO_FRAME
        for stream in list(self.streams.values()):
            self.forget(stream)
            stream.was_reset(ErrorCode.CANCEL, self.failed, never_processed=False)

    def detach(self) -> None:
        """Breaks the reference cycles with the owner and the streams, so that they are freed. Discards later output."""
        self.send = lambda data: None
        self.on_more = self.on_capacity = self.on_pong = self.on_strikes = self.serve_http = None
        self.ready.clear()

    # ---- receiving -----------------------------------------------------------------------------------------

    def receive(self, data: bytes) -> None:
        """Handles bytes from the socket, and keeps an incomplete frame for the next call.

        A protocol violation raises no exception. It resets the stream, or sends GOAWAY and sets ``failed``.
        """
        if self.failed:
            return
        self.unpacked_bytes = 0
        buffer = self._rest + data if self._rest else data
        try:
            at = self._read_preface(buffer) if self._expects_preface else 0
            if self._expected == SETTINGS and buffer[at : at + 2] == TLS_ALERT:
                self.lost(SPEAKS_TLS, is_mismatch=True)
                return
            at = self._read_frames(buffer, at)
        except _ConnectionError as error:
            self._rest = b""
            if not self.failed:  # otherwise an earlier frame has ended the connection
                self.go_away(error.code, str(error))
                self.lost(f"the peer broke the protocol: {error}")
            return
        self._rest = buffer[at:]

    def _read_preface(self, buffer: bytes) -> int:
        """Checks the client's preface. Returns its length, or 0 if it is incomplete."""
        if buffer[: len(PREFACE)] != PREFACE[: len(buffer)]:
            raise _ConnectionError("this is not HTTP/2")
        if len(buffer) < len(PREFACE):
            return 0
        self._expects_preface = False
        return len(PREFACE)

    def _read_frames(self, buffer: bytes, at: int) -> int:
        """Handles the complete frames from offset ``at`` on. Returns the offset of the rest."""
        if self._expects_preface:
            return at
        size, unpack, streams = len(buffer), FRAME_HEAD.unpack_from, self.streams
        while size - at >= 9:
            high, low, kind, flags, stream_id = unpack(buffer, at)
            length = high << 8 | low
            if length > FRAME_BYTES:
                raise _ConnectionError(f"a frame of {length} bytes", ErrorCode.FRAME_SIZE_ERROR)
            end = at + 9 + length
            if end > size:
                break
            payload = buffer[at + 9 : end]
            at = end
            if self._expected is not None:
                self._check_order(kind, flags, stream_id)
            # Plain DATA and HEADERS frames, by far the most frequent, skip the table of handlers.
            if kind == DATA and length and flags <= END_STREAM and (stream := streams.get(stream_id)):
                self._deliver_data(stream, payload, length, flags)
            elif kind == HEADERS and flags & (END_HEADERS | PADDED | HAS_PRIORITY) == END_HEADERS:
                self._on_header_block(stream_id & ID_MAX, payload, flags & END_STREAM)
            else:
                handler = self._HANDLERS.get(kind)
                if handler is not None:
                    handler(self, flags, stream_id & ID_MAX, payload)
                else:
                    self.strikes += 1  # frames of unknown types are ignored (RFC 9113, 4.1)
        return at

    def _check_order(self, kind: int, flags: int, stream_id: int) -> None:
        """Checks a frame when only one type is allowed: the first SETTINGS, or the rest of a header block."""
        if self._expected == NO_FRAME:
            raise _ConnectionError("the connection has ended")
        if kind != self._expected:
            if self._expected == SETTINGS:
                raise _ConnectionError("the first frame is not SETTINGS")
            raise _ConnectionError("another frame came in the middle of a header block")
        if kind == SETTINGS:
            if flags & ACK:
                raise _ConnectionError("the first frame acknowledges settings")
            self._expected, self.has_peer_settings = None, True

    # ---- frames of streams ---------------------------------------------------------------------------------

    def _is_idle(self, stream_id: int) -> bool:
        """Whether the stream was never opened (RFC 9113, 5.1). Even IDs never are, because server push is disabled."""
        return stream_id % 2 == 0 or stream_id > (self._next_id - 2 if self.is_client else self._last_id)

    def _open_window(self) -> None:
        """Returns the bytes received since the last WINDOW_UPDATE to the connection's flow-control window."""
        self.send(frame(WINDOW_UPDATE, 0, 0, self._received.to_bytes(4, "big")))
        self._received = 0

    def _deliver_data(self, stream: Stream, payload: bytes, length: int, ended: int) -> None:
        """Checks data against the stream's state and limits, and passes it on. ``length`` includes the padding."""
        self._received += length
        if self._received >= CONNECTION_CREDIT_BYTES:
            self._open_window()
        if stream.peer_ended:
            self._stream_error(stream, ErrorCode.STREAM_CLOSED, "data came after the end of the stream")
            return
        if not stream.has_head:
            self._stream_error(stream, ErrorCode.PROTOCOL_ERROR, "data came before the headers")
            return
        if length > stream.receive_window:
            self._stream_error(stream, ErrorCode.FLOW_CONTROL_ERROR, "more data came than the window allows")
            return
        stream.receive_window -= length
        stream.unread += length
        self.unread_bytes += length
        if ended:
            stream.peer_ended = True
        is_only_unread_stream = self.unread_bytes == stream.unread
        if (
            self.unread_bytes > self.limits.unread_bytes_max
            and not is_only_unread_stream
            and self.budget is None
        ):
            self._stream_error(
                stream, ErrorCode.ENHANCE_YOUR_CALM, "too much waits unread on this connection"
            )
            return
        stream.data_received(payload, bool(ended))
        if self.unread_bytes > SMALL_BYTES or stream.incoming is not None:
            stream.count_unread(length)
        if ended and stream.we_ended:
            self._both_have_ended(stream)

    def _on_data_frame(self, flags: int, stream_id: int, payload: bytes) -> None:
        """Handles a DATA frame that is padded or empty, or whose stream is not open."""
        length = len(payload)
        if flags & PADDED:
            payload = _without_padding(payload)
        stream = self.streams.get(stream_id)
        if stream is not None:
            if not payload and not flags & END_STREAM:
                self.strikes += 1
            self._deliver_data(stream, payload, length, flags & END_STREAM)
            return
        # The stream is not open, but its data still counts toward the connection's window (RFC 9113, 6.9).
        self._received += length
        if self._received >= CONNECTION_CREDIT_BYTES:
            self._open_window()
        if self._is_idle(stream_id):
            raise _ConnectionError(f"data on stream {stream_id}, which is not open")
        self.strikes += 1
        if flags & END_STREAM and stream_id in self._forgotten:
            del self._forgotten[stream_id]
        elif self._forgotten.get(stream_id):  # the reset was postponed until the peer sends more
            self._forgotten[stream_id] = False
            self.send(frame(RST_STREAM, 0, stream_id, pack(">L", ErrorCode.NO_ERROR)))
        elif stream_id not in self._forgotten and stream_id > self._ignored_through:
            self.send(frame(RST_STREAM, 0, stream_id, pack(">L", ErrorCode.STREAM_CLOSED)))

    def _on_headers_frame(self, flags: int, stream_id: int, payload: bytes) -> None:
        """Strips the padding and priority of a HEADERS frame. Handles its block, or waits for CONTINUATION frames."""
        if flags & PADDED:
            payload = _without_padding(payload)
        if flags & HAS_PRIORITY:
            if len(payload) < 5:
                raise _ConnectionError("HEADERS end before their priority does", ErrorCode.FRAME_SIZE_ERROR)
            payload = payload[5:]
        if flags & END_HEADERS:
            self._on_header_block(stream_id, payload, flags & END_STREAM)
        else:
            self._block = stream_id, flags & END_STREAM, bytearray(payload)
            self._expected = CONTINUATION

    def _on_continuation(self, flags: int, stream_id: int, payload: bytes) -> None:
        """Appends a CONTINUATION frame to the unfinished header block, and handles the block once it is complete."""
        if self._block is None or stream_id != self._block[0]:  # (stream id, END_STREAM flag, bytes so far)
            raise _ConnectionError("CONTINUATION without HEADERS before it")
        _, ended, block = self._block
        block += payload
        self.strikes += 1
        if len(block) > self.limits.header_block_bytes_max:
            reason = f"headers of more than {self.limits.header_block_bytes_max} bytes"
            raise _ConnectionError(reason, ErrorCode.ENHANCE_YOUR_CALM)
        if flags & END_HEADERS:
            self._block = self._expected = None
            self._on_header_block(stream_id, bytes(block), ended)

    def _on_header_block(self, stream_id: int, block: bytes, ended: int) -> None:
        """Decodes a complete header block and passes it to its stream, which it may open."""
        try:
            head = self._headers.known.get(block) or self._headers.decode(block)
        except HeaderError as error:
            raise _ConnectionError(str(error), ErrorCode.COMPRESSION_ERROR) from None
        stream = self.streams.get(stream_id)
        if stream is None:
            stream = self._new_stream(stream_id, head)
            if stream is None:
                return
        elif stream.peer_ended:
            self._stream_error(stream, ErrorCode.STREAM_CLOSED, "headers came after the end of the stream")
            return
        elif reason := head.malformed or self._order_violation(stream, head, ended):
            self._stream_error(stream, ErrorCode.PROTOCOL_ERROR, reason)
            return
        if head.is_interim:
            self.strikes += 1
        else:
            stream.has_head = True
        if ended:
            stream.peer_ended = True
        stream.head_received(head, bool(ended))
        if ended and stream.we_ended:
            self._both_have_ended(stream)

    def _both_have_ended(self, stream: Stream) -> None:
        """Removes a stream that both sides have ended, unless it still has queued data to send."""
        if stream.id in self.streams and not stream.has_unsent:
            self.forget(stream)

    def _order_violation(self, stream: Stream, head: Head, ended: int) -> str:
        """Returns why these headers are not allowed at this point of the stream (RFC 9113, 8.1); empty if they are."""
        if stream.has_head:
            if head.pseudo:
                return "trailers have a pseudo-header field"
            return "" if ended else "trailers do not end the stream"
        if head.is_interim:
            return "the stream ends with an interim response" if ended else ""
        return "" if b":status" in head.pseudo else "the response has no status"

    def _new_stream(self, stream_id: int, head: Head) -> Stream | None:
        """Opens a stream for the peer's request. Returns None if the stream is ignored or refused."""
        if self.accept is None or stream_id <= self._last_id or not stream_id & 1:  # clients use odd ids
            if self._is_idle(stream_id):
                raise _ConnectionError(f"the peer may not open stream {stream_id}")
            if stream_id in self._forgotten or stream_id <= self._ignored_through:
                return None
            raise _ConnectionError(f"headers on stream {stream_id}, which has ended")
        self._last_id = stream_id
        if stream_id > self._last_accepted_id:
            self.ignore_late_frames(stream_id)  # the peer knows from a GOAWAY that this stream is ignored
            return None
        refusal = None
        if head.malformed or not head.is_request:
            refusal = ErrorCode.PROTOCOL_ERROR
        elif (
            len(self.streams) >= self.limits.streams_max
            or self.open_headers_bytes > self.limits.open_headers_bytes_max
        ):
            refusal = ErrorCode.REFUSED_STREAM
        if refusal is not None:
            self.ignore_late_frames(stream_id)
            self.strikes += 1 + head.size // HEADER_BYTES_PER_STRIKE
            self.send(frame(RST_STREAM, 0, stream_id, pack(">L", refusal)))
            return None
        stream = self.streams[stream_id] = self.accept(self, stream_id)
        stream.head_bytes = head.size
        self.open_headers_bytes += head.size
        return stream

    def _stream_error(self, stream: Stream, code: ErrorCode, reason: str) -> None:
        """Resets one stream because the peer violated a rule or limit on it (RFC 9113, 5.4.2)."""
        self.strikes += 1
        stream.reset(code)
        stream.was_reset(code, reason, never_processed=False)

    def _on_reset(self, _flags: int, stream_id: int, payload: bytes) -> None:
        """Ends the stream that the peer has reset. Only REFUSED_STREAM tells a client that a retry is safe."""
        if len(payload) != 4:
            raise _ConnectionError(f"RST_STREAM of {len(payload)} bytes", ErrorCode.FRAME_SIZE_ERROR)
        if self._is_idle(stream_id):
            raise _ConnectionError(f"a reset of stream {stream_id}, which is not open")
        self.strikes += RESET_STRIKES
        self._forgotten.pop(stream_id, None)
        stream = self.streams.get(stream_id)
        if stream is not None:
            code = int.from_bytes(payload, "big")
            self.forget(stream)
            refused = self.is_client and code == ErrorCode.REFUSED_STREAM
            stream.was_reset(
                code, f"the peer reset the stream ({_error_name(code)})", never_processed=refused
            )

    def _on_window_update(self, _flags: int, stream_id: int, payload: bytes) -> None:
        """Enlarges the send window of a stream, or that of the connection for stream 0 (RFC 9113, 6.9)."""
        if len(payload) != 4:
            raise _ConnectionError(f"WINDOW_UPDATE of {len(payload)} bytes", ErrorCode.FRAME_SIZE_ERROR)
        more = int.from_bytes(payload, "big") & WINDOW_MAX
        if stream_id == 0:
            self.send_window += more
            if not more:
                raise _ConnectionError("WINDOW_UPDATE by nothing")
            if self.send_window > WINDOW_MAX:
                raise _ConnectionError("the connection's window is too large", ErrorCode.FLOW_CONTROL_ERROR)
            return
        stream = self.streams.get(stream_id)
        if stream is None:
            if self._is_idle(stream_id):
                raise _ConnectionError(f"a window for stream {stream_id}, not open")
            return
        stream.send_window += more
        if not more:
            self._stream_error(stream, ErrorCode.PROTOCOL_ERROR, "WINDOW_UPDATE by nothing")
        elif stream.send_window > WINDOW_MAX:
            self._stream_error(stream, ErrorCode.FLOW_CONTROL_ERROR, "the stream's window is too large")
        else:
            stream.mark_ready()

    def _on_priority(self, _flags: int, stream_id: int, payload: bytes) -> None:
        """Checks the form of a PRIORITY frame. Priorities themselves are ignored (RFC 9113, 5.3.2)."""
        if stream_id == 0:
            raise _ConnectionError("PRIORITY without a stream")
        self.strikes += 1
        if len(payload) != 5:
            stream = self.streams.get(stream_id)
            if stream is not None:
                self._stream_error(stream, ErrorCode.FRAME_SIZE_ERROR, f"PRIORITY of {len(payload)} bytes")
            elif self._is_idle(stream_id):  # no reset may be sent there (RFC 9113, 6.4)
                raise _ConnectionError(f"PRIORITY of {len(payload)} bytes", ErrorCode.FRAME_SIZE_ERROR)

    def _on_push_promise(self, _flags: int, _stream_id: int, _payload: bytes) -> None:
        raise _ConnectionError("PUSH_PROMISE, which is not allowed here")

    # ---- frames of the connection --------------------------------------------------------------------------

    def _on_settings(self, flags: int, stream_id: int, payload: bytes) -> None:
        """Applies and acknowledges the peer's settings. Calls ``on_capacity``, because they may allow more streams."""
        if stream_id != 0:
            raise _ConnectionError("SETTINGS on a stream")
        if len(payload) % 6 or (flags & ACK and payload):  # each setting has 6 bytes
            raise _ConnectionError(f"SETTINGS of {len(payload)} bytes", ErrorCode.FRAME_SIZE_ERROR)
        if flags & ACK:
            return
        self.strikes += 1
        initial_window = self.initial_send_window
        for setting, value in iter_unpack(">HL", payload):
            self._apply_setting(setting, value)
            if setting == INITIAL_WINDOW_SIZE:
                initial_window = value  # the last one counts
        if initial_window != self.initial_send_window:
            self._set_initial_window(initial_window)
        if self.failed:
            return
        self.send(frame(SETTINGS, ACK, 0))
        if self.on_capacity is not None:
            self.on_capacity()

    def _set_initial_window(self, value: int) -> None:
        """Adjusts the send windows of all open streams to the peer's new initial window size.

        This visits every stream, so it counts toward the peer's flood limit (``strikes``).
        """
        self.strikes += len(self.streams) // STREAMS_PER_STRIKE
        if self.strikes > self.limits.strikes_max and self.on_strikes is not None:
            self.on_strikes()
        more = value - self.initial_send_window
        self.initial_send_window = value
        for stream in self.streams.values():
            stream.send_window += more  # may become negative (RFC 9113, 6.9.2)
            if stream.send_window > WINDOW_MAX:
                raise _ConnectionError("a stream's window is too large", ErrorCode.FLOW_CONTROL_ERROR)
            stream.mark_ready()

    def _apply_setting(self, setting: int, value: int) -> None:
        """Validates and applies one of the peer's settings. The caller applies the initial window size."""
        if setting == INITIAL_WINDOW_SIZE and value > WINDOW_MAX:
            raise _ConnectionError(f"an initial window of {value}", ErrorCode.FLOW_CONTROL_ERROR)
        if setting == MAX_CONCURRENT_STREAMS:
            self.peer_streams_max = value
        elif setting == HEADER_TABLE_SIZE:
            # We keep no table. A peer that allows less than the default has to be told (RFC 7541, 4.2).
            self.head_prefix = b"\x20"  # HPACK: set the table size to 0
        elif (setting == ENABLE_PUSH and value > (0 if self.is_client else 1)) or (
            setting == MAX_FRAME_SIZE and not FRAME_BYTES <= value < 1 << 24
        ):
            raise _ConnectionError(f"setting {setting} is {value}")

    def _on_ping(self, flags: int, stream_id: int, payload: bytes) -> None:
        """Answers the peer's PING, or handles its answer to a PING from :meth:`ping` or :meth:`drain`."""
        if stream_id != 0:
            raise _ConnectionError("PING on a stream")
        if len(payload) != 8:
            raise _ConnectionError(f"PING of {len(payload)} bytes", ErrorCode.FRAME_SIZE_ERROR)
        if not flags & ACK:
            self.strikes += 1
            self.send(frame(PING, ACK, 0, payload))
        elif payload == KEEPALIVE_PING and self.on_pong is not None:
            on_pong, self.on_pong = self.on_pong, None
            on_pong()
        elif payload == DRAIN_PING and self.going_away and not self.is_drained:
            self.go_away()
            if self.on_capacity is not None:
                self.on_capacity()

    def _on_goaway(self, _flags: int, stream_id: int, payload: bytes) -> None:
        """Stops opening streams. A client also fails the calls that the server will not process, as safe to retry."""
        if stream_id != 0:
            raise _ConnectionError("GOAWAY on a stream")
        if len(payload) < 8:
            raise _ConnectionError(f"GOAWAY of {len(payload)} bytes", ErrorCode.FRAME_SIZE_ERROR)
        self.going_away = True
        if not self.is_client:
            return
        last_id, code = int.from_bytes(payload[:4], "big") & ID_MAX, int.from_bytes(payload[4:8], "big")
        debug_text = payload[8 : 8 + REASON_BYTES_MAX].decode("ascii", "replace")
        if code == ErrorCode.INADEQUATE_SECURITY:
            self.lost(f"it refuses this client: {debug_text}", is_mismatch=True)
            return
        reason = (
            f"the server ends this connection ({_error_name(code)}{': ' if debug_text else ''}{debug_text})"
        )
        for stream in [each for each in self.streams.values() if each.id > last_id]:
            self.forget(stream)
            stream.was_reset(ErrorCode.REFUSED_STREAM, reason, never_processed=True)

    _HANDLERS: ClassVar[dict[int, Callable[["Connection", int, int, bytes], None]]] = {
        DATA: _on_data_frame,
        HEADERS: _on_headers_frame,
        PRIORITY: _on_priority,
        RST_STREAM: _on_reset,
        SETTINGS: _on_settings,
        PUSH_PROMISE: _on_push_promise,
        PING: _on_ping,
        GOAWAY: _on_goaway,
        WINDOW_UPDATE: _on_window_update,
        CONTINUATION: _on_continuation,
    }


def _without_padding(payload: bytes) -> bytes:
    """Strips the padding from a frame's payload, whose first byte is the padding's length (RFC 9113, 6.1)."""
    if not payload or payload[0] >= len(payload):
        raise _ConnectionError("more padding than there is room for")
    return payload[1 : len(payload) - payload[0]]


def _error_name(code: int) -> str:
    return ErrorCode(code).name if code in _ERROR_CODES else f"error {code}"


_ERROR_CODES = frozenset(ErrorCode)
