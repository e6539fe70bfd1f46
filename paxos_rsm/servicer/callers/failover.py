"""Failover for callers without a session, at service ports or fronts. An idempotency key makes their retries safe."""

import asyncio
import copy
import math
import os
import random
import time
import uuid
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from functools import partial
from itertools import cycle
from typing import Any, TypeAlias

import grpc

from paxos_rsm.servicer.callers.channel import rpc_error
from paxos_rsm.servicer.messages.calls import IDEMPOTENCY_KEY, PUSHBACK, SHORT_ATTEMPT
from paxos_rsm.wire.codes import StatusCode

__tracebackhide__ = True  # pytest: show the line that has called the stub

FIRST_ATTEMPT_S = 2.0
"""Seconds for which the first member may be silent. Each timeout doubles that."""
RETRY_S = 45.0
"""Seconds after which no attempt begins. With ``--session-timeout-ms``, this stays below ``idempotency_ms``."""
PAUSE_S = 0.2
"""Seconds to wait after all members have failed."""
NOT_EXECUTED = "not executed: "
"""How members begin the details of a refusal, whatever its code."""
FAILURES = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED)
"""Codes after which another member may do better. A grpcio server that stops cancels its calls."""
REFUSALS = (
    grpc.StatusCode.RESOURCE_EXHAUSTED,
    grpc.StatusCode.UNIMPLEMENTED,
    grpc.StatusCode.UNAUTHENTICATED,
)
"""Codes that tell a caller that its command has not run."""

Begin: TypeAlias = Callable[[int, float | None, bool], Any]
"""Makes an attempt at a member, with a timeout, which may be shorter than the call's. Returns what grpcio returns."""


class FailoverChannel:
    """A channel for generated stubs that tries one member after the other, with one idempotency key for each call.

    ::

        bank = BankStub(FailoverChannel([grpc.secure_channel(each, credentials) for each in members]))
        bank.Transfer(request, timeout=30)

    A call is repeated after UNAVAILABLE, DEADLINE_EXCEEDED and CANCELLED, until its ``timeout``. No attempt begins
    after 45 s. If it then raises one of these, its command may have run once. A stream is a generator, and fails over
    only until its first response. A method with :func:`not_replicated` is never repeated for being slow.

    :param channels: a grpcio channel to each service port or front. You close them yourself. With those of
        ``grpc.aio``, await the calls.
    """

    def __init__(self, channels: Iterable[Any]) -> None:
        self._channels = list(channels) if hasattr(channels, "__iter__") else []
        kinds = {isinstance(each, grpc.aio.Channel) for each in self._channels}
        if len(kinds) != 1 or not all(hasattr(each, "unary_unary") for each in self._channels):
            raise TypeError(
                "FailoverChannel takes a list of grpcio's channels, either all blocking or all of grpc.aio, such as "
                "[grpc.insecure_channel(address)]. For a Client, use a ServiceChannel"
            )
        [self._is_async] = kinds
        random.SystemRandom().shuffle(self._channels)  # spreads the callers
        self._members, self._turns = _Members(len(self._channels)), cycle(range(len(self._channels)))

    def unary_unary(self, *arguments: Any, **options: Any) -> Callable[..., Any]:
        """Returns the function that calls a method. The constructor of a stub uses this."""
        methods = [each.unary_unary(*arguments, **options) for each in self._channels]
        return partial(self._call, _Attempted(methods), _response_async if self._is_async else _response)

    def unary_stream(self, *arguments: Any, **options: Any) -> Callable[..., Any]:
        """Like :meth:`unary_unary`, for a method that streams its responses."""
        methods = [each.unary_stream(*arguments, **options) for each in self._channels]
        finish = _responses_async if self._is_async else _responses
        return partial(self._call, _Attempted(methods, is_stream=True), finish)

    def stream_unary(self, *arguments: Any, **options: Any) -> Any:
        """Returns a function without failover, and without a key. Each of its calls goes to the next member."""
        return _InTurn(self._turns, [each.stream_unary(*arguments, **options) for each in self._channels])

    def stream_stream(self, *arguments: Any, **options: Any) -> Any:
        """Like :meth:`stream_unary`."""
        return _InTurn(self._turns, [each.stream_stream(*arguments, **options) for each in self._channels])

    def _call(
        self,
        method: "_Attempted",
        finish: Callable[[Callable[[], "_CallAttempts"]], Any],
        request: Any,
        timeout: float | None = None,
        metadata: Iterable[Any] | None = None,
        credentials: Any = None,
        wait_for_ready: bool | None = None,
        compression: Any = None,
    ) -> Any:
        keyed = _with_one_key(metadata or ())
        request = copy.deepcopy(request)  # a key fits only one request, and the caller may reuse its object

        def begin(member: int, timeout_s: float | None, is_short: bool) -> Any:
            sent = (*keyed, SHORT_ATTEMPT) if is_short else keyed
            options = {"credentials": credentials, "wait_for_ready": False, "compression": compression}
            return method.functions[member](request, timeout=timeout_s, metadata=sent, **options)

        timeout_s = math.inf if timeout is None else timeout
        return finish(partial(_CallAttempts, self._members, method, begin, timeout_s))


def _with_one_key(metadata: Iterable[Any]) -> tuple[Any, ...]:
    """Returns the metadata with the caller's first key, or a new one. Interceptors may keep only one value per name."""
    pairs = [(os.fsdecode(name), value) for name, value in metadata]  # a name may be bytes
    # HTTP/2 drops the spaces around a value.
    keys = (value for name, value in pairs if name == IDEMPOTENCY_KEY and value and value.strip())
    others = (each for each in pairs if each[0] != IDEMPOTENCY_KEY)
    return (IDEMPOTENCY_KEY, next(keys, None) or uuid.uuid4().hex), *others


