"""etcd's API as JSON over HTTP, for shells and for tools without gRPC such as Patroni.

::

    POST /v3/kv/range {"key": "Zm9v"}            bytes in base64, 64-bit numbers as strings, defaults left out
          |  http_server.py: the client port, beside gRPC, and --listen-http-urls
          v
    gateway_calls.py: JSON -> message -> a gRPC call in this process -> message -> JSON
          |
          v
    {"header": {...}, "kvs": [{"key": "Zm9v", ...}], "count": "1"}

Paths, names, errors and HTTP statuses are those of etcd 3.4's gateway; ``/v3beta`` means the same as ``/v3``. The
header ``Grpc-Timeout`` sets a deadline. Streaming methods (``watch``, ``lease/keepalive``, ``election/observe``,
``maintenance/snapshot``) return one object ``{"result": ...}`` a line, and after a failure ``{"error": ...}``.

Each path also opens a websocket. The client's messages are the body, and each line of the response is a message.
"""

import asyncio
import re
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, suppress
from functools import partial
from http import HTTPStatus
from typing import Any

from paxos_rsm.machines.kv.types import REQUEST_TOO_LARGE
from paxos_rsm.missing_packages import explained
from paxos_rsm.server.etcd.gateway_calls import Route, from_json, json_objects, routes, to_json
from paxos_rsm.server.http_connection import BodyTooLarge, Request
from paxos_rsm.server.http_responses import (
    HTTP_STATUS,
    Response,
    error_json,
    error_response,
    json_line,
    json_response,
)
from paxos_rsm.server.rpc import StatusError, status_of_error
from paxos_rsm.wire.channel import Call, Channel
from paxos_rsm.wire.codes import RpcError, StatusCode
from paxos_rsm.wire.inner_channel import ANSWER_COPIES
from paxos_rsm.wire.metadata import decode_metadata, decode_timeout, encode_metadata

PREFIXES = ("/v3", "/v3beta")

STREAM_OBJECT_BYTES_MAX = 256 * 1024
"""Maximum size of one JSON request on a stream or a websocket."""

BEARER = "Bearer"
"""The subprotocol of a websocket that has the token as its second one. Browsers cannot set other headers."""
TOKEN_COOKIE = re.compile(r'(?:^|[;,]) *token="?([^;," ]+)')


class JsonApi:
    def __init__(self, request_bytes_max: int) -> None:
        # Base64 needs four characters for three bytes. The rest is for field names.
        self._body_bytes_max = 2 * request_bytes_max + 64 * 1024
        self._routes = {f"{prefix}/{path}": route for path, route in routes().items() for prefix in PREFIXES}

    async def answer(self, request: Request, channel: Channel) -> Response:
        """Answers a request by a gRPC call on ``channel``. Raises StatusError."""
        if request.method == "OPTIONS" and "origin" in request.headers:
            return Response(HTTPStatus.OK)
        route, words = self._routes.get(request.path), f"{request.method} {request.path[:200]}"
        if route is None:
            return error_response(StatusCode.NOT_FOUND, f"Not Found: {words}")
        if request.asks_for_websocket:
            return _open_websocket(route, request, channel)
        if request.method != "POST":
            words, status = f"Method Not Allowed: {words}", HTTPStatus.METHOD_NOT_ALLOWED
            return error_response(StatusCode.UNIMPLEMENTED, words, status, {"Allow": "POST"})
        about = _about(request.headers)
        try:
            if route.gives_stream:
                return await _in_lines(
                    route, _responses(route, self._requests(route, request), channel, about)
                )
            return await self._answer_one(route, request, channel, about)
        except RpcError as error:
            raise _as_etcd(error) from None
        except BodyTooLarge:
            code, words = StatusCode(REQUEST_TOO_LARGE.code), REQUEST_TOO_LARGE.message
            return error_response(code, words, HTTPStatus.REQUEST_ENTITY_TOO_LARGE)

    async def _answer_one(
        self, route: Route, request: Request, channel: Channel, about: Mapping[str, Any]
    ) -> Response:
        text = await request.body(self._body_bytes_max)
        data = await channel.unary(route.path, await from_json(route.request_type, text), **about)
        del text
        request.connection.hold_answer(ANSWER_COPIES * len(data))
        return json_response(await to_json(route.response_type, data))

    async def _requests(self, route: Route, request: Request) -> AsyncIterator[bytes]:
        """Yields the messages in the body as they arrive."""
        if route.takes_stream:
            async for message in json_objects(route.request_type, request.chunks(), STREAM_OBJECT_BYTES_MAX):
                yield message
        else:
            yield await from_json(route.request_type, await request.body(self._body_bytes_max))


