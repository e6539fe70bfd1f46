"""A channel for callers without a session, which reaches a service at several service ports or fronts.

This module has what generated stubs see. ``failover.py`` decides where and for how long each call is tried.
"""

import copy
import math
import os
import random
import uuid
from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import replace
from functools import partial
from itertools import cycle
from typing import Any

import grpc

from paxos_rsm.services.callers import failover
from paxos_rsm.services.callers.failover import KeyedCall, KnownMembers, StreamCancellation, StubMethod
from paxos_rsm.services.messages.calls import IDEMPOTENCY_KEY

__tracebackhide__ = True  # pytest: show the line that has called the stub


class FailoverChannel:
    """A channel for generated stubs that tries one member after the other, with one idempotency key for each call.

    ::

        bank = BankStub(FailoverChannel([grpc.secure_channel(each, credentials) for each in members]))
        bank.Transfer(request, timeout=30)

    A call is repeated after UNAVAILABLE, DEADLINE_EXCEEDED and CANCELLED, until its ``timeout``. No attempt begins
    after 45 s. If it then raises one of these, its command may have run once. A stream is a generator, and fails over
    only until its first response. A method with :func:`not_replicated` is never repeated for being slow. If a
    member is busy, each other member is tried once.

    Only keepalive notices a frozen member during a stream or a method with :func:`not_replicated`. For those, give
    each channel the options ``grpc.keepalive_time_ms=5000``, ``grpc.http2.ping_timeout_ms=5000`` and
    ``grpc.http2.max_pings_without_data=0``. Reuse the FailoverChannel, because it learns which methods are
    not replicated from one refused attempt, which metrics and interceptors see as FAILED_PRECONDITION.

    Unlike a grpcio channel, it has no ``close`` and no ``future``, and ignores ``wait_for_ready``. A stream has neither
    ``code`` nor metadata. With blocking channels, unary methods have ``with_call``, streams have ``cancel``, and
    ``grpc.intercept_channel`` works. Interceptors of the inner channels see each attempt. For mypy, cast it to
    ``grpc.Channel``.

    :param channels: a grpcio channel to each service port or front. You close them yourself. With those of
        ``grpc.aio``, await the calls.
    """

    def __init__(self, channels: Iterable[Any]) -> None:
        self._channels = list(channels) if hasattr(channels, "__iter__") else []
        self._is_async = _are_async(self._channels)
        random.SystemRandom().shuffle(self._channels)  # spreads the callers
        self._members = KnownMembers(len(self._channels))
        self._turns = cycle(range(len(self._channels)))
        """The members for the calls that take a stream."""

    def unary_unary(self, *arguments: Any, **options: Any) -> Callable[..., Any]:
        """Returns the function that calls a method. The constructor of a stub uses this."""
        functions = [each.unary_unary(*arguments, **options) for each in self._channels]
        method = StubMethod(_path_in(*arguments, **options), functions, self._members, is_stream=False)
        if self._is_async:
            return partial(_call, method, failover.response_async)
        return _BlockingMethod(method)

    def unary_stream(self, *arguments: Any, **options: Any) -> Callable[..., Any]:
        """Like :meth:`unary_unary`, for a method that streams its responses."""
        functions = [each.unary_stream(*arguments, **options) for each in self._channels]
        method = StubMethod(_path_in(*arguments, **options), functions, self._members, is_stream=True)
        finish = failover.responses_async if self._is_async else _BlockingStream
        return partial(_call, method, finish)

    def stream_unary(self, *arguments: Any, **options: Any) -> Any:
        """Returns a function without failover, and without a key. Each of its calls goes to the next member."""
        functions = [each.stream_unary(*arguments, **options) for each in self._channels]
        return _RoundRobinMethod(functions, self._turns)

    def stream_stream(self, *arguments: Any, **options: Any) -> Any:
        """Like :meth:`stream_unary`."""
        functions = [each.stream_stream(*arguments, **options) for each in self._channels]
        return _RoundRobinMethod(functions, self._turns)