class _Attempted:
    """A method of a stub, with its function at each member."""

    def __init__(self, functions: list[Any], *, is_stream: bool = False) -> None:
        self.functions, self.is_stream = functions, is_stream
        self.needs_full_time = is_stream
        """Whether silence says nothing about a member, as in a watch or a method with ``@not_replicated``."""


class _InTurn:
    """A method that takes a stream, which cannot be sent again. The caller's own retry reaches another member."""

    def __init__(self, turns: Iterator[int], functions: list[Any]) -> None:
        self._functions = map(functions.__getitem__, turns)

    def __call__(self, *arguments: Any, **options: Any) -> Any:
        return next(self._functions)(*arguments, **options)

    def __getattr__(self, name: str) -> Any:  # future and with_call
        return getattr(next(self._functions), name)


class _Members:
    """Remembers where calls begin, so that only the first ones wait for a member that has failed."""

    def __init__(self, count: int) -> None:
        self.count, self.first = count, 0

    def after(self, failed: int) -> int:
        following = (failed + 1) % self.count
        if self.first == failed:
            self.first = following
        return following


class _CallAttempts:
    """Decides where and for how long one call is tried, and which error it ends with.

    Invariants:

    - No attempt begins more than ``RETRY_S`` after the first.
    - Once an attempt may have run, the call raises no error that denies it. The caller would use a new key.
    """

    def __init__(self, members: _Members, method: _Attempted, begin: Begin, timeout_s: float) -> None:
        self._members, self._method, self._begin, self._timeout_s = members, method, begin, timeout_s
        self._member, self._share_s, self._failures = members.first, FIRST_ATTEMPT_S, 0
        self._began_at, self._began_on_wall = time.monotonic(), time.time()
        self._error: grpc.RpcError | None = None
        """What the call raises if no further attempt begins."""
        self._may_have_run = self._is_short = self.has_response = False

    def next(self) -> Callable[[], Any]:
        """Returns the function that makes the next attempt. Raises the call's error if it is too late for one."""
        spent_s = time.monotonic() - self._began_at
        age_s = max(spent_s, time.time() - self._began_on_wall)  # only the wall clock counts a suspend
        left_s = self._timeout_s - spent_s
        if self._error is not None and (age_s > RETRY_S or left_s <= 0):
            raise self._error
        # A query may wait for a change. So the last attempt gets all remaining time.
        is_last = left_s <= self._share_s or age_s + self._share_s >= RETRY_S - FIRST_ATTEMPT_S
        self._is_short = not (is_last or self._method.needs_full_time)
        timeout_s = self._share_s if self._is_short else None if left_s == math.inf else left_s
        return partial(self._attempt, timeout_s)

    def _attempt(self, timeout_s: float | None) -> Any:
        try:
            return self._begin(self._member, timeout_s, self._is_short)
        except (ValueError, grpc.aio.UsageError) as closed:
            if self._error is None:
                raise
            reason = f"an earlier attempt may have run, and no other can follow: {closed}"
            raise rpc_error(StatusCode.CANCELLED, reason, (PUSHBACK, "-1")) from None

    def pause_s(self, error: Any) -> float:
        """Returns the seconds to wait after a failed attempt. Raises the call's error if a retry cannot help."""
        code, details = error.code(), error.details() or ""
        trailers = dict(iter(error.trailing_metadata() or ()))
        if SHORT_ATTEMPT in trailers.items() and self._is_short:
            self._method.needs_full_time = True
            return 0
        if (pushback := trailers.get(PUSHBACK)) == "-1":
            raise error  # the command's own failure, which its key keeps
        is_refusal, self._error = details.startswith(NOT_EXECUTED), error
        if self._may_have_run and (is_refusal or (code in REFUSALS and not self._method.is_stream)):
            reason = f"an earlier attempt may have run. The last got {code.name}: {details.replace(NOT_EXECUTED, '')}"
            self._error = rpc_error(StatusCode.UNAVAILABLE, reason)
        if self.has_response or pushback or code not in FAILURES:
            raise self._error
        self._may_have_run |= not is_refusal
        self._share_s *= 2 if code is grpc.StatusCode.DEADLINE_EXCEEDED else 1
        self._member, self._failures = self._members.after(self._member), self._failures + 1
        return 0 if self._failures % self._members.count else PAUSE_S


def _response(start: Callable[[], _CallAttempts]) -> Any:
    attempts = start()
    while True:
        attempt = attempts.next()
        try:
            return attempt()
        except grpc.RpcError as error:
            time.sleep(attempts.pause_s(error))


async def _response_async(start: Callable[[], _CallAttempts]) -> Any:
    attempts = start()
    while True:
        attempt = attempts.next()
        try:
            return await attempt()
        except grpc.RpcError as error:
            await asyncio.sleep(attempts.pause_s(error))


def _responses(start: Callable[[], _CallAttempts]) -> Iterator[Any]:
    attempts = start()
    while True:
        call = attempts.next()()
        try:
            for response in call:
                attempts.has_response = True
                yield response
            return
        except grpc.RpcError as error:
            time.sleep(attempts.pause_s(error))
        finally:
            _end(call)


async def _responses_async(start: Callable[[], _CallAttempts]) -> AsyncIterator[Any]:
    attempts = start()
    while True:
        call = attempts.next()()
        try:
            async for response in call:
                attempts.has_response = True
                yield response
            return
        except grpc.RpcError as error:
            await asyncio.sleep(attempts.pause_s(error))
        finally:
            _end(call)


def _end(call: Any) -> None:
    """Ends a stream. An interceptor may have replaced grpcio's call with a generator, which ends when it is freed."""
    if hasattr(call, "cancel"):
        call.cancel()
