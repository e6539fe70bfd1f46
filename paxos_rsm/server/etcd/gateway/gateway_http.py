"""etcd's API as JSON over HTTP, for shells and for tools without gRPC such as Patroni.

::

    POST /v3/kv/range {"key": "Zm9v"}            bytes in base64, 64-bit numbers as strings, defaults left out
          |  http_server.py: the client port, beside gRPC, and --listen-http-urls
          v
    gateway_calls.py: JSON -> message -> a gRPC call in this process -> gateway_lines.py: message -> JSON
          |
          v
    {"header": {...}, "kvs": [{"key": "Zm9v", ...}], "count": "1"}

Paths, names, errors and HTTP statuses are those of etcd 3.4's gateway; ``/v3beta`` means the same as ``/v3``. The
header ``Grpc-Timeout`` sets a deadline. Streaming methods (``watch``, ``lease/keepalive``, ``election/observe``,
``maintenance/snapshot``) return one object ``{"result": ...}`` a line, and after a failure ``{"error": ...}``.

Each path also opens a websocket. The client's messages are the body, and each line of the response is a message.
"""

import re
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import aclosing, suppress
from functools import partial
from http import HTTPStatus
from typing import Any

from paxos_rsm.calls.methods import status_of_error
from paxos_rsm.net.builtin.codes import RpcError, StatusCode, StatusError
from paxos_rsm.net.builtin.http1.http_connection import BodyTooLarge, HttpRequest
from paxos_rsm.net.builtin.http1.http_responses import (
    HTTP_STATUS,
    Response,
    error_json,
    error_response,
    json_line,
)
from paxos_rsm.net.builtin.inner_channel import InnerCall, InnerChannel
from paxos_rsm.net.builtin.metadata import Metadata, decode_metadata, decode_timeout, encode_metadata
from paxos_rsm.server.etcd.gateway.gateway_calls import GatewayRoute, from_json, json_objects, routes, to_json
from paxos_rsm.server.etcd.gateway.gateway_lines import STEP_BYTES, JsonLines
from paxos_rsm.server.etcd.screening import Screen
from paxos_rsm.server.etcd.services import EtcdServices
from paxos_rsm.store.machine.types import REQUEST_TOO_LARGE
from paxos_rsm.util.missing_packages import explained
from paxos_rsm.util.structs import record
from paxos_rsm.util.tasks import start_task

PREFIXES = ("/v3", "/v3beta")
JSON = "application/json"

STREAM_OBJECT_BYTES_MAX = 256 * 1024
"""Maximum size of one JSON request on a stream or a websocket."""

BEARER = "Bearer"
"""The subprotocol of a websocket that has the token as its second one. Browsers cannot set other headers."""
TOKEN_COOKIE = re.compile(r'(?:^|[;,]) *token="?([^;," ]+)')


