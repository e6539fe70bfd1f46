"""A stream of gRPC messages over an HTTP/2 stream, for client and server.

Received messages go to ``on_message`` if it is set. Otherwise they are queued for ``read``, and the peer's window stays
closed until the queue is empty. A subclass may hold a compressed message back, and those behind it (``unpack``).
"""

import asyncio
import zlib
from collections import deque
from collections.abc import Callable, Mapping
from struct import Struct
from typing import Any

from paxos_rsm.net.builtin.codes import RpcError, StatusCode, code_of_reset
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.http2_frames import ErrorCode
from paxos_rsm.net.builtin.http2_streams import Stream, StreamGone
from paxos_rsm.net.builtin.limits import Limits

PREFIX = Struct(">BL")
"""Prefix of a message: whether it is compressed, and its length."""
PREFIX_BYTES = PREFIX.size
GZIP_WINDOW = 16 + zlib.MAX_WBITS
BOMB_RATIO = 100
"""A message that grows by more than this factor when it is decompressed counts as strikes."""
BOMB_BYTES_PER_STRIKE = 10_000
JOINED_BYTES_MAX = 64 * 1024
"""A larger message is not copied into one buffer with its prefix."""


_prefix, _prefix_of = PREFIX.pack, PREFIX.unpack_from


def prefixed(message: bytes) -> bytes:
    """Returns the message with gRPC's five-byte prefix: the flag for "not compressed", and the length."""
    return _prefix(0, len(message)) + message


