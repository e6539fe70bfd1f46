"""Runs a method with ``@not_replicated`` for a ServiceTester, in the thread that calls the stub."""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any

from paxos_rsm.servicer.callers.channel import rpc_error, serialized_request
from paxos_rsm.servicer.messages.schema import UserMethod
from paxos_rsm.servicer.unreplicated.context import CallLink
from paxos_rsm.servicer.unreplicated.run import run_unreplicated
from paxos_rsm.wire.codes import StatusCode, StatusError

__tracebackhide__ = True  # pytest: show the line of the test


class TesterLink(CallLink):
    """One call. It ends at its timeout, when the test closes its stream, or when its stream of requests raises."""

    def __init__(self, members: Any, method: UserMethod, request: Any, timeout_s: float | None) -> None:
        self._members, self._method = members, method
        self._deadline = None if timeout_s is None else time.monotonic() + timeout_s
        requests = request if method.takes_stream else [request]
        self._requests = (serialized_request(method, each) for each in requests)
        self._error: Exception | None = None
        """What the test gets instead of the method's outcome, even if the method catches every exception."""

    def time_remaining(self) -> float | None:
        return None if self._deadline is None else max(0.0, self._deadline - time.monotonic())

    def is_over(self) -> bool:
        return self.knows_end or super().is_over()

    def read(self) -> Any:
        return self.unless_over(self._for_the_test(next, self._requests, None))

    def execute(self, command: bytes, timeout_s: float | None) -> Any:
        return self._for_the_test(self._members.submit, command)

    def query(self, request: bytes, wait_s: float = 0, timeout_s: float | None = None) -> Any:
        if not wait_s:
            return self._for_the_test(self._members.query, request)
        if (left_s := self.unless_over(self.time_remaining())) is not None:
            wait_s, timeout_s = min(wait_s, left_s), left_s
        return self.unless_over(self._for_the_test(self._members.query, request, wait_s, timeout_s))

    def _for_the_test(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Ends the call at an error that is not the method's, such as instances that differ."""
        try:
            return function(*arguments)
        except StatusError:
            raise
        except Exception as error:
            self._error = self._error or error
            self.raise_end()

    def responses(self, service: type, metadata: Iterable[Any], caller: str | None) -> Iterator[Any]:
        """Yields the responses, and raises a failure as grpc.RpcError."""
        request = b"" if self._method.takes_stream else next(self._requests)
        run = run_unreplicated(service, self._method, self, request, metadata, caller)
        try:
            for response in run:
                if self.is_over():
                    break
                self.note_response()
                yield self._method.response_type.FromString(response)
        except StatusError as error:
            if not self.is_over():
                raise rpc_error(error.code, error.details, *error.trailers) from None
        finally:
            self.knows_end = True
            with suppress(StatusError):  # the caller has left
                run.close()
            if self._error is not None:
                raise self._error
        if self.time_remaining() == 0:
            raise rpc_error(StatusCode.DEADLINE_EXCEEDED, "the deadline has passed")
