"""A connection of HTTP/1.1: requests, responses, and limits for slow clients.

A task handles the requests of a connection one after the other::

    bytes --> request_reader.py --> HttpRequest --> answer(request) --> Response --> bytes

Bodies count in the server's memory budget (net/builtin/memory_budget.py). A large one is read only when it fits.
"""

import asyncio
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, MutableSet
from contextlib import aclosing, contextmanager, suppress
from http import HTTPStatus
from typing import Any, TypeAlias, cast

from h11 import RemoteProtocolError

from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.http1.http_responses import Response, encode_head
from paxos_rsm.net.builtin.http1.request_reader import RequestHead, RequestReader
from paxos_rsm.net.builtin.inner_channel import InnerChannel, OpenChannel
from paxos_rsm.net.builtin.limits import SMALL_BYTES
from paxos_rsm.net.builtin.memory_budget import TOO_SLOW, Allocation, MemoryBudget
from paxos_rsm.net.builtin.socket_end import peer_name
from paxos_rsm.net.builtin.transport_cycles import break_cycles, socket_transport
from paxos_rsm.util.os.forks import close_in_children
from paxos_rsm.util.structs import record
from paxos_rsm.util.tasks import start_task
from paxos_rsm.util.text_files import listed

AHEAD_BYTES_MAX = 64 * 1024
"""Received bytes above which the client has to wait until they are used."""
CHUNKS_AT_ONCE = 256
"""Maximum number of chunks of a body that are read before other work gets its turn."""
REQUEST_S = 75.0
"""Seconds that a connection may wait for its next request, for the body of a request, or for its client to read."""
LASTING_S = 3.0
"""Seconds after which a large request, such as one that waits for a lock, no longer keeps others from starting."""
LINGER_S = 2.0
"""Seconds from the last response to the reset of the connection, if the client is still sending."""

TLS_HANDSHAKE = b"\x16\x03"
NOT_TLS = "This port does not speak TLS. Use http:// instead of https://."


class BodyTooLarge(Exception):
    """The body of a request is larger than its receiver allows."""


@record
class HttpRequest:
    method: str
    path: str
    """Path as sent, without the query."""
    query: str
    headers: Mapping[str, str]
    """Values by name in lower case. Repeated values are joined by commas."""
    connection: "HttpConnection"

    async def chunks(self) -> AsyncIterator[bytes]:
        """Yields the body as it arrives. Raises StatusError if it is not what the headers say."""
        while part := await self.connection.more_of_body():
            yield part

    @property
    def is_secure(self) -> bool:
        """Whether the request came over TLS."""
        return self.connection.transport.get_extra_info("sslcontext") is not None

    @property
    def asks_for_websocket(self) -> bool:
        if "upgrade" not in self.headers:
            return False
        wanted = {"connection": "upgrade", "upgrade": "websocket"}
        return all(word in listed(self.headers.get(name, "").lower()) for name, word in wanted.items())

    @property
    def size_bytes(self) -> int:
        """Size of the body; 0 if the headers do not say it."""
        return int(self.headers.get("content-length", "0"))

    async def body(self, bytes_max: int) -> bytes:
        """Reads the whole body. A large one waits for a memory reservation. Raises BodyTooLarge or StatusError."""
        connection = self.connection
        if whole := connection.arrived_body(bytes_max):
            return whole
        body, size_bytes = bytearray(), self.size_bytes
        if size_bytes > bytes_max:
            raise BodyTooLarge
        if size_bytes > SMALL_BYTES:
            await connection.reserve_request(size_bytes)
        try:
            async with asyncio.timeout(REQUEST_S):
                while part := await connection.more_of_body():
                    body += part
                    if len(body) > bytes_max:
                        raise BodyTooLarge
                    if not size_bytes and len(body) > SMALL_BYTES:
                        await connection.reserve_request(size_bytes := bytes_max)
                    if len(body) != size_bytes:
                        connection.count_request(len(body), len(part))
        except TimeoutError:
            message = f"the body of the request did not come within {REQUEST_S:g} s"
            raise StatusError(StatusCode.CANCELLED, message) from None
        connection.request_arrived(len(body))
        return bytes(body)

    async def decompressed(self, data: bytes, bytes_max: int) -> bytes:
        """Decompresses gzip. A large result waits for a memory reservation. Raises BodyTooLarge or StatusError."""
        gzip = zlib.decompressobj(16 + zlib.MAX_WBITS)
        with suppress(zlib.error):
            data = gzip.decompress(data, SMALL_BYTES)
            if len(data) == SMALL_BYTES and not gzip.eof:
                await self.connection.reserve_request(bytes_max, kept_bytes=len(gzip.unconsumed_tail))
                data += gzip.decompress(gzip.unconsumed_tail, bytes_max)
                self.connection.request_arrived(len(data))
        if len(data) > bytes_max:
            raise BodyTooLarge
        if not gzip.eof or gzip.unused_data:
            raise StatusError(StatusCode.INVALID_ARGUMENT, "not executed: the request is not valid gzip")
        return data


