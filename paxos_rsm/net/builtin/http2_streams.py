"""Streams of HTTP/2, and how their data leaves (RFC 9113, 5).

Data that fits into the windows leaves at once. The rest is queued on its stream, and :meth:`SendingHalf.pump` sends one
frame from each ready stream in turn, so a large message delays a small one by one frame.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import field
from struct import pack
from typing import Any

from paxos_rsm.net.builtin.header_blocks import Head
from paxos_rsm.net.builtin.http2_frames import (
    CONTINUATION,
    DATA,
    DEFAULT_WINDOW,
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES,
    HEADERS,
    RST_STREAM,
    WINDOW_UPDATE,
    ErrorCode,
    frame,
    pack_head,
)
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.net.builtin.memory_budget import TOO_SLOW, Allocation, MemoryBudget
from paxos_rsm.util.structs import mutable

# Type and flags of the frames of a response.
_HEAD, _LAST_HEAD = bytes((HEADERS, END_HEADERS)), bytes((HEADERS, END_HEADERS | END_STREAM))
_DATA, _LAST_DATA = bytes((DATA, 0)), bytes((DATA, END_STREAM))

PUMP_BYTES = 256 * 1024
"""Bytes that one call of :meth:`SendingHalf.pump` sends, so that other connections get their turn."""
FORGOTTEN_MAX = 4096
"""Maximum number of ended streams for which late frames are still recognised."""


class StreamGone(Exception):
    """The stream or its connection has ended."""


class Stream:
    """One HTTP/2 stream, with its flow control in both directions. Subclasses handle what it receives.

    Invariants:

    - No DATA is sent beyond the peer's stream window or connection window. The rest waits in ``unsent``.
    - Data is sent in order, and trailers follow all of it.
    - No chunk in ``unsent`` is empty, so the end of a stream waits for no window once its data has left.
    """

    __slots__ = (
        "_is_ready",
        "connection",
        "has_head",
        "head_bytes",
        "id",
        "incoming",
        "outgoing",
        "peer_ended",
        "receive_window",
        "send_window",
        "unread",
        "unsent",
        "unsent_trailers",
        "we_ended",
    )

    def __init__(self, connection: "SendingHalf", stream_id: int) -> None:
        self.connection = connection
        self.id = stream_id
        self.has_head = False
        """Whether the first headers of the peer have arrived. Data and trailers follow."""
        self.head_bytes = 0
        """Size of the headers of a request."""
        self.peer_ended = False
        self.we_ended = False
        self.send_window = connection.initial_send_window
        self.receive_window = connection.first_window
        self.unread = 0
        """Received bytes that the reader has not consumed; see :meth:`taken`."""
        self.incoming: Allocation | None = None
        """Counts the unread bytes in the memory budget, or holds the reservation for a large message."""
        self.outgoing: Allocation | None = None
        """Counts the queued data in the server's memory budget, until all of it was sent."""
        self.unsent: deque[tuple[memoryview, bool]] | None = None
        """Queued chunks of data, each with whether it ends the stream. None if nothing is queued."""
        self.unsent_trailers: bytes | None = None
        self._is_ready = False
        """Whether the stream is in its connection's ``ready`` queue."""

    # ---- for subclasses ------------------------------------------------------------------------------------

    def head_received(self, head: Head, ended: bool) -> None:
        """Called when headers or trailers have arrived."""

    def data_received(self, data: bytes, ended: bool) -> None:
        """Called when data has arrived."""

    def was_reset(self, code: int, reason: str, never_processed: bool) -> None:
        """Called when the peer has reset the stream, or the connection is lost."""

    def all_sent(self) -> None:
        """Called when all queued data was sent."""

    def evict(self, reason: str) -> None:
        """Resets the stream to free its memory. The error code does not say whether the call had an effect."""
        self.reset(ErrorCode.INTERNAL_ERROR)
        self.was_reset(ErrorCode.INTERNAL_ERROR, reason, never_processed=False)

    @property
    def waits_for_server(self) -> bool:
        """Whether the server, and not the client, is the reason why bytes stay unread."""
        return False

    @property
    def waits_for_method(self) -> bool:
        """Whether bytes stay unread because a method's thread is busy."""
        return False

    @property
    def request_bytes(self) -> int:
        """Bytes of the request that stay in memory until the stream ends."""
        return self.head_bytes

    # ---- receiving -----------------------------------------------------------------------------------------

    def taken(self, kept: int = 0) -> None:
        """Marks all received bytes except the last ``kept`` as consumed, so that the peer may send more."""
        if self.unread:  # 0 once the stream has ended
            self.connection.unread_bytes -= self.unread - kept
            self.unread = kept
            if not self.peer_ended:
                self.open_window()
            if self.incoming is not None:
                self.count_unread()

    def count_unread(self, new_bytes: int = 0) -> None:
        """Updates the server's memory budget with the bytes that this stream's reader has not consumed yet.

        ``new_bytes`` of them have just arrived. New bytes evict the stream if the pool is exhausted and other streams
        of the connection have unread data too. A stream that holds or awaits a reservation is already counted.
        """
        connection, allocation = self.connection, self.incoming
        if connection.budget is None or (allocation is None and not self.unread):
            return
        if allocation is None:
            allocation = self.incoming = Allocation(connection.budget.requests, connection.peer, self.evict)
        allocation.moved(new_bytes)
        if allocation.is_reserved or allocation.waiter is not None:
            return
        if not self.unread:
            allocation.release()
            self.incoming = None
        elif new_bytes and allocation.pool.is_exhausted and connection.unread_bytes > self.unread:
            self.evict(TOO_SLOW)
        else:
            allocation.count(self.unread)
            if self.waits_for_server:
                allocation.arrived()
            elif self.waits_for_method:
                allocation.protect()
            else:
                allocation.wait_for_client()

    def open_window(self) -> None:
        """Restores the receive window to its full size once the peer has used more than a quarter of it."""
        window = self.connection.limits.stream_window_bytes
        # In steps, since each costs a frame. Early, so that a fast peer with a long round trip does not stop.
        if self.receive_window < window - window // 4:
            self.widen_window(window)

    def widen_window(self, window: int) -> None:
        """Raises the receive window to ``window`` bytes with a WINDOW_UPDATE. Never shrinks it."""
        if self.receive_window < window and not self.peer_ended:
            more = window - self.receive_window
            self.receive_window = window
            self.connection.send(frame(WINDOW_UPDATE, 0, self.id, more.to_bytes(4, "big")))

    # ---- sending -------------------------------------------------------------------------------------------

    @property
    def has_unsent(self) -> bool:
        """Whether data waits for the peer to read."""
        return self.unsent is not None

    def send_whole(self, head: bytes, data: bytes, trailers: bytes = b"") -> None:
        """Sends a complete request or response, and ends our side of the stream.

        If the data fits into one frame and both windows, a fast path joins all the frames into one buffer.
        """
        connection, size = self.connection, len(data)
        if (
            size > FRAME_BYTES
            or size > self.send_window
            or size > connection.send_window
            or connection.paused
            or connection.head_prefix
            or len(head) + len(trailers) > FRAME_BYTES
            or self.we_ended
        ):
            self.send_head(head)
            self.send_data(data, end=not trailers)
            if trailers:
                self.send_head(trailers, end=True)
            return
        self.send_window -= size
        connection.send_window -= size
        # Three inlined calls of frame(): this runs for each call and takes half the time.
        stream_id = self.id.to_bytes(4, "big")
        parts = [len(head).to_bytes(3, "big"), _HEAD, stream_id, head]
        parts += (size.to_bytes(3, "big"), _DATA if trailers else _LAST_DATA, stream_id, data)
        if trailers:
            parts += (len(trailers).to_bytes(3, "big"), _LAST_HEAD, stream_id, trailers)
        self.we_ended = True
        connection.send(b"".join(parts))
        self._end()

    def send_head(self, block: bytes, *, end: bool = False) -> None:
        """Sends headers. With ``end`` they are trailers and follow all data."""
        if self.we_ended:
            raise StreamGone("headers after the end of the stream")
        if self.unsent is not None:
            self.unsent_trailers = block
            self.we_ended = True
            return
        self.connection.send_head(self.id, block, end)
        if end:
            self.we_ended = True
            self._end()

    def send_data(self, data: bytes, *, end: bool = False) -> bool:
        """Sends data, or queues what the windows do not allow. Returns whether all of it was sent."""
        if self.we_ended:
            raise StreamGone("data after the end of the stream")
        connection, size = self.connection, len(data)
        self.we_ended = end
        if (
            self.unsent is None
            and size <= FRAME_BYTES
            and size <= self.send_window
            and size <= connection.send_window
            and not connection.paused
        ):
            self.send_window -= size
            connection.send_window -= size
            connection.send(pack_head(size >> 8, size & 255, DATA, end, self.id) + data)
            if end:
                self._end()
            return True
        if not size:
            if end:
                self._end_after_data()
            return self.unsent is None
        if self.unsent is None:
            self.unsent = deque()
        self.unsent.append((memoryview(data), end))
        connection.unsent_bytes += size
        self.mark_ready()
        connection.pump()
        # Queued data counts in the memory budget. So does the request, which stays in memory just as long.
        if self.has_unsent and connection.budget is not None:
            if self.outgoing is None:
                self.outgoing = Allocation(connection.budget.answers, connection.peer, self.evict)
                size += self.request_bytes
            self.outgoing.count(self.outgoing.size_bytes + size)
            self.outgoing.wait_for_client()
        return self.unsent is None

    def _end_after_data(self) -> None:
        """Ends our side with the last queued chunk, or with an empty frame, which needs no window (RFC 9113, 6.9.1)."""
        if self.unsent is None:
            self.emit(b"", True)
            self._end()
        else:
            data, _ = self.unsent.pop()
            self.unsent.append((data, True))

    def count_unsent_as_reserved(self) -> None:
        """Counts the queued data as reserved memory in the server's budget.

        Call it after releasing the reservation for a large response, which occupies memory until it is sent.
        """
        if self.outgoing is not None:
            self.outgoing.count_as_reserved(self.outgoing.size_bytes)

    def reset(self, code: int = ErrorCode.CANCEL) -> None:
        """Ends the stream in both directions. Does nothing if it has ended."""
        connection = self.connection
        if connection.streams.get(self.id) is self:
            connection.forget(self, expects_more=not self.peer_ended)
            connection.send(frame(RST_STREAM, 0, self.id, int(code).to_bytes(4, "big")))

    def _end(self) -> None:
        """Forgets the stream after our last frame, unless a client still waits for the response."""
        connection = self.connection
        if self.peer_ended:
            connection.forget(self)
        elif not connection.is_client:
            # The response is complete, so the rest of the request is useless (RFC 9113, 8.1). The reset is sent only if
            # the client goes on sending: HAProxy drops a response that is followed by a reset at once.
            is_blocked = self.receive_window < FRAME_BYTES
            connection.forget(self, expects_more=True, resets_later=not is_blocked)
            if is_blocked:
                connection.send(frame(RST_STREAM, 0, self.id, pack(">L", ErrorCode.NO_ERROR)))

    def mark_ready(self) -> None:
        """Queues the stream for ``pump`` if it has unsent data and a window."""
        if not self._is_ready and self.unsent is not None and self.send_window > 0:
            self._is_ready = True
            self.connection.ready.append(self)

    def emit(self, data: bytes, end: bool) -> None:
        """Passes on queued data for which there is a window now."""
        self.connection.send(frame(DATA, end, self.id, data))

    def send_frame(self) -> int:
        """Sends at most one frame of queued data, and the trailers after the last. Returns the size of the data."""
        unsent, connection = self.unsent, self.connection
        self._is_ready = False
        if unsent is None:
            return 0
        data, end = unsent[0]
        size = min(len(data), self.send_window, connection.send_window, FRAME_BYTES)
        if size <= 0:
            return 0  # a WINDOW_UPDATE makes it ready again
        is_whole = size == len(data)
        self.send_window -= size
        connection.send_window -= size
        connection.unsent_bytes -= size
        if self.outgoing is not None:
            self.outgoing.moved(size)
        self.emit(bytes(data[:size]), end and is_whole)
        if not is_whole:
            unsent[0] = data[size:], end
        else:
            unsent.popleft()
            if not unsent:
                self.unsent = None
                if self.outgoing is not None:
                    self.outgoing.release()
                    self.outgoing = None
                if self.unsent_trailers is not None:
                    connection.send_head(self.id, self.unsent_trailers, True)
                if self.we_ended:
                    self._end()
                self.all_sent()
                return size
        self.mark_ready()
        return size


