"""HTTP responses, and errors in the format of etcd's gateway."""

import json
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from dataclasses import field
from http import HTTPStatus
from typing import Any

from paxos_rsm.util.structs import record
from paxos_rsm.wire.codes import StatusCode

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


@record
class Response:
    status: int
    body: bytes | AsyncGenerator[bytes, None] = b""
    """A generator makes a response whose parts are sent as they come."""
    content_type: str = "text/plain; charset=utf-8"
    headers: Mapping[str, str] = field(default_factory=dict)
    successor: Callable[[], Awaitable[None]] | None = None
    """With the status 101: speaks another protocol on the connection, which is closed afterwards."""


def json_response(value: Any, status: int = HTTPStatus.OK) -> Response:
    return Response(status, json_line(value), "application/json")


def json_line(value: Any) -> bytes:
    """Returns compact JSON on one line, without a line feed."""
    return json.dumps(value, separators=(",", ":")).encode()


def error_json(code: StatusCode, message: str) -> bytes:
    return json_line({"error": message, "message": message, "code": code})


def error_response(
    code: StatusCode, message: str, status: int = 0, headers: Mapping[str, str] | None = None
) -> Response:
    """Returns an error in the form of etcd's gateway, with the HTTP status for ``code`` unless one is given."""
    return Response(status or HTTP_STATUS[code], error_json(code, message), "application/json", headers or {})
