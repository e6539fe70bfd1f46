"""Decides which status the caller of a failed method with :func:`not_replicated` gets.

The status never denies what the method has done. A refusal says that nothing was executed, but that is true only of
the refused step, and not of the commands before it (docs/reference/services.md#methods-outside-the-log):

============  ==================  ========================================================
Failure       No command has run  A command may have run
============  ==================  ========================================================
``DECISION``  its status          its status
``REFUSAL``   its status          UNKNOWN
``OUTAGE``    UNAVAILABLE         UNAVAILABLE if the caller expects a retry, else UNKNOWN
============  ==================  ========================================================
"""

from enum import Enum, auto

from paxos_rsm.errors import ClientError, UnknownOutcome
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.services.machine.context import ServiceContext
from paxos_rsm.services.messages import calls
from paxos_rsm.services.unreplicated.link import CallProgress

PARTLY = "some commands of this call may have been executed, and then a step failed: "


class FailureKind(Enum):
    DECISION = auto()
    """The method, or a command or query that it called, has aborted or raised an exception."""
    REFUSAL = auto()
    """A step was not executed, as with a full table of keys or a missing method."""
    OUTAGE = auto()
    """This member has no leader, or is stopping. A retry at another member may succeed."""


def kind_of_failure(code: StatusCode, details: str, cause: BaseException | None) -> FailureKind:
    """Classifies a status. ``cause`` is the error of the member's client, if that has made a stub fail."""
    if isinstance(cause, UnknownOutcome):
        return FailureKind.OUTAGE
    if isinstance(cause, ClientError) and code in calls.RETRIED:
        return FailureKind.OUTAGE
    # A method may pass on the refusal of a stub with `abort`. Then only the status shows what it was.
    if details.startswith(calls.NOT_EXECUTED):
        return FailureKind.OUTAGE if code is StatusCode.UNAVAILABLE else FailureKind.REFUSAL
    if code is StatusCode.UNIMPLEMENTED:
        return FailureKind.REFUSAL
    return FailureKind.DECISION


def status_for_caller(
    kind: FailureKind, code: StatusCode, details: str, progress: CallProgress
) -> tuple[StatusCode, str]:
    """Returns the code and the details of a failed call, by the table above."""
    details = details.removeprefix(calls.NOT_EXECUTED)
    match kind:
        case FailureKind.REFUSAL if progress.may_have_run:
            return StatusCode.UNKNOWN, PARTLY + details
        case FailureKind.OUTAGE if progress.may_have_run:
            code = StatusCode.UNAVAILABLE if progress.caller_expects_retry else StatusCode.UNKNOWN
            return code, PARTLY + details
        case FailureKind.OUTAGE:
            return StatusCode.UNAVAILABLE, details
        case _:
            return code, details


def error_for_caller(kind: FailureKind, context: ServiceContext, progress: CallProgress) -> StatusError:
    """Returns the failure in ``context`` as its caller gets it, with its trailers."""
    code, details = status_for_caller(kind, context.status, context.message, progress)
    failure = calls.fitted_failure(code, details, context.trailers)
    return calls.error_of(failure, forbids_retry=progress.has_key and _is_final(kind, code))


def _is_final(kind: FailureKind, code: StatusCode) -> bool:
    """Whether a client must be told not to retry after this status, because it would repeat the method's I/O."""
    if kind is FailureKind.OUTAGE:
        return False
    # This code denies any effect. With the trailer, a FailoverChannel would pass it on even after an earlier attempt
    # that may have run.
    if code is StatusCode.RESOURCE_EXHAUSTED:
        return False
    return code in calls.RETRIED
