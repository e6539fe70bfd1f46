"""Tries a call of a FailoverChannel at one member after the other. Its idempotency key makes the retries safe.

After a failed attempt, the first matching row decides (docs/reference/services.md#failoverchannel):

===================================================  ===============================================
The attempt                                          The call
===================================================  ===============================================
was short, and the method needs its full time        tries the same member again, with all its time
has the trailer that forbids retries                 raises the error unchanged
has given a response, or names a delay for retries   raises
has a code outside ``FAILURES``, and was not busy    raises
completes the round that began at a busy member      raises the refusal of the busy member
has failed in any other way                          goes to the next member
===================================================  ===============================================
"""

import asyncio
import math
import time
from collections.abc import AsyncIterator, Generator
from enum import Enum, auto
from typing import Any

import grpc

from paxos_rsm.services.callers.failed_call import failed_call
from paxos_rsm.services.messages.calls import NO_RETRY, NOT_EXECUTED, PUSHBACK, SHORT_ATTEMPT, USE_ANOTHER
from paxos_rsm.util.structs import record

__tracebackhide__ = True  # pytest: show the line that has called the stub

FIRST_ATTEMPT_S = 2.0
"""Seconds for which the first member may be silent. Each timeout doubles that."""
RETRY_S = 45.0
"""Seconds after which no attempt begins. With ``--session-timeout-ms``, this stays below ``idempotency_ms``."""
PAUSE_S = 0.2
"""Seconds to wait after all members have failed."""
FAILURES = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED)
"""Codes after which another member may do better. A grpcio server that stops cancels its calls."""
REFUSALS = (
    grpc.StatusCode.RESOURCE_EXHAUSTED,
    grpc.StatusCode.UNIMPLEMENTED,
    grpc.StatusCode.UNAUTHENTICATED,
)
"""Codes that tell a caller that its command has not run."""


class KnownMembers:
    """What the calls of one channel have learned about its members, so that only the first calls pay for that."""

    def __init__(self, count: int) -> None:
        self.count = count
        self.first = 0
        """The member at which new calls begin."""
        self.slow_paths: set[str] = set()
        """The methods that have refused a short attempt. An intercepted channel makes a new stub for each call."""

    def after(self, member: int) -> int:
        return (member + 1) % self.count

    def move_past(self, failed: int) -> int:
        """Returns the member after one that has failed. New calls no longer begin at the failed one."""
        following = self.after(failed)
        if self.first == failed:
            self.first = following
        return following


@record
class StubMethod:
    """A method of a stub."""

    path: str
    functions: list[Any]
    """grpcio's function for each member."""
    members: KnownMembers
    is_stream: bool

    @property
    def needs_full_time(self) -> bool:
        """Whether silence says nothing about a member, as in a watch or a method with ``@not_replicated``."""
        return self.is_stream or self.path in self.members.slow_paths


@record
class KeyedCall:
    """What all attempts of one call have in common."""

    method: StubMethod
    request: Any
    metadata: tuple[Any, ...]
    """It has exactly one idempotency key."""
    timeout_s: float
    options: dict[str, Any]
    """The other arguments for grpcio."""


class _AfterFailure(Enum):
    """The right-hand column of the table above."""

    RETRY_WITH_FULL_TIME = auto()
    RAISE_UNCHANGED = auto()
    RAISE = auto()
    RAISE_BUSY = auto()
    NEXT_MEMBER = auto()


