"""Maps gRPC status codes to the exceptions that callers see, which begin with the server's message.

A code alone never proves that a command was not executed. In case of doubt, the client raises UnknownOutcome.
"""

import re

from paxos_rsm import errors
from paxos_rsm.net.builtin.codes import RpcError, StatusCode

ERRORS: dict[int, type[errors.ClientError]] = {
    StatusCode.INVALID_ARGUMENT: errors.InvalidArgument,
    StatusCode.DEADLINE_EXCEEDED: errors.DeadlineExceeded,
    # The server understood the request and changed nothing. It would fail again.
    StatusCode.NOT_FOUND: errors.InvalidArgument,
    StatusCode.ALREADY_EXISTS: errors.InvalidArgument,
    StatusCode.FAILED_PRECONDITION: errors.InvalidArgument,
    StatusCode.UNIMPLEMENTED: errors.InvalidArgument,
    StatusCode.PERMISSION_DENIED: errors.PermissionDenied,
    StatusCode.UNAUTHENTICATED: errors.Unauthenticated,
    StatusCode.OUT_OF_RANGE: errors.OutOfRange,
    StatusCode.RESOURCE_EXHAUSTED: errors.ResourceExhausted,
    StatusCode.UNAVAILABLE: errors.Unavailable,
}
"""By status code. Other codes become ClientError."""

MAY_SUCCEED_LATER = frozenset(
    (
        StatusCode.UNAVAILABLE,
        StatusCode.RESOURCE_EXHAUSTED,
        StatusCode.DEADLINE_EXCEEDED,
        StatusCode.ABORTED,
        StatusCode.CANCELLED,
    )
)
"""Errors after which the client tries again until the caller's deadline."""

_CODES = {int(code): code for code in StatusCode}


def code_name(code: int) -> str:
    return _CODES[code].name if code in _CODES else f"code {code}"


DENIED = "etcdserver: permission denied"
NO_LOGIN = "cannot log in as"
INVALID_TOKEN = "etcdserver: invalid auth token"
NO_USER = "etcdserver: user name is empty"
"""A call without a token. Access control may have been enabled after the client connected."""
UNKNOWN_USER = "etcdserver: user name not found"
"""The client has a certificate without a user."""
OLD_REVISION = "etcdserver: revision of auth store is old"
"""Users or roles were changed since the login with a signed token, or while a command was on its way to the log."""

COMPACTED = "etcdserver: mvcc: required revision has been compacted"
NO_SPACE = "etcdserver: mvcc: database space exceeded"
MAKE_SPACE = (
    "the store is full, so compact its history, delete keys or raise --quota-backend-bytes; "
    "`paxos-rsm doctor` says which helps"
)
"""Only clients can add the remedy, because etcd's libraries recognise an error by its exact text."""

REACHED_ETCD = "this is etcd or another gRPC service, and this client needs paxos_rsm servers"


def explained(error: RpcError) -> RpcError:
    """Replaces the text with which etcd, like any gRPC server in Go, refuses the services of paxos_rsm."""
    if error.code == StatusCode.UNIMPLEMENTED and error.details.startswith("unknown service paxos_rsm."):
        return RpcError(error.code, REACHED_ETCD)
    return error


class LeaseExists(errors.InvalidArgument):
    """Another lease has the ID."""


class KeyNotFound(errors.InvalidArgument):
    """A put was to keep the value or the lease of a key that does not exist."""


class KeyExpires(errors.InvalidArgument):
    """A swap did not say what happens to the lease of its key."""


class TooManyOperations(errors.InvalidArgument):
    """A transaction exceeds ``--max-txn-ops``."""


class NotAStoreCommand(errors.InvalidArgument):
    """The servers run the key-value store, and got bytes that are meant for another state machine."""


BY_MESSAGE: dict[str, type[errors.InvalidArgument]] = {
    "etcdserver: requested lease not found": errors.LeaseNotFound,
    "etcdserver: lease already exists": LeaseExists,
    "etcdserver: key not found": KeyNotFound,
    "etcdserver: too many operations in txn request": TooManyOperations,
    "paxos_rsm: the bytes are not a command of the key-value store": NotAStoreCommand,
    r"etcdserver: request is too large|a Read of \d+ bytes is too large": errors.RequestTooLarge,
    f"{NO_USER}|{UNKNOWN_USER}|{NO_LOGIN}": errors.Unauthenticated,
}
"""Patterns for the start of a message. etcd's API distinguishes these errors only by their text."""


def error_of(code: int, message: str) -> errors.ClientError:
    """Returns the exception for a server's status code and message."""
    kind = ERRORS.get(code, errors.ClientError)
    if kind in (errors.InvalidArgument, errors.ClientError):
        kind = next((each for pattern, each in BY_MESSAGE.items() if re.match(pattern, message)), kind)
    elif kind is errors.OutOfRange and message == COMPACTED:
        kind = errors.Compacted
    if message == NO_SPACE:
        message += f"; {MAKE_SPACE}"
    error = kind(message or f"the server answered {code_name(code)} without a message")
    error.code = _CODES.get(code, code)
    return error


def error_of_refusal(message: str) -> errors.ClientError:
    """Like :func:`error_of`, for a refusal that carries no code: that of a watch, or of an object's method."""
    if "too many watches" in message:
        return error_of(StatusCode.RESOURCE_EXHAUSTED, message)
    codes = {DENIED: StatusCode.PERMISSION_DENIED, INVALID_TOKEN: StatusCode.UNAUTHENTICATED}
    return error_of(codes.get(message, StatusCode.INVALID_ARGUMENT), message)
