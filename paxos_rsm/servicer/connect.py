"""Serves a service over HTTP by the Connect protocol (https://connectrpc.com/docs/protocol), for curl and browsers.

Each request becomes a gRPC call in this process, at the server of the same port. So its rights, caller, key, limits,
metrics and logged command are those of gRPC. Only POST is served, because a browser always sends its ``Origin`` then.
"""

import asyncio
import base64
import time
from collections.abc import AsyncGenerator, Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, suppress
from functools import partial
from http import HTTPStatus
from typing import Any, TypeAlias

from google.protobuf import any_pb2, json_format

from paxos_rsm.api.methods import status_of_error
from paxos_rsm.servicer.calls import NO_STREAMS
from paxos_rsm.servicer.json_messages import request_from_json, response_as_json
from paxos_rsm.servicer.schema import ServiceSchema, UserMethod
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.varint import field_at
from paxos_rsm.wire.channel import ChannelCall
from paxos_rsm.wire.codes import RpcError, StatusCode, StatusError
from paxos_rsm.wire.http1.http_connection import BodyTooLarge, HttpRequest
from paxos_rsm.wire.http1.http_responses import CLIENT_CLOSED, HTTP_STATUS, Response, json_line
from paxos_rsm.wire.inner_channel import InnerChannel
from paxos_rsm.wire.limits import KIB, SMALL_BYTES
from paxos_rsm.wire.metadata import Metadata, decode_metadata, encode_metadata
from paxos_rsm.wire.rpc_stream import PREFIX_BYTES, prefixed

STATUS = HTTP_STATUS | {StatusCode.CANCELLED: CLIENT_CLOSED, StatusCode.FAILED_PRECONDITION: 400}
DETAILS = "grpc-status-details-bin"
COMPRESSED, END_OF_STREAM = b"\1", b"\2"
"""The flags of an envelope, which is otherwise the prefix of a gRPC message."""
INLINE_BYTES = 2 * KIB
"""Maximum bytes that the event loop converts itself. JSON takes up to 2 s per MB, which would stall all callers."""
TIMEOUT_DIGITS_MAX = 10

Encode: TypeAlias = Callable[[bytes], bytes]


class ConnectApi:
    """Answers the HTTP requests for one service.

    Invariant: only one large response at a time is outside the memory budget, while it is read and converted.
    """

    def __init__(self, schema: ServiceSchema, keys: Collection[str], request_bytes_max: int) -> None:
        """``keys`` names the metadata that is logged."""
        self._schema, self._keys = schema, {*keys, "traceparent"}
        self._body_bytes_max = 2 * request_bytes_max + SMALL_BYTES  # for base64 and the names of fields
        # Two, so that an ordinary message does not wait for a huge one.
        self._threads = [ThreadPoolExecutor(1, "paxos-rsm-json") for _ in range(2)]
        self._large_response = asyncio.Lock()

    def close(self) -> None:
        for thread in self._threads:
            thread.shutdown(wait=False)

    async def answer(self, request: HttpRequest, channel: InnerChannel) -> Response:
        """Answers a request whose origin is allowed, by a call on ``channel``. Does not raise."""
        method = self._schema.served.get(request.path)
        if request.path in self._schema.refused_paths:
            return _failure(StatusError(StatusCode.UNIMPLEMENTED, NO_STREAMS))
        if method is None:
            reason = f"there is no such method. The paths are {', '.join(self._schema.offered):.2000}"
            return _failure(StatusError(StatusCode.UNIMPLEMENTED, reason), HTTPStatus.NOT_FOUND)
        if request.method != "POST":
            error = StatusError(StatusCode.UNIMPLEMENTED, "use POST, even for a query")
            return _failure(error, HTTPStatus.METHOD_NOT_ALLOWED, {"Allow": "POST"})
        kind = request.headers.get("content-type", "").partition(";")[0].strip().lower()
        prefix = "application/connect+" if method.is_stream else "application/"
        if kind not in (f"{prefix}json", f"{prefix}proto"):
            error = _invalid(f"{method.name} needs the header Content-Type: {prefix}json, or {prefix}proto")
            return _failure(error, HTTPStatus.UNSUPPORTED_MEDIA_TYPE)
        is_json = kind.endswith("json")
        try:
            call = await self._begin(request, channel, method, is_json=is_json)
            responses = self._responses(call, channel, partial(_encoded, method, is_json))
            if method.is_stream:
                return Response(HTTPStatus.OK, _with_end(responses), kind)
            [response] = [each async for each in responses]
            return Response(HTTPStatus.OK, response + b"\n" * is_json, kind)  # for terminals
        except Exception as error:
            return (
                Response(HTTPStatus.OK, _end_of_stream(error), kind) if method.is_stream else _failure(error)
            )

    async def _begin(
        self, request: HttpRequest, channel: InnerChannel, method: UserMethod, *, is_json: bool
    ) -> ChannelCall:
        """Reads the request, and sends it. Raises StatusError if it must not run."""
        began_at, headers = time.monotonic(), request.headers
        timeout_s, metadata = _timeout_and_metadata(headers, self._keys)
        try:
            data = await _message_in(request, self._body_bytes_max, is_stream=method.is_stream)
            if is_json:
                # Generated clients send this header, and may have a newer proto. People make typos instead.
                is_generated = "connect-protocol-version" in headers
                parse = partial(
                    request_from_json, request_type=method.request_type, ignores_unknown=is_generated
                )
                data = await self._convert(parse, data)
        except BodyTooLarge:
            raise _invalid("the request is larger than --max-request-bytes allows") from None
        except ValueError as error:
            raise _invalid(f"the request is not a valid {method.request_type.__name__}: {error}") from None
        if timeout_s is not None and (timeout_s := began_at + timeout_s - time.monotonic()) <= 0:
            raise StatusError(StatusCode.DEADLINE_EXCEEDED, "not executed: the deadline has passed")
        return await channel.unframed(method.path, data, timeout_s=timeout_s, metadata=metadata)

    async def _responses(
        self, call: ChannelCall, channel: InnerChannel, encode: Encode
    ) -> AsyncGenerator[bytes, None]:
        """Yields the encoded responses. Those that have arrived together are one piece. Raises StatusError."""
        received = bytearray()
        try:
            while part := await call.read():
                received += part
                if (end := _end_of_message(received, 0)) > SMALL_BYTES:
                    with channel.delaying_answers():  # the rest stays in the budget until its turn
                        async with self._large_response:
                            while len(received) < end and (part := await call.read()):
                                received += part
                            encoded = await self._convert(encode, _take_messages(received))
                    yield encoded
                    del encoded  # a watch may be idle for long
                elif end <= len(received):
                    yield await self._convert(encode, _take_messages(received))
        except RpcError as error:
            raise StatusError(error.code, error.details, call.trailing) from None
        finally:
            call.cancel()

    async def _convert(self, convert: Encode, data: bytes) -> bytes:
        if len(data) <= INLINE_BYTES:
            return convert(data)
        return await asyncio.wrap_future(self._threads[len(data) > SMALL_BYTES].submit(convert, data))


