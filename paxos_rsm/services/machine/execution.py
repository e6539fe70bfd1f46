"""Calls the user's function for one command or query, and turns its outcome into a result.

====================================  ===================================================================
the user's function                   the result
====================================  ===================================================================
returns a response                    that response, unless the function has set a code
aborts, or sets a code                that code, with its details and trailers
calls ``retry_on_change``             NO_ANSWER
raises a fatal error                  none: the exception goes to the server, and a command stops it
raises anything else                  in a StepFailed: the code and the details that it has set, or
                                      UNKNOWN and RAISED
====================================  ===================================================================

Members compare results, so the text of each failure is part of the format, and must never change.
"""

from collections.abc import Iterator
from uuid import UUID

from paxos_rsm.machines.base import RAISED_IN, Position
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.machine.context import (
    ContextMisused,
    FirstContext,
    MethodEnded,
    ServiceContext,
    uuids_of,
)
from paxos_rsm.services.machine.host_errors import is_fatal
from paxos_rsm.services.machine.service import UsersService
from paxos_rsm.services.machine.sources import StepInputs
from paxos_rsm.services.machine.step_failure import StepFailed
from paxos_rsm.services.machine.streams import StreamRun
from paxos_rsm.services.machine.terms import normalized
from paxos_rsm.services.messages.calls import NO_ANSWER, decode_call, failure, success
from paxos_rsm.services.messages.schema import UserMethod, wrong_message
from paxos_rsm.services.write_checks import hide_checks
from paxos_rsm.util.running import RUNNING
from paxos_rsm.v1.servicer_pb2 import ServiceCall

RAISED = "the method raised an exception; see the server log"
"""The details of a call that ends with an exception. They omit its text, which may differ between members."""


def execute_command(
    machine: UsersService,
    inputs: StepInputs,
    logged_method: UserMethod,
    local_method: UserMethod,
    context_type: type[FirstContext],
    command: bytes,
    request: bytes,
    at: Position,
) -> bytes:
    """The step of a command. ``request`` is that of ``command``, after normalizing."""
    time_ms, seed, _ = inputs
    uuids = uuids_of(seed, command, at, time_ms)
    context = context_type(_MetadataIn(command), uuids)
    return execute(machine, logged_method, local_method, request, context, uuids)


class _MetadataIn:
    """Decodes a command's metadata when its method asks. A decoded call would make each kept step much larger."""

    __slots__ = ("_command",)

    def __init__(self, command: bytes) -> None:
        self._command = command

    def __iter__(self) -> Iterator[ServiceCall.Header]:
        return iter(decode_call(self._command).metadata)


def execute(
    machine: UsersService,
    logged_method: UserMethod,
    local_method: UserMethod,
    request: bytes,
    context: FirstContext,
    uuids: Iterator[UUID] | None = None,
) -> bytes:
    """The function gets the message classes of the local method. The logged one normalizes its response."""
    outer_code = RUNNING.code
    RUNNING.code = (machine, uuids)  # as in `run_as`, which would cost every call another frame
    try:
        function = getattr(machine, local_method.name)
        RUNNING.request = local_method.request_type.FromString(request)
        response = function(RUNNING.request, context)
        if isinstance(context, StreamRun):
            context.collect(local_method, response)
            response = local_method.response_type()  # an empty response ends the stream
        if not context.status and not context.is_waiting:
            if not isinstance(response, local_method.response_type):
                raise _wrong_response(local_method, response)
            return success(normalized(logged_method.response_type, response.SerializePartialToString()))
    except MethodEnded:
        pass
    except Exception as error:
        hide_checks(error)
        if is_fatal(machine.fatal_errors, error):
            vars(error)[RAISED_IN] = local_method.name
            raise
        context.message = _details_after(error, context)
        raise StepFailed(error, _result_without_response(context)) from None
    finally:
        response = None  # closes a stream that was cut off, so that its `finally` has the logged time
        RUNNING.code, RUNNING.request = outer_code, None
    return _result_without_response(context)


def _wrong_response(method: UserMethod, response: object) -> TypeError:
    return wrong_message(f"{method.name} must return {method.response_type.__name__}", response)


def _details_after(error: Exception, context: FirstContext) -> str:
    """Returns what the caller learns of an uncaught exception. Only our own texts are the same on every member."""
    if isinstance(error, ContextMisused):
        return str(error)
    return context.message or RAISED


def _result_without_response(context: FirstContext) -> bytes:
    if context.is_waiting:
        return NO_ANSWER
    trailers = context.trailers if isinstance(context, ServiceContext) else ()
    return failure(context.status or StatusCode.UNKNOWN, context.message, trailers)
