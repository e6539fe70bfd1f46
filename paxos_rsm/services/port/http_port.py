"""Serves a service over HTTP by the Connect protocol (https://connectrpc.com/docs/protocol), for curl and browsers.

Each request becomes a gRPC call in this process, at the server of the same port. So its rights, caller, key, limits,
metrics and logged command are those of gRPC. Only POST is served, because a browser always sends its ``Origin`` then.
"""

import asyncio
import math
import time
from collections.abc import AsyncGenerator, Collection
from contextlib import aclosing, nullcontext
from functools import partial
from http import HTTPStatus

from paxos_rsm.net.builtin.codes import RpcError, StatusCode, StatusError
from paxos_rsm.net.builtin.http1.http_connection import BodyTooLarge, HttpRequest
from paxos_rsm.net.builtin.http1.http_responses import Response
from paxos_rsm.net.builtin.inner_channel import InnerCall, InnerChannel
from paxos_rsm.net.builtin.limits import SMALL_BYTES
from paxos_rsm.net.builtin.rpc_stream import PREFIX_BYTES, prefixed
from paxos_rsm.services.messages.calls import NO_STREAMS
from paxos_rsm.services.messages.json_messages import request_from_json, response_as_json
from paxos_rsm.services.messages.schema import ServiceSchema, UserMethod
from paxos_rsm.services.port.connect_errors import end_of_stream, failure_response
from paxos_rsm.services.port.connect_requests import (
    end_of_envelope,
    invalid_request,
    message_in,
    metadata_in,
    timeout_in,
)
from paxos_rsm.services.port.json_threads import INLINE_BYTES, JsonThreads

UNARY_TYPES = "application/json", "application/proto"
STREAM_TYPES = "application/connect+json", "application/connect+proto"
TOO_LATE = "not executed: the deadline has passed"


class ConnectApi:
    """Answers the HTTP requests for one service."""

    def __init__(self, schema: ServiceSchema, keys: Collection[str], request_bytes_max: int) -> None:
        """``keys`` names the metadata that is logged."""
        self._schema = schema
        self._keys = {*keys, "traceparent"}
        self._body_bytes_max = 2 * request_bytes_max + SMALL_BYTES  # for base64 and the names of fields
        self._threads = JsonThreads()

    def close(self) -> None:
        self._threads.close()

    async def answer(self, request: HttpRequest, channel: InnerChannel) -> Response:
        """Answers a request whose origin is allowed, by a call on ``channel``. Does not raise."""
        content_type = request.headers.get("content-type", "").partition(";")[0].strip().lower()
        refusal = self._refusal(request, content_type)
        if refusal is not None:
            return refusal
        method = self._schema.public[request.path]
        call = _ConnectCall(request, channel, method, self._threads, is_json=content_type.endswith("json"))
        keys = {*self._keys, "authorization"} if method.path in self._schema.unreplicated else self._keys
        try:
            inner = await call.begin(keys, self._body_bytes_max)
            if method.is_stream:
                return Response(HTTPStatus.OK, call.stream_body(inner), content_type)
            return Response(HTTPStatus.OK, await call.unary_body(inner), content_type)
        except Exception as error:
            if method.is_stream:
                return Response(HTTPStatus.OK, end_of_stream(error), content_type)
            return failure_response(error)

    def _refusal(self, request: HttpRequest, content_type: str) -> Response | None:
        """Returns the response if the path, the HTTP method or the content type does not suit a method."""
        if request.path in self._schema.refused_paths:
            return self._refuse_stream(request.path, content_type)
        method = self._schema.public.get(request.path)
        if method is None:
            return self._refuse_path()
        if method.takes_stream:
            return failure_response(StatusError(StatusCode.UNIMPLEMENTED, "a stream of requests needs gRPC"))
        if request.method != "POST":
            error = StatusError(StatusCode.UNIMPLEMENTED, "use POST, even for a query")
            return failure_response(error, HTTPStatus.METHOD_NOT_ALLOWED, {"Allow": "POST"})
        json_type, proto_type = STREAM_TYPES if method.is_stream else UNARY_TYPES
        if content_type not in (json_type, proto_type):
            error = invalid_request(
                f"{method.name} needs the header Content-Type: {json_type}, or {proto_type}"
            )
            return failure_response(error, HTTPStatus.UNSUPPORTED_MEDIA_TYPE)
        return None

    def _refuse_path(self) -> Response:
        schema = self._schema
        paths = [path for path in schema.offered | schema.unreplicated if path in schema.public]
        reason = f"there is no such method. The paths are {', '.join(paths):.2000}"
        return failure_response(StatusError(StatusCode.UNIMPLEMENTED, reason), HTTPStatus.NOT_FOUND)

    def _refuse_stream(self, path: str, content_type: str) -> Response:
        """Connect's clients read the reason for a server stream only from a response with the status 200."""
        error = StatusError(StatusCode.UNIMPLEMENTED, NO_STREAMS)
        _, service, name = path.split("/")
        takes_stream = self._schema.services[service].methods_by_name[name].client_streaming
        if content_type in STREAM_TYPES and not takes_stream:
            return Response(HTTPStatus.OK, end_of_stream(error), content_type)
        return failure_response(error)


