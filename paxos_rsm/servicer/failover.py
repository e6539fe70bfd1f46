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
from typing import Any, TypeAlias

import grpc

from paxos_rsm.servicer.calls import IDEMPOTENCY_KEY, PUSHBACK, has_key
from paxos_rsm.servicer.channel import rpc_error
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

Begin: TypeAlias = Callable[[int, float | None], Any]
"""Makes an attempt at a member, with a timeout. Returns what grpcio returns."""


class FailoverChannel:
    """A channel for generated stubs that tries one member after the other, with one idempotency key for each call.

    ::

        bank = BankStub(FailoverChannel([grpc.secure_channel(each, credentials) for each in members]))
        bank.Transfer(request, timeout=30)

    A call is repeated after UNAVAILABLE, DEADLINE_EXCEEDED and CANCELLED, until its ``timeout``. No attempt begins
    after 45 s. If it then raises one of these, its command may have run once. A stream is a generator, and fails over
    only until its first response.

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
        self._members = _Members(len(self._channels))

    def unary_unary(self, *arguments: Any, **options: Any) -> Callable[..., Any]:
        """Returns the function that calls a method. The constructor of a stub uses this."""
        methods = [each.unary_unary(*arguments, **options) for each in self._channels]
        return partial(self._call, methods, _response_async if self._is_async else _response)

    def unary_stream(self, *arguments: Any, **options: Any) -> Callable[..., Any]:
        """Like :meth:`unary_unary`, for a method that streams its responses."""
        methods = [each.unary_stream(*arguments, **options) for each in self._channels]
        return partial(self._call, methods, _responses_async if self._is_async else _responses)

    def stream_unary(self, *arguments: Any, **options: Any) -> Any:
        """Returns the function of one channel, without failover. Members answer it with UNIMPLEMENTED."""
        return self._channels[0].stream_unary(*arguments, **options)

    def stream_stream(self, *arguments: Any, **options: Any) -> Any:
        """Like :meth:`stream_unary`."""
        return self._channels[0].stream_stream(*arguments, **options)

    def _call(
        self,
        methods: list[Any],
        finish: Callable[["_Members", Begin, float], Any],
        request: Any,
        timeout: float | None = None,
        metadata: Iterable[Any] | None = None,
        credentials: Any = None,
        wait_for_ready: bool | None = None,
        compression: Any = None,
    ) -> Any:
        metadata = tuple((os.fsdecode(key), value) for key, value in metadata or ())  # a name may be bytes
        if not has_key(
            (key, value.strip()) for key, value in metadata
        ):  # HTTP/2 drops the spaces around a value
            metadata = ((IDEMPOTENCY_KEY, uuid.uuid4().hex), *metadata)
        request = copy.deepcopy(request)  # a key fits only one request, and the caller may reuse its object

        def begin(member: int, timeout_s: float | None) -> Any:
            options = {"credentials": credentials, "wait_for_ready": False, "compression": compression}
            return methods[member](request, timeout=timeout_s, metadata=metadata, **options)

        return finish(self._members, begin, math.inf if timeout is None else timeout)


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

    def __init__(self, members: _Members, begin: Begin, timeout_s: float, *, is_stream: bool = False) -> None:
        self._members, self._begin, self._timeout_s, self._is_stream = members, begin, timeout_s, is_stream
        self._member, self._share_s, self._failures = members.first, FIRST_ATTEMPT_S, 0
        self._began_at, self._began_on_wall = time.monotonic(), time.time()
        self._error: grpc.RpcError | None = None
        """What the call raises if no further attempt begins."""
        self._may_have_run = self.has_response = False

    def next(self) -> Callable[[], Any]:
        """Returns the function that makes the next attempt. Raises the call's error if it is too late for one."""
        spent_s = time.monotonic() - self._began_at
        age_s = max(spent_s, time.time() - self._began_on_wall)  # only the wall clock counts a suspend
        left_s = self._timeout_s - spent_s
        if self._error is not None and (age_s > RETRY_S or left_s <= 0):
            raise self._error
        # A watch may be silent, and a query may wait for a change. So the last attempt gets all remaining time.
        if not self._is_stream and age_s + self._share_s < RETRY_S - FIRST_ATTEMPT_S:
            left_s = min(left_s, self._share_s)
        return partial(self._attempt, None if left_s == math.inf else left_s)

    def _attempt(self, timeout_s: float | None) -> Any:
        try:
            return self._begin(self._member, timeout_s)
        except (ValueError, grpc.aio.UsageError) as closed:
            if self._error is None:
                raise
            reason = f"an earlier attempt may have run, and no other can follow: {closed}"
            raise rpc_error(StatusCode.CANCELLED, reason, (PUSHBACK, "-1")) from None

    def pause_s(self, error: Any) -> float:
        """Returns the seconds to wait after a failed attempt. Raises the call's error if a retry cannot help."""
        code, details = error.code(), error.details() or ""
        pushback = dict(iter(error.trailing_metadata() or ())).get(PUSHBACK)
        if pushback == "-1":
            raise error  # the command's own failure, which its key keeps
        is_refusal, self._error = details.startswith(NOT_EXECUTED), error
        if self._may_have_run and (is_refusal or code in REFUSALS):
            reason = f"an earlier attempt may have run. The last got {code.name}: {details.replace(NOT_EXECUTED, '')}"
            self._error = rpc_error(StatusCode.UNAVAILABLE, reason)
        if self.has_response or pushback or code not in FAILURES:
            raise self._error
        self._may_have_run |= not (is_refusal or self._is_stream)
        self._share_s *= 2 if code is grpc.StatusCode.DEADLINE_EXCEEDED else 1
        self._member, self._failures = self._members.after(self._member), self._failures + 1
        return 0 if self._failures % self._members.count else PAUSE_S


def _response(members: _Members, begin: Begin, timeout_s: float) -> Any:
    attempts = _CallAttempts(members, begin, timeout_s)
    while True:
        attempt = attempts.next()
        try:
            return attempt()
        except grpc.RpcError as error:
            time.sleep(attempts.pause_s(error))


async def _response_async(members: _Members, begin: Begin, timeout_s: float) -> Any:
    attempts = _CallAttempts(members, begin, timeout_s)
    while True:
        attempt = attempts.next()
        try:
            return await attempt()
        except grpc.RpcError as error:
            await asyncio.sleep(attempts.pause_s(error))


def _responses(members: _Members, begin: Begin, timeout_s: float) -> Iterator[Any]:
    attempts = _CallAttempts(members, begin, timeout_s, is_stream=True)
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
            call.cancel()


async def _responses_async(members: _Members, begin: Begin, timeout_s: float) -> AsyncIterator[Any]:
    attempts = _CallAttempts(members, begin, timeout_s, is_stream=True)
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
            call.cancel()
