"""Serves a service over HTTP by the Connect protocol (https://connectrpc.com/docs/protocol), for curl and browsers.

Each request becomes a gRPC call in this process, at the server of the same port. So its rights, caller, key, limits,
metrics and logged command are those of gRPC. Only POST is served, because a browser always sends its ``Origin`` then.
"""

import asyncio
import base64
import math
import time
from collections import defaultdict
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, aclosing, nullcontext, suppress
from functools import partial
from http import HTTPStatus
from typing import Any, TypeAlias

from google.protobuf import any_pb2, json_format

from paxos_rsm.api.methods import status_of_error
from paxos_rsm.servicer.messages.calls import NO_STREAMS
from paxos_rsm.servicer.messages.json_messages import request_from_json, response_as_json
from paxos_rsm.servicer.messages.schema import ServiceSchema, UserMethod
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.varint import fields
from paxos_rsm.wire.codes import RpcError, StatusCode, StatusError
from paxos_rsm.wire.http1.http_connection import BodyTooLarge, HttpRequest
from paxos_rsm.wire.http1.http_responses import CLIENT_CLOSED, HTTP_STATUS, Response, json_line
from paxos_rsm.wire.inner_channel import InnerCall, InnerChannel
from paxos_rsm.wire.limits import KIB, SMALL_BYTES
from paxos_rsm.wire.metadata import Metadata, decode_metadata, encode_metadata
from paxos_rsm.wire.rpc_stream import PREFIX_BYTES, prefixed

STATUS = HTTP_STATUS | {StatusCode.CANCELLED: CLIENT_CLOSED, StatusCode.FAILED_PRECONDITION: 400}
DETAILS, DETAILS_FIELD = "grpc-status-details-bin", 3
"""The trailer with a ``google.rpc.Status``, and the field of that message with the details."""
COMPRESSED, END_OF_STREAM = b"\1", b"\2"
"""The flags of an envelope, which is otherwise the prefix of a gRPC message."""
INLINE_BYTES = 2 * KIB
"""Maximum bytes that the event loop converts itself. JSON can take seconds per MB, which would stall all callers."""
TIMEOUT_DIGITS_MAX = 10
UNARY_KINDS = "application/json", "application/proto"
STREAM_KINDS = "application/connect+json", "application/connect+proto"

Prepare: TypeAlias = Callable[[], Awaitable[None]] | None


class _JsonThread:
    """Converts one message at a time. The others wait in their calls, so a client that leaves frees its message."""

    def __init__(self) -> None:
        self.executor, self._turn = ThreadPoolExecutor(1, "paxos-rsm-json"), asyncio.Lock()

    async def run(self, convert: Callable[[], bytes], prepare: Prepare) -> bytes:
        """Awaits ``prepare`` when the turn has come. The turn ends with the work, even if the call has ended before."""
        async with AsyncExitStack() as turn:
            await turn.enter_async_context(self._turn)
            if prepare is not None:
                await prepare()
            work = asyncio.wrap_future(self.executor.submit(convert))
            turn.pop_all()
        work.add_done_callback(self._end_turn)
        await asyncio.wait([work])
        try:
            return work.result()
        finally:
            del work  # its exception refers to this frame, and so to the message

    def _end_turn(self, work: "asyncio.Future[bytes]") -> None:
        work.exception()  # if the call has ended, asyncio would log it
        self._turn.release()


