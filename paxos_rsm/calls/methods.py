"""Methods of services, which take messages and raise errors.

An invalid request gets INVALID_ARGUMENT, and every error becomes the status of its call. A session stream survives most
errors, so there the status is part of a ``Failure``.

Most methods are coroutines (:func:`methods_of`). Those that clients call most often have no task: they answer by a
callback (:class:`~paxos_rsm.net.builtin.server_call.RpcMethod`).
"""

import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, TypeAlias, TypeVar

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from paxos_rsm import errors
from paxos_rsm.net.builtin.codes import RpcError, StatusCode, StatusError
from paxos_rsm.net.builtin.server_call import RpcMethod, ServerCall, check_memory
from paxos_rsm.net.handlers import by_path
from paxos_rsm.net.services import service_of
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.v1 import session_pb2

Methods: TypeAlias = Mapping[str, RpcMethod]
"""Methods by path, ``/package.Service/Method``."""

Check: TypeAlias = Callable[[ServerCall], Awaitable[None]]

STATUS_CODES: dict[type[errors.PaxosRsmError], StatusCode] = {
    errors.PaxosRsmError: StatusCode.UNKNOWN,
    errors.ConfigError: StatusCode.FAILED_PRECONDITION,
    errors.ClientError: StatusCode.UNKNOWN,
    errors.InvalidArgument: StatusCode.INVALID_ARGUMENT,
    errors.OutOfRange: StatusCode.OUT_OF_RANGE,
    errors.Unavailable: StatusCode.UNAVAILABLE,
    errors.ResourceExhausted: StatusCode.RESOURCE_EXHAUSTED,
    errors.DeadlineExceeded: StatusCode.DEADLINE_EXCEEDED,
    # Not UNAVAILABLE, which gRPC clients retry automatically: the command may have been executed.
    errors.UnknownOutcome: StatusCode.UNKNOWN,
    errors.SessionExpired: StatusCode.FAILED_PRECONDITION,
    errors.StorageError: StatusCode.INTERNAL,
    errors.LogDamaged: StatusCode.DATA_LOSS,
    errors.DiskFull: StatusCode.RESOURCE_EXHAUSTED,
    errors.ProtocolError: StatusCode.INTERNAL,
    errors.RefusedByCluster: StatusCode.FAILED_PRECONDITION,
    errors.MachineFailed: StatusCode.INTERNAL,
}
"""Other errors have the code of their nearest base class."""

NOT_EXECUTED = (errors.InvalidArgument, errors.Unavailable, errors.ResourceExhausted, errors.DeadlineExceeded)
"""Errors that are only raised if nothing has reached the log."""

M = TypeVar("M", bound=Message)

BUG = "internal server error; see the server log"
"""Message to the client after an unexpected error."""

log = logging.getLogger(__name__)


def parse(message_type: type[M], data: bytes) -> M:
    """Parses ``data``. Raises InvalidArgument if it is invalid."""
    try:
        return message_type.FromString(data)
    except DECODE_ERRORS:
        name = message_type.DESCRIPTOR.full_name
        raise errors.InvalidArgument(
            f"{len(data)} bytes do not parse as a {name}; the client and the server speak different protocols"
        ) from None


def status_code_of(error: errors.PaxosRsmError) -> StatusCode:
    return next(STATUS_CODES[base] for base in type(error).__mro__ if base in STATUS_CODES)


def status_of_error(error: BaseException) -> tuple[StatusCode, str]:
    """Returns the status for ``error``. Logs an unexpected one and hides it from the client."""
    if isinstance(error, StatusError | RpcError):
        return error.code, error.details
    if isinstance(error, errors.MachineFailed) and error.__cause__ is not None:
        log.error("a request failed: %s", error, exc_info=error.__cause__)
    if isinstance(error, errors.PaxosRsmError):
        return status_code_of(error), str(error)
    if isinstance(error, MemoryError):
        check_memory()
    log.error("a request failed with an unexpected error", exc_info=error)
    return StatusCode.INTERNAL, BUG


def failure_of(error: errors.PaxosRsmError | StatusError, first_seq: int = 0) -> session_pb2.Failure:
    """Converts ``error`` to a Failure. ``first_seq`` 0 concerns the whole stream or session."""
    code, message = status_of_error(error)
    return session_pb2.Failure(
        code=code,
        message=message,
        first_seq=first_seq,
        session_expired=isinstance(error, errors.SessionExpired),
        not_executed=first_seq != 0 and isinstance(error, NOT_EXECUTED),
    )


def methods_of(services: Sequence[str], servicer: object, check: Check | None = None) -> dict[str, RpcMethod]:
    """Returns the methods of a service that ``servicer`` implements. ``services`` are the names of the service.

    The servicer has a coroutine for each method, which gets the request and the call, and returns the response. With
    a request stream, it gets None and uses ``call.read``. With a response stream, it uses ``call.write``. Both carry
    bytes. ``check`` runs first, and may refuse the call by raising an error.

    Every capitalized attribute of the servicer counts as a method. Raises KeyError if the service lacks one of them.
    """
    described = service_of(services[0]).methods_by_name
    names = [name for name in dir(servicer) if name[0].isupper()]
    methods = {name: _method(described[name], getattr(servicer, name), check) for name in names}
    return by_path(services, methods)


def _method(
    descriptor: Any, behaviour: Callable[[Any, ServerCall], Awaitable[Any]], check: Check | None
) -> Callable[[ServerCall], None]:
    """Wraps a servicer's coroutine in a gRPC method that checks rights, parses the request and sends the response."""
    request_type = GetMessageClass(descriptor.input_type)
    takes_stream, gives_stream = descriptor.client_streaming, descriptor.server_streaming

    async def answer(call: ServerCall) -> None:
        if check is not None:
            await check(call)
        response = await behaviour(None if takes_stream else parse(request_type, call.request), call)
        if gives_stream:
            call.finish()
        else:
            call.answer(response.SerializeToString())

    return lambda call: call.run(answer)
