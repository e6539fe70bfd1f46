"""Encodes calls as commands, and their outcomes as results (``servicer.proto``). Both are permanent formats.

A call has the path of its method, the serialized request, and the part of its metadata that may be logged. A result
has either a serialized response or a gRPC status. Members compare results, so equal outcomes must give equal bytes.
"""

import logging
import re
from collections.abc import Collection, Iterable, Sequence
from typing import Any, NamedTuple

from paxos_rsm.errors import DeadlineExceeded, UnknownOutcome
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.varint import length_delimited
from paxos_rsm.v1.servicer_pb2 import ServiceCall, ServiceResult

log = logging.getLogger(__name__)

IDEMPOTENCY_KEY = "idempotency-key"
CALLER = ":caller"
"""The metadata that names the caller. Only a member or an administrator can set it."""
NO_CALLER = "this call names no caller"
"""Members store this text as a result, so it must not change."""
PUSHBACK = "grpc-retry-pushback-ms"
"""gRPC's trailer that controls retries. The value -1 forbids them."""
SHORT_ATTEMPT = ("paxos-rsm-short-attempt", "1")
"""Metadata by which a FailoverChannel says that it will repeat this attempt at its deadline.

A method with ``@not_replicated`` refuses such an attempt, and returns the same as a trailer.
"""
RETRIED = (
    StatusCode.CANCELLED,
    StatusCode.UNAVAILABLE,
    StatusCode.DEADLINE_EXCEEDED,
    StatusCode.RESOURCE_EXHAUSTED,
)
"""The codes after which callers usually retry."""
NOT_EXECUTED = "not executed: "
"""How members begin the details of a refusal, whatever its code."""
USE_ANOTHER = "use another one"
"""How the details of a refusal end if its cause is in this member alone."""
NO_STREAMS = (
    "a replicated service streams only the responses of queries; see @no_side_effects and @not_replicated"
)
NOT_IN_SESSIONS = (
    "a method with @not_replicated needs a plain gRPC channel, a FailoverChannel, or a call on self"
)
NO_UPLOADS = (
    "this channel cannot send a stream of requests. A method that takes one needs @not_replicated, and its callers "
    "need a plain gRPC channel or a FailoverChannel"
)
PRIVATE = "this method is private"
START_TASKS = "/paxos_rsm.Tasks/Start"
FINISH_TASK = "/paxos_rsm.Tasks/Finish"
"""The paths of the commands that members send for tasks. No port serves them."""
NO_ANSWER = b""
"""The result of a query that waits for a change."""
NOT_A_QUERY = b" is a command, not a query"
WAIT_S = 10.0
"""Seconds after which a waiting query needs a new read index, which a member that is cut off cannot get."""

DETAILS_CHARS_MAX = 600
"""Maximum characters of a status message. Each takes up to 12 bytes of the trailers, which clients limit to 8 KiB."""
TRAILERS_BYTES_MAX = 4096
"""Maximum bytes of the user's trailers. Each counts as its name and value plus ``FIELD_OVERHEAD_BYTES``."""
FIELD_OVERHEAD_BYTES = 32
"""Bytes that HTTP/2 adds to the size of each header field (RFC 9113, 6.5.2)."""
STATUS_BYTES_MAX = 5800
"""Maximum bytes for the user's trailers and the status message together. Base64 expands that to less than 8 KiB."""
HTTP_KEYS = "te|content-type|content-length|connection|proxy-connection|keep-alive|transfer-encoding|upgrade"
"""A client may reset a stream whose trailers have one of these names (RFC 9113, 8.2.2)."""
TRAILER_KEY = re.compile(rf"grpc-(status-details-bin|retry-pushback-ms)|(?!grpc-|({HTTP_KEYS})$)[0-9a-z_.-]+")
"""The names that a method may give to a trailer: two of gRPC's own, or any that neither gRPC nor HTTP reserves."""
PRINTABLE = re.compile(rb"[ -~]*")
_RESPONSE_FIELD = ServiceResult.RESPONSE_FIELD_NUMBER


# ---- metadata ----------------------------------------------------------------------------------------------


class Metadatum(NamedTuple):
    key: str
    value: str | bytes


# All releases must pickle, and find, the same name.
Metadatum.__module__ = "paxos_rsm.services.servicer.calls"

NO_RETRY = Metadatum(PUSHBACK, "-1")
"""The trailer that forbids retries."""


def metadata_of(headers: Iterable[ServiceCall.Header]) -> tuple[Metadatum, ...]:
    """Returns logged metadata as grpcio presents it: a value is text, unless its name ends in ``-bin``."""
    metadata = []
    for header in headers:
        key = header.key
        value = header.value if key.endswith("-bin") else header.value.decode(errors="replace")
        metadata.append(Metadatum(key, value))
    return tuple(metadata)


def headers_of(metadata: Iterable[tuple[str, str | bytes]]) -> list[ServiceCall.Header]:
    """The reverse of :func:`metadata_of`."""
    return [
        ServiceCall.Header(key=key, value=value.encode() if isinstance(value, str) else value)
        for key, value in metadata
    ]


def logged_keys(metadata_keys: Iterable[str]) -> set[str]:
    """Returns the names of the metadata that a caller may write to the log."""
    return {IDEMPOTENCY_KEY, *metadata_keys} - {CALLER}


def logged_metadata(sent: Iterable[Any], keys: Collection[str], caller: str | None) -> list[Any]:
    """Returns the part of a call's metadata that is logged, and the caller's name if there is one.

    The name and a NUL precede the idempotency key. No sent value keeps a NUL, so no caller can use another one's key.
    """
    metadata: list[Any] = []
    scope = b""
    if caller:
        metadata.append((CALLER, caller))
        scope = caller.encode() + b"\0"
    for key, value in sent:
        if key not in keys:
            continue
        if key == IDEMPOTENCY_KEY and value:
            encoded = value.encode() if isinstance(value, str) else value
            metadata.append((key, scope + encoded.replace(b"\0", b" ")))
        else:
            metadata.append((key, value))
    return metadata