Answer: TypeAlias = Callable[[HttpRequest], Awaitable[Response]]
"""Answers a request. Must not raise."""


class HttpConnection(asyncio.Protocol):
    """Serves one HTTP/1.1 client, and limits the memory and time that a slow client can take.

    The transport's callbacks buffer data and wake one task, which handles the requests. Invariants:

    - Requests are answered one at a time, in order.
    - Reading pauses when the client is more than ``AHEAD_BYTES_MAX`` ahead of the task.
    - Losing the connection cancels the task and its gRPC calls, and releases the request's memory.
    """

    def __init__(
        self,
        answer: Answer,
        open_channel: OpenChannel,
        connections: "MutableSet[HttpConnection]",
        descriptor_max: int,
        budget: MemoryBudget,
    ) -> None:
        """The connection adds itself to ``connections`` while it is open.

        It closes at once if its file descriptor is above ``descriptor_max``.
        """
        self.transport: asyncio.Transport
        self.task: asyncio.Task[None] | None = None
        self.is_answering = False
        self.incoming: Allocation | None = None
        """Counts the body of the request."""
        self._budget = budget
        self._answer = answer
        self._open_channel = open_channel
        self._connections = connections
        self._descriptor_max = descriptor_max
        self._loop = asyncio.get_running_loop()
        self._reader = RequestReader()
        self._head: RequestHead | None = None
        """The head of the request that is being answered."""
        self._expects_continue = False
        """Whether the client waits for ``100 Continue`` before it sends the body."""
        self._idle_since: float | None = None
        """Event loop time since which the connection waits for the head of a request. None at other times."""
        self._idle_timer: asyncio.TimerHandle | None = None
        """One timer serves many requests, because starting one for each is slow."""
        self._ahead_bytes = 0
        """Bytes received since the reader last waited for data."""
        self._moved = asyncio.Event()
        """Set when the client has sent or read some data."""
        self._is_writable = True
        """Whether the transport accepts more data, because the client keeps reading."""
        self._is_at_end = False
        """Whether the client has closed its side. It may still read."""
        self._is_api = False
        """Whether the latest request makes a gRPC call."""
        self._is_closing = False
        """Whether the last response was sent."""
        self._channels: dict[bool, InnerChannel] = {}

    # ---- callbacks of the transport ------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self._socket_transport = socket_transport(transport)
        if transport.get_extra_info("socket").fileno() > self._descriptor_max:
            self.transport.abort()
            return
        close_in_children(transport.get_extra_info("socket"))
        self._connections.add(self)
        self.task = start_task(self._serve())

    def data_received(self, data: bytes) -> None:
        """Buffers received bytes for the request's task. Pauses reading if too many are buffered."""
        if self._is_closing:
            return
        self._reader.unparsed += data
        self._ahead_bytes += len(data)
        if self._ahead_bytes > AHEAD_BYTES_MAX:
            self.transport.pause_reading()
        self._moved.set()

    def eof_received(self) -> bool:
        """Returns whether to stay open for pending responses. A gRPC call may never end, so it is aborted."""
        if self._is_closing or (self.is_answering and self._is_api):
            return False
        self._is_at_end = True
        self._moved.set()
        # asyncio cannot keep a TLS connection half open, and logs a warning if asked to.
        return self.transport.get_extra_info("ssl_object") is None

    def pause_writing(self) -> None:
        self._is_writable = False

    def resume_writing(self) -> None:
        self._is_writable = True
        self._moved.set()

    def connection_lost(self, _error: Exception | None) -> None:
        self._connections.discard(self)
        break_cycles(self._socket_transport)
        task, self.task = self.task, None  # its exception refers to the body and to this connection
        if task is not None:
            task.cancel()
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        for channel in self._channels.values():
            channel.abandon()

    # ---- requests ------------------------------------------------------------------------------------------

    async def _serve(self) -> None:
        """Answers all requests and closes the connection. A timeout or an unexpected error aborts it."""
        try:
            await self._answer_all()
            await self._end()
        except TimeoutError:
            self.transport.abort()
        except Exception:
            self.transport.abort()
            raise
        finally:
            self._release_request()

    async def _answer_all(self) -> None:
        """Answers requests until the connection cannot be reused. A protocol error gets an explanation."""
        try:
            while (request := await self._next_request()) is not None:
                self.is_answering = True
                response = await self._answer(request)
                if self.incoming is not None:
                    self._release_request()
                is_reusable = await self._send(response)
                del response, request  # the connection may be idle for long
                self.is_answering = False
                if not is_reusable:
                    return
                if self._reader.unparsed:
                    await asyncio.sleep(0)  # other work gets its turn before the next request
        except RemoteProtocolError as error:
            message = f"This port speaks HTTP/1.1, and gRPC over HTTP/2. This request is neither: {error}."
            text = NOT_TLS if self._reader.unparsed.startswith(TLS_HANDSHAKE) else message
            await self._send(Response(error.error_status_hint, f"{text}\n".encode()))

    async def _next_request(self) -> HttpRequest | None:
        """Reads the head of the next request. Returns None if the client sends no more."""
        reader, self._head, self._idle_since = self._reader, None, self._loop.time()
        if self._idle_timer is None:
            self._check_idle()
        while (head := reader.read_head()) is None:
            if not self._is_at_end:
                await self._until_more()
            elif reader.is_in_request:
                raise RemoteProtocolError("it ends early")
            else:
                return None
        self._head, self._idle_since, headers = head, None, head.headers
        if head.version[0] != "1":
            raise RemoteProtocolError("another version", HTTPStatus.HTTP_VERSION_NOT_SUPPORTED)
        if "expect" in headers and head.version != "1.0":
            self._expects_continue = "100-continue" in listed(headers["expect"].lower())
        path, _, query = _path_and_query(head.target).partition("?")
        self._is_api = head.method == "POST" or path.startswith("/v3")
        if self._is_api and self._is_at_end:
            return None
        return HttpRequest(head.method, path, query, headers, self)

    def _check_idle(self) -> None:
        """Aborts the connection if it has waited ``REQUEST_S`` for the head of a request. Otherwise checks again."""
        self._idle_timer = None
        if self._idle_since is None:
            return
        if (left_s := self._idle_since + REQUEST_S - self._loop.time()) < REQUEST_S / 1000:  # timers round
            self.transport.abort()
        else:
            self._idle_timer = self._loop.call_later(left_s, self._check_idle)

    def arrived_body(self, bytes_max: int) -> bytes:
        """Returns a small body that has arrived whole, and so needs no timer and no reservation. Otherwise ``b""``."""
        reader = self._reader
        if not 0 < reader.body_left <= min(len(reader.unparsed), SMALL_BYTES, bytes_max):
            return b""
        body = reader.read_body()
        self._watch_for_leaving()
        return body

    async def more_of_body(self) -> bytes:
        """Returns the next part of the request body, or ``b""`` at its end. Raises StatusError if it is malformed.

        Chunks that have arrived together are joined, because a client may send very small ones.
        """
        reader, part = self._reader, bytearray()
        try:
            while not part and reader.is_in_body:
                for _ in range(CHUNKS_AT_ONCE):
                    if not (chunk := reader.read_body()):
                        break
                    part += chunk
                if chunk:
                    await asyncio.sleep(0)  # other work gets its turn
                elif not part and reader.is_in_body:
                    if self._is_at_end:
                        raise RemoteProtocolError("it ends early")
                    await self._until_more()
        except RemoteProtocolError:
            message = "the body of the request is not what its headers say that it is"
            raise StatusError(StatusCode.INVALID_ARGUMENT, message) from None
        self._expects_continue = False
        if not part:
            self._watch_for_leaving()
        return bytes(part)

    def _watch_for_leaving(self) -> None:
        """Resumes reading after a body. Otherwise the server would not notice that the client leaves."""
        if self._ahead_bytes > AHEAD_BYTES_MAX >= len(self._reader.unparsed):
            self._ahead_bytes = 0
            self.transport.resume_reading()

    async def _until_more(self) -> None:
        """Resumes reading, sends ``100 Continue`` if the client expects it, and waits for data."""
        if self._expects_continue:
            self._expects_continue = False
            self.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        self._ahead_bytes = 0
        self.transport.resume_reading()
        await self._until_client_acts()

    async def _until_client_acts(self) -> None:
        """Waits until the client sends data, closes its side, or has read enough for writing to resume."""
        self._moved.clear()
        await self._moved.wait()

    def channel(self, certificate: Mapping[str, Any] | None) -> InnerChannel:
        """Returns the channel for gRPC calls of this client, with its certificate or without."""
        channel = self._channels.get(certificate is None)
        if channel is None:
            channel = self._open_channel(self.transport.get_extra_info("peername"), certificate)
            self._channels[certificate is None] = channel
        return channel

    # ---- the memory budget ---------------------------------------------------------------------------------

    async def reserve_request(self, size_bytes: int, kept_bytes: int = 0) -> None:
        """Waits for a reservation for the body, of which ``kept_bytes`` were read. Raises StatusError if many wait."""
        self._release_request()
        decided, refusals = asyncio.Event(), []

        def refuse(reason: str) -> None:
            refusals.append(reason)
            decided.set()

        allocation = self.incoming = Allocation(self._budget.requests, self._client, refuse)
        if not allocation.ask(size_bytes, decided.set, kept_bytes + AHEAD_BYTES_MAX):
            await decided.wait()
        if refusals:
            raise StatusError(StatusCode.RESOURCE_EXHAUSTED, refusals[0])
        allocation.end = self._evict
        allocation.wait_for_client()

    def request_arrived(self, size_bytes: int) -> None:
        """Counts a complete body in the memory budget."""
        if self.incoming is not None:
            self.incoming.count(size_bytes)
            self.incoming.arrived()
            asyncio.get_running_loop().call_later(LASTING_S, self.incoming.wait_for_client)

    @contextmanager
    def converting(self, size_bytes: int) -> Iterator[None]:
        """Counts a message while it waits for the server's work. A large one has its reservation already.

        Meanwhile, the client does not count as slow, and other large requests may begin. Raises StatusError.
        """
        pool = self._budget.requests
        if pool.is_exhausted:
            raise StatusError(StatusCode.UNAVAILABLE, "too much JSON waits at this server")
        if self.incoming is not None:
            self.incoming.wait_for_client()
        allocation = Allocation(pool, self._client, self._evict)
        allocation.count(min(size_bytes, SMALL_BYTES))
        try:
            with pool.delaying(self._client):
                yield
        finally:
            allocation.release()

    def count_request(self, size_bytes: int, new_bytes: int) -> None:
        """Counts a partly received body in the memory budget. Aborts the connection if the budget is exhausted."""
        if self.incoming is None:
            self.incoming = Allocation(self._budget.requests, self._client, self._evict)
        self.incoming.moved(new_bytes)
        if self.incoming.is_reserved:
            return
        self.incoming.count(size_bytes)
        self.incoming.wait_for_client()
        if self._budget.requests.is_exhausted:
            self._evict(TOO_SLOW)

    @property
    def _client(self) -> str:
        """The client's address, which identifies it in the memory budget."""
        return peer_name(self.transport.get_extra_info("peername"))

    def _evict(self, _reason: str) -> None:
        """Aborts the connection, because the memory budget needs the memory that it holds."""
        self.transport.abort()

    def _release_request(self) -> None:
        """Returns the memory of the request's body to the budget."""
        if self.incoming is not None:
            self.incoming.release()
            self.incoming = None

    # ---- responses -----------------------------------------------------------------------------------------

    async def _send(self, response: Response) -> bool:
        """Sends a response, or switches to the protocol that it names. Returns whether another request may follow."""
        asked, body, self._expects_continue = self._head, response.body, False
        if response.successor is not None:
            self._write(encode_head(response))
            await response.successor()
            return False
        keeps_alive = asked is not None and asked.keeps_alive
        if isinstance(body, bytes):
            if self._reader.is_in_body and not self._reader.body_left:
                with suppress(RemoteProtocolError):
                    self._reader.read_body()  # an empty chunked body ends here
            keeps_alive = keeps_alive and not self._reader.is_in_body
            head = encode_head(response, keeps_alive=keeps_alive)
            if asked is not None and asked.method == "HEAD":
                self._write(head)
            elif len(body) <= SMALL_BYTES:
                self.transport.write(head + body)
            else:
                self._write(head)
                await self.send(body)
        else:
            is_chunked = asked is not None and asked.version != "1.0"
            head = encode_head(response, keeps_alive=keeps_alive, is_chunked=is_chunked)
            async with aclosing(body):
                async for part in body:
                    await self.send(
                        head + (b"%x\r\n%b\r\n" % (len(part), part) if is_chunked and part else part)
                    )
                    head = b""
            self._write(head + b"0\r\n\r\n" if is_chunked else head)
        if not self._is_writable:
            await self._until_read()
        return keeps_alive and not self._reader.is_in_body  # an unread body must never become a request

    def _write(self, data: bytes) -> None:
        if data:
            self.transport.write(data)

    async def _until_read(self) -> None:
        """Waits while the client does not read. Raises TimeoutError."""
        if not self._is_writable:
            async with asyncio.timeout(REQUEST_S):
                while not self._is_writable:
                    await self._until_client_acts()

    async def _end(self) -> None:
        """Closes the connection gracefully, so that a client that is still sending gets the last response.

        Closing a socket with unread data would reset the connection. So what the client sends is read and dropped.
        """
        self._is_closing, self._idle_since = True, None
        self.transport.resume_reading()
        if self._is_at_end or not self.transport.can_write_eof():
            self.transport.close()  # TLS reads on until the client closes its side
            return
        with suppress(OSError):  # the client has reset the connection
            self.transport.write_eof()
        await asyncio.sleep(LINGER_S)
        self.transport.abort()

    # ---- another protocol after HTTP -----------------------------------------------------------------------

    async def receive(self) -> bytes:
        """Returns the next bytes received after a protocol upgrade. The reader does not parse them."""
        while not self._reader.unparsed:
            await self._until_more()
        data, self._reader.unparsed = bytes(self._reader.unparsed), bytearray()
        return data

    async def send(self, data: bytes) -> None:
        """Sends bytes, and waits while the client does not read. Raises TimeoutError if that takes too long.

        Large data is sent in pieces, and counts in the memory budget meanwhile.
        """
        if len(data) <= SMALL_BYTES:
            self._write(data)
            await self._until_read()
            return
        allocation = Allocation(self._budget.answers, self._client, self._evict)
        allocation.count_as_reserved(len(data))
        allocation.wait_for_client()
        rest = memoryview(data)
        try:
            while rest:
                self._write(bytes(rest[:SMALL_BYTES]))
                rest = rest[SMALL_BYTES:]
                await (asyncio.sleep(0) if self._is_writable else self._until_read())
                allocation.moved(SMALL_BYTES)
        except asyncio.CancelledError:
            if not self.transport.is_closing():
                self._write(bytes(rest))  # a websocket's close frame must not begin within another frame
            raise
        finally:
            allocation.release()


def _path_and_query(target: str) -> str:
    """Returns ``/path?query``, also for ``http://host/path?query`` (RFC 9112, 3.2.2)."""
    return target if target.startswith("/") else "/" + target.partition("://")[2].partition("/")[2]
