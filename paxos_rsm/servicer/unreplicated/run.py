"""Runs a method with :func:`not_replicated` in the current thread, and decides the status of its call.

Such a method is ordinary code, which calls the service's commands and queries. The log, the terms and the snapshots
know nothing of it. Members (``method_threads.py``) and the tester share this module.
"""

import logging
from collections.abc import Generator, Iterable
from contextlib import closing
from functools import partial
from typing import Any

from paxos_rsm.errors import ClientError, UnknownOutcome
from paxos_rsm.servicer.callers.channel import ServiceError, rpc_error
from paxos_rsm.servicer.callers.failover import NOT_EXECUTED
from paxos_rsm.servicer.machine.context import ContextMisused, MethodEnded
from paxos_rsm.servicer.machine.dispatch import RAISED
from paxos_rsm.servicer.messages import calls
from paxos_rsm.servicer.messages.schema import UserMethod, wrong_message
from paxos_rsm.servicer.unreplicated.context import CallContext, CallLink, WithoutState
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.wire.codes import StatusCode

log = logging.getLogger("paxos_rsm.servicer.unreplicated")  # operators filter by this name

PARTLY = "some commands of this call may have been executed, and then a step failed: "


def run_unreplicated(
    service: type,
    method: UserMethod,
    link: CallLink,
    request: bytes,
    metadata: Iterable[Any],
    caller: str | None,
) -> Generator[bytes, None, None]:
    """Yields the serialized responses of a call, and raises its failure as a StatusError."""
    context, is_outage = CallContext(service, method.path, link, metadata, caller), False

    def run() -> Generator[Any, None, None]:
        parse = partial(_parsed, method)
        argument = map(parse, iter(link.read, None)) if method.takes_stream else parse(request)
        result = getattr(WithoutState(service), method.name)(argument, context)
        yield from result if method.is_stream else [] if context.status else [result]

    try:
        with closing(run()) as responses:
            for response in responses:
                if not isinstance(response, method.response_type):
                    raise wrong_message(f"{method.name} must give {method.response_type.__name__}", response)
                yield response.SerializeToString()
    except MethodEnded:
        pass
    except ServiceError as error:
        context.status, context.message = StatusCode[error.code().name], error.details() or ""
        is_outage = isinstance(
            error.__cause__, ClientError if context.status in calls.RETRIED else UnknownOutcome
        )
        context.set_trailing_metadata(error.trailing_metadata())
    except (Exception, SystemExit) as error:
        log.exception("%s raised an exception", method.path)
        context.status = context.status or StatusCode.UNKNOWN
        context.message = str(error) if isinstance(error, ContextMisused) else context.message or RAISED
    if context.status:
        _raise_status(context, link, is_outage=is_outage)


def _parsed(method: UserMethod, request: bytes) -> Any:
    try:
        return method.request_type.FromString(request)
    except DECODE_ERRORS:
        raise rpc_error(StatusCode.INVALID_ARGUMENT, f"the request of {method.name} does not parse") from None


def _raise_status(context: CallContext, link: CallLink, *, is_outage: bool) -> None:
    """Raises the failure in ``context``. It never denies what the method has done, even if that passes on a refusal."""
    code, details = context.status, context.message.removeprefix(NOT_EXECUTED)
    is_refusal = context.message.startswith(NOT_EXECUTED) or code is StatusCode.UNIMPLEMENTED
    is_outage |= is_refusal and code is StatusCode.UNAVAILABLE
    if link.writes and (is_outage or is_refusal):
        code = StatusCode.UNAVAILABLE if is_outage and link.may_retry else StatusCode.UNKNOWN
        details = PARTLY + details
    elif is_outage:
        code = StatusCode.UNAVAILABLE
    # As for a keyed command, a trailer keeps clients from retrying the method's own failure, and so its I/O.
    # A FailoverChannel would trust it after an attempt that may have run, so a code that denies any effect gets none.
    is_final = not is_outage and code is not StatusCode.RESOURCE_EXHAUSTED
    keyed = calls.encode_call("", b"", context.invocation_metadata()) if is_final else b""
    calls.response_of(calls.failure(code, details, context.trailers), keyed)