def key_in(metadata: Iterable[Any]) -> Any:
    """Returns the first idempotency key of a call, as text or bytes. It is empty if there is none."""
    for key, value in metadata:
        if key == IDEMPOTENCY_KEY:
            return value
    return ""


def has_key(metadata: Iterable[Any]) -> bool:
    return bool(key_in(metadata))


# ---- calls -------------------------------------------------------------------------------------------------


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


# ---- making results ----------------------------------------------------------------------------------------


def success(response: bytes) -> bytes:
    """Encodes by hand, which takes a third of the time."""
    return length_delimited(_RESPONSE_FIELD, response)


def failure(code: StatusCode, details: str, trailers: Sequence[ServiceCall.Header] = ()) -> bytes:
    return fitted_failure(code, details, trailers).SerializeToString()


def fitted_failure(code: StatusCode, details: str, trailers: Sequence[ServiceCall.Header]) -> ServiceResult:
    """Returns a status that fits into 8 KiB of trailers. Unusable trailers are dropped, so that the code arrives."""
    message = details.encode(errors="replace")  # protobuf refuses lone surrogates
    if not can_send(trailers):
        log.warning("dropped the trailers of a failure, which exceed 4 KiB or have an invalid name or value")
        trailers = ()
    if not trailers:
        return ServiceResult(code=code, details=message.decode()[:DETAILS_CHARS_MAX])
    # Clients compare the message with the one in the error's details, so it gets all the space that is left.
    # Base64 makes 4 bytes of 3, and percent-encoding up to 9.
    message_bytes_max = (STATUS_BYTES_MAX - _size_of(trailers)) * 4 // 9
    text = message[:message_bytes_max].decode(errors="ignore")
    return ServiceResult(code=code, details=text, trailers=trailers)


def can_send(trailers: Sequence[ServiceCall.Header]) -> bool:
    """Whether every client accepts these trailers. The same limits apply to initial metadata."""
    return _size_of(trailers) <= TRAILERS_BYTES_MAX and all(map(_is_valid, trailers))


def _size_of(trailers: Sequence[ServiceCall.Header]) -> int:
    return sum(len(each.key) + len(each.value) + FIELD_OVERHEAD_BYTES for each in trailers)


def _is_valid(trailer: ServiceCall.Header) -> bool:
    if not TRAILER_KEY.fullmatch(trailer.key):
        return False
    return trailer.key.endswith("-bin") or PRINTABLE.fullmatch(trailer.value) is not None


SUCCESS_PREFIX = success(b"")[:-1]
"""The start of every result with a response, and of no other."""
STARTING = failure(StatusCode.UNAVAILABLE, "not executed: the service is starting")
FULL = failure(StatusCode.RESOURCE_EXHAUSTED, "not executed: recent idempotency keys fill idempotency_bytes")
UNEXECUTED_RESULTS = (STARTING, FULL)
"""The results of commands that were logged, but not executed. No idempotency key keeps them."""


def not_a_query(name: str) -> bytes:
    """Returns the result of a command that was sent as a query. A ServiceChannel compares it, so it is permanent."""
    return failure(StatusCode.INVALID_ARGUMENT, name + NOT_A_QUERY.decode())


# ---- reading results ---------------------------------------------------------------------------------------


def decode_result(result: bytes) -> ServiceResult:
    """Returns a result without an outcome if the bytes are malformed."""
    try:
        return ServiceResult.FromString(result)
    except DECODE_ERRORS:
        return ServiceResult()


def essence_of(result: bytes, *, with_response: bool) -> bytes:
    """Returns what a replay must repeat. Of a failure, that is only the code, because a library may reword its text."""
    if result.startswith(SUCCESS_PREFIX):
        return result if with_response else SUCCESS_PREFIX
    return b"code %d" % decode_result(result).code


def response_of(result: bytes, command: bytes = b"") -> bytes:
    """Returns the serialized response in a result, or raises its status as a StatusError.

    If the result's ``command`` has a key, a retry would only get the method's failure again. A trailer then says so.
    """
    decoded = decode_result(result)
    if decoded.HasField("response"):
        return decoded.response
    if not StatusCode.OK < decoded.code <= max(StatusCode):
        raise StatusError(StatusCode.UNIMPLEMENTED, "the servers' state machine is not a gRPC service")
    raise error_of(decoded, forbids_retry=decoded.code in RETRIED and _is_kept(result, command))


def _is_kept(result: bytes, command: bytes) -> bool:
    """Whether the members keep this result under the command's idempotency key."""
    if result in UNEXECUTED_RESULTS:
        return False
    return has_key(metadata_of(decode_call(command).metadata))


def error_of(failed: ServiceResult, *, forbids_retry: bool) -> StatusError:
    """Returns the status of a failure. If the method itself has set gRPC's trailer for retries, its value counts."""
    trailers = metadata_of(failed.trailers)
    if forbids_retry and PUSHBACK not in dict(trailers):
        trailers += (NO_RETRY,)
    return StatusError(StatusCode(failed.code), failed.details, trailers)


def may_retry(error: BaseException | None, *, has_key: bool) -> bool:
    """Whether an error may become UNAVAILABLE. Libraries retry after that, so an unknown outcome needs a key."""
    if isinstance(error, DeadlineExceeded):  # the command was not executed
        return True
    return has_key and isinstance(error, UnknownOutcome)