class RpcStream(Stream):
    """Converts between the bytes of an HTTP/2 stream and gRPC messages. Client and server calls derive from it.

    Invariants:

    - Messages are delivered whole, decompressed and in order.
    - The receive window is not reopened while messages wait for the reader, so a slow reader slows the sender down.
    """

    __slots__ = (
        "_messages",
        "_partial",
        "_reader",
        "_writer",
        "encoding",
        "error",
        "is_held",
        "kept_bytes",
        "on_drained",
        "on_message",
    )

    connection: Connection

    def __init__(self, connection: Connection, stream_id: int) -> None:
        super().__init__(connection, stream_id)
        self.encoding = b"identity"
        """Compression of the peer's messages."""
        self.error: RpcError | None = None
        self.on_message: Callable[[bytes], None] | None = None
        """Called with each message. While it is None, messages wait and the peer's window stays closed."""
        self.on_drained: Callable[[], None] | None = None
        """Called when all queued data was sent, or the stream has ended."""
        self.is_held = False
        """Whether a compressed message waits for :meth:`resume_parsing`."""
        self.kept_bytes = 0
        """Size of a message that counts as unread until the peer ends the stream."""
        self._messages: deque[bytes] | None = None
        self._partial: bytearray | None = None
        """Received bytes that have not been parsed into messages yet."""
        self._reader: asyncio.Future[None] | None = None
        self._writer: asyncio.Future[None] | None = None

    def certificate(self) -> Mapping[str, Any] | None:
        """The other end's verified certificate, in the form of ``SSLObject.getpeercert``; None if it showed none."""
        return self.connection.certificate

    def set_limits(self, limits: Limits) -> None:
        """Changes the limits of the whole connection."""
        self.connection.limits = limits

    # ---- receiving -----------------------------------------------------------------------------------------

    def data_received(self, data: bytes, ended: bool) -> None:
        """Delivers the messages that ``data`` completes. Opens the window again unless messages wait for a reader."""
        size = len(data)
        if self._partial is None and size >= PREFIX_BYTES and _prefix_of(data) == (0, size - PREFIX_BYTES):
            self.message_received(data[PREFIX_BYTES:])  # exactly one uncompressed message, the usual case
        elif size:
            if self._partial is None:
                self._partial = bytearray()
            self._partial += data
            if not self.is_held and not self._split_messages(self._partial):
                return
        if self.is_held:
            return
        if not self._messages:
            incomplete_bytes = 0 if self._partial is None else len(self._partial)
            self.taken(incomplete_bytes + (0 if ended else self.kept_bytes))
        if ended:
            if self._partial is not None:
                self.fail(StatusCode.INTERNAL, "the stream ended in the middle of a message")
            else:
                self.all_received()

    def pause_parsing(self) -> None:
        """Holds back the message that :meth:`unpack` is handling, and the data behind it."""
        self.is_held = True

    def resume_parsing(self) -> None:
        """Continues with the compressed message that was held back, and the data behind it."""
        self.is_held = False
        if self.error is None and self._partial is not None and self._split_messages(self._partial):
            self.data_received(b"", self.peer_ended)
            self.count_unread()

    def _split_messages(self, partial: bytearray) -> bool:
        """Delivers and removes the complete messages in ``partial``. Returns False if the stream ends meanwhile."""
        at, size = 0, len(partial)
        bytes_max = self.connection.limits.message_bytes_max
        while size - at >= PREFIX_BYTES:
            length = int.from_bytes(partial[at + 1 : at + PREFIX_BYTES], "big")
            if length > bytes_max:
                details = f"received message larger than max ({length} vs. {bytes_max})"
                self.fail(StatusCode.RESOURCE_EXHAUSTED, details)
                return False
            end = at + PREFIX_BYTES + length
            if end > size:
                break
            message = bytes(memoryview(partial)[at + PREFIX_BYTES : end])
            if partial[at]:  # compressed
                unpacked = self.unpack(message)
                if self.is_held:
                    break
                if unpacked is None:
                    return False
                message = unpacked
            at = end
            self.message_received(message)
            if self.error is not None:
                return False
        if at == size:
            self._partial = None
        elif at:
            del partial[:at]
        return True

    def unpack(self, message: bytes) -> bytes | None:
        """Returns the decompressed message. Fails the stream and returns None if it is invalid or exceeds a limit.

        An override may also return None after :meth:`pause_parsing`, to postpone the message.
        """
        connection = self.connection
        unpacked = self.decompress(message, connection.limits.message_bytes_max)
        if unpacked is None:
            return None
        if len(unpacked) > BOMB_RATIO * len(message):
            connection.strikes += len(unpacked) // BOMB_BYTES_PER_STRIKE
        is_only_unread = not self._messages and self.unread == connection.unread_bytes
        if connection.unread_bytes > connection.limits.unread_bytes_max and not is_only_unread:
            self.fail(StatusCode.RESOURCE_EXHAUSTED, "too much waits unread on this connection")
            return None
        return unpacked

    def decompress(self, message: bytes, bytes_max: int) -> bytes | None:
        """Returns the decompressed message, or None if it exceeds ``bytes_max``. An invalid one ends the stream."""
        if self.encoding not in (b"gzip", b"deflate"):
            hint = "gzip and deflate" if self.encoding != b"identity" else "none was named"
            name = self.encoding[:20].decode("latin-1")
            self.fail(StatusCode.INTERNAL, f"a message is compressed by {name!r}: {hint}")
            return None
        unpacker = zlib.decompressobj(GZIP_WINDOW if self.encoding == b"gzip" else zlib.MAX_WBITS)
        try:
            unpacked = unpacker.decompress(message, bytes_max + 1)
        except zlib.error as error:
            self.fail(StatusCode.INTERNAL, f"a compressed message is damaged: {error}")
            return None
        connection = self.connection
        connection.unpacked_bytes += len(unpacked)
        if len(unpacked) > connection.limits.message_bytes_max:
            connection.strikes += len(unpacked) // BOMB_BYTES_PER_STRIKE
            details = f"received message after decompression larger than max {bytes_max}"
            self.fail(StatusCode.RESOURCE_EXHAUSTED, details)
        if len(unpacked) > bytes_max:
            return None
        if not unpacker.eof:
            self.fail(StatusCode.INTERNAL, "a compressed message is truncated")
            return None
        growth = len(unpacked) - len(message)
        self.unread += growth
        connection.unread_bytes += growth
        return unpacked

    def message_received(self, message: bytes) -> None:
        """Passes a complete message to ``on_message`` if that is set, and otherwise queues it for the reader."""
        if self.on_message is not None:
            self.on_message(message)
            return
        if self._messages is None:
            self._messages = deque()
        self._messages.append(message)
        self._wake_reader()

    def resume(self, on_message: Callable[[bytes], None]) -> None:
        """Passes the queued messages, and all later ones, to the callback ``on_message``.

        The callback can pause the delivery again by setting ``self.on_message`` to None.
        """
        self.on_message, messages = on_message, self._messages
        while messages and self.on_message is not None:
            on_message(messages.popleft())
        if not messages:
            self.all_taken()

    def all_received(self) -> None:
        """Called when the peer has ended its side of the stream after its last message."""
        self._wake_reader()

    def _wake_reader(self) -> None:
        if self._reader is not None and not self._reader.done():
            self._reader.set_result(None)

    async def read(self) -> bytes | None:
        """Returns the next message, or None after the last one. Raises RpcError if the stream ended early."""
        while not self._messages:
            if self.error is not None:
                raise self.error.copy()
            if self.is_complete:
                return None
            self._reader = asyncio.get_running_loop().create_future()
            try:
                await self._reader
            finally:
                self._reader = None
        message = self._messages.popleft()
        if not self._messages:
            self.all_taken()
        return message

    def all_taken(self) -> None:
        """Opens the window after the reader has taken all queued messages."""
        self.taken(0 if self._partial is None else len(self._partial))

    @property
    def has_unread(self) -> bool:
        """Whether received messages are queued for :meth:`read` or :meth:`resume`."""
        return bool(self._messages)

    @property
    def is_complete(self) -> bool:
        """Whether no further messages will follow those that are already queued."""
        return self.peer_ended and not self.is_held

    @property
    def arriving_bytes(self) -> int:
        """Received bytes that have not been parsed into messages yet."""
        return 0 if self._partial is None else len(self._partial)

    # ---- sending -------------------------------------------------------------------------------------------

    def write_nowait(self, message: bytes, *, end: bool = False) -> bool:
        """Sends a message. Returns False if it is queued: then wait for :meth:`drained` before the next one."""
        if self.error is not None:
            raise self.error.copy()
        if len(message) <= JOINED_BYTES_MAX:
            return self.send_data(prefixed(message), end=end)
        self.send_data(_prefix(0, len(message)))
        return self.send_data(message, end=end)

    def write_together(self, *messages: bytes) -> None:
        """Sends small messages in one piece, so that the peer wakes up only once."""
        if self.error is not None:
            raise self.error.copy()
        self.send_data(b"".join(map(prefixed, messages)))

    async def write(self, message: bytes) -> None:
        """Sends a message and waits until it has left for the socket. Raises RpcError if the stream has ended."""
        try:
            if not self.write_nowait(message):
                await self.drained()
        except StreamGone as gone:
            raise (self.error or RpcError(StatusCode.INTERNAL, str(gone))).copy() from None

    async def drained(self) -> None:
        """Waits until no data is queued. Raises RpcError if the stream has ended."""
        while self.has_unsent:
            self._writer = asyncio.get_running_loop().create_future()
            try:
                await self._writer
            finally:
                self._writer = None
        if self.error is not None:
            raise self.error.copy()

    def all_sent(self) -> None:
        """Wakes the writer and calls ``on_drained``, because the queued data was sent or the stream has ended."""
        if self._writer is not None and not self._writer.done():
            self._writer.set_result(None)
        if self.on_drained is not None:
            self.on_drained()

    # ---- the end -------------------------------------------------------------------------------------------

    def fail(self, code: StatusCode, details: str) -> None:
        """Resets the stream. The local reader and writer get this status, and the peer sees only a cancellation."""
        self.reset(ErrorCode.CANCEL)
        self.end_with(RpcError(code, details))

    def was_reset(self, code: int, reason: str, never_processed: bool) -> None:
        """Ends the stream with the gRPC error for the HTTP/2 error ``code``. ``never_processed`` allows a retry."""
        self.end_with(RpcError(code_of_reset(code), reason, never_processed=never_processed))

    def end_with(self, error: RpcError) -> None:
        """Records the stream's first error, drops unparsed data, and wakes the reader and the writer."""
        if self.error is None:
            self.error = error
        self._partial = None
        self._wake_reader()
        self.all_sent()
