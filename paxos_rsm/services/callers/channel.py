"""Sends the calls of generated stubs through a session, which fails over and executes them exactly once."""

import inspect
import math
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from enum import Enum, auto
from typing import Any, NoReturn
from weakref import WeakKeyDictionary

import grpc

from paxos_rsm.errors import ClientError
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.failures import ERRORS, NotAStoreCommand
from paxos_rsm.net.paused import LAST_ATTEMPT_S, RESEND_S, CommandDeferred
from paxos_rsm.services.messages import calls
from paxos_rsm.services.messages.schema import NO_PROTO_PLUS, UserMethod, find_method, wrong_message

__tracebackhide__ = True  # pytest: show the line that has called the stub

REPLY_S = 0.5
"""Seconds in which the reply must arrive when the last wait has ended."""
REMEMBER_S = 60.0
"""Seconds for which a method counts as a command. An upgrade can turn it into a query."""
NO_DEADLINE_S = 1e9
"""More seconds than any real deadline leaves. A blocking grpcio server reports more for a call without one."""
RESTORED = "the cluster was restored from a backup, so this stream may have missed responses"

ServiceError = grpc.aio.AioRpcError
"""What a failed call raises. See :func:`rpc_error`."""

_known_commands: WeakKeyDictionary[Any, dict[str, float]] = WeakKeyDictionary()
"""For each client, the time until which a path counts as a command. A program may make a channel for each call."""


class ServiceChannel:
    """A channel for generated stubs, whose calls fail over and are executed exactly once.

    ::

        bank = BankStub(ServiceChannel(client))
        bank.Transfer(request, timeout=5)

    Calls take ``timeout`` and ``metadata``, and raise ``grpc.RpcError``. After UNKNOWN, the call may have been
    executed. Without ``timeout``, the client's timeout applies, but a query may wait indefinitely for a change. A
    command waits out the pause of an upgrade within that time, or else fails with UNAVAILABLE.

    A streaming method returns a generator. The stream begins when you first read it, and ends when you close it. If its
    member fails, it continues at another one. After a restore from a backup, it fails with ABORTED. If no member
    answers for about 15 s, it fails with UNAVAILABLE. A larger timeout of the client extends that.

    Unlike a grpcio channel, it has no ``close``, ``future``, ``with_call``, ``compression`` or ``wait_for_ready``. For
    mypy, cast it to ``grpc.Channel`` or ``grpc.aio.Channel``.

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
            raise rpc_error(StatusCode.UNIMPLEMENTED, calls.NO_UPLOADS)

        return refuse

    stream_stream = stream_unary

    def _function(self, path: str, finish: Callable[["ForwardedCall"], Any]) -> Callable[..., Any]:
        """Returns the function of a stub. ``finish`` turns each of its calls into what the stub returns."""
        try:
            method = find_method(path)
        except KeyError:
            raise ValueError(f"first import the _pb2 module that defines {path}. {NO_PROTO_PLUS}") from None

        def call(request: Any, timeout: float | None = None, metadata: Iterable[Any] | None = None) -> Any:
            data = serialized_request(method, request)
            encoded = calls.encode_call(path, data, self._logged(list(metadata or ())))
            return finish(ForwardedCall(self._client, method, encoded, timeout, math.inf))

        return call

    def _logged(self, metadata: list[Any]) -> list[Any]:
        """Returns a call's metadata as the log has it. Raises ValueError for a key that the channel does not allow."""
        if not metadata:
            return metadata
        unlisted = {key for key, _ in metadata} - self._keys
        if unlisted:
            raise ValueError(f"metadata is logged. Omit {sorted(unlisted)}, or list it in metadata_keys")
        caller = dict(metadata).get(calls.CALLER)
        return calls.logged_metadata(metadata, self._keys - {calls.CALLER}, caller)


class _SendAs(Enum):
    """How a call is sent next."""

    COMMAND = auto()
    QUERY = auto()
    """A query that the member answers at once. The answer may be that the method is a command."""
    WAITING_QUERY = auto()
    """A query that the member may postpone until the state changes. Members pace these, so streams always use them."""