class _ConnectCall:
    """Turns one HTTP request into a gRPC call, and that call's responses into the body of the HTTP response."""

    def __init__(
        self,
        request: HttpRequest,
        channel: InnerChannel,
        method: UserMethod,
        threads: JsonThreads,
        *,
        is_json: bool,
    ) -> None:
        self._request = request
        self._channel = channel
        self._method = method
        self._threads = threads
        self._is_json = is_json
        self._received = bytearray()
        """The bytes of gRPC's responses that are not converted yet. They begin with an envelope."""

    # ---- the request ---------------------------------------------------------------------------------------

    async def begin(self, keys: Collection[str], body_bytes_max: int) -> InnerCall:
        """Reads the request, and sends it with the headers in ``keys``. Raises StatusError if it must not run."""
        timeout_s = timeout_in(self._request.headers)
        metadata = metadata_in(self._request.headers, keys)
        deadline = time.monotonic() + timeout_s
        try:
            async with asyncio.timeout(timeout_s) if timeout_s < math.inf else nullcontext():
                message = await self._read_message(body_bytes_max)
        except TimeoutError:
            raise StatusError(StatusCode.DEADLINE_EXCEEDED, TOO_LATE) from None
        left_s = deadline - time.monotonic()
        if left_s <= 0:
            raise StatusError(StatusCode.DEADLINE_EXCEEDED, TOO_LATE)
        call = self._channel.call(self._method.path, message, left_s if left_s < math.inf else None, metadata)
        call.body_allocation = self._request.connection.incoming
        return call

    async def _read_message(self, body_bytes_max: int) -> bytes:
        """Returns the request as serialized protobuf."""
        request_type = self._method.request_type
        try:
            message = await message_in(self._request, body_bytes_max, is_stream=self._method.is_stream)
            if not self._is_json:
                return message
            parse = partial(request_from_json, message, request_type)
            return await self._threads.convert(self._request, len(message), parse)
        except BodyTooLarge:
            raise invalid_request("the request is larger than --max-request-bytes allows") from None
        except ValueError as error:
            raise invalid_request(f"the request is not a valid {request_type.__name__}: {error}") from None

    # ---- the responses -------------------------------------------------------------------------------------

    async def unary_body(self, call: InnerCall) -> bytes:
        """Returns the body of a successful unary call. Raises its failure."""
        response = await call.small_response(INLINE_BYTES)
        if response is None:  # it is large, or the call has failed
            [response] = [each async for each in self._pieces(call)]
        elif self._is_json:
            response = self._as_json(response)
        return response + b"\n" if self._is_json else response

    async def stream_body(self, call: InnerCall) -> AsyncGenerator[bytes, None]:
        """Yields the pieces of a stream's body. The last one has the outcome."""
        async with aclosing(self._pieces(call)) as pieces:
            try:
                yield b""  # sends the headers, even for a watch without a response
                async for piece in pieces:
                    yield piece
                yield end_of_stream(None)
            except Exception as error:
                yield end_of_stream(error)

    async def _pieces(self, call: InnerCall) -> AsyncGenerator[bytes, None]:
        """Yields the converted responses. Those that have arrived together are one piece. Raises StatusError."""
        try:
            while await self._receive(call):
                size_bytes = end_of_envelope(self._received)
                if self._is_json and size_bytes > SMALL_BYTES:
                    yield await self._convert_large(
                        call, size_bytes
                    )  # no variable keeps it while a watch is idle
                elif size_bytes > len(self._received):
                    continue
                elif self._is_json:
                    yield await self._threads.convert(self._request, len(self._received), self._take_complete)
                else:
                    yield self._take_complete()
        except RpcError as error:
            raise StatusError(error.code, error.details, call.trailing) from None
        finally:
            call.cancel()

    async def _receive(self, call: InnerCall) -> bool:
        """Appends the next bytes of the responses. Returns False at their end."""
        part = await call.take()
        if not part:
            return False
        self._received.extend(part)
        return True

    async def _convert_large(self, call: InnerCall, size_bytes: int) -> bytes:
        """Leaves the rest of a large response in the memory budget until a thread is free to convert it."""

        async def receive_rest() -> None:
            while len(self._received) < end_of_envelope(self._received):
                if not await self._receive(call):
                    return

        with self._channel.delaying_answers():
            return await self._threads.convert(self._request, size_bytes, self._take_complete, receive_rest)

    def _take_complete(self) -> bytes:
        """Removes the responses that have arrived completely, and returns them as a piece of the body."""
        received = self._received
        parts = []
        while end_of_envelope(received) <= len(received):
            end = end_of_envelope(received)
            response = bytes(received[PREFIX_BYTES:end])
            del received[:end]
            if self._is_json:
                response = self._as_json(response)
            parts.append(prefixed(response) if self._method.is_stream else response)
        return b"".join(parts)

    def _as_json(self, response: bytes) -> bytes:
        try:
            return response_as_json(response, self._method.response_type)
        except ValueError as error:
            reason = f"{self._method.name} has succeeded, but JSON cannot express its response: {error}"
            raise StatusError(StatusCode.INTERNAL, reason) from None
