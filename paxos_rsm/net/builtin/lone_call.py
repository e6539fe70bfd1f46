"""One unary call over a blocking socket, for processes that make one call and exit.

Importing asyncio, hpack and protobuf takes ten times as long as the call. So this module speaks only as much HTTP/2 as
a successful call needs. It never reports an error: after anything unexpected, the caller repeats the call with a
:class:`~paxos_rsm.net.builtin.channel.Channel`. Therefore it is only for idempotent calls.
"""

import select
import socket
import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator

DATA, HEADERS, RST_STREAM, SETTINGS, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 7, 8
END_STREAM = 1
END_HEADERS = 4
PADDED_OR_PRIORITY = 0x28
HEAD_BYTES = 9

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
WINDOW = b"\0\4\x7f\xff\xff\xff"
WINDOW_INCREMENT = (2**31 - 2**16).to_bytes(4, "big")
"""Bytes that raise the window of a new connection to its maximum."""

POST_HTTP = b"\x83\x86"
STATUS_200 = b"\x88"
FIELD_BYTES_MAX = 126
"""Longer names and values need another encoding of their length."""
REQUEST_BYTES_MAX = 16_000
"""Larger requests need several frames."""
HEAD_START_S = 0.005
"""Seconds that an address has to accept the connection before the next one is tried, too."""
CONNECT_S = 1.0
ALIVE_FACTOR = 3
"""Factor for the timeout if the server has sent something and no other is near. It may wait for a distant leader."""


def call(
    host: str, port: int, method: str, request: bytes, timeout_s: float, *others: tuple[str, int]
) -> bytes | None:
    """Makes a unary call and returns its response. Returns None after a timeout, an error or anything unexpected.

    If ``host`` does not accept the connection within ``HEAD_START_S``, the ``others`` are tried in parallel. The first
    server to accept gets the call. The timeout grows by the time that connecting took.
    """
    if len(request) > REQUEST_BYTES_MAX:
        return None
    began = time.monotonic()
    servers = [(host, port), *others]
    attempts: dict[socket.socket, tuple[str, int]] = {}

    def response_chunks() -> "Iterator[bytes]":
        """Yields the server's bytes until the timeout.

        Waits ``ALIVE_FACTOR`` times as long if the server has sent something and no other server connects as quickly.
        """
        due = began + 2 * connect_s
        is_alive = False
        for chunk in _chunks(connection, due + timeout_s):
            is_alive = True
            yield chunk
        other_servers = [each for each in servers if each != attempts[connection]]
        if is_alive and _first_connection(other_servers, attempts, connect_s) is None:
            yield from _chunks(connection, due + ALIVE_FACTOR * timeout_s)

    try:
        first = _first_connection(servers, attempts, CONNECT_S)
        if first is None:
            return None
        connection, connect_s = first, time.monotonic() - began
        connection.settimeout(timeout_s)
        connection.sendall(_encode_request(*attempts[connection], method, request))
        return _response(response_chunks())
    except (OSError, UnicodeError):
        return None
    finally:
        for each in attempts:
            each.close()


def _first_connection(
    servers: list[tuple[str, int]], attempts: dict[socket.socket, tuple[str, int]], timeout_s: float
) -> socket.socket | None:
    """Starts connecting to the servers ``HEAD_START_S`` apart. Returns the first connected socket, or None.

    Records every socket and its server in ``attempts``. The caller must close them.
    """
    pending: list[socket.socket] = []

    def connected(wait_s: float) -> socket.socket | None:
        """Returns a pending socket that connects within ``wait_s``. Drops those that fail."""
        while pending and (writable := select.select([], pending, [], wait_s)[1]):
            pending.remove(writable[0])
            try:
                writable[0].getpeername()
            except OSError:
                continue
            return writable[0]
        return None

    for host, port in servers:
        # A str would import the codec for IDNA.
        for family, kind, _, _, address in socket.getaddrinfo(
            host.encode("ascii"), port, type=socket.SOCK_STREAM
        ):
            try:
                attempt = socket.socket(family, kind)
            except OSError:
                continue  # the machine has no IPv6
            attempts[attempt] = host, port
            attempt.setblocking(False)
            attempt.connect_ex(address)
            pending.append(attempt)
            if connection := connected(HEAD_START_S):
                return connection
    return connected(timeout_s)


def _encode_request(host: str, port: int, method: str, request: bytes) -> bytes:
    """Returns all bytes that the client sends: the preface, the largest windows, and the request on stream 1."""
    fields = {
        ":path": method,
        ":authority": f"{host}:{port}",
        "te": "trailers",
        "content-type": "application/grpc",
    }
    block = POST_HTTP + b"".join(_field(name, value) for name, value in fields.items())
    setup = PREFACE + _frame(SETTINGS, 0, 0, WINDOW) + _frame(WINDOW_UPDATE, 0, 0, WINDOW_INCREMENT)
    data = _frame(DATA, END_STREAM, 1, _prefix(len(request)) + request)
    return setup + _frame(HEADERS, END_HEADERS, 1, block) + data


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big") + payload


def _prefix(size: int) -> bytes:
    """Returns what gRPC puts before a message that is not compressed."""
    return b"\0" + size.to_bytes(4, "big")


def _field(name: str, value: str) -> bytes:
    """Encodes a header field without compression."""
    if len(value) > FIELD_BYTES_MAX:
        raise UnicodeError("too long")
    return bytes((0, len(name))) + name.encode() + bytes((len(value),)) + value.encode("ascii")


STATUS_OK = _field("grpc-status", "0")


def _chunks(connection: socket.socket, deadline: float) -> "Iterator[bytes]":
    """Yields what arrives before the deadline. An empty chunk means that the server has closed the connection."""
    while (left_s := deadline - time.monotonic()) > 0 and select.select([connection], [], [], left_s)[0]:
        yield connection.recv(1 << 18)


def _response(chunks: "Iterator[bytes]") -> bytes | None:
    """Reads frames up to the trailers. Returns the message if the call has succeeded, otherwise None."""
    received, message = bytearray(), bytearray()
    while True:
        size = HEAD_BYTES + int.from_bytes(received[:3], "big")  # a frame begins with its payload length
        if len(received) < max(size, HEAD_BYTES):
            more = next(chunks, b"")
            if not more:
                return None
            received += more
            continue
        kind, flags, payload = received[3], received[4], bytes(received[HEAD_BYTES:size])
        del received[:size]
        if kind in (RST_STREAM, GOAWAY) or (kind in (DATA, HEADERS) and flags & PADDED_OR_PRIORITY):
            return None
        if kind == DATA:
            message += payload
        elif kind == HEADERS and flags == END_HEADERS | END_STREAM:  # the trailers
            is_one_message = len(message) >= 5 and message[:5] == _prefix(len(message) - 5)
            return bytes(message[5:]) if payload == STATUS_OK and is_one_message else None
        elif kind == HEADERS and not payload.startswith(STATUS_200):
            return None