def _are_async(channels: list[Any]) -> bool:
    """Whether the channels are those of ``grpc.aio``. Raises TypeError unless they are channels of one kind."""
    kinds = {isinstance(each, grpc.aio.Channel) for each in channels}
    if len(kinds) != 1 or not all(hasattr(each, "unary_unary") for each in channels):
        raise TypeError(
            "FailoverChannel takes a list of grpcio's channels, either all blocking or all of grpc.aio, such as "
            "[grpc.insecure_channel(address)]. For a Client, use a ServiceChannel"
        )
    return kinds.pop()


def _path_in(method: str, *_arguments: Any, **_options: Any) -> str:
    """Returns the path among the arguments with which a stub asks a channel for a function."""
    return method


def _call(
    method: StubMethod,
    finish: Callable[[KeyedCall], Any],
    request: Any,
    timeout: float | None = None,
    metadata: Iterable[Any] | None = None,
    credentials: Any = None,
    wait_for_ready: bool | None = None,
    compression: Any = None,
) -> Any:
    """Takes the arguments of a stub, and returns what ``finish`` makes of the call. It ignores ``wait_for_ready``."""
    call = KeyedCall(
        method=method,
        metadata=_with_one_key(metadata or ()),
        request=copy.deepcopy(request),  # a key fits only one request, and the caller may reuse its object
        timeout_s=math.inf if timeout is None else timeout,
        options={"credentials": credentials, "wait_for_ready": False, "compression": compression},
    )
    return finish(call)


def _with_one_key(metadata: Iterable[Any]) -> tuple[Any, ...]:
    """Returns the metadata with the caller's first key, or a new one. Interceptors may keep only one value per name."""
    keys = []
    others = []
    for given_name, value in metadata:
        name = os.fsdecode(given_name)  # it may be bytes
        if name != IDEMPOTENCY_KEY:
            others.append((name, value))
        elif value and value.strip():  # HTTP/2 drops the spaces around a value
            keys.append(value)
    key = keys[0] if keys else uuid.uuid4().hex
    return (IDEMPOTENCY_KEY, key), *others


class _BlockingMethod:
    """A unary method of a blocking stub. ``grpc.intercept_channel`` needs its ``with_call``."""

    def __init__(self, method: StubMethod) -> None:
        self._method = method

    def __call__(self, *arguments: Any, **options: Any) -> Any:
        return _call(self._method, failover.response, *arguments, **options)

    def with_call(self, *arguments: Any, **options: Any) -> Any:
        """Returns the response, and grpcio's call of the attempt that has succeeded."""
        functions = [each.with_call for each in self._method.functions]
        return _call(replace(self._method, functions=functions), failover.response, *arguments, **options)


class _BlockingStream(Generator[Any, None, None]):
    """A generator of responses that any thread can cancel, like a stream of grpcio.

    The inner generator does not refer to this object, so dropping the stream ends it at once.
    """

    def __init__(self, call: KeyedCall) -> None:
        self._cancellation = StreamCancellation()
        self._responses = failover.responses(call, self._cancellation)

    def send(self, value: None) -> Any:
        return self._responses.send(value)

    def throw(self, *arguments: Any) -> Any:
        return self._responses.throw(*arguments)

    def cancel(self) -> bool:
        """Ends the stream, and returns True. Reading it then raises CANCELLED, unless it had already ended."""
        self._cancellation.cancel()
        return True


class _RoundRobinMethod:
    """A method that takes a stream, which cannot be sent again. The caller's own retry reaches another member."""

    def __init__(self, functions: list[Any], turns: Iterator[int]) -> None:
        self._functions = functions
        self._turns = turns

    def __call__(self, *arguments: Any, **options: Any) -> Any:
        return self._next_function()(*arguments, **options)

    def __getattr__(self, name: str) -> Any:  # `future` and `with_call`
        return getattr(self._next_function(), name)

    def _next_function(self) -> Any:
        return self._functions[next(self._turns)]