class _CallAttempts:
    """Decides where and for how long one call is tried, and which error it ends with.

    A *short* attempt gets only a part of the call's time, so that a frozen member does not use it all. Invariants:

    - No attempt begins more than ``RETRY_S`` after the first.
    - Once an attempt may have run, the call raises no error that denies it. The caller would use a new key.
    """

    def __init__(self, call: KeyedCall) -> None:
        self.has_response = False
        self._call = call
        self._method = call.method
        self._began_at = time.monotonic()
        self._began_on_wall = time.time()
        self._member = call.method.members.first
        self._short_attempt_s = FIRST_ATTEMPT_S
        self._is_short = False
        """Whether the latest attempt is short."""
        self._timeout_s: float | None = None
        """The timeout of the latest attempt."""
        self._failures = 0
        self._may_have_run = False
        self._busy_refusal: grpc.RpcError | None = None
        """The first refusal of a busy member."""
        self._busy_member = 0
        self._error: grpc.RpcError | None = None
        """What the call raises if no further attempt begins."""

    def plan_next(self) -> None:
        """Decides how long the next attempt may take. Raises the call's error if it is too late for one."""
        spent_s = time.monotonic() - self._began_at
        age_s = max(spent_s, time.time() - self._began_on_wall)  # only the wall clock counts a suspend
        left_s = self._call.timeout_s - spent_s
        if self._error is not None and (age_s > RETRY_S or left_s <= 0):
            raise self._error
        # A query may wait for a change. So the last attempt gets all remaining time.
        leaves_time = left_s > self._short_attempt_s
        leaves_retry = age_s + self._short_attempt_s < RETRY_S - FIRST_ATTEMPT_S
        self._is_short = leaves_time and leaves_retry and not self._method.needs_full_time
        if self._is_short:
            self._timeout_s = self._short_attempt_s
        else:
            self._timeout_s = None if left_s == math.inf else left_s

    def send(self) -> Any:
        """Makes the planned attempt, and returns what grpcio returns."""
        call = self._call
        function = self._method.functions[self._member]
        metadata = (*call.metadata, SHORT_ATTEMPT) if self._is_short else call.metadata
        try:
            return function(call.request, timeout=self._timeout_s, metadata=metadata, **call.options)
        except (ValueError, grpc.aio.UsageError) as closed:  # the program has closed the channel
            if self._error is None:
                raise
            reason = f"an earlier attempt may have run, and no other can follow: {closed}"
            raise failed_call(grpc.StatusCode.CANCELLED, reason, NO_RETRY) from None

    def note_failure(self, error: Any) -> float:
        """Returns the seconds to wait before the next attempt. Raises the call's error if a retry cannot help."""
        if self._busy_refusal is None and _is_busy(error):
            self._busy_refusal = error
            self._busy_member = self._member
        match self._after_failure(error):
            case _AfterFailure.RETRY_WITH_FULL_TIME:
                self._method.members.slow_paths.add(self._method.path)
                return 0
            case _AfterFailure.RAISE_UNCHANGED:
                raise error
            case _AfterFailure.RAISE:
                raise self._without_denial(error)
            case _AfterFailure.RAISE_BUSY:
                self._note_effect(error)
                raise self._without_denial(self._busy_refusal)
            case _AfterFailure.NEXT_MEMBER:
                self._error = self._without_denial(error)
                self._note_effect(error)
                return self._move_on(error)

    def _after_failure(self, error: Any) -> _AfterFailure:
        trailers = dict(iter(error.trailing_metadata() or ()))  # it may be a tuple, or aio's Metadata
        if self._is_short and SHORT_ATTEMPT in trailers.items():
            return _AfterFailure.RETRY_WITH_FULL_TIME
        if NO_RETRY in trailers.items():  # the command's own failure, which its key keeps
            return _AfterFailure.RAISE_UNCHANGED
        if self.has_response or trailers.get(PUSHBACK):
            return _AfterFailure.RAISE
        if error.code() not in FAILURES and not _is_busy(error):
            return _AfterFailure.RAISE
        if self._busy_refusal is not None and self._method.members.after(self._member) == self._busy_member:
            return _AfterFailure.RAISE_BUSY
        return _AfterFailure.NEXT_MEMBER

    def _without_denial(self, error: Any) -> Any:
        """Returns the error of an attempt, or UNAVAILABLE if that error would deny an earlier attempt's effect."""
        code = error.code()
        denies_effect = _is_refusal(error) or (code in REFUSALS and not self._method.is_stream)
        if not (self._may_have_run and denies_effect):
            return error
        details = (error.details() or "").replace(NOT_EXECUTED, "")
        reason = f"an earlier attempt may have run. The last got {code.name}: {details}"
        return failed_call(grpc.StatusCode.UNAVAILABLE, reason)

    def _note_effect(self, error: Any) -> None:
        if not _is_refusal(error):
            self._may_have_run = True

    def _move_on(self, error: Any) -> float:
        """Chooses the next member, and returns the seconds to wait. The call pauses after each full round."""
        if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
            self._short_attempt_s *= 2
        members = self._method.members
        self._member = members.move_past(self._member)
        self._failures += 1
        is_round_over = self._failures % members.count == 0
        return PAUSE_S if is_round_over else 0


