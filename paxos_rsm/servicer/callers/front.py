"""Serves a replicated service on the user's grpcio server, with its interceptors, credentials and options.

Such a *front* keeps no state, and forwards each call through a client. It is an administrator of the cluster, because
members believe the caller that it names.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress
from functools import partial
from inspect import iscoroutinefunction
from typing import Any, NoReturn, TypeAlias

import grpc

from paxos_rsm.errors import InvalidArgument, RequestTooLarge
from paxos_rsm.servicer import is_service
from paxos_rsm.servicer.callers.channel import ForwardedCall, is_async, rpc_error
from paxos_rsm.servicer.messages import calls
from paxos_rsm.servicer.messages.schema import UserMethod, schema_of
from paxos_rsm.wire.codes import StatusCode, StatusError

Begin: TypeAlias = Callable[[Any, Any], Any]
"""Returns the ForwardedCall for a request and grpcio's context."""


def add_service_to_server(
    service: Any, client: Any, server: Any, *, caller: Callable[[Any], str | None] | None = None
) -> None:
    """Adds the methods of a replicated service to a grpcio server, which forwards their calls to the cluster.

    ::

        server = grpc.aio.server(interceptors=[CheckToken()])
        add_service_to_server(Bank, client, server, caller=lambda context: SUBJECT.get())

    Only ``idempotency-key`` and the class's ``metadata_keys`` are forwarded, so tokens stay out of the log. Methods
    with :func:`private` or :func:`not_replicated` are left out.

    :param service: the class that the members run. The front never creates an instance.
    :param client: a Client for ``grpc.server``, or an AsyncClient or embedded Server for ``grpc.aio.server``. Its
        timeout limits how long a call waits for a leader. You close it yourself.
    :param caller: a plain function that gets grpcio's context, and returns the caller's name. Methods get the name from
        :func:`caller_of`, and each name has separate idempotency keys. None lets the call through without a name. To
        refuse it, call ``context.abort``, without ``await`` even on an aio server.
    :raises TypeError: the class is no ServiceMachine, the client does not suit the server, or ``caller`` is async.
    """
    if not is_service(service):
        raise TypeError(f"add_service_to_server takes a subclass of ServiceMachine, not {service!r}")
    if is_async(client) != isinstance(server, grpc.aio.Server):
        raise TypeError("grpc.server needs a Client, and grpc.aio.server an AsyncClient or a Server")
    if caller is not None and (iscoroutinefunction(caller) or not callable(caller)):
        raise TypeError("caller must be a plain function. Await anything slow in an interceptor")
    from paxos_rsm.api.embedded import TIMEOUT_S  # loads the replica, which a ServiceChannel does not need

    call_type = ForwardedCall if is_async(client) else _BlockingCall
    unary, stream = (_unary_async, _stream_async) if is_async(client) else (_unary, _stream)
    keys, request_s = calls.logged_keys(service.metadata_keys), getattr(client, "timeout_s", TIMEOUT_S)

    def begin(method: UserMethod, request: Any, context: Any) -> ForwardedCall:
        if not isinstance(name := caller and caller(context), str | None):
            raise TypeError(f"caller must return str or None, not {type(name).__name__}")
        metadata = calls.logged_metadata(context.invocation_metadata(), keys, name)
        encoded = calls.encode_call(method.path, request.SerializeToString(), metadata)
        return call_type(client, method, encoded, context.time_remaining(), request_s)

    for method in schema_of(service).public.values():
        if method.path in schema_of(service).unreplicated:
            calls.log.warning("a front does not serve %s, because it has @not_replicated", method.path[1:])
            continue
        codecs = method.request_type.FromString, method.response_type.SerializeToString
        handler: Any = grpc.unary_unary_rpc_method_handler(partial(unary, partial(begin, method)), *codecs)
        if method.is_stream:
            handler = grpc.unary_stream_rpc_method_handler(partial(stream, partial(begin, method)), *codecs)
        _, name, _ = method.path.split("/")
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(name, {method.name: handler})])
        server.add_registered_method_handlers(name, {method.name: handler})  # or metrics call it "other"


class _BlockingCall(ForwardedCall):
    """A call through a Client that another thread can cancel. Otherwise an abandoned watch would keep its thread."""

    def __init__(self, client: Any, *arguments: Any) -> None:
        super().__init__(client._async, *arguments)  # noqa: SLF001
        self._background = client._background  # noqa: SLF001
        self._task: asyncio.Task[Any] | None = None
        self._is_cancelled = False

    def cancel(self) -> None:
        self._is_cancelled = True
        if self._task is not None and not self._task.done():
            self._background.soon(self._task.cancel)

    def _send(self) -> Any:
        return self._background.run(self._send_on_loop)

    async def _send_on_loop(self) -> Any:
        self._task = asyncio.current_task()  # before the check, so that `cancel` sees one or the other
        with suppress(asyncio.CancelledError):
            if not self._is_cancelled:
                return await super()._send()
        raise StatusError(StatusCode.CANCELLED, "the caller has left, or the front is stopping")


class _AbortingAtOnce:
    """An aio context for ``caller``. A plain function cannot await ``abort``, which would then let the call through."""

    def __init__(self, context: Any) -> None:
        self._context = context

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)

    def abort(self, code: Any, details: str = "", trailing_metadata: Any = ()) -> NoReturn:
        raise rpc_error(code, details, *trailing_metadata)

    def abort_with_status(self, status: Any) -> NoReturn:
        self.abort(status.code, status.details, status.trailing_metadata or ())


def _stream(begin: Begin, request: Any, context: Any) -> Iterator[Any]:
    def responses() -> Iterator[Any]:
        try:
            yield from call
        except grpc.RpcError as error:
            context.set_trailing_metadata(tuple(error.trailing_metadata()))
            context.abort(_code_of(error, context), error.details())

    call = begin(request, context)  # now, while the interceptors' variables are set
    if not context.add_callback(call.cancel):  # the call has ended already
        call.cancel()
    return responses()


async def _stream_async(begin: Begin, request: Any, context: Any) -> AsyncIterator[Any]:
    try:
        async for response in begin(request, _AbortingAtOnce(context)):
            yield response
    except grpc.aio.AioRpcError as error:
        await context.abort(_code_of(error, context), error.details(), tuple(error.trailing_metadata()))


def _unary(begin: Begin, request: Any, context: Any) -> Any:
    [response] = _stream(begin, request, context)
    return response


async def _unary_async(begin: Begin, request: Any, context: Any) -> Any:
    [response] = [each async for each in _stream_async(begin, request, context)]
    return response


def _code_of(error: Any, context: Any) -> Any:
    cause = error.__cause__
    # Members refuse the front itself, for example its certificate. The caller's request is not at fault.
    is_refused = isinstance(cause, InvalidArgument) and not isinstance(cause, RequestTooLarge)
    may_retry = calls.may_retry(cause, has_key=calls.has_key(context.invocation_metadata()))
    return grpc.StatusCode.UNAVAILABLE if is_refused or may_retry else error.code()
