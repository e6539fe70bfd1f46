"""Sends the calls of generated stubs through a session, which fails over and executes them exactly once."""

import inspect
import math
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from typing import Any, NoReturn
from weakref import WeakKeyDictionary

import grpc

from paxos_rsm.errors import ClientError
from paxos_rsm.rpc.failures import ERRORS
from paxos_rsm.servicer.messages import calls
from paxos_rsm.servicer.messages.schema import NO_PROTO_PLUS, UserMethod, find_method, wrong_message
from paxos_rsm.wire.codes import StatusCode, StatusError

__tracebackhide__ = True  # pytest: show the line that has called the stub

REPLY_S = 0.5
"""Seconds in which the reply must arrive when the last wait has ended."""
REMEMBER_S = 60.0
"""Seconds for which a method counts as a command. An upgrade can turn it into a query."""
RESTORED = "the cluster was restored from a backup, so this stream may have missed responses"

ServiceError = grpc.aio.AioRpcError
"""What a failed call raises. See :func:`rpc_error`."""

_commands: WeakKeyDictionary[Any, dict[str, float]] = WeakKeyDictionary()
"""For each client, the time until which a path counts as a command. A program may make a channel for each call."""


class ServiceChannel:
    """A channel for generated stubs, whose calls fail over and are executed exactly once.

    ::

        bank = BankStub(ServiceChannel(client))
        bank.Transfer(request, timeout=5)

    Calls take ``timeout`` and ``metadata``, and raise ``grpc.RpcError``. After UNKNOWN, the call may have been
    executed. Without ``timeout``, the client's timeout applies, but a query may wait indefinitely for a change.

    A streaming method returns a generator. The stream begins when you first read it, and ends when you close it. If its
    member fails, it continues at another one. After a restore from a backup, it fails with ABORTED.

    :param client: a Client, which you close yourself. With an AsyncClient or an embedded Server, await the calls.
    :param metadata_keys: the metadata that calls may carry, besides ``idempotency-key``. Metadata is written to the
        log, so any other key raises ValueError. With ``:caller``, a call can name any caller.
    """

    def __init__(self, client: Any, *, metadata_keys: Collection[str] = ()) -> None:
        self._is_async = is_async(client)
        if isinstance(metadata_keys, str) or any(key != key.lower() for key in metadata_keys):
            raise TypeError("metadata_keys must be a list of lowercase names")
        self._client = client
        self._keys = {calls.IDEMPOTENCY_KEY, *metadata_keys}

    def unary_unary(self, path: str, *_arguments: Any, **_options: Any) -> Callable[..., Any]:
        """Returns the function that calls a method. The constructor of a stub uses this."""
        return self._function(path, _response_async if self._is_async else _response)

    def unary_stream(self, path: str = "", *_arguments: Any, **_options: Any) -> Callable[..., Any]:
        """Like :meth:`unary_unary`, for a method that streams its responses."""
        return self._function(path, aiter if self._is_async else iter)

    def stream_unary(self, *_arguments: Any, **_options: Any) -> Callable[..., Any]:
        """Returns a function that fails with UNIMPLEMENTED."""

        def refuse(*_arguments: Any, **_options: Any) -> NoReturn:
            raise rpc_error(StatusCode.UNIMPLEMENTED, calls.NO_STREAMS)

        return refuse

    stream_stream = stream_unary

    def _function(self, path: str, finish: Callable[["ForwardedCall"], Any]) -> Callable[..., Any]:
        try:
            method = find_method(path)
        except KeyError:
            raise ValueError(f"first import the _pb2 module that defines {path}. {NO_PROTO_PLUS}") from None

        def call(request: Any, timeout: float | None = None, metadata: Iterable[Any] | None = None) -> Any:
            data, metadata = serialized_request(method, request), list(metadata or ())
            if unlisted := sorted({key for key, _ in metadata} - self._keys):
                raise ValueError(f"metadata is logged. Omit {unlisted}, or list it in metadata_keys")
            caller = dict(metadata).get(calls.CALLER)
            metadata = calls.logged_metadata(metadata, self._keys - {calls.CALLER}, caller)
            encoded = calls.encode_call(path, data, metadata)
            return finish(ForwardedCall(self._client, method, encoded, timeout, math.inf))

        return call


