"""Runs one call of a method with :func:`not_replicated` in the current thread."""

import logging
from collections.abc import Generator, Iterable
from contextlib import closing
from functools import partial
from typing import Any

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.callers.channel import ServiceError, rpc_error
from paxos_rsm.services.machine.context import ContextMisused, MethodEnded
from paxos_rsm.services.machine.execution import RAISED
from paxos_rsm.services.messages.calls import Metadatum, can_send, metadata_of
from paxos_rsm.services.messages.schema import UserMethod, wrong_message
from paxos_rsm.services.unreplicated.context import CallContext, WithoutState
from paxos_rsm.services.unreplicated.failure import error_for_caller, kind_of_failure
from paxos_rsm.services.unreplicated.link import CallLink
from paxos_rsm.util.protobuf import DECODE_ERRORS

log = logging.getLogger(__name__)


def run_unreplicated(
    service: type,
    method: UserMethod,
    link: CallLink,
    request: bytes,
    metadata: Iterable[Any],
    caller: str | None,
) -> Generator[bytes, None, None]:
    """Yields the serialized responses of a call, and raises its failure as a StatusError."""
    context = CallContext(service, method.path, link, metadata, caller)
    kind = None
    try:
        with closing(_responses(service, method, link, request, context)) as responses:
            for response in responses:
                yield _serialized(method, response)
    except MethodEnded:
        pass  # `abort` has set the status
    except ServiceError as error:
        _record_stub_error(context, error)
        kind = kind_of_failure(context.status, context.message, error.__cause__)
    except (Exception, SystemExit) as error:
        log.exception("%s raised an exception", method.path)
        _record_exception(context, error)
    if not context.status:
        link.success_trailers = _success_trailers(method, context)
        return
    if kind is None:
        kind = kind_of_failure(context.status, context.message, cause=None)
    raise error_for_caller(kind, context, link.progress)


def _responses(
    service: type, method: UserMethod, link: CallLink, request: bytes, context: CallContext
) -> Generator[Any, None, None]:
    """Calls the user's method, and yields its responses."""
    if method.takes_stream:
        argument = map(partial(_parsed, method), iter(link.read, None))
    else:
        argument = _parsed(method, request)
    function = getattr(WithoutState(service, link), method.name)
    result = function(argument, context)
    if method.is_stream:
        yield from result
    elif not context.status:  # after `set_code`, the method may return anything
        yield result


def _parsed(method: UserMethod, request: bytes) -> Any:
    try:
        return method.request_type.FromString(request)
    except DECODE_ERRORS:
        raise rpc_error(StatusCode.INVALID_ARGUMENT, f"the request of {method.name} does not parse") from None


def _serialized(method: UserMethod, response: Any) -> bytes:
    if not isinstance(response, method.response_type):
        raise wrong_message(f"{method.name} must give {method.response_type.__name__}", response)
    return response.SerializeToString()


def _success_trailers(method: UserMethod, context: CallContext) -> tuple[Metadatum, ...]:
    # gRPC's own trailers describe a failure. With error details beside OK, `rpc_status.from_call` raises.
    trailers = [each for each in context.trailers if not each.key.startswith("grpc-")]
    if not can_send(trailers):
        log.warning(
            "dropped the trailers of %s, which exceed 4 KiB or have an invalid name or value", method.path
        )
        return ()
    return metadata_of(trailers)


def _record_stub_error(context: CallContext, error: ServiceError) -> None:
    """Makes the failure of a command or a query the failure of the call."""
    context.status = StatusCode[error.code().name]
    context.message = error.details() or ""
    context.set_trailing_metadata(error.trailing_metadata())


def _record_exception(context: CallContext, error: BaseException) -> None:
    """Fails the call without revealing the exception's text. A code or details that the method has set remain."""
    if not context.status:
        context.status = StatusCode.UNKNOWN
    if isinstance(error, ContextMisused):
        context.message = str(error)
    elif not context.message:
        context.message = RAISED