def _is_refusal(error: Any) -> bool:
    """Whether a member says that it has not executed the attempt."""
    return (error.details() or "").startswith(NOT_EXECUTED)


def _is_busy(error: Any) -> bool:
    """Whether a member has refused the attempt for its own load, which the others may not have."""
    if error.code() is not grpc.StatusCode.RESOURCE_EXHAUSTED or not _is_refusal(error):
        return False
    return bool(error.details().endswith(USE_ANOTHER))


# ---- one loop for each kind of channel and each kind of method ---------------------------------------------


def response(call: KeyedCall) -> Any:
    attempts = _CallAttempts(call)
    while True:
        attempts.plan_next()
        try:
            return attempts.send()
        except grpc.RpcError as error:
            time.sleep(attempts.note_failure(error))


async def response_async(call: KeyedCall) -> Any:
    attempts = _CallAttempts(call)
    while True:
        attempts.plan_next()
        try:
            return await attempts.send()
        except grpc.RpcError as error:
            await asyncio.sleep(attempts.note_failure(error))


class StreamCancellation:
    """Lets any thread cancel a blocking stream. No attempt begins afterwards, although grpcio reports CANCELLED.

    Each of the two threads first writes its attribute, and then reads the other's. So at least one of them ends an
    attempt that begins at the same time.
    """

    def __init__(self) -> None:
        self._is_cancelled = False
        self._stream: Any = None
        """grpcio's call of the latest attempt."""

    def cancel(self) -> None:
        self._is_cancelled = True
        _cancel(self._stream)

    def watch(self, stream: Any) -> None:
        self._stream = stream
        self.raise_if_cancelled()

    def raise_if_cancelled(self) -> None:
        if self._is_cancelled:
            raise failed_call(grpc.StatusCode.CANCELLED, "the caller has cancelled the stream")


def responses(call: KeyedCall, cancellation: StreamCancellation) -> Generator[Any, None, None]:
    attempts = _CallAttempts(call)
    while True:
        cancellation.raise_if_cancelled()
        attempts.plan_next()
        stream = attempts.send()
        try:
            cancellation.watch(stream)
            for each in stream:
                attempts.has_response = True
                yield each
                cancellation.raise_if_cancelled()
            return
        except grpc.RpcError as error:
            cancellation.raise_if_cancelled()
            time.sleep(attempts.note_failure(error))
        finally:
            _cancel(stream)


async def responses_async(call: KeyedCall) -> AsyncIterator[Any]:
    attempts = _CallAttempts(call)
    while True:
        attempts.plan_next()
        stream = attempts.send()
        try:
            async for each in stream:
                attempts.has_response = True
                yield each
            return
        except grpc.RpcError as error:
            await asyncio.sleep(attempts.note_failure(error))
        finally:
            _cancel(stream)


def _cancel(stream: Any) -> None:
    """Ends a stream. An interceptor may have replaced grpcio's call with a generator, which ends when it is freed."""
    if hasattr(stream, "cancel"):
        stream.cancel()