@record
class _JsonCall:
    """The gRPC call for one request. Implements Claimant."""

    etcd: EtcdServices
    route: GatewayRoute
    channel: InnerChannel
    timeout_s: float | None
    metadata: Metadata

    def invocation_metadata(self) -> Metadata:
        return self.metadata

    def certificate(self) -> Mapping[str, Any] | None:
        return self.channel.certificate

    async def message(self, text: bytes) -> bytes:
        """Converts the JSON of a unary request to a serialized message. Raises StatusError."""
        return await from_json(self.route.request_type, text, self._screen())

    def messages(self, chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """Yields the requests of a stream as they arrive. Raises StatusError."""
        return json_objects(self.route.request_type, chunks, STREAM_OBJECT_BYTES_MAX, self._screen())

    def _screen(self) -> Screen:
        return Screen(self.etcd.calls, self.etcd.store, self.route.path, self)

    async def _step(self) -> None:
        with self.channel.delaying_answers():
            await self.etcd.calls.large.pace.step()

    def begin(self, single: bytes | None) -> InnerCall:
        """Begins the call with its one request, or with None for a stream of requests."""
        return self.channel.call(self.route.path, single, self.timeout_s, self.metadata)

    async def lines(
        self, call: InnerCall, requests: AsyncIterator[bytes] | None = None
    ) -> AsyncGenerator[bytes, None]:
        """Yields the responses as parts of JSON lines. Raises RpcError.

        Meanwhile sends ``requests``, or discards them if the method takes only one.
        """
        route, sending = self.route, None
        if requests is not None:
            sending = start_task(_send(call, requests) if route.takes_stream else _discard(requests))
        try:
            lines = JsonLines(call, self._step)
            async for part in lines.parts(route.response_type, is_stream=route.gives_stream):
                yield part
        finally:
            call.cancel()
            if sending is not None:
                sending.cancel()


class JsonApi:
    def __init__(self, etcd: EtcdServices) -> None:
        self._etcd = etcd
        # Base64 needs four characters for three bytes. The rest is for field names.
        self._body_bytes_max = 2 * etcd.calls.request_bytes_max + 64 * 1024
        self._routes = {f"{prefix}/{path}": route for path, route in routes().items() for prefix in PREFIXES}

    async def answer(self, request: HttpRequest, channel: InnerChannel) -> Response:
        """Answers a request by a gRPC call on ``channel``. Raises StatusError."""
        if request.method == "OPTIONS" and "origin" in request.headers:
            return Response(HTTPStatus.OK)
        route, message = self._routes.get(request.path), f"{request.method} {request.path[:200]}"
        if route is None:
            return error_response(StatusCode.NOT_FOUND, f"Not Found: {message}")
        if request.asks_for_websocket:
            return _open_websocket(request, partial(_JsonCall, self._etcd, route, channel))
        if request.method != "POST":
            message, status = f"Method Not Allowed: {message}", HTTPStatus.METHOD_NOT_ALLOWED
            return error_response(StatusCode.UNIMPLEMENTED, message, status, {"Allow": "POST"})
        call = _JsonCall(self._etcd, route, channel, *_timeout_and_metadata(request.headers))
        try:
            return await self._answer_post(request, call)
        except RpcError as error:
            raise _as_etcd(error) from None
        except BodyTooLarge:
            code, message = StatusCode(REQUEST_TOO_LARGE.code), REQUEST_TOO_LARGE.message
            return error_response(code, message, HTTPStatus.REQUEST_ENTITY_TOO_LARGE)

    async def _answer_post(self, request: HttpRequest, call: _JsonCall) -> Response:
        """Answers a POST, with a streamed body unless it is one short line. Raises errors that precede the response."""
        if call.route.takes_stream:
            lines = call.lines(call.begin(None), call.messages(request.chunks()))
        else:
            begun = call.begin(await call.message(await request.body(self._body_bytes_max)))
            response = None if call.route.gives_stream else await begun.small_response(STEP_BYTES)
            if response is not None:
                return Response(HTTPStatus.OK, json_line(to_json(call.route.response_type, response)), JSON)
            lines = call.lines(begun)
        first = await anext(lines, b"")
        if call.route.gives_stream or not first.endswith(b"\n"):
            return Response(HTTPStatus.OK, _with_error_line(call.route, first, lines), JSON)
        await anext(lines, None)  # the end of the call
        return Response(HTTPStatus.OK, first[:-1], JSON)


def _open_websocket(
    request: HttpRequest, call_with: Callable[[float | None, Metadata], _JsonCall]
) -> Response:
    """Accepts a websocket. Its token comes from ``Authorization``, or as in etcd from a cookie or a subprotocol."""
    try:
        from paxos_rsm.net.builtin.http1 import websocket  # few servers need it
    except ModuleNotFoundError as error:
        raise StatusError(StatusCode.UNIMPLEMENTED, str(explained(error))) from None
    headers = request.headers
    first, _, token = (each.strip() for each in headers.get("sec-websocket-protocol", "").partition(","))
    subprotocol = BEARER if first == BEARER else ""
    if cookie := TOKEN_COOKIE.search(headers.get("cookie", "")):
        headers = {"authorization": cookie[1], **headers}
    elif subprotocol and token:
        headers = {"authorization": token, **headers}
    return websocket.accept(
        request, partial(_websocket_messages, call_with(*_timeout_and_metadata(headers))), subprotocol
    )


def _websocket_messages(call: _JsonCall, chunks: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
    """Yields the messages of a websocket, which are the lines that a POST would get."""

    async def lines() -> AsyncGenerator[bytes, None]:
        requests = call.messages(chunks)
        single = None if call.route.takes_stream else await anext(requests)
        async with aclosing(call.lines(call.begin(single), requests)) as parts:
            async for part in parts:
                yield part

    return _with_error_line(call.route, b"", lines())


async def _discard(requests: AsyncIterator[bytes]) -> None:
    """Reads and drops further requests, so that a websocket still sees the pings and the close frame behind them."""
    with suppress(StatusError):
        async for _ in requests:
            pass


async def _send(call: InnerCall, messages: AsyncIterator[bytes]) -> None:
    try:
        async for message in messages:
            await call.give(message)
        call.end_requests()
    except StatusError as error:
        call.cancel(RpcError(error.code, error.details))


async def _with_error_line(
    route: GatewayRoute, first: bytes, rest: AsyncGenerator[bytes, None]
) -> AsyncGenerator[bytes, None]:
    """Yields ``first``, unless it is empty, and then ``rest``. If ``rest`` fails, the last line has the error."""
    part = first
    async with aclosing(rest):
        try:
            if part:
                yield part
            async for part in rest:
                yield part
        except Exception as error:
            if part and not part.endswith(b"\n"):
                yield b"\n"
            yield (_error_line(error) if route.gives_stream else error_json(*_status_of(error))) + b"\n"


def _error_line(error: Exception) -> bytes:
    """Returns the last object of a stream that has failed."""
    code, message = _status_of(error)
    status = HTTPStatus(HTTP_STATUS[code])
    fields = {"grpc_code": code, "http_code": status.value, "message": message, "http_status": status.phrase}
    return json_line({"error": fields})


def _status_of(error: Exception) -> tuple[StatusCode, str]:
    return status_of_error(_as_etcd(error) if isinstance(error, RpcError) else error)


def _as_etcd(error: RpcError) -> StatusError:
    is_late = error.code is StatusCode.DEADLINE_EXCEEDED
    return StatusError(error.code, "context deadline exceeded" if is_late else error.details)


def _timeout_and_metadata(headers: Mapping[str, str]) -> tuple[float | None, Metadata]:
    """Returns the timeout and the gRPC metadata in a request's headers. Raises StatusError."""
    prefix = "grpc-metadata-"  # as in etcd's gateway
    fields = [(key.removeprefix(prefix), value) for key, value in headers.items() if key.startswith(prefix)]
    if "authorization" in headers:
        fields.append(("authorization", headers["authorization"]))
    timeout = headers.get("grpc-timeout")
    if not fields and timeout is None:
        return None, ()
    try:
        metadata = decode_metadata([(name.encode(), value.encode("latin-1")) for name, value in fields])
        encode_metadata(metadata)  # raises ValueError for values that a call cannot send
        timeout_s = None if timeout is None else decode_timeout(timeout.encode("latin-1"))
    except ValueError as error:
        raise StatusError(StatusCode.INVALID_ARGUMENT, f"a header is invalid: {error}") from None
    return timeout_s, metadata