class ForwardedCall:
    """Sends the commands and queries of one call. ``for`` or ``async for`` yields its responses, or raises RpcError.

    Only the members know which methods are queries. So a unary call begins as a query, unless a member has recently
    answered that it is a command. Each result then decides what follows:

    =====================  ===========================================================
    Result                 Next step
    =====================  ===========================================================
    ``NO_ANSWER``          the same call, as a waiting query
    a page of a stream     the page's next query, or the end after the last page
    "this is a command"    the same call, as a command
    ``CommandDeferred``    the same command, if the call has more time than a request
    any other              the end, with this response or failure
    =====================  ===========================================================
    """

    def __init__(
        self, client: Any, method: UserMethod, encoded: bytes, timeout_s: float | None, request_s: float
    ) -> None:
        """``timeout_s`` limits the call, and ``request_s`` each request. Without ``timeout_s``, the client decides."""
        self._client = client
        self._method = method
        self._request_s = None if timeout_s is None else request_s
        self._deadline = math.inf if timeout_s is None else time.monotonic() + timeout_s
        self._next = encoded
        """The command or query to send. Empty when the call has ended."""
        self._restores: int | None = None
        """How many restores the client had seen at the previous page of this stream."""
        self._known_commands = _known_commands.setdefault(client, {})
        if method.is_stream:
            self._send_as = _SendAs.WAITING_QUERY
        elif time.monotonic() <= self._known_commands.get(method.path, -math.inf):
            self._send_as = _SendAs.COMMAND
        else:
            self._send_as = _SendAs.QUERY

    def __iter__(self) -> Iterator[Any]:
        with _as_rpc_errors():
            while self._next:
                try:
                    result = self._send()
                except CommandDeferred:
                    if self._outlasts_request():
                        continue
                    raise
                yield from self._receive(result)

    async def __aiter__(self) -> AsyncIterator[Any]:
        with _as_rpc_errors():
            while self._next:
                try:
                    result = await self._send()
                except CommandDeferred:
                    if self._outlasts_request():
                        continue
                    raise
                for response in self._receive(result):
                    yield response

    def _outlasts_request(self) -> bool:
        """Whether the call has time for another request. A client waits out a pause only for one request's timeout."""
        left_s = self._deadline - time.monotonic()
        return RESEND_S + LAST_ATTEMPT_S < left_s < NO_DEADLINE_S

    def _send(self) -> Any:
        """Returns the next result, or an awaitable of it if the client is asynchronous."""
        left_s = self._deadline - time.monotonic()
        if left_s <= 0:
            raise StatusError(StatusCode.DEADLINE_EXCEEDED, "the deadline has passed")
        timeout_s = None if self._request_s is None else min(left_s, self._request_s)
        if self._send_as is _SendAs.COMMAND:
            return self._client.submit(self._next, timeout_s=timeout_s)
        if self._send_as is _SendAs.QUERY:
            return self._client.query(self._next, timeout_s=timeout_s)
        wait_s = min(left_s, calls.WAIT_S)
        if timeout_s:  # the client adds it to the wait
            timeout_s = min(timeout_s, left_s - wait_s) + REPLY_S
        return self._client.query(self._next, wait_s=wait_s, timeout_s=timeout_s)

    def _receive(self, result: bytes) -> Iterator[Any]:
        """Yields the responses in a result, and notes what to send next."""
        method = self._method
        if method.is_stream:
            yield from self._receive_page(result)
        elif self._send_as is _SendAs.COMMAND:
            command = self._next
            self._next = b""
            yield method.response_type.FromString(calls.response_of(result, command))
        elif result == calls.NO_ANSWER:
            self._send_as = _SendAs.WAITING_QUERY
        elif result == calls.not_a_query(method.name):
            self._send_as = _SendAs.COMMAND
            self._known_commands[method.path] = time.monotonic() + REMEMBER_S
        else:
            self._next = b""
            yield method.response_type.FromString(calls.response_of(result))

    def _receive_page(self, result: bytes) -> Iterator[Any]:
        restores = _restores_of(self._client)
        if self._restores is not None and restores != self._restores:
            raise StatusError(StatusCode.ABORTED, RESTORED)
        self._restores = restores
        if result == calls.NO_ANSWER:
            return
        page = calls.decode_result(result)
        self._next = page.next_query
        yield from map(self._method.response_type.FromString, page.streamed)
        if not page.next_query:
            calls.response_of(result)  # raises the status of a failure


def serialized_request(method: UserMethod, request: Any) -> bytes:
    if not isinstance(request, method.request_type):
        raise wrong_message(f"{method.name} takes {method.request_type.__name__} as its request", request)
    return bytes(request.SerializeToString())


def declare_commands(client: Any, paths: Iterable[str]) -> None:
    """Spares the calls of a client their first attempt as a query. It suits only a client inside a member."""
    _known_commands[client] = dict.fromkeys(paths, math.inf)


def is_async(client: Any) -> bool:
    """Whether the calls of a client must be awaited. Raises TypeError if it is no client."""
    if not hasattr(client, "submit"):
        raise TypeError(
            f"a replicated service takes a Client, AsyncClient or Server, not {client!r}. "
            "For grpcio's channels, use a FailoverChannel"
        )
    return inspect.iscoroutinefunction(client.submit)


def _restores_of(client: Any) -> int:
    """Returns how often a client has followed a restored cluster. An embedded server never does."""
    async_client = getattr(client, "_async", client)  # a Client wraps an AsyncClient
    core = getattr(async_client, "_core", None)
    if core is None:
        return 0
    return int(core.session.cluster.replacements)


def _response(call: ForwardedCall) -> Any:
    [response] = call
    return response


async def _response_async(call: ForwardedCall) -> Any:
    [response] = [each async for each in call]
    return response


@contextmanager
def _as_rpc_errors() -> Iterator[None]:
    """Turns failures into grpc.RpcError. An error of the client stays visible as the ``__cause__``."""
    try:
        yield
    except StatusError as error:
        raise rpc_error(error.code, error.details, *error.trailers) from None
    except NotAStoreCommand:
        raise rpc_error(
            StatusCode.UNIMPLEMENTED, "the servers run the key-value store, not a gRPC service"
        ) from None
    except ClientError as error:
        raise rpc_error(_code_for(error), str(error)) from error


def _code_for(error: ClientError) -> StatusCode:
    for code, error_type in ERRORS.items():
        if isinstance(error, error_type):
            return StatusCode(code)
    return StatusCode.UNKNOWN


def rpc_error(code: StatusCode, details: str, *trailers: tuple[str, str | bytes]) -> grpc.RpcError:
    """Returns grpcio's only public error with ``code()`` and ``details()``. It suits blocking callers too."""
    initial = grpc.aio.Metadata()
    trailing = grpc.aio.Metadata(*trailers)
    return ServiceError(grpc.StatusCode[code.name], initial, trailing, details)
