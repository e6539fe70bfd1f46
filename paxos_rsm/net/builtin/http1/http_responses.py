"""HTTP responses, and errors in the format of etcd's gateway."""

import json
import re
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from dataclasses import field
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus
from typing import Any

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.util.structs import record

HTTP_STATUS: dict[StatusCode, int] = {
    StatusCode.OK: 200,
    StatusCode.CANCELLED: 408,
    StatusCode.UNKNOWN: 500,
    StatusCode.INVALID_ARGUMENT: 400,
    StatusCode.DEADLINE_EXCEEDED: 504,
    StatusCode.NOT_FOUND: 404,
    StatusCode.ALREADY_EXISTS: 409,
    StatusCode.PERMISSION_DENIED: 403,
    StatusCode.UNAUTHENTICATED: 401,
    StatusCode.RESOURCE_EXHAUSTED: 429,
    StatusCode.FAILED_PRECONDITION: 412,
    StatusCode.ABORTED: 409,
    StatusCode.OUT_OF_RANGE: 400,
    StatusCode.UNIMPLEMENTED: 501,
    StatusCode.INTERNAL: 500,
    StatusCode.UNAVAILABLE: 503,
    StatusCode.DATA_LOSS: 500,
}
"""The mapping of etcd's gateway."""
CLIENT_CLOSED = 499
"""A status that nginx has introduced, and Connect uses."""
STATUS_LINES = {each.value: f"HTTP/1.1 {each.value} {each.phrase}\r\n" for each in HTTPStatus}
STATUS_LINES[CLIENT_CLOSED] = f"HTTP/1.1 {CLIENT_CLOSED} Client Closed Request\r\n"
LINE_BREAK = re.compile(r"[\r\n\0]")
_ENCODER = json.JSONEncoder(separators=(",", ":"))


@record
class Response:
    status: int
    body: bytes | AsyncGenerator[bytes, None] = b""
    """A generator makes a response whose parts are sent as they come."""
    content_type: str = "text/plain; charset=utf-8"
    headers: Mapping[str, str] = field(default_factory=dict)
    successor: Callable[[], Awaitable[None]] | None = None
    """With the status 101: speaks another protocol on the connection, which is closed afterwards."""


def encode_head(response: Response, *, keeps_alive: bool = True, is_chunked: bool = False) -> bytes:
    """Returns the status line and the headers. Raises ValueError if a header contains a line break."""
    head = STATUS_LINES[response.status]
    if response.successor is None:
        head += f"Content-Type: {response.content_type}\r\nDate: {_date(int(time.time()))}\r\n"
        head += "X-Content-Type-Options: nosniff\r\n"
        if isinstance(response.body, bytes):
            head += f"Content-Length: {len(response.body)}\r\n"
        else:  # nginx would hold back the parts of a stream
            head += "X-Accel-Buffering: no\r\n" + "Transfer-Encoding: chunked\r\n" * is_chunked
    for name, value in response.headers.items():
        if LINE_BREAK.search(name + value):
            raise ValueError(f"the header {name!r:.100} has a line break")
        head += f"{name}: {value}\r\n"
    # Some values echo the request, whose headers were read as Latin-1.
    return (head + ("\r\n" if keeps_alive else "Connection: close\r\n\r\n")).encode("latin-1")


@lru_cache(1)
def _date(second: int) -> str:
    return formatdate(second, usegmt=True)


def json_response(value: Any, status: int = HTTPStatus.OK) -> Response:
    return Response(status, json_line(value), "application/json")


def json_line(value: Any) -> bytes:
    """Returns compact JSON on one line, without a line feed."""
    return _ENCODER.encode(value).encode()


def error_json(code: StatusCode, message: str) -> bytes:
    return json_line({"error": message, "message": message, "code": code})


def error_response(
    code: StatusCode, message: str, status: int = 0, headers: Mapping[str, str] | None = None
) -> Response:
    """Returns an error in the form of etcd's gateway, with the HTTP status for ``code`` unless one is given."""
    return Response(status or HTTP_STATUS[code], error_json(code, message), "application/json", headers or {})
