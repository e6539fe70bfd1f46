"""Serves a replicated service on the user's grpcio server, with its interceptors, credentials and options.

Such a *front* keeps no state, and forwards each call through a client. It is an administrator of the cluster, because
members believe the caller that it names.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress
from inspect import iscoroutinefunction
from typing import Any, NoReturn, TypeAlias

import grpc

from paxos_rsm.errors import InvalidArgument, RequestTooLarge
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.services import is_service
from paxos_rsm.services.callers.channel import ForwardedCall, is_async, rpc_error
from paxos_rsm.services.messages import calls
from paxos_rsm.services.messages.schema import UserMethod, schema_of

CallerFunction: TypeAlias = Callable[[Any], str | None]
"""Returns the caller's name, given grpcio's context."""


def add_service_to_server(
    service: Any, client: Any, server: Any, *, caller: Callable[[Any], str | None] | None = None
) -> None:
    """Adds the methods of a replicated service to a grpcio server, which forwards their calls to the cluster.

    ::

        server = grpc.aio.server(interceptors=[CheckToken()])
        add_service_to_server(Bank, client, server, caller=lambda context: SUBJECT.get())

    Only ``idempotency-key`` and the class's ``metadata_keys`` are forwarded, so tokens stay out of the log. Methods
    with :func:`private` or :func:`not_replicated` are left out. The errors of ``client`` reach the callers, and may
    name the members' addresses.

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
    schema = schema_of(service)
    for method in schema.public.values():
        if method.path in schema.unreplicated:
            calls.log.warning("a front does not serve %s, because it has @not_replicated", method.path[1:])
            continue
        handlers = {method.name: _FrontMethod(service, method, client, caller).handler()}
        service_name = method.path.split("/")[1]
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(service_name, handlers)])
        server.add_registered_method_handlers(service_name, handlers)  # or metrics call it "other"


class _FrontMethod:
    """Forwards the calls of one method. It has a handler for each kind of grpcio server and each kind of method."""

    def __init__(self, service: Any, method: UserMethod, client: Any, caller: CallerFunction | None) -> None:
        # Loads the replica, which a ServiceChannel does not need.
        from paxos_rsm.calls.embedded_client import TIMEOUT_S

        self._method = method
        self._client = client
        self._caller = caller
        self._logged_keys = calls.logged_keys(service.metadata_keys)
        self._request_s = getattr(client, "timeout_s", TIMEOUT_S)  # an embedded Server has none

    def handler(self) -> Any:
        """Returns the handler that suits this method and the client."""
        parse = self._method.request_type.FromString
        serialize = self._method.response_type.SerializeToString
        if self._method.is_stream:
            stream = self._stream_async if is_async(self._client) else self._stream
            return grpc.unary_stream_rpc_method_handler(stream, parse, serialize)
        unary = self._unary_async if is_async(self._client) else self._unary
        return grpc.unary_unary_rpc_method_handler(unary, parse, serialize)

    def _encode(self, request: Any, context: Any) -> bytes:
        """Returns the command or query for a call, with the caller's name and the metadata that may be logged."""
        name = None if self._caller is None else self._caller(context)
        if not isinstance(name, str | None):
            raise TypeError(f"caller must return str or None, not {type(name).__name__}")
        metadata = calls.logged_metadata(context.invocation_metadata(), self._logged_keys, name)
        return calls.encode_call(self._method.path, request.SerializeToString(), metadata)

    # ---- on a grpc.server ----------------------------------------------------------------------------------

    def _unary(self, request: Any, context: Any) -> Any:
        [response] = self._stream(request, context)
        return response

    def _stream(self, request: Any, context: Any) -> Iterator[Any]:
        """Is no generator itself, because ``caller`` must run while the interceptors' variables are set."""
        encoded = self._encode(request, context)
        call = _BlockingCall(self._client, self._method, encoded, context.time_remaining(), self._request_s)
        if not context.add_callback(call.cancel):  # the call has ended already
            call.cancel()
        return self._responses(call, context)

    def _responses(self, call: ForwardedCall, context: Any) -> Iterator[Any]:
        try:
            yield from call
        except grpc.RpcError as error:
            context.set_trailing_metadata(tuple(error.trailing_metadata()))
            context.abort(_code_for_caller(error, context), error.details())

    # ---- on a grpc.aio.server ------------------------------------------------------------------------------

    async def _unary_async(self, request: Any, context: Any) -> Any:
        [response] = [each async for each in self._stream_async(request, context)]
        return response

    async def _stream_async(self, request: Any, context: Any) -> AsyncIterator[Any]:
        try:
            encoded = self._encode(request, _AbortingAtOnce(context))
            timeout_s = context.time_remaining()
            async for response in ForwardedCall(
                self._client, self._method, encoded, timeout_s, self._request_s
            ):
                yield response
        except grpc.aio.AioRpcError as error:
            trailers = tuple(error.trailing_metadata())
            await context.abort(_code_for_caller(error, context), error.details(), trailers)


def _code_for_caller(error: Any, context: Any) -> Any:
    """Returns the code of a forwarded call's error, or UNAVAILABLE if the caller should try another front."""
    cause = error.__cause__
    if isinstance(cause, InvalidArgument) and not isinstance(cause, RequestTooLarge):
        # Members refuse the front itself, for example its certificate. The caller's request is not at fault.
        return grpc.StatusCode.UNAVAILABLE
    if calls.may_retry(cause, has_key=calls.has_key(context.invocation_metadata())):
        return grpc.StatusCode.UNAVAILABLE
    return error.code()


class _BlockingCall(ForwardedCall):
    """A call through a Client that another thread can cancel. Otherwise an abandoned watch would keep its thread.

    It sends each request as a task on the Client's event loop, because only a task can be cancelled.
    """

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
