"""Sends the calls of generated stubs through a session, which fails over and executes them exactly once."""

import inspect
import math
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from typing import Any, NoReturn

import grpc

from paxos_rsm.errors import ClientError
from paxos_rsm.rpc.failures import ERRORS
from paxos_rsm.services.servicer import calls
from paxos_rsm.services.servicer.schema import UserMethod, find_method
from paxos_rsm.wire.codes import StatusCode, StatusError

REPLY_S = 0.5
"""Seconds in which the reply must arrive when the last wait has ended."""


class ServiceChannel:
    """A channel for generated stubs, whose calls fail over and are executed exactly once.

    ::

        bank = BankStub(ServiceChannel(client))
        bank.Transfer(request, timeout=5)

    Calls take ``timeout`` and ``metadata``, and raise ``grpc.RpcError``. After UNKNOWN, the call may have been
    executed. Without ``timeout``, the client's timeout applies, but a query may wait indefinitely for a change.

    :param client: a Client, which you close yourself. With an AsyncClient or an embedded Server, await the calls.
    :param metadata_keys: the metadata that calls may carry, besides ``idempotency-key``. Metadata is written to the
        log, so any other key raises ValueError.
    """

    def __init__(self, client: Any, *, metadata_keys: Collection[str] = ()) -> None:
        if not hasattr(client, "submit"):
            raise TypeError(f"ServiceChannel takes a Client, AsyncClient or Server, not {client!r}")
        if isinstance(metadata_keys, str) or any(key != key.lower() for key in metadata_keys):
            raise TypeError("metadata_keys must be a list of lowercase names")
        self._client = client
        self._keys = {calls.IDEMPOTENCY_KEY, *metadata_keys}
        self._finish = _finish_async if inspect.iscoroutinefunction(client.submit) else _finish

    def unary_unary(self, path: str, *_arguments: Any, **_options: Any) -> Callable[..., Any]:
        """Returns the function that calls a method. The constructor of a stub uses this."""
        try:
            method = find_method(path)
        except KeyError:
            raise ValueError(f"first import the _pb2 module that defines {path}") from None

        def call(request: Any, timeout: float | None = None, metadata: Iterable[Any] | None = None) -> Any:
            if not isinstance(request, method.request_type):
                raise TypeError(f"{method.name} takes {method.request_type.__name__} as its request")
            metadata = list(metadata or ())
            if unlisted := sorted({key for key, _ in metadata} - self._keys):
                raise ValueError(f"metadata is logged. Omit {unlisted}, or list it in metadata_keys")
            encoded = calls.encode_call(path, request.SerializeToString(), metadata)
            return self._finish(method, self._results(method, encoded, timeout))

        return call

    def unary_stream(self, *_arguments: Any, **_options: Any) -> Callable[..., Any]:
        """Returns a function that fails with UNIMPLEMENTED."""

        def refuse(*_arguments: Any, **_options: Any) -> NoReturn:
            raise _rpc_error(StatusCode.UNIMPLEMENTED, calls.NO_STREAMS)

        return refuse

    stream_unary = stream_stream = unary_stream

    def _results(self, method: UserMethod, encoded: bytes, timeout_s: float | None) -> Iterator[Any]:
        """Yields a call's result, or its awaitable. Each further one comes from a query that waits for a change."""
        deadline = math.inf if timeout_s is None else time.monotonic() + timeout_s
        if timeout_s is None or timeout_s > 0:
            send = self._client.query if method.is_query else self._client.submit
            yield send(encoded, timeout_s=timeout_s)
        while (left_s := deadline - time.monotonic()) > 0:
            wait_s = min(left_s, calls.WAIT_S)
            after_wait_s = None if timeout_s is None else left_s - wait_s + REPLY_S
            yield self._client.query(encoded, wait_s=wait_s, timeout_s=after_wait_s)
        raise StatusError(StatusCode.DEADLINE_EXCEEDED, "the deadline has passed")


def _finish(method: UserMethod, results: Iterator[Any]) -> Any:
    with _as_rpc_errors():
        result = next(results)
        while method.is_query and result == calls.NO_ANSWER:
            result = next(results)
        return method.response_type.FromString(calls.response_of(result))


async def _finish_async(method: UserMethod, results: Iterator[Any]) -> Any:
    with _as_rpc_errors():
        result = await next(results)
        while method.is_query and result == calls.NO_ANSWER:
            result = await next(results)
        return method.response_type.FromString(calls.response_of(result))


@contextmanager
def _as_rpc_errors() -> Iterator[None]:
    try:
        yield
    except StatusError as error:
        raise _rpc_error(error.code, error.details) from None
    except ClientError as error:
        code = next((code for code, kind in ERRORS.items() if isinstance(error, kind)), StatusCode.UNKNOWN)
        raise _rpc_error(StatusCode(code), str(error)) from error


def _rpc_error(code: StatusCode, details: str) -> grpc.RpcError:
    """Returns grpcio's only public error with ``code()`` and ``details()``. It suits blocking callers too."""
    return grpc.aio.AioRpcError(grpc.StatusCode[code.name], grpc.aio.Metadata(), grpc.aio.Metadata(), details)