# ---- requests ----------------------------------------------------------------------------------------------


def _timeout_and_metadata(headers: Mapping[str, str], keys: Collection[str]) -> tuple[float | None, Metadata]:
    timeout_ms = headers.get("connect-timeout-ms")
    try:
        metadata = decode_metadata(
            (key.encode(), headers[key].encode("latin-1")) for key in headers if key in keys
        )
        encode_metadata(metadata)  # raises ValueError for values that a call cannot send
        if timeout_ms is not None and not (timeout_ms.isdecimal() and len(timeout_ms) <= TIMEOUT_DIGITS_MAX):
            raise ValueError(f"Connect-Timeout-Ms needs 1 to {TIMEOUT_DIGITS_MAX} digits")
    except ValueError as error:
        raise _invalid(f"a header is invalid: {error}") from None
    return None if timeout_ms is None else int(timeout_ms) / 1000, metadata


async def _message_in(request: HttpRequest, bytes_max: int, *, is_stream: bool) -> bytes:
    """Returns the one message of a request, without its envelope and compression."""
    coding = request.headers.get("connect-content-encoding" if is_stream else "content-encoding", "").lower()
    if coding not in ("", "identity", "gzip"):
        raise StatusError(
            StatusCode.UNIMPLEMENTED, "not executed: the supported encodings are gzip and identity"
        )
    data, is_compressed = await request.body(bytes_max), coding == "gzip"
    if is_stream:
        if data[:1] not in (b"\0", COMPRESSED * is_compressed) or _end_of_message(data, 0) != len(data):
            raise _invalid("the body of a stream is one byte of flags, four bytes of length, and one message")
        data, is_compressed = data[PREFIX_BYTES:], data.startswith(COMPRESSED)
    return await request.decompressed(data, bytes_max) if is_compressed and data else data


def _invalid(reason: str) -> StatusError:
    return StatusError(StatusCode.INVALID_ARGUMENT, f"not executed: {reason}")


# ---- responses ---------------------------------------------------------------------------------------------


def _end_of_message(data: bytes | bytearray, start: int) -> int:
    """Returns where the prefixed message at ``start`` ends. That is beyond ``data`` if it is incomplete."""
    return start + PREFIX_BYTES + int.from_bytes(data[start + 1 : start + PREFIX_BYTES])


def _take_messages(received: bytearray) -> bytes:
    """Removes and returns the complete prefixed messages."""
    start = 0
    while (end := _end_of_message(received, start)) <= len(received):
        start = end
    taken, received[:start] = bytes(received[:start]), b""
    return taken


def _encoded(method: UserMethod, is_json: bool, messages: bytes) -> bytes:
    """Converts prefixed gRPC messages to a part of a Connect response."""
    parts, end = [], 0
    while end < len(messages):
        start, end = end + PREFIX_BYTES, _end_of_message(messages, end)
        try:
            part = (
                response_as_json(messages[start:end], method.response_type)
                if is_json
                else messages[start:end]
            )
        except ValueError as error:
            reason = f"{method.name} has succeeded, but JSON cannot express its response: {error}"
            raise StatusError(StatusCode.INTERNAL, reason) from None
        parts.append(prefixed(part) if method.is_stream else part)
    return b"".join(parts)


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
    trailers = {f"trailer-{key}": ", ".join(values) for key, values in _trailers_of(error).items()}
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
    with suppress(*DECODE_ERRORS, LookupError):  # the method has set none, or malformed ones
        described["details"] = _details_in(dict(getattr(error, "trailers", ()))[DETAILS])
    return code, described


def _trailers_of(error: Exception) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for key, value in encode_metadata(each for each in getattr(error, "trailers", ()) if each[0] != DETAILS):
        found.setdefault(key.decode(), []).append(value.decode())
    return found


def _details_in(status: bytes) -> list[dict[str, Any]]:
    """Converts field 3 of a ``google.rpc.Status``, whose package may not be installed."""
    details: list[dict[str, Any]] = []
    end = 0
    while end < len(status):
        number, start, end = field_at(status, end)
        if number == 3:
            detail = any_pb2.Any.FromString(status[start:end])
            details.append(
                {"type": detail.TypeName(), "value": base64.b64encode(detail.value).decode().rstrip("=")}
            )
            with suppress(Exception):  # its type is unknown here, or has no JSON
                details[-1]["debug"] = json_format.MessageToDict(detail)
    return details
