"""Reads the headers and the body of a request of the Connect protocol. A request that is not understood never runs.

The body of a unary request is its message. A stream has *envelopes*, which have the form of gRPC's messages::

    1 byte of flags | 4 bytes of length | the message
"""

import math
from collections.abc import Collection, Mapping

from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.http1.http_connection import HttpRequest
from paxos_rsm.net.builtin.metadata import Metadata, decode_metadata
from paxos_rsm.net.builtin.rpc_stream import PREFIX_BYTES

PLAIN_FLAG = b"\0"
COMPRESSED_FLAG = b"\1"
TIMEOUT_DIGITS_MAX = 10


def timeout_in(headers: Mapping[str, str]) -> float:
    """Returns the seconds that the caller gives its call, which are infinite without a timeout."""
    timeout_ms = headers.get("connect-timeout-ms")
    if timeout_ms is None:
        return math.inf
    if not timeout_ms.isdecimal() or len(timeout_ms) > TIMEOUT_DIGITS_MAX:
        raise invalid_request(f"Connect-Timeout-Ms needs 1 to {TIMEOUT_DIGITS_MAX} digits")
    return int(timeout_ms) / 1000


def metadata_in(headers: Mapping[str, str], keys: Collection[str]) -> Metadata:
    """Returns the headers whose names are in ``keys``, as gRPC's metadata."""
    sent = {key: value for key, value in headers.items() if key in keys}
    for key, value in sent.items():
        if not (value.isascii() and value.isprintable()):
            raise invalid_request(f"the header {key} must be printable ASCII")
    try:
        return decode_metadata((key.encode(), value.encode()) for key, value in sent.items())
    except ValueError as error:
        raise invalid_request(str(error)) from None


async def message_in(request: HttpRequest, bytes_max: int, *, is_stream: bool) -> bytes:
    """Returns the one message of a request, without its envelope and compression."""
    header = "connect-content-encoding" if is_stream else "content-encoding"
    encoding = request.headers.get(header, "").lower()
    if encoding not in ("", "identity", "gzip"):
        reason = "not executed: the supported encodings are gzip and identity"
        raise StatusError(StatusCode.UNIMPLEMENTED, reason)
    body = await request.body(bytes_max)
    if is_stream:
        _check_envelope(body, may_be_compressed=encoding == "gzip")
        message = body[PREFIX_BYTES:]
        is_compressed = body.startswith(COMPRESSED_FLAG)
    else:
        message = body
        is_compressed = encoding == "gzip"
    if is_compressed and message:
        return await request.decompressed(message, bytes_max)
    return message


def _check_envelope(body: bytes, *, may_be_compressed: bool) -> None:
    allowed_flags = (PLAIN_FLAG, COMPRESSED_FLAG) if may_be_compressed else (PLAIN_FLAG,)
    if body[:1] not in allowed_flags or end_of_envelope(body) != len(body):
        raise invalid_request(
            "the body of a stream is one byte of flags, four bytes of length, and one message"
        )


def end_of_envelope(data: bytes | bytearray) -> int:
    """Returns where the first envelope ends. That is beyond ``data`` if the envelope is incomplete."""
    return PREFIX_BYTES + int.from_bytes(data[1:PREFIX_BYTES])


def invalid_request(reason: str) -> StatusError:
    return StatusError(StatusCode.INVALID_ARGUMENT, f"not executed: {reason}")
