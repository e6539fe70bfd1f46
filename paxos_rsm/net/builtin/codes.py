"""gRPC's status codes, with the numbers and names of ``grpc.StatusCode`` but without importing grpc."""

from collections.abc import Sequence
from enum import IntEnum
from typing import Self

from paxos_rsm.net.builtin.http2_frames import ErrorCode


class StatusCode(IntEnum):
    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


PEER_PORT = "this is a port for peers; give the one for clients (--listen-client-urls)"
"""Details of the status UNIMPLEMENTED with which a peer port refuses the calls of clients."""


class StatusError(Exception):
    """Ends a call with exactly this status, for clients that compare codes and messages."""

    def __init__(
        self, code: StatusCode, details: str, trailers: Sequence[tuple[str, str | bytes]] = ()
    ) -> None:
        super().__init__(details)
        self.code = code
        self.details = details
        self.trailers = trailers


class RpcError(Exception):
    """A call ended with a status other than OK.

    ``never_processed``: the server executed no part of the call, so a retry is safe even for a write. This is known if
    there was no connection, if the server refused the stream (``REFUSED_STREAM``), or if its GOAWAY excluded the
    stream. After a lost connection, another reset, an answer from a proxy or a status from the server, it is unknown.
    """

    def __init__(self, code: StatusCode, details: str, *, never_processed: bool = False) -> None:
        super().__init__(f"{code.name}: {details}")
        self.code = code
        self.details = details
        self.never_processed = never_processed

    def copy(self) -> Self:
        """Returns a copy to raise in place of a stored error.

        Raising the stored error would give it a traceback that refers to its owner, which is a reference cycle.
        """
        error = type(self).__new__(type(self), *self.args)
        vars(error).update(vars(self))
        return error


class HandshakeFailed(RpcError):
    """The server accepted the connection, but never began HTTP/2. grpcio refuses a certificate in this way."""


class Misconfigured(RpcError):
    """No connection is possible with the present settings."""

    def __init__(self, details: str) -> None:
        super().__init__(StatusCode.UNAVAILABLE, details, never_processed=True)


class TlsMismatch(Misconfigured):
    """The two ends cannot agree on TLS. A retry fails, too, until a setting or a certificate changes."""


_OF_RESET = {
    ErrorCode.REFUSED_STREAM: StatusCode.UNAVAILABLE,
    ErrorCode.CANCEL: StatusCode.CANCELLED,
    ErrorCode.ENHANCE_YOUR_CALM: StatusCode.RESOURCE_EXHAUSTED,
    ErrorCode.INADEQUATE_SECURITY: StatusCode.PERMISSION_DENIED,
}

_OF_HTTP_STATUS = {
    400: StatusCode.INTERNAL,
    401: StatusCode.UNAUTHENTICATED,
    403: StatusCode.PERMISSION_DENIED,
    404: StatusCode.UNIMPLEMENTED,
    429: StatusCode.UNAVAILABLE,
    502: StatusCode.UNAVAILABLE,
    503: StatusCode.UNAVAILABLE,
    504: StatusCode.UNAVAILABLE,
}


def code_of_reset(error: int) -> StatusCode:
    """Returns the status of a call whose stream was reset (gRPC over HTTP/2, "HTTP2 Transport Mapping")."""
    return _OF_RESET.get(error, StatusCode.INTERNAL)  # type: ignore[call-overload, no-any-return]


def code_of_http_status(status: int) -> StatusCode:
    """Returns the status of a call that was answered without gRPC, for example by a proxy."""
    return _OF_HTTP_STATUS.get(status, StatusCode.UNKNOWN)