class ForwardedCall:
    """Sends the commands and queries of one call. ``for`` or ``async for`` yields its responses, or raises RpcError.

    Only the members know which methods are queries. So a call is sent as one, unless a member has recently answered
    that it is a command. A query is repeated until it has an answer, or a last page.
    """

    def __init__(
        self, client: Any, method: UserMethod, encoded: bytes, timeout_s: float | None, request_s: float
    ) -> None:
        """``timeout_s`` limits the call, and ``request_s`` each request. Without ``timeout_s``, the client decides."""
        self._client, self._method = client, method
        self._request_s = None if timeout_s is None else request_s
        self._deadline = math.inf if timeout_s is None else time.monotonic() + timeout_s
        self._next = encoded
        """The command or query to send. Empty when the call has ended."""
        self._commands = _commands.setdefault(client, {})
        self._is_query = self._commands.get(method.path, -math.inf) < time.monotonic()
        self._waits = method.is_stream  # a member paces the queries that wait
        self._restores: int | None = None
        """How many restores the client had seen at the first page of this stream."""

    def __iter__(self) -> Iterator[Any]:
        with _as_rpc_errors():
            while self._next:
                yield from self._receive(self._send())

    async def __aiter__(self) -> AsyncIterator[Any]:
        with _as_rpc_errors():
            while self._next:
                for response in self._receive(await self._send()):
                    yield response

    def _send(self) -> Any:
        """Returns the next result, or its awaitable."""
        if (left_s := self._deadline - time.monotonic()) <= 0:
            raise StatusError(StatusCode.DEADLINE_EXCEEDED, "the deadline has passed")
        client, timeout_s = self._client, self._request_s and min(left_s, self._request_s)
        if not self._waits:
            return (client.query if self._is_query else client.submit)(self._next, timeout_s=timeout_s)
        wait_s = min(left_s, calls.WAIT_S)
        return client.query(
            self._next, wait_s=wait_s, timeout_s=timeout_s and min(timeout_s, left_s - wait_s) + REPLY_S
        )

    def _receive(self, result: bytes) -> Iterator[Any]:
        """Yields the responses in a result, and notes what to send next."""
        method, self._waits = self._method, self._is_query
        if method.is_stream:
            before, self._restores = self._restores, _restores_of(self._client)
            if before not in (None, self._restores):
                raise StatusError(StatusCode.ABORTED, RESTORED)
        if self._is_query and result == calls.NO_ANSWER:
            return
        if method.is_stream:
            page = calls.decode_result(result)
            self._next = page.next_query
            yield from map(method.response_type.FromString, page.streamed)
            if not page.next_query:
                calls.response_of(result)  # raises the status of a failure
        elif self._is_query and result == calls.not_a_query(method.name):
            self._is_query = self._waits = False
            self._commands[method.path] = time.monotonic() + REMEMBER_S
        else:
            command, self._next = b"" if self._is_query else self._next, b""
            yield method.response_type.FromString(calls.response_of(result, command))


def serialized_request(method: UserMethod, request: Any) -> bytes:
    if not isinstance(request, method.request_type):
        raise wrong_message(f"{method.name} takes {method.request_type.__name__} as its request", request)
    return bytes(request.SerializeToString())


def declare_commands(client: Any, paths: Iterable[str]) -> None:
    """Spares the calls of a client their first attempt as a query. It suits only a client inside a member."""
    _commands[client] = dict.fromkeys(paths, math.inf)


def is_async(client: Any) -> bool:
    if not hasattr(client, "submit"):
        raise TypeError(
            f"a replicated service takes a Client, AsyncClient or Server, not {client!r}. "
            "For grpcio's channels, use a FailoverChannel"
        )
    return inspect.iscoroutinefunction(client.submit)


def _restores_of(client: Any) -> int:
    """Returns how often a client has followed a restored cluster. An embedded server never does."""
    core = getattr(getattr(client, "_async", client), "_core", None)
    return 0 if core is None else int(core.session.cluster.replacements)


def _response(call: ForwardedCall) -> Any:
    [response] = call
    return response


async def _response_async(call: ForwardedCall) -> Any:
    [response] = [each async for each in call]
    return response


@contextmanager
def _as_rpc_errors() -> Iterator[None]:
    try:
        yield
    except StatusError as error:
        raise rpc_error(error.code, error.details, *error.trailers) from None
    except ClientError as error:
        code = next((code for code, kind in ERRORS.items() if isinstance(error, kind)), StatusCode.UNKNOWN)
        raise rpc_error(StatusCode(code), str(error)) from error


def rpc_error(code: StatusCode, details: str, *trailers: tuple[str, str | bytes]) -> grpc.RpcError:
    """Returns grpcio's only public error with ``code()`` and ``details()``. It suits blocking callers too."""
    initial, trailing = grpc.aio.Metadata(), grpc.aio.Metadata(*trailers)
    return ServiceError(grpc.StatusCode[code.name], initial, trailing, details)