@mutable
class SendingHalf:
    """The part of a connection that its streams share: the stream table, the send window and the send queue.

    The subclass ``http2.Connection`` adds the receiving half. The owner sets ``paused`` while the socket is full, and
    calls :meth:`pump` when it is writable again.

    Invariant: a stream leaves ``streams`` only through :meth:`forget`, which subtracts its bytes from the connection's
    totals and releases them in the memory budget.
    """

    limits: Limits
    send: Callable[[bytes], None]
    accept: "Callable[[Any, int], Stream] | None" = None
    peer: str = ""
    """Address of the peer, as gRPC writes it."""
    budget: MemoryBudget | None = None
    """Set at a server that counts the bytes of its clients."""
    is_client: bool = field(init=False)
    first_window: int = field(init=False)
    """Bytes that the peer may send on a new stream."""
    streams: dict[int, Stream] = field(default_factory=dict)
    ready: deque[Stream] = field(default_factory=deque)
    """Streams with data to send and a window for it."""
    paused: bool = False
    send_window: int = DEFAULT_WINDOW
    initial_send_window: int = DEFAULT_WINDOW
    open_headers_bytes: int = 0
    unread_bytes: int = 0
    unsent_bytes: int = 0
    head_prefix: bytes = b""
    """Bytes that the next header block has to start with."""
    on_capacity: Callable[[], None] | None = None
    """Called when a stream has ended, or when the peer has changed the number of streams that it accepts."""
    on_more: Callable[[], None] | None = None
    """Called when ``pump`` has stopped early. The owner then calls ``pump`` again."""
    _forgotten: dict[int, bool] = field(default_factory=dict)
    """Streams that we ended before the peer did, and whether to reset them if the peer sends more data."""
    _ignored_through: int = 0

    def __post_init__(self) -> None:
        # Only a server has a function that accepts new streams.
        self.is_client = self.accept is None
        self.first_window = min(self.limits.first_window_bytes, self.limits.stream_window_bytes)

    def send_head(self, stream_id: int, block: bytes, end: bool) -> None:
        """Sends a header block, in several frames if it does not fit into one."""
        if self.head_prefix:
            block, self.head_prefix = self.head_prefix + block, b""
        if len(block) <= FRAME_BYTES:
            self.send(frame(HEADERS, END_HEADERS | end, stream_id, block))
            return
        parts = [block[at : at + FRAME_BYTES] for at in range(0, len(block), FRAME_BYTES)]
        frames = [frame(HEADERS, end, stream_id, parts[0])]
        frames += [frame(CONTINUATION, 0, stream_id, part) for part in parts[1:-1]]
        frames.append(frame(CONTINUATION, END_HEADERS, stream_id, parts[-1]))
        self.send(b"".join(frames))

    def pump(self) -> None:
        """Sends one frame from each ready stream in turn, up to ``PUMP_BYTES``."""
        ready, bytes_left = self.ready, PUMP_BYTES
        while ready and not self.paused and self.send_window > 0:
            if bytes_left <= 0:
                if self.on_more is not None:
                    self.on_more()
                return
            bytes_left -= ready.popleft().send_frame() + 9  # with the frame's header

    def forget(self, stream: Stream, *, expects_more: bool = False, resets_later: bool = False) -> None:
        """Removes a stream.

        ``expects_more``: the peer does not know yet, so ignore what it still sends there. ``resets_later``: reset the
        stream if the peer sends more data.
        """
        if self.streams.pop(stream.id, None) is None:
            return
        self.unread_bytes -= stream.unread
        self.open_headers_bytes -= stream.head_bytes
        stream.unread = stream.head_bytes = 0
        stream.we_ended = stream.peer_ended = True
        if stream.unsent is not None:
            self.unsent_bytes -= sum(len(data) for data, _ in stream.unsent)
            stream.unsent = stream.unsent_trailers = None
        for allocation in (stream.incoming, stream.outgoing):
            if allocation is not None:
                allocation.release()
        stream.incoming = stream.outgoing = None
        if expects_more:
            self.ignore_late_frames(stream.id, resets_later)
        if self.on_capacity is not None:
            self.on_capacity()

    def ignore_late_frames(self, stream_id: int, resets_later: bool = False) -> None:
        """Remembers an ended stream, so that frames which the peer has already sent there are no error.

        With ``resets_later``, further data is answered with a reset. Beyond ``FORGOTTEN_MAX`` streams, the oldest
        record is dropped, and late frames are ignored on all ended streams up to its ID.
        """
        self._forgotten[stream_id] = resets_later
        if len(self._forgotten) > FORGOTTEN_MAX:
            oldest = next(iter(self._forgotten))
            if self._forgotten.pop(oldest):
                self.send(frame(RST_STREAM, 0, oldest, pack(">L", ErrorCode.NO_ERROR)))
            self._ignored_through = max(self._ignored_through, oldest)
