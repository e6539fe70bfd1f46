"""Splits the bytes of an HTTP/1 client into requests, without I/O.

One regular expression reads a head in the usual form, many times faster than h11. It accepts only what h11 accepts,
with the same result. h11 reads all other heads and all chunked bodies, so it alone decides what is malformed.
"""

import re
from collections.abc import Mapping

import h11

from paxos_rsm.util.structs import record
from paxos_rsm.util.text_files import listed

HEAD_BYTES_MAX = 16 * 1024
"""Maximum size of a request's line and headers while they are incomplete."""
USUAL_HEAD = re.compile(rb"(?:GET|POST) /[!-~]*+ HTTP/1\.[01]\r\n(?:[-\w]++:(?: [!-~]++)++\r\n)++\r\n")
"""Printable ASCII with single spaces, and no empty or folded value."""
FIELD = re.compile(r"\n([^:]++): ([^\r]++)")
SIZE_DIGITS_MAX = 18


@record
class RequestHead:
    method: str
    target: str
    version: str
    headers: Mapping[str, str]
    """Values by name in lower case. Repeated values are joined by commas."""

    @property
    def keeps_alive(self) -> bool:
        """Whether another request may follow. After a refused tunnel or websocket, the next bytes are no request."""
        headers = self.headers
        if not "1.1" <= self.version < "2" or self.method == "CONNECT":
            return False
        if "upgrade" in headers and "websocket" in headers["upgrade"].lower():
            return False
        return "connection" not in headers or "close" not in listed(headers["connection"].lower())


class RequestReader:
    """Reads one request after the other.

    The owner appends bytes to ``unparsed``. It calls ``read_body`` while ``is_in_body``, and otherwise ``read_head``.
    Both raise ``h11.RemoteProtocolError`` for malformed bytes, after which no request can be read.
    """

    def __init__(self) -> None:
        self.unparsed = bytearray()
        self.is_in_body = False
        self.body_left = 0
        """Unread bytes of a body that is not chunked."""
        self._parser: h11.Connection | None = None
        """Set from the first byte of an unusual head to its end, or to the end of its chunked body."""

    @property
    def is_in_request(self) -> bool:
        """Whether a request was read only in part."""
        return self.is_in_body or self._parser is not None

    def read_head(self) -> RequestHead | None:
        """Returns None if more bytes are needed."""
        if self._parser is None:
            if self.unparsed and self.unparsed[0] in b"\r\n":
                self.unparsed = self.unparsed.lstrip(b"\r\n")  # empty lines are ignored (RFC 9112, 2.2)
            if not self.unparsed:
                return None
            if head := self._usual_head():
                return head
            self._parser = h11.Connection(h11.SERVER, HEAD_BYTES_MAX)
        if not isinstance(event := self._next_event(self._parser), h11.Request):
            return None
        headers: dict[str, str] = {}
        for raw_name, value in event.headers:
            name, text = raw_name.decode(), value.decode("latin-1")
            headers[name] = f"{headers[name]}, {text}" if name in headers else text
        if not (is_chunked := "transfer-encoding" in headers):
            self._leave(self._parser)
            self.body_left = int(headers.get("content-length", "0"))
        self.is_in_body = is_chunked or self.body_left > 0
        return RequestHead(event.method.decode(), event.target.decode(), event.http_version.decode(), headers)

    def _usual_head(self) -> RequestHead | None:
        if (match := USUAL_HEAD.match(self.unparsed, 0, HEAD_BYTES_MAX)) is None:
            return None
        text = match[0].decode()
        fields = FIELD.findall(text)
        headers = {name.lower(): value for name, value in fields}
        size = headers.get("content-length", "0")
        if len(headers) < len(fields) or "host" not in headers or "transfer-encoding" in headers:
            return None
        if not size.isdigit() or len(size) > SIZE_DIGITS_MAX:
            return None
        del self.unparsed[: len(text)]
        self.body_left = int(size)
        self.is_in_body = self.body_left > 0
        method, target, rest = text.split(" ", 2)
        return RequestHead(method, target, rest[5:8], headers)

    def read_body(self) -> bytes:
        """Returns a part of the body, or ``b""`` if it has ended or more bytes are needed."""
        if self._parser is None:
            part = bytes(self.unparsed[: self.body_left])
            del self.unparsed[: self.body_left]
            self.body_left -= len(part)
            self.is_in_body = self.body_left > 0
            return part
        if isinstance(event := self._next_event(self._parser), h11.EndOfMessage):
            self._leave(self._parser)
            self.is_in_body = False
        return bytes(event.data) if isinstance(event, h11.Data) else b""

    def _next_event(self, parser: h11.Connection) -> object:
        if self.unparsed:
            parser.receive_data(bytes(self.unparsed))
            self.unparsed.clear()
        try:
            return parser.next_event()
        except h11.RemoteProtocolError as error:
            error.__traceback__ = None  # h11's frames refer to the error
            self.unparsed += parser.trailing_data[0]  # the owner may recognize another protocol
            raise

    def _leave(self, parser: h11.Connection) -> None:
        """Takes back the bytes that h11 has not used."""
        self._parser, self.unparsed = None, bytearray(parser.trailing_data[0])