def _open_websocket(route: Route, request: Request, channel: Channel) -> Response:
    """Takes the token from the header Authorization, or else as etcd does: from a cookie, or from the subprotocols."""
    try:
        from paxos_rsm.server import websocket  # few servers need it
    except ModuleNotFoundError as error:
        raise StatusError(StatusCode.UNIMPLEMENTED, str(explained(error))) from None
    headers = request.headers
    first, _, token = (each.strip() for each in headers.get("sec-websocket-protocol", "").partition(","))
    subprotocol = BEARER if first == BEARER else ""
    if cookie := TOKEN_COOKIE.search(headers.get("cookie", "")):
        headers = {"authorization": cookie[1], **headers}
    elif subprotocol and token:
        headers = {"authorization": token, **headers}
    return websocket.accept(request, partial(_converse, route, channel, _about(headers)), subprotocol)


async def _converse(
    route: Route, channel: Channel, about: Mapping[str, Any], chunks: AsyncIterator[bytes]
) -> AsyncGenerator[bytes, None]:
    """Yields the messages of a websocket, which are the lines that a POST would get."""
    requests = json_objects(route.request_type, chunks, STREAM_OBJECT_BYTES_MAX)
    try:
        async with aclosing(_responses(route, requests, channel, about)) as responses:
            async for data in responses:
                result = await to_json(route.response_type, data)
                yield json_line({"result": result} if route.gives_stream else result)
    except Exception as error:
        yield _error_line(error) if route.gives_stream else error_json(*_status_of(error))


async def _responses(
    route: Route, requests: AsyncIterator[bytes], channel: Channel, about: Mapping[str, Any]
) -> AsyncGenerator[bytes, None]:
    """Yields the responses of a call. Sends the requests as they arrive, or only the first if it takes no stream."""
    only = None if route.takes_stream else await anext(requests)
    call = await channel.stream(route.path, **about)
    sending = asyncio.create_task(_send(call, requests) if only is None else _discard(requests))
    try:
        if only is not None:
            call.write_nowait(only, end=True)
        while (data := await call.read()) is not None:
            yield data
    finally:
        call.cancel()
        sending.cancel()


async def _discard(requests: AsyncIterator[bytes]) -> None:
    """Reads on, so that a websocket sees the pings and the close frame behind needless requests."""
    with suppress(StatusError):
        async for _ in requests:
            pass


async def _send(call: Call, messages: AsyncIterator[bytes]) -> None:
    try:
        async for message in messages:
            await call.write(message)
        call.done_writing()
    except StatusError as error:
        call.fail(error.code, error.details)
    except RpcError:
        pass  # the reader of the responses gets the same error


async def _in_lines(route: Route, messages: AsyncGenerator[bytes, None]) -> Response:
    """Returns a response with a line for each message. Raises the error of a call that fails before the first one."""
    first = await anext(messages, None)

    async def lines() -> AsyncGenerator[bytes, None]:
        async with aclosing(messages):
            data = first
            try:
                while data is not None:
                    yield json_line({"result": await to_json(route.response_type, data)}) + b"\n"
                    data = await anext(messages, None)
            except Exception as error:
                yield _error_line(error) + b"\n"

    return Response(HTTPStatus.OK, lines(), "application/json")


def _error_line(error: Exception) -> bytes:
    """Returns the last object of a stream that has failed."""
    code, words = _status_of(error)
    status = HTTPStatus(HTTP_STATUS[code])
    told = {"grpc_code": code, "http_code": status.value, "message": words, "http_status": status.phrase}
    return json_line({"error": told})


def _status_of(error: Exception) -> tuple[StatusCode, str]:
    return status_of_error(_as_etcd(error) if isinstance(error, RpcError) else error)


def _as_etcd(error: RpcError) -> StatusError:
    is_late = error.code is StatusCode.DEADLINE_EXCEEDED
    return StatusError(error.code, "context deadline exceeded" if is_late else error.details)


def _about(headers: Mapping[str, str]) -> dict[str, Any]:
    """Returns the deadline and the metadata of a call. Raises StatusError."""
    prefix = "grpc-metadata-"  # as in etcd's gateway
    fields = [
        (name.removeprefix(prefix), value) for name, value in headers.items() if name.startswith(prefix)
    ]
    if "authorization" in headers:
        fields.append(("authorization", headers["authorization"]))
    timeout = headers.get("grpc-timeout")
    try:
        metadata = decode_metadata([(name.encode(), value.encode("latin-1")) for name, value in fields])
        encode_metadata(metadata)  # a call could not have other metadata
        timeout_s = None if timeout is None else decode_timeout(timeout.encode("latin-1"))
    except ValueError as error:
        raise StatusError(StatusCode.INVALID_ARGUMENT, f"a header is invalid: {error}") from None
    return {"timeout_s": timeout_s, "metadata": metadata}