class ConnectApi:
    """Answers the HTTP requests for one service."""

    def __init__(self, schema: ServiceSchema, keys: Collection[str], request_bytes_max: int) -> None:
        """``keys`` names the metadata that is logged."""
        self._schema, self._keys = schema, {*keys, "traceparent"}
        self._body_bytes_max = 2 * request_bytes_max + SMALL_BYTES  # for base64 and the names of fields
        self._threads: defaultdict[int, _JsonThread] = defaultdict(_JsonThread)
        """One for each eightfold of the size, so that no message waits for a much larger one."""

    def close(self) -> None:
        for thread in self._threads.values():
            thread.executor.shutdown(wait=False)

    async def answer(self, request: HttpRequest, channel: InnerChannel) -> Response:
        """Answers a request whose origin is allowed, by a call on ``channel``. Does not raise."""
        method = self._schema.public.get(request.path)
        kind = request.headers.get("content-type", "").partition(";")[0].strip().lower()
        if request.path in self._schema.refused_paths:
            return self._refuse_stream(request.path, kind)
        if method is not None and method.takes_stream:
            return _failure(StatusError(StatusCode.UNIMPLEMENTED, "a stream of requests needs gRPC"))
        if method is None:
            paths = filter(self._schema.public.get, self._schema.offered | self._schema.unreplicated)
            reason = f"there is no such method. The paths are {', '.join(paths):.2000}"
            return _failure(StatusError(StatusCode.UNIMPLEMENTED, reason), HTTPStatus.NOT_FOUND)
        if request.method != "POST":
            error = StatusError(StatusCode.UNIMPLEMENTED, "use POST, even for a query")
            return _failure(error, HTTPStatus.METHOD_NOT_ALLOWED, {"Allow": "POST"})
        if kind not in (kinds := STREAM_KINDS if method.is_stream else UNARY_KINDS):
            error = _invalid(f"{method.name} needs the header Content-Type: {kinds[0]}, or {kinds[1]}")
            return _failure(error, HTTPStatus.UNSUPPORTED_MEDIA_TYPE)
        is_json = kind.endswith("json")
        try:
            call = await self._begin(request, channel, method, is_json=is_json)
            if method.is_stream:
                responses = self._responses(request, channel, call, method, is_json=is_json)
                return Response(HTTPStatus.OK, _with_end(responses), kind)
            if (response := await call.small_response(INLINE_BYTES)) is None:
                [response] = [
                    each async for each in self._responses(request, channel, call, method, is_json=is_json)
                ]
            elif is_json:
                response = _as_json(response, method)
            return Response(HTTPStatus.OK, response + b"\n" if is_json else response, kind)
        except Exception as error:
            return (
                Response(HTTPStatus.OK, _end_of_stream(error), kind) if method.is_stream else _failure(error)
            )

    def _refuse_stream(self, path: str, kind: str) -> Response:
        """Connect's clients read the reason for a server stream only from a response with the status 200."""
        error, (_, service, name) = StatusError(StatusCode.UNIMPLEMENTED, NO_STREAMS), path.split("/")
        if kind in STREAM_KINDS and not self._schema.services[service].methods_by_name[name].client_streaming:
            return Response(HTTPStatus.OK, _end_of_stream(error), kind)
        return _failure(error)

    async def _begin(
        self, request: HttpRequest, channel: InnerChannel, method: UserMethod, *, is_json: bool
    ) -> InnerCall:
        """Reads the request, and sends it. Raises StatusError if it must not run."""
        keys = {*self._keys, "authorization"} if method.path in self._schema.unreplicated else self._keys
        timeout_s, metadata = _timeout_and_metadata(request.headers, keys)
        deadline = time.monotonic() + timeout_s
        try:
            async with asyncio.timeout(timeout_s) if timeout_s < math.inf else nullcontext():
                data = await _message_in(request, self._body_bytes_max, is_stream=method.is_stream)
                if is_json:
                    # Generated clients send this header, and may have a newer proto. People make typos instead.
                    is_generated = "connect-protocol-version" in request.headers
                    parse = partial(
                        request_from_json, data, method.request_type, ignores_unknown=is_generated
                    )
                    data = await self._convert(request, len(data), parse)
        except BodyTooLarge:
            raise _invalid("the request is larger than --max-request-bytes allows") from None
        except ValueError as error:
            raise _invalid(f"the request is not a valid {method.request_type.__name__}: {error}") from None
        except TimeoutError:
            deadline = 0
        if (left_s := deadline - time.monotonic()) <= 0:
            raise StatusError(StatusCode.DEADLINE_EXCEEDED, "not executed: the deadline has passed")
        return channel.call(method.path, data, left_s if left_s < math.inf else None, metadata)

    async def _responses(
        self,
        request: HttpRequest,
        channel: InnerChannel,
        call: InnerCall,
        method: UserMethod,
        *,
        is_json: bool,
    ) -> AsyncGenerator[bytes, None]:
        """Yields the encoded responses. Those that have arrived together are one piece. Raises StatusError."""
        received = bytearray()

        async def read_rest() -> None:
            while len(received) < _end_of_message(received) and (part := await call.take()):
                received.extend(part)

        encode = partial(_take_messages, received, method, is_json=is_json)
        try:
            while part := await call.take():
                received.extend(part)
                if is_json and (size := _end_of_message(received)) > SMALL_BYTES:
                    with channel.delaying_answers():  # the rest stays in the memory budget until its turn
                        encoded = [await self._convert(request, size, encode, read_rest)]
                    yield encoded.pop()  # a watch may be idle for long
                elif _end_of_message(received) <= len(received):
                    yield await self._convert(request, len(received), encode) if is_json else encode()
        except RpcError as error:
            raise StatusError(error.code, error.details, call.trailing) from None
        finally:
            call.cancel()

    async def _convert(
        self, request: HttpRequest, size_bytes: int, convert: Callable[[], bytes], prepare: Prepare = None
    ) -> bytes:
        if size_bytes <= INLINE_BYTES:
            return convert()
        with request.connection.converting(size_bytes):
            return await self._threads[size_bytes.bit_length() // 3].run(convert, prepare)


# ---- requests ----------------------------------------------------------------------------------------------


def _timeout_and_metadata(headers: Mapping[str, str], keys: Collection[str]) -> tuple[float, Metadata]:
    timeout_ms, sent = (
        headers.get("connect-timeout-ms"),
        {key: headers[key] for key in headers if key in keys},
    )
    if timeout_ms is not None and not (timeout_ms.isdecimal() and len(timeout_ms) <= TIMEOUT_DIGITS_MAX):
        raise _invalid(f"Connect-Timeout-Ms needs 1 to {TIMEOUT_DIGITS_MAX} digits")
    if wrong := [key for key, value in sent.items() if not (value.isascii() and value.isprintable())]:
        raise _invalid(f"the header {wrong[0]} must be printable ASCII")
    try:
        metadata = decode_metadata((key.encode(), value.encode()) for key, value in sent.items())
    except ValueError as error:
        raise _invalid(str(error)) from None
    return math.inf if timeout_ms is None else int(timeout_ms) / 1000, metadata


async def _message_in(request: HttpRequest, bytes_max: int, *, is_stream: bool) -> bytes:
    """Returns the one message of a request, without its envelope and compression."""
    coding = request.headers.get("connect-content-encoding" if is_stream else "content-encoding", "").lower()
    if coding not in ("", "identity", "gzip"):
        raise StatusError(
            StatusCode.UNIMPLEMENTED, "not executed: the supported encodings are gzip and identity"
        )
    data, is_compressed = await request.body(bytes_max), coding == "gzip"
    if is_stream:
        if data[:1] not in (b"\0", COMPRESSED if is_compressed else None) or _end_of_message(data) != len(
            data
        ):
            raise _invalid("the body of a stream is one byte of flags, four bytes of length, and one message")
        data, is_compressed = data[PREFIX_BYTES:], data.startswith(COMPRESSED)
    return await request.decompressed(data, bytes_max) if is_compressed and data else data


def _invalid(reason: str) -> StatusError:
    return StatusError(StatusCode.INVALID_ARGUMENT, f"not executed: {reason}")


# ---- responses ---------------------------------------------------------------------------------------------


def _end_of_message(data: bytes | bytearray) -> int:
    """Returns where the first prefixed message ends. That is beyond ``data`` if it is incomplete."""
    return PREFIX_BYTES + int.from_bytes(data[1:PREFIX_BYTES])


def _take_messages(received: bytearray, method: UserMethod, *, is_json: bool) -> bytes:
    """Removes the complete gRPC messages, and returns them as a part of a Connect response."""
    parts = []
    while (end := _end_of_message(received)) <= len(received):
        part, received[:end] = bytes(received[PREFIX_BYTES:end]), b""
        part = _as_json(part, method) if is_json else part
        parts.append(prefixed(part) if method.is_stream else part)
    return b"".join(parts)


def _as_json(response: bytes, method: UserMethod) -> bytes:
    try:
        return response_as_json(response, method.response_type)
    except ValueError as error:
        reason = f"{method.name} has succeeded, but JSON cannot express its response: {error}"
        raise StatusError(StatusCode.INTERNAL, reason) from None


async def _with_end(responses: AsyncGenerator[bytes, None]) -> AsyncGenerator[bytes, None]:
    async with aclosing(responses):
        try:
            yield b""  # sends the headers, even for a watch without a response
            async for part in responses:
                yield part
            yield _end_of_stream(None)
        except Exception as error:
            yield _end_of_stream(error)


def _end_of_stream(error: Exception | None) -> bytes:
    end = {} if error is None else {"error": _described(error)[1], "metadata": _trailers_of(error)}
    return END_OF_STREAM + prefixed(json_line(end))[1:]


def _failure(error: Exception, status: int = 0, headers: Mapping[str, str] | None = None) -> Response:
    code, described = _described(error)
    trailers = {f"trailer-{key}": ", ".join(values).strip() for key, values in _trailers_of(error).items()}
    return Response(
        status or STATUS[code], json_line(described) + b"\n", "application/json", headers or trailers
    )


def _described(error: Exception) -> tuple[StatusCode, dict[str, Any]]:
    """Returns the code of an error, and Connect's object ``Error``."""
    code, message = status_of_error(error)
    described: dict[str, Any] = {
        "code": code.name.lower().replace("cancelled", "canceled"),
        "message": message,
    }
    with suppress(*DECODE_ERRORS, LookupError, ValueError):  # the method has set none, or malformed ones
        status = fields(dict(getattr(error, "trailers", ()))[DETAILS])  # google.rpc may not be installed
        described["details"] = [
            _detail_of(any_pb2.Any.FromString(each)) for n, each in status if n == DETAILS_FIELD
        ]
    return code, described


def _trailers_of(error: Exception) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for key, value in encode_metadata(each for each in getattr(error, "trailers", ()) if each[0] != DETAILS):
        found.setdefault(key.decode(), []).append(value.decode())
    return found


def _detail_of(detail: any_pb2.Any) -> dict[str, Any]:
    found: dict[str, Any] = {
        "type": detail.TypeName(),
        "value": base64.b64encode(detail.value).decode().rstrip("="),
    }
    with suppress(Exception):  # its type is unknown here, or has no JSON
        found["debug"] = json_format.MessageToDict(detail)
    return found
