"""Encodes calls as commands, and their outcomes as results (``servicer.proto``)."""

from collections.abc import Iterable

from paxos_rsm._proto.servicer_pb2 import ServiceCall, ServiceResult
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.wire.codes import StatusCode, StatusError

IDEMPOTENCY_KEY = "idempotency-key"
NO_STREAMS = "a replicated service has only unary methods"
NO_ANSWER = b""
"""The result of a query that waits for a change."""
WAIT_S = 10.0
"""Seconds after which a waiting query needs a new read index, which a member that is cut off cannot get."""
DETAILS_CHARS_MAX = 600
"""Maximum characters of a status message. Each takes up to 12 bytes of the trailers, which clients limit to 8 KiB."""


def encode_call(path: str, request: bytes, metadata: Iterable[tuple[str, str | bytes]] = ()) -> bytes:
    """Returns the command or query that calls a method, such as ``/bank.Bank/Transfer``."""
    call = ServiceCall(path=path, request=request)
    for key, value in metadata:
        call.metadata.add(key=key, value=value.encode() if isinstance(value, str) else value)
    return call.SerializeToString()


def decode_call(command: bytes) -> ServiceCall:
    """Returns a call without a path if the command is malformed."""
    try:
        return ServiceCall.FromString(command)
    except DECODE_ERRORS:
        return ServiceCall()


def success(response: bytes) -> bytes:
    return ServiceResult(response=response).SerializeToString()


def failure(code: StatusCode, details: str) -> bytes:
    text = details[:DETAILS_CHARS_MAX].encode(errors="replace").decode()  # protobuf refuses lone surrogates
    return ServiceResult(code=code, details=text).SerializeToString()


def response_of(result: bytes) -> bytes:
    """Returns the serialized response in a result, or raises its status as a StatusError."""
    try:
        decoded = ServiceResult.FromString(result)
    except DECODE_ERRORS:
        decoded = ServiceResult()
    if decoded.HasField("response"):
        return decoded.response
    if StatusCode.OK < decoded.code <= max(StatusCode):
        raise StatusError(StatusCode(decoded.code), decoded.details)
    raise StatusError(StatusCode.UNIMPLEMENTED, "the servers' state machine is not a gRPC service")
